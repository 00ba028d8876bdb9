//! `plimsoll standalone`: a controller and a storage node in one process.

mod awaited;
mod defaults;
mod file;
mod greeting;
mod help;
mod kafka_traces;
mod kept;
mod shortcuts;
mod topics;

use std::io::IsTerminal as _;
use std::path::PathBuf;

use clap::Args;
use plimsoll_host::Host;
use plimsoll_host::tls::Servers;
use plimsoll_spu::SpuSettings;
use tokio::sync::watch;

pub(super) use self::file::StandaloneFile;
use self::greeting::Greeter;
pub(super) use self::kept::with_kept_keys;
use self::shortcuts::Shortcuts;
pub(super) use self::topics::StartTopic;
use self::topics::StartTopics;
use super::controller::{HAND_OVER_MAX, start};
use super::http::{Endpoint, Part};
use super::keys::KeyArgs;
use super::secured::secured;
use super::signals::Signals;
use super::spu::{Process, listens, serve};
use super::{LogArgs, LogFormat};
use crate::exit::{Code, Failure, Outcome};
use crate::files::make_data_dir;
use crate::output::{Format, OutputArgs};

/// Flags of `plimsoll standalone`.
#[derive(Debug, Args)]
#[command(mut_args = help::shortened, after_help = help::MORE, after_long_help = help::AFTER_ALL)]
pub(crate) struct StandaloneArgs {
    #[command(flatten)]
    keys: KeyArgs<StandaloneFile>,
    /// Waits up to 5 minutes for this file with further settings, which override the configuration file; for addresses that are
    /// known only when a container runs
    #[arg(long, value_name = "FILE", env = "PLIMSOLL_AWAIT_CONFIG")]
    await_config: Option<PathBuf>,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    log: LogArgs,
}

pub(crate) async fn run(args: StandaloneArgs, host: &Host) -> Outcome {
    let StandaloneArgs { mut keys, await_config, output, log } = args;
    log.init_or(if std::io::stderr().is_terminal() { "warn" } else { "info" })?;
    let mut signals = Signals::install()?;
    if let Some(path) = await_config {
        tokio::select! {
            values = awaited::settings(&path, host) => keys.add_file(&path, values?),
            () = signals.stop_asked() => return Ok(()),
        }
    }
    // A container's log has both streams, and its reader expects only JSON.
    let is_json = log.log_format == LogFormat::Json && output.for_people();
    let format = if is_json { Format::Json } else { output.output };
    run_servers(&keys.read()?.settings()?, format, &mut signals, host).await.map_err(with_free_ports)
}

async fn run_servers(file: &StandaloneFile, format: Format, signals: &mut Signals, plain: &Host) -> Outcome {
    let (mut plan, mut settings) = file.parts()?;
    let console = file.console()?;
    kafka_traces::warn(file.data_dir());
    for folder in [&plan.data_dir].into_iter().chain(&settings.data_dirs) {
        make_data_dir(folder)?;
    }
    let listens = [vec![plan.listen.clone()], listens(&settings)].concat();
    let mut host = secured(plain, settings.tls(), settings.tls_crl.as_deref(), Servers::Own, &listens)?;
    host.network.limit_connections(settings.connection_limits());
    let listener = plan.bind(&host).await?;
    let address = plan.advertised().to_owned();
    settings.controllers = vec![address.clone()];
    let shortcuts = Shortcuts::of(&plan, &settings);
    let host = &shortcuts.apply(&host);

    let endpoint = Endpoint::open(
        host,
        &[Part::Controller, Part::Spu],
        settings.http_listen.as_deref(),
        settings.monitoring,
    )
    .await?;
    let controller = start(plan, listener, host).await?;
    endpoint.controller(&controller);
    let console = match console {
        Some(console) => console.start(address.clone(), shortcuts.apply(&Host::real())).await,
        None => None,
    };

    let mut topics = StartTopics::new(file.topics(), file.defaults(), &settings, host);
    let (opened, node) = watch::channel(None);
    let prepare = async |settings: &SpuSettings| {
        kept::write(settings);
        topics.create(&endpoint).await;
        opened.send_replace(Some(settings.clone()));
    };
    let greeter =
        Greeter { format, controller: &address, console, data_dir: file.data_dir(), endpoint: &endpoint };
    let greet = async {
        greeter.greet_when_ready(node, host).await;
        std::future::pending().await
    };
    let process = Process { signals, endpoint: &endpoint, listen_flag: "--spu-listen" };
    // Stop the storage node first: it hands over and signs off through the controller.
    let ended = tokio::select! {
        ended = serve(settings, host, process, prepare) => ended,
        never = greet => never,
    };
    controller.stop(HAND_OVER_MAX).await;
    ended
}

/// A taken port usually belongs to another `standalone`.
fn with_free_ports(mut failure: Failure) -> Failure {
    if failure.code == Code::PortInUse as u8 {
        failure.message.push_str("; to run several servers side by side, see --free-ports");
    }
    failure
}
