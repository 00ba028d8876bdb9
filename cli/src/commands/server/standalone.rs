//! `plimsoll standalone`: a controller and a storage node in one process.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use plimsoll_host::config::{ByteSize, Span};
use plimsoll_host::tls::Servers;
use plimsoll_host::{Host, HttpUrl};
use plimsoll_kafka::KAFKA_LISTEN;
use plimsoll_spu::SpuSettings;
use plimsoll_spu::server::NamedListener;
use serde::{Deserialize, Serialize};

use super::LogArgs;
use super::console::{Beside, CONSOLE_LISTEN};
use super::controller::{ControllerFile, HAND_OVER_MAX, Plan, start};
use super::http::{Endpoint, HTTP_LISTEN};
use super::keys::object_store;
use super::keys::{Key, KeyArgs, Keys, Kind, key, notify, tls};
use super::secured::{self, secured};
use super::signals::Signals;
use super::spu::{KAFKA_LISTENERS, listens, serve};
use crate::exit::{Code, Failure, Outcome};
use crate::files::make_data_dir;

/// Flags of `plimsoll standalone`.
#[derive(Debug, Args)]
pub(crate) struct StandaloneArgs {
    #[command(flatten)]
    keys: KeyArgs<StandaloneFile>,
    #[command(flatten)]
    log: LogArgs,
}

/// The configuration file; [`KEYS`] says what each key means.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct StandaloneFile {
    data_dir: PathBuf,
    listen: String,
    advertise: Option<String>,
    spu_listen: String,
    spu_advertise: Option<String>,
    byte_limit: Option<ByteSize>,
    scrub_rate: ByteSize,
    kafka_listen: String,
    kafka_advertise: Option<String>,
    kafka_listeners: Vec<NamedListener>,
    http_listen: String,
    object_store: Option<String>,
    object_store_endpoint: Option<String>,
    object_store_region: String,
    object_store_credentials: Option<PathBuf>,
    object_store_role: bool,
    object_store_ca: Option<PathBuf>,
    console_listen: String,
    tls_ca: Option<PathBuf>,
    tls_cert: Option<PathBuf>,
    tls_key: Option<PathBuf>,
    tls_optional: bool,
    #[serde(deserialize_with = "HttpUrl::list")]
    alertmanager: Vec<HttpUrl>,
    #[serde(deserialize_with = "HttpUrl::list")]
    webhook: Vec<HttpUrl>,
    pending_for: Span,
    resend_every: Span,
    notify_timeout: Span,
    notify_ca: Option<PathBuf>,
}

const KEYS: &[Key] = &[
    key(
        "data_dir",
        Kind::Dir,
        "",
        "Data directory, with one folder for the controller and one for the storage node",
    )
    .absent("~/.plimsoll/standalone"),
    key("listen", Kind::Address, "", "Address on which the controller listens"),
    key("advertise", Kind::Address, "", "Address at which clients reach the controller").absent("listen"),
    key("spu_listen", Kind::Address, "", "Address on which the storage node listens"),
    key("spu_advertise", Kind::Address, "", "Address at which clients reach the storage node")
        .absent("spu_listen"),
    key(
        "byte_limit",
        Kind::Size,
        "16MiB",
        "Most bytes that the volume may use, even if its filesystem has more",
    )
    .absent("none"),
    key("scrub_rate", Kind::Size, "64KiB", "Bytes per second that a scrub reads from the volume"),
    key("kafka_listen", Kind::Address, "", "Address on which the storage node listens for Kafka clients"),
    key("kafka_advertise", Kind::Address, "", "Address at which Kafka clients reach the storage node")
        .absent("kafka_listen"),
    KAFKA_LISTENERS,
    key("http_listen", Kind::Address, "", "Address on which the process serves metrics and health over HTTP"),
    object_store::URL,
    object_store::ENDPOINT,
    object_store::REGION,
    object_store::CREDENTIALS,
    object_store::ROLE,
    object_store::CA,
    key("console_listen", Kind::Address, "", "Address of the web console, on loopback; `off` for none"),
    tls::CA,
    tls::CERT,
    tls::KEY,
    tls::OPTIONAL,
    notify::ALERTMANAGER,
    notify::WEBHOOK,
    notify::PENDING_FOR,
    notify::RESEND_EVERY,
    notify::NOTIFY_TIMEOUT,
    notify::NOTIFY_CA,
];

impl Keys for StandaloneFile {
    const KEYS: &'static [Key] = KEYS;
}

impl Default for StandaloneFile {
    fn default() -> Self {
        let controller = ControllerFile::default();
        let home = std::env::var_os("HOME").map_or_else(std::env::temp_dir, PathBuf::from);
        Self {
            data_dir: home.join(".plimsoll").join("standalone"),
            listen: "127.0.0.1:7001".to_owned(),
            advertise: None,
            spu_listen: "127.0.0.1:7011".to_owned(),
            spu_advertise: None,
            byte_limit: None,
            scrub_rate: SpuSettings::default().scrub_rate,
            kafka_listen: KAFKA_LISTEN.to_owned(),
            kafka_advertise: None,
            kafka_listeners: Vec::new(),
            http_listen: HTTP_LISTEN.to_owned(),
            object_store: None,
            object_store_endpoint: None,
            object_store_region: SpuSettings::default().object_store_region,
            object_store_credentials: None,
            object_store_role: false,
            object_store_ca: None,
            console_listen: CONSOLE_LISTEN.to_owned(),
            tls_ca: None,
            tls_cert: None,
            tls_key: None,
            tls_optional: false,
            alertmanager: Vec::new(),
            webhook: Vec::new(),
            pending_for: controller.pending_for,
            resend_every: controller.resend_every,
            notify_timeout: controller.notify_timeout,
            notify_ca: None,
        }
    }
}

