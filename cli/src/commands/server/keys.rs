//! Keys of the servers' settings. Each key exists in the configuration file, as a flag and as an environment
//! variable.
//!
//! Each server has one table with all its keys. Flags, environment variables, the merging of settings and
//! `docs/reference/configuration.md` follow from it. A test compares the table with the settings.

use std::ffi::OsStr;
use std::marker::PhantomData;
use std::path::{Path, PathBuf};

use clap::builder::{TypedValueParser, ValueParser};
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches, value_parser};
use plimsoll_advice::settings::parse;
use plimsoll_host::HttpUrl;
use plimsoll_host::config::{ByteSize, Span, load_toml};
use plimsoll_host::tls::ServerName;
use plimsoll_proto::settings::TopicSetting;
use plimsoll_spu::server::NamedListener;
use serde::de::DeserializeOwned;
use toml::Value;

use super::settings::GivenValues;
use super::standalone::StartTopic;
use crate::exit::Failure;

/// Type of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Text of any kind.
    Text,
    /// Text that is never shown.
    Secret,
    /// A file.
    File,
    /// A folder.
    Dir,
    /// Several folders. The flag is repeated; the variable separates them by commas ([`folders`]).
    Dirs,
    /// `HOST:PORT`.
    Address,
    /// Several `[ID@]HOST:PORT`, repeated or separated by commas.
    Controllers,
    /// Several URLs, repeated or separated by commas. They may contain secrets.
    Urls,
    /// Several names in certificates, repeated or separated by commas.
    ServerNames,
    /// Several listeners for Kafka clients, repeated or separated by commas.
    Listeners,
    /// Several `NAME[:PARTITIONS]`, repeated or separated by commas.
    Topics,
    /// A whole number.
    Number,
    /// Several whole numbers, repeated or separated by commas.
    Numbers,
    /// Whole percent.
    Percent,
    /// A size in bytes, such as "64MiB".
    Size,
    /// A length of time, such as "500ms".
    Span,
    /// A value of this setting of a topic.
    Setting(&'static TopicSetting),
    /// True if the flag is given.
    Switch,
    /// As [`Kind::Switch`], for a key whose default may be true: the flag also takes `false`.
    Boolean,
}

pub(super) const CONNECTIONS_MAX: Key = key(
    "connections_max",
    Kind::Number,
    "16",
    "Most open connections of each port; the process must be allowed to open four files for each, and 256 more",
);
pub(super) const CONNECTIONS_PER_ADDRESS_MAX: Key = key(
    "connections_per_address_max",
    Kind::Number,
    "16",
    "Most of them from one address or IPv6 /64 network; raise it behind a proxy or a NAT",
);

/// A key of the settings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Key {
    /// Name of the key in the configuration file.
    pub(super) name: &'static str,
    /// The flag without its dashes, if it differs from the name.
    pub(super) flag: Option<&'static str>,
    pub(super) kind: Kind,
    /// Smallest value, or the relation to another key; empty if any value is valid.
    pub(super) minimum: &'static str,
    /// Value that applies if the key is absent; empty if there is a default, or if none is needed.
    pub(super) absent: &'static str,
    /// Description in one line.
    pub(super) about: &'static str,
}

/// A key whose flag has the same name.
pub(super) const fn key(name: &'static str, kind: Kind, minimum: &'static str, about: &'static str) -> Key {
    Key { name, flag: None, kind, minimum, absent: "", about }
}

impl Key {
    /// Sets a flag that differs from the name.
    pub(super) const fn flag(self, flag: &'static str) -> Self {
        Self { flag: Some(flag), ..self }
    }

    /// Sets the value that applies if the key is absent.
    pub(super) const fn absent(self, absent: &'static str) -> Self {
        Self { absent, ..self }
    }

    pub(super) fn flag_name(&self) -> String {
        self.flag.map_or_else(|| self.name.replace('_', "-"), str::to_owned)
    }

    pub(super) fn variable(&self) -> String {
        format!("PLIMSOLL_{}", self.flag_name().replace('-', "_").to_uppercase())
    }

