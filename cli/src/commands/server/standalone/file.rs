//! The settings of `plimsoll standalone`: a few of its own, and those of a storage node and of a controller.

use std::fmt;
use std::path::{Path, PathBuf};

use plimsoll_advice::settings::typed;
use plimsoll_host::tls::Servers;
use plimsoll_kafka::KAFKA_LISTEN;
use plimsoll_proto::settings::{AUTO_CREATE, KAFKA_PARTITIONS};
use plimsoll_proto::v1::{ClusterSettings, SettingChanges, TopicDefaultChange};
use plimsoll_spu::SpuSettings;
use plimsoll_spu::server::check_addresses;
use serde::de::{self, DeserializeOwned, DeserializeSeed, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};
use toml::{Table, Value};

use super::super::console::{Beside, CONSOLE_LISTEN};
use super::super::controller::{ControllerFile, LISTEN_DEFAULT, Plan};
use super::super::http::HTTP_LISTEN;
use super::super::keys::{Key, Keys, Kind, key};
use super::super::secured;
use super::defaults::{self, NewDefault};
use super::topics::StartTopic;
use crate::exit::{Code, Failure, Outcome};

/// Keys of the two servers that are not passed on to them. They name the members of a cluster, or secure their connections.
const NOT_PASSED_ON: &[&str] = &[
    "id",
    "data_dir",
    "data_dirs",
    "listen",
    "advertise",
    "controllers",
    "bootstrap",
    "join",
    "join_token",
    "peer_token",
    "rack",
    "spus",
    "tls_server_names",
];

const OWN_KEYS: &[Key] = &[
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
    key("console_listen", Kind::Address, "", "Address of the web console, on loopback; `off` for none"),
    key(
        "free_ports",
        Kind::Switch,
        "",
        "Gives a free port on 127.0.0.1 to each listener whose address is not given; `-o json` prints the addresses",
    ),
    key(
        "create_topics",
        Kind::Topics,
        "",
        "A topic to create at the start unless it exists, as NAME or NAME:PARTITIONS; repeat it for each",
    )
    .flag("create-topic")
    .absent("none"),
];

const LISTENERS: [&str; 5] = ["listen", "spu_listen", "kafka_listen", "http_listen", "console_listen"];

/// Keys that place a mark. Their percentages refer to the whole disk unless `mark_base` is given, too.
const MARKS: [&str; 6] = [
    "reclaim_percent",
    "reclaim_bytes_max",
    "throttle_percent",
    "throttle_bytes_max",
    "read_only_percent",
    "read_only_bytes_max",
];

/// The defaults that differ from those of the two servers.
fn other_defaults() -> Table {
    toml::toml! {
        kafka_listen = KAFKA_LISTEN
        http_listen = HTTP_LISTEN
        auto_create_topics = true
        // The only node is in this process, so it need not prove that it stays up.
        join_age = "0s"
        // The disk of a laptop is large and mostly full. With this, no mark lies above 2.4 GiB.
        mark_base = "8GiB"
    }
}

/// As [`other_defaults`], beside the keys that are given.
fn defaults_beside(given: &Table) -> Table {
    let mut defaults = other_defaults();
    if MARKS.iter().any(|mark| given.contains_key(*mark)) {
        defaults.remove("mark_base");
    }
    if given.get("free_ports") == Some(&Value::Boolean(true)) {
        defaults.extend(LISTENERS.map(|key| (key.to_owned(), "127.0.0.1:0".into())));
    }
    defaults
}

/// The values of [`OWN_KEYS`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct OwnSettings {
    data_dir: PathBuf,
    listen: String,
    advertise: Option<String>,
    spu_listen: String,
    spu_advertise: Option<String>,
    console_listen: String,
    free_ports: bool,
    create_topics: Vec<StartTopic>,
}

