//! The values that a server was given, by key. Flags and environment override the file, and the file overrides defaults.

use std::collections::BTreeMap;
use std::path::Path;

use serde::de::DeserializeOwned;
use toml::{Table, Value};

use crate::exit::{Code, Failure};

/// Each key keeps the first value that it gets, so add the strongest source first.
#[derive(Clone, Debug, Default)]
pub(crate) struct GivenValues {
    values: Table,
    /// Flag, variable or file from which each value came.
    origins: BTreeMap<String, String>,
}

impl GivenValues {
    pub(super) fn add(&mut self, key: &str, value: Value, origin: String) {
        self.values.entry(key).or_insert(value);
        self.origins.entry(key.to_owned()).or_insert(origin);
    }

    pub(super) fn add_file(&mut self, path: &Path, values: Table) {
        for (key, value) in values {
            self.add(&key, value, path.display().to_string());
        }
    }

    pub(super) fn origin(&self, key: &str) -> &str {
        self.origins.get(key).map_or("default", String::as_str)
    }

    /// Keys without a value get their default.
    pub(super) fn settings<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        self.values.clone().try_into().map_err(|error: toml::de::Error| {
            Failure::new(Code::Configuration, format!("configuration: {}", error.message()))
        })
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_spu::SpuSettings;

    use super::*;

    #[test]
    fn flags_override_the_file_and_the_file_overrides_defaults() {
        let mut given = GivenValues::default();
        given.add("id", Value::Integer(7), "--id".to_owned());
        let file = toml::toml! { id = 8
        byte_limit = "64MiB"
        controllers = ["1@a:1"] };
        given.add_file(Path::new("spu.toml"), file);
        let settings: SpuSettings = given.settings().expect("known keys");
        assert_eq!(settings.id, 7);
        assert_eq!(settings.byte_limit.map(|limit| limit.0), Some(64 << 20));
        assert_eq!(settings.controllers, ["1@a:1"]);
        assert_eq!(settings.listen, SpuSettings::default().listen);
        let origins = ["id", "byte_limit", "listen"].map(|key| given.origin(key));
        assert_eq!(origins, ["--id", "spu.toml", "default"]);
    }

    #[test]
    fn a_value_that_cannot_be_read_is_a_matter_of_configuration() {
        let mut given = GivenValues::default();
        given.add("byte_limit", Value::String("much".to_owned()), "--byte-limit".to_owned());
        assert_eq!(given.settings::<SpuSettings>().expect_err("not a size").code, 7);
    }
}