impl StandaloneFile {
    /// Makes the same checks as a start, but changes nothing.
    pub(super) fn check(&self) -> Outcome {
        let (_, settings) = self.parts()?;
        self.console()?;
        secured::check(settings.tls(), Servers::Own)
    }

    fn console(&self) -> Result<Option<Beside>, Failure> {
        Beside::new(
            &self.console_listen,
            self.advertise.as_ref().unwrap_or(&self.listen),
            self.tls_ca.clone(),
        )
    }

    fn parts(&self) -> Result<(Plan, SpuSettings), Failure> {
        if self.data_dir.as_os_str().is_empty() {
            return Err(Failure::new(
                Code::Configuration,
                "configuration: data_dir must be given (--data-dir)",
            ));
        }
        let plan = ControllerFile {
            id: 1,
            data_dir: self.data_dir.join("controller"),
            listen: Some(self.listen.clone()),
            advertise: self.advertise.clone(),
            bootstrap: true,
            // The only node is in this process, so it need not prove that it stays up.
            join_age: Span(Duration::ZERO),
            alertmanager: self.alertmanager.clone(),
            webhook: self.webhook.clone(),
            pending_for: self.pending_for,
            resend_every: self.resend_every,
            notify_timeout: self.notify_timeout,
            notify_ca: self.notify_ca.clone(),
            ..ControllerFile::default()
        }
        .plan()?;
        let settings = SpuSettings {
            id: 1,
            data_dirs: vec![self.data_dir.join("spu")],
            listen: self.spu_listen.clone(),
            advertise: self.spu_advertise.clone(),
            controllers: vec![self.advertise.clone().unwrap_or_else(|| self.listen.clone())],
            byte_limit: self.byte_limit,
            scrub_rate: self.scrub_rate,
            kafka_listen: Some(self.kafka_listen.clone()),
            kafka_advertise: self.kafka_advertise.clone(),
            kafka_listeners: self.kafka_listeners.clone(),
            auto_create_topics: true,
            http_listen: Some(self.http_listen.clone()),
            object_store: self.object_store.clone(),
            object_store_endpoint: self.object_store_endpoint.clone(),
            object_store_region: self.object_store_region.clone(),
            object_store_credentials: self.object_store_credentials.clone(),
            object_store_role: self.object_store_role,
            object_store_ca: self.object_store_ca.clone(),
            tls_ca: self.tls_ca.clone(),
            tls_cert: self.tls_cert.clone(),
            tls_key: self.tls_key.clone(),
            tls_optional: self.tls_optional,
            ..SpuSettings::default()
        };
        settings.validate()?;
        Ok((plan, settings))
    }
}

pub(crate) async fn run(args: StandaloneArgs, host: &Host) -> Outcome {
    args.log.init()?;
    let mut signals = Signals::install()?;
    let file: StandaloneFile = args.keys.settings()?;
    let (plan, settings) = file.parts()?;
    let console = file.console()?;
    for folder in ["controller", "spu"] {
        make_data_dir(&file.data_dir.join(folder))?;
    }
    let listens = [vec![plan.listen.clone()], listens(&settings)].concat();
    let host = &secured(host, settings.tls(), Servers::Own, &listens)?;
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_container_listens_on_all_addresses_at_the_ports_that_it_exposes() {
        let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../deploy/container");
        let file: StandaloneFile =
            plimsoll_host::config::load_toml(&folder.join("standalone.toml")).expect("settings");
        let (plan, settings) = file.parts().map_err(|failure| failure.message).expect("good settings");
        let listening: BTreeSet<String> = listens(&settings).into_iter().chain([plan.listen]).collect();
        let image = std::fs::read_to_string(folder.join("Containerfile")).expect("the file is there");
        let ports =
            image.lines().filter_map(|line| line.strip_prefix("EXPOSE ")).flat_map(|ports| ports.split(' '));
        assert_eq!(listening, ports.map(|port| format!("0.0.0.0:{port}")).collect());
        assert!(image.contains(r#"CMD ["standalone", "--config", "/etc/plimsoll/standalone.toml"]"#));
    }

    #[test]
    fn notifications_are_set_and_checked_as_for_a_controller() {
        let file = StandaloneFile {
            data_dir: "/d".into(),
            webhook: vec!["http://a:1/hook".parse().expect("a URL")],
            pending_for: Span(Duration::from_secs(7)),
            ..StandaloneFile::default()
        };
        let notify = file.parts().expect("good settings").0.settings.session.notify;
        assert_eq!((notify.webhook, notify.pending_for), (file.webhook.clone(), Duration::from_secs(7)));
        let absent = StandaloneFile { notify_ca: Some("/no/such/ca.pem".into()), ..file.clone() };
        let failure = absent.parts().expect_err("no file");
        assert!(failure.message.contains("/no/such/ca.pem"), "{}", failure.message);
        let slow = StandaloneFile { notify_timeout: Span(Duration::from_secs(60)), ..file };
        let failure = slow.parts().expect_err("too slow");
        assert!(failure.message.contains("notify_timeout"), "{}", failure.message);
    }
}