impl Default for OwnSettings {
    fn default() -> Self {
        let home = std::env::var_os("HOME").map_or_else(std::env::temp_dir, PathBuf::from);
        Self {
            data_dir: home.join(".plimsoll").join("standalone"),
            listen: LISTEN_DEFAULT.to_owned(),
            advertise: None,
            spu_listen: "127.0.0.1:7011".to_owned(),
            spu_advertise: None,
            console_listen: CONSOLE_LISTEN.to_owned(),
            free_ports: false,
            create_topics: Vec::new(),
        }
    }
}

/// The configuration file. A key that both servers have, such as `tls_ca`, goes to both.
#[derive(Clone, Debug)]
pub(crate) struct StandaloneFile {
    own: OwnSettings,
    topic_defaults: Vec<NewDefault>,
    node: SpuSettings,
    controller: ControllerFile,
}

fn passed_on<T: Keys>() -> Vec<Key> {
    T::keys().into_iter().filter(|key| !NOT_PASSED_ON.contains(&key.name)).collect()
}

/// The settings with those of the `values` that have one of the `keys`.
fn part<T: DeserializeOwned>(values: &Table, keys: &[Key]) -> Result<T, toml::de::Error> {
    let mut values = values.clone();
    values.retain(|name, _| keys.iter().any(|key| key.name == name));
    values.try_into()
}

impl Keys for StandaloneFile {
    fn keys() -> Vec<Key> {
        let mut keys = OWN_KEYS.to_vec();
        keys.extend(defaults::keys().map(|(key, _)| key));
        let defaults = other_defaults();
        for key in passed_on::<SpuSettings>().into_iter().chain(passed_on::<ControllerFile>()) {
            if keys.iter().all(|known| known.name != key.name) {
                keys.push(if defaults.contains_key(key.name) { key.absent("") } else { key });
            }
        }
        keys
    }
}

impl StandaloneFile {
    fn of(given: Table) -> Result<Self, toml::de::Error> {
        let mut values = defaults_beside(&given);
        values.extend(given);
        Ok(Self {
            own: part(&values, OWN_KEYS)?,
            topic_defaults: defaults::given(&values).map_err(<toml::de::Error as de::Error>::custom)?,
            node: part(&values, &passed_on::<SpuSettings>())?,
            controller: part(&values, &passed_on::<ControllerFile>())?,
        })
    }

    /// Makes the same checks as a start, but changes nothing.
    pub(crate) fn check(&self) -> Outcome {
        let (_, settings) = self.parts()?;
        self.console()?;
        settings.open_store(&plimsoll_host::Host::real())?;
        secured::check(settings.tls(), settings.tls_crl.as_deref(), Servers::Own)
    }

    pub(super) fn data_dir(&self) -> &Path {
        &self.own.data_dir
    }

    pub(super) fn topics(&self) -> &[StartTopic] {
        &self.own.create_topics
    }

    /// The defaults that the cluster keeps, also for nodes that join later.
    pub(super) fn defaults(&self) -> Vec<NewDefault> {
        let mut defaults = self.topic_defaults.clone();
        defaults.push((AUTO_CREATE, Some(self.node.auto_create_topics.into())));
        let partitions = Some(self.node.default_partitions.into());
        defaults.push((KAFKA_PARTITIONS, partitions.filter(|count| *count != KAFKA_PARTITIONS.default)));
        defaults
    }

    fn check_defaults(&self) -> Outcome {
        let change =
            |(setting, value): NewDefault| TopicDefaultChange { field: setting.field.to_owned(), value };
        let topic_defaults = self.defaults().into_iter().map(change).collect();
        let changed =
            ClusterSettings::default().changed(&SettingChanges { topic_defaults, ..Default::default() });
        changed.map(drop).map_err(|why| Failure::new(Code::Configuration, format!("configuration: {why}")))
    }

    pub(super) fn console(&self) -> Result<Option<Beside>, Failure> {
        Beside::new(&self.own.console_listen, self.node.tls_ca.clone())
    }