    fn argument(&self) -> Arg {
        let mut about = self.about.to_owned();
        for (what, text) in [("default", self.absent), ("minimum", self.minimum)] {
            if !text.is_empty() {
                about.push_str(&format!(" [{what}: {text}]"));
            }
        }
        let argument = Arg::new(self.name).long(self.flag_name()).env(self.variable()).help(about);
        let value = |shown: &'static str, parser: ValueParser| {
            argument.clone().value_name(shown).value_parser(parser).action(ArgAction::Set)
        };
        let list = |shown| value(shown, value_parser!(String)).action(ArgAction::Append).value_delimiter(',');
        match self.kind {
            Kind::Text => value("TEXT", value_parser!(String)),
            Kind::Secret => value("TEXT", value_parser!(String)).hide_env_values(true),
            Kind::File => value("FILE", value_parser!(String)),
            Kind::Dir => value("DIR", value_parser!(String)),
            Kind::Dirs => value("DIR", value_parser!(String)).action(ArgAction::Append),
            Kind::Address => value("HOST:PORT", value_parser!(String)),
            Kind::Controllers => list("[ID@]HOST:PORT"),
            Kind::Urls => list("URL").value_parser(Url).hide_env_values(true),
            Kind::ServerNames => list("NAME").value_parser(checked::<ServerName>),
            Kind::Listeners => list("LISTENER").value_parser(checked::<NamedListener>),
            Kind::Topics => list("NAME[:PARTITIONS]").value_parser(checked::<StartTopic>),
            Kind::Number => value("NUMBER", value_parser!(u32).into()),
            Kind::Numbers => {
                value("NUMBER", value_parser!(u32).into()).action(ArgAction::Append).value_delimiter(',')
            }
            Kind::Percent => value("PERCENT", value_parser!(u32).into()),
            Kind::Size => value("SIZE", checked::<ByteSize>.into()),
            Kind::Span => value("TIME", checked::<Span>.into()),
            Kind::Setting(setting) => value(
                "VALUE",
                ValueParser::new(move |text: &str| parse(setting, text).map(|_| text.to_owned())),
            ),
            Kind::Switch => argument.action(ArgAction::SetTrue),
            Kind::Boolean => value("BOOL", value_parser!(bool)).num_args(0..=1).default_missing_value("true"),
        }
    }

    fn value(&self, matches: &ArgMatches) -> Option<Value> {
        match self.kind {
            Kind::Text
            | Kind::Secret
            | Kind::File
            | Kind::Dir
            | Kind::Address
            | Kind::Size
            | Kind::Span
            | Kind::Setting(_) => matches.get_one::<String>(self.name).cloned().map(Value::String),
            Kind::Dirs => {
                let from_variable = matches.value_source(self.name) == Some(ValueSource::EnvVariable);
                let values = matches.get_many::<String>(self.name)?;
                let folders = values.flat_map(|text| folders(text, from_variable));
                Some(Value::Array(folders.map(|folder| Value::String(folder.to_owned())).collect()))
            }
            Kind::Controllers | Kind::Urls | Kind::ServerNames | Kind::Listeners | Kind::Topics => {
                let values = matches.get_many::<String>(self.name)?;
                Some(Value::Array(values.cloned().map(Value::String).collect()))
            }
            Kind::Number | Kind::Percent => {
                matches.get_one::<u32>(self.name).map(|number| Value::Integer((*number).into()))
            }
            Kind::Numbers => {
                let values = matches.get_many::<u32>(self.name)?;
                Some(Value::Array(values.map(|number| Value::Integer((*number).into())).collect()))
            }
            Kind::Switch | Kind::Boolean => {
                let is_given = matches.value_source(self.name)? != ValueSource::DefaultValue;
                is_given.then(|| Value::Boolean(matches.get_flag(self.name)))
            }
        }
    }
}

/// Splits a list of folders. A comma may be part of a name, so it separates two folders only before an
/// absolute path, as in `/srv/a,/srv/b`. In a variable with relative paths every comma separates, because
/// nothing else could.
fn folders(text: &str, from_variable: bool) -> Vec<&str> {
    if from_variable && !text.starts_with('/') {
        return text.split(',').collect();
    }
    let mut found = Vec::new();
    let mut rest = text;
    while let Some(comma) = rest.find(",/") {
        let (folder, behind) = rest.split_at(comma);
        found.push(folder);
        rest = behind.trim_start_matches(',');
    }
    found.push(rest);
    found
}

/// Checks that the text can be parsed, and returns it unchanged.
fn checked<T: std::str::FromStr<Err = String>>(text: &str) -> Result<String, String> {
    text.parse::<T>().map(|_| text.to_owned())
}

/// As [`checked`], for the URL of a receiver. The usual error would repeat the URL with its secrets.
#[derive(Clone)]
struct Url;

impl TypedValueParser for Url {
    type Value = String;

    fn parse_ref(&self, command: &Command, flag: Option<&Arg>, text: &OsStr) -> Result<String, clap::Error> {
        let text = text.to_str().ok_or("is not UTF-8");
        text.and_then(|text| text.parse::<HttpUrl>().map(|_| text.to_owned())).map_err(|why| {
            let flag = flag.and_then(Arg::get_long).unwrap_or_default();
            clap::Error::raw(ErrorKind::ValueValidation, format!("the URL of --{flag} {why}\n"))
                .with_cmd(command)
        })
    }
}

/// Settings of a server, with the table of their keys.
pub(crate) trait Keys {
    fn keys() -> Vec<Key>;
}

/// `--config` and a flag for each key.
#[derive(Clone, Debug)]
pub(crate) struct KeyArgs<K> {
    config: Option<PathBuf>,
    given: GivenValues,
    keys: PhantomData<K>,
}

impl<K: DeserializeOwned> KeyArgs<K> {
    /// Adds the values of a further file, which override those of `--config`.
    pub(super) fn add_file(&mut self, path: &Path, values: toml::Table) {
        self.given.add_file(path, values);
    }

    /// Adds the file of `--config`. It may be a pipe, so it is read only here.
    pub(super) fn read(mut self) -> Result<GivenValues, Failure> {
        if let Some(path) = &self.config {
            self.given.add_file(path, load_toml::<K>(path)?);
        }
        Ok(self.given)
    }
}

impl<K: Keys> Args for KeyArgs<K> {
    fn augment_args(command: Command) -> Command {
        let config = Arg::new("config")
            .long("config")
            .env("PLIMSOLL_CONFIG")
            .value_name("FILE")
            .value_parser(value_parser!(PathBuf))
            .help("Configuration file in TOML; flags and environment override it, unknown keys are errors");
        command.arg(config).args(K::keys().iter().map(Key::argument))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<K: Keys> FromArgMatches for KeyArgs<K> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut given = GivenValues::default();
        for key in K::keys() {
            let Some(value) = key.value(matches) else { continue };
            let origin = match matches.value_source(key.name) {
                Some(ValueSource::EnvVariable) => key.variable(),
                _ => format!("--{}", key.flag_name()),
            };
            given.add(key.name, value, origin);
        }
        Ok(Self { config: matches.get_one("config").cloned(), given, keys: PhantomData })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

pub(super) mod notify;
pub(super) mod object_store;
pub(super) mod tls;

#[cfg(test)]
mod tests;
