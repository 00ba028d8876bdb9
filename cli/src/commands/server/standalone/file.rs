//! The settings of `plimsoll standalone`: a few of its own, and those of a storage node and of a controller.

use std::fmt;
use std::path::PathBuf;

use plimsoll_host::tls::Servers;
use plimsoll_kafka::KAFKA_LISTEN;
use plimsoll_spu::SpuSettings;
use serde::de::{self, DeserializeOwned, DeserializeSeed, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};
use toml::{Table, Value};

use super::super::console::{Beside, CONSOLE_LISTEN};
use super::super::controller::{ControllerFile, Plan};
use super::super::http::HTTP_LISTEN;
use super::super::keys::{Key, Keys, Kind, key};
use super::super::secured;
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
];

/// The defaults that differ from those of the two servers.
fn other_defaults() -> Table {
    toml::toml! {
        kafka_listen = KAFKA_LISTEN
        http_listen = HTTP_LISTEN
        auto_create_topics = true
        // The only node is in this process, so it need not prove that it stays up.
        join_age = "0s"
    }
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
}

impl Default for OwnSettings {
    fn default() -> Self {
        let home = std::env::var_os("HOME").map_or_else(std::env::temp_dir, PathBuf::from);
        Self {
            data_dir: home.join(".plimsoll").join("standalone"),
            listen: "127.0.0.1:7001".to_owned(),
            advertise: None,
            spu_listen: "127.0.0.1:7011".to_owned(),
            spu_advertise: None,
            console_listen: CONSOLE_LISTEN.to_owned(),
        }
    }
}

/// The configuration file. A key that both servers have, such as `tls_ca`, goes to both.
#[derive(Clone, Debug)]
pub(crate) struct StandaloneFile {
    own: OwnSettings,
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
        let (mut keys, defaults) = (OWN_KEYS.to_vec(), other_defaults());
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
        let mut values = other_defaults();
        values.extend(given);
        Ok(Self {
            own: part(&values, OWN_KEYS)?,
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

    fn controller_address(&self) -> &String {
        self.own.advertise.as_ref().unwrap_or(&self.own.listen)
    }

    pub(super) fn console(&self) -> Result<Option<Beside>, Failure> {
        Beside::new(&self.own.console_listen, self.controller_address(), self.node.tls_ca.clone())
    }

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
        let settings = SpuSettings {
            id: 1,
            data_dirs: vec![own.data_dir.join("spu")],
            listen: own.spu_listen,
            advertise: own.spu_advertise,
            controllers: vec![self.controller_address().clone()],
            ..self.node.clone()
        };
        settings.validate()?;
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
    fn a_mistake_is_reported_at_its_place() {
        for (text, place) in [("\nrack = 'a'", "rack"), ("\nreserve = 'much'", "'much'")] {
            let error = toml::from_str::<StandaloneFile>(text).expect_err(text);
            assert_eq!(error.span().map(|span| &text[span]), Some(place), "{error}");
        }
    }
}
