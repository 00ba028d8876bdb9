//! The schema registry of `consume` and the console: from flags, the environment or a profile.

use std::path::PathBuf;

use clap::Args;
use plimsoll_host::Host;
use plimsoll_schema::{Decoder, RegistrySettings};
use serde::{Deserialize, Serialize};

use crate::exit::{Code, Failure};
use crate::identity::{self, Given};

/// The URL for no registry, although the profile has one.
const OFF: &str = "off";

#[derive(Clone, Debug, Default, PartialEq, Eq, Args, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RegistryArgs {
    /// Schema registry through which Avro, Protobuf and JSON Schema records are shown as JSON; `off` for none
    #[arg(
        id = "schema_registry",
        long = "schema-registry",
        value_name = "URL",
        env = "PLIMSOLL_SCHEMA_REGISTRY",
        hide_env_values = true
    )]
    pub(crate) url: Option<String>,
    /// Name with which to log in there
    #[arg(
        id = "schema_registry_user",
        long = "schema-registry-user",
        value_name = "NAME",
        requires = "schema_registry"
    )]
    pub(crate) user: Option<String>,
    /// File with the password of that user
    #[arg(
        id = "schema_registry_password_file",
        long = "schema-registry-password-file",
        value_name = "FILE",
        requires = "schema_registry"
    )]
    pub(crate) password_file: Option<PathBuf>,
    /// File with the CA certificate of the registry; default: those that the machine trusts
    #[arg(
        id = "schema_registry_ca",
        long = "schema-registry-ca",
        value_name = "FILE",
        requires = "schema_registry"
    )]
    pub(crate) ca: Option<PathBuf>,
}

impl RegistryArgs {
    /// These flags, or else the registry of the profile that names the cluster.
    pub(crate) fn or_of_profile(&self, connect: &crate::connect::ConnectArgs) -> Result<Self, Failure> {
        if self.url.is_some() {
            return Ok(self.clone());
        }
        let saved = connect.chosen_profile()?.and_then(|(_, profile)| profile.schema_registry);
        Ok(saved.unwrap_or_default())
    }

    /// The flags as a profile keeps them. `None` without a registry.
    pub(crate) fn to_save(&self) -> Result<Option<Self>, Failure> {
        let Some(url) = self.given_url() else { return Ok(None) };
        RegistrySettings::check_url(url).map_err(|why| Failure::new(Code::Usage, why.to_string()))?;
        let absolute = |path: &Option<PathBuf>| path.as_deref().map(identity::absolute);
        Ok(Some(Self {
            password_file: absolute(&self.password_file),
            ca: absolute(&self.ca),
            ..self.clone()
        }))
    }

    /// Reads the files, and sends no request. `None` without a registry.
    pub(crate) fn decoder(&self, host: &Host) -> Result<Option<Decoder>, Failure> {
        let Some(url) = self.given_url() else { return Ok(None) };
        let wrong = |why: String| Failure::new(Code::Configuration, why);
        let given =
            Given { user: self.user.clone(), password_file: self.password_file.clone(), ..Given::default() };
        let login = given
            .login()
            .map_err(|_| wrong("schema registry: give both a user and a password file".to_owned()))?;
        let login = login.map(|login| login.password().map(|password| (login.user, password))).transpose()?;
        let settings = RegistrySettings { url: url.to_owned(), login, ca: self.ca.clone() };
        Decoder::new(settings, host).map(Some).map_err(|why| wrong(why.to_string()))
    }

    fn given_url(&self) -> Option<&str> {
        self.url.as_deref().filter(|url| !url.is_empty() && *url != OFF)
    }
}