    /// The settings of both servers. The node's `controllers` is right only for the default port: set it after [`Plan::bind`].
    pub(super) fn parts(&self) -> Result<(Plan, SpuSettings), Failure> {
        let own = self.own.clone();
        if own.data_dir.as_os_str().is_empty() {
            return Err(Failure::new(
                Code::Configuration,
                "configuration: data_dir must be given (--data-dir)",
            ));
        }
        let controller = ControllerFile {
            id: 1,
            data_dir: own.data_dir.join("controller"),
            listen: Some(own.listen),
            advertise: own.advertise,
            bootstrap: true,
            ..self.controller.clone()
        };
        let plan = controller.plan()?;
        check_addresses("spu_listen", &own.spu_listen, "spu_advertise", own.spu_advertise.as_deref())
            .map_err(|why| Failure::new(Code::Configuration, format!("configuration: {why}")))?;
        let settings = SpuSettings {
            id: 1,
            data_dirs: vec![own.data_dir.join("spu")],
            listen: own.spu_listen,
            advertise: own.spu_advertise,
            controllers: vec![LISTEN_DEFAULT.to_owned()],
            controller_bytes: 2 * plan.settings.journal.file_bytes + plan.settings.metadata.ballast_bytes,
            ..self.node.clone()
        };
        settings.validate()?;
        self.check_defaults()?;
        Ok((plan, settings))
    }
}

impl Default for StandaloneFile {
    fn default() -> Self {
        Self::of(Table::new()).expect("the defaults are valid values")
    }
}

impl Serialize for StandaloneFile {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut values = Table::new();
        // Its own `listen` and `advertise` count, also where they are absent.
        for server in [Table::try_from(&self.controller), Table::try_from(&self.node)] {
            values.extend(server.map_err(ser::Error::custom)?);
        }
        values.retain(|name, _| !NOT_PASSED_ON.contains(&name));
        values.extend(Table::try_from(&self.own).map_err(ser::Error::custom)?);
        for (key, setting) in defaults::keys() {
            if let Some((_, Some(value))) = self.topic_defaults.iter().find(|(given, _)| *given == setting) {
                values.insert(key.name.to_owned(), typed(setting, *value).into());
            }
        }
        serializer.collect_map(Self::keys().iter().map(|key| (key.name, values.get(key.name))))
    }
}

/// Checks each key and each value while the parser is at it, so that an error names its line.
impl<'de> Deserialize<'de> for StandaloneFile {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(FileVisitor)
    }
}

struct FileVisitor;

impl<'de> Visitor<'de> for FileVisitor {
    type Value = StandaloneFile;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a table of settings")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<StandaloneFile, A::Error> {
        let mut given = Table::new();
        while let Some(KnownKey(name)) = map.next_key()? {
            let value = map.next_value_seed(ValueOf(&name))?;
            given.insert(name, value);
        }
        StandaloneFile::of(given).map_err(|error| de::Error::custom(error.message()))
    }
}

struct KnownKey(String);

impl<'de> Deserialize<'de> for KnownKey {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        if StandaloneFile::keys().iter().any(|key| key.name == name) {
            return Ok(Self(name));
        }
        Err(de::Error::custom(format!("unknown field `{name}`; `plimsoll config view standalone` lists all")))
    }
}

/// Reads the value of this key.
struct ValueOf<'a>(&'a str);

