//! `plimsoll standalone`: a controller and a storage node in one process.

mod file;

use clap::Args;
use plimsoll_host::Host;
use plimsoll_host::tls::Servers;

pub(super) use self::file::StandaloneFile;
use super::LogArgs;
use super::controller::{HAND_OVER_MAX, start};
use super::http::Endpoint;
use super::keys::KeyArgs;
use super::secured::secured;
use super::signals::Signals;
use super::spu::{listens, serve};
use crate::exit::Outcome;
use crate::files::make_data_dir;

/// Flags of `plimsoll standalone`.
#[derive(Debug, Args)]
pub(crate) struct StandaloneArgs {
    #[command(flatten)]
    keys: KeyArgs<StandaloneFile>,
    #[command(flatten)]
    log: LogArgs,
}

pub(crate) async fn run(args: StandaloneArgs, host: &Host) -> Outcome {
    args.log.init()?;
    let mut signals = Signals::install()?;
    let file: StandaloneFile = args.keys.settings()?;
    let (plan, settings) = file.parts()?;
    let console = file.console()?;
    for folder in [&plan.data_dir].into_iter().chain(&settings.data_dirs) {
        make_data_dir(folder)?;
    }
    let listens = [vec![plan.listen.clone()], listens(&settings)].concat();
    let host = &secured(host, settings.tls(), settings.tls_crl.as_deref(), Servers::Own, &listens)?;
    let endpoint = Endpoint::open(host, settings.http_listen.as_deref()).await?;
    endpoint.controller(None);
    let controller = start(plan, host).await?;
    endpoint.controller(Some(&controller));
    if let Some(console) = console {
        console.start(host);
    }
    // Stop the storage node first: it hands over and signs off through the controller.
    let ended = serve(settings, host, &mut signals, &endpoint).await;
    controller.stop(HAND_OVER_MAX).await;
    ended
}