impl<'de> DeserializeSeed<'de> for ValueOf<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        let value = Value::deserialize(deserializer)?;
        let alone = Table::from_iter([(self.0.to_owned(), value.clone())]);
        StandaloneFile::of(alone).map(|_| value).map_err(|error| de::Error::custom(error.message()))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::Duration;

    use super::super::super::spu::listens;
    use super::*;

    #[test]
    fn the_container_listens_on_all_addresses_at_the_ports_that_it_exposes() {
        let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../deploy/container");
        let values = plimsoll_host::config::load_toml::<StandaloneFile>(&folder.join("standalone.toml"));
        let file: StandaloneFile = values.expect("valid").try_into().expect("settings");
        let (plan, settings) = file.parts().map_err(|failure| failure.message).expect("good settings");
        let listening: BTreeSet<String> = listens(&settings).into_iter().chain([plan.listen]).collect();
        let image = std::fs::read_to_string(folder.join("Containerfile")).expect("the file is there");
        let ports =
            image.lines().filter_map(|line| line.strip_prefix("EXPOSE ")).flat_map(|ports| ports.split(' '));
        assert_eq!(listening, ports.map(|port| format!("0.0.0.0:{port}")).collect());
        assert!(image.contains(r#"CMD ["standalone", "--config", "/etc/plimsoll/standalone.toml"]"#));
    }

    fn parts(text: &str) -> Result<(Plan, SpuSettings), String> {
        let file: StandaloneFile = toml::from_str(&format!("data_dir = '/d'\n{text}")).expect("known keys");
        file.parts().map_err(|failure| failure.message)
    }

    #[test]
    fn notifications_are_set_and_checked_as_for_a_controller() {
        let (plan, _) = parts("webhook = ['http://a:1/hook']\npending_for = '7s'").expect("good settings");
        let notify = plan.settings.session.notify;
        let webhook = vec!["http://a:1/hook".parse().expect("a URL")];
        assert_eq!((notify.webhook, notify.pending_for), (webhook, Duration::from_secs(7)));
        for (wrong, named) in [
            ("notify_ca = '/no/such/ca.pem'", "/no/such/ca.pem"),
            ("notify_timeout = '60s'", "notify_timeout"),
        ] {
            let why = parts(wrong).expect_err(wrong);
            assert!(why.contains(named), "{why}");
        }
    }

    #[test]
    fn the_settings_of_both_servers_act() {
        let given =
            "read_only_percent = 3\nreserve = '4MiB'\ndefault_partitions = 10000\njournal_bytes = '2MiB'";
        let (plan, node) = parts(given).expect("good settings");
        assert_eq!((node.read_only_percent, node.reserve.map(|size| size.0)), (3, Some(4 << 20)));
        assert_eq!((node.default_partitions, plan.settings.journal.file_bytes), (10_000, 2 << 20));
        assert!(node.auto_create_topics && plan.settings.session.liveness.join_age.is_zero());
    }

    #[test]
    fn a_mark_that_is_given_keeps_its_meaning() {
        let base = |text| parts(text).expect("good settings").1.mark_base.map(|size| size.0 >> 30);
        assert_eq!(base("byte_limit = '100GiB'"), Some(8));
        assert_eq!(base("read_only_percent = 3"), None);
        assert_eq!(base("throttle_bytes_max = '30GiB'"), None);
        assert_eq!(base("read_only_percent = 3\nmark_base = '20GiB'"), Some(20));
        assert_eq!(parts("").expect("good settings").1.byte_limit, None);
    }

    #[test]
    fn free_ports_leave_a_given_address_alone() {
        let (plan, node) = parts("free_ports = true\nkafka_listen = 'localhost:9'").expect("good settings");
        assert_eq!(plan.listen, "127.0.0.1:0");
        assert_eq!(listens(&node), ["127.0.0.1:0", "localhost:9", "127.0.0.1:0"]);
        let why = parts("spu_listen = '0.0.0.0:7011'").expect_err("nobody can connect to that");
        assert!(why.contains("spu_listen") && why.contains("spu_advertise"), "{why}");
    }

    #[test]
    fn a_mistake_is_reported_at_its_place() {
        for (text, place) in [
            ("\nrack = 'a'", "rack"),
            ("\nreserve = 'much'", "'much'"),
            ("\ndefault_retention = 'long'", "'long'"),
        ] {
            let error = toml::from_str::<StandaloneFile>(text).expect_err(text);
            assert_eq!(error.span().map(|span| &text[span]), Some(place), "{error}");
        }
    }
}
