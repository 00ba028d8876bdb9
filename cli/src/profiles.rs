//! The file with the clusters that the user has saved under names.
//!
//! Profiles are in `$XDG_CONFIG_HOME/plimsoll/profiles.toml`, else in `~/.config/plimsoll/profiles.toml`:
//!
//! ```toml
//! current = "prod"
//!
//! [profiles.prod]
//! controllers = ["c1:7001", "c2:7001", "c3:7001"]
//! timeout = "10s"
//! ca = "/home/me/certs/ca.pem"
//! ```

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use plimsoll_host::config::Span;
use plimsoll_host::text;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use crate::exit::{Code, Failure, Outcome};
use crate::typed::Typed;
use crate::{files, given, identity};

/// A saved cluster. It names the file of a password, never the password.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Profile {
    pub(crate) controllers: Vec<String>,
    #[serde(default, deserialize_with = "timeout", skip_serializing_if = "Option::is_none")]
    pub(crate) timeout: Option<Span>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ca: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cert: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) key: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) user: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) password_file: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) token_file: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) schema_registry: Option<crate::registry::RegistryArgs>,
}

impl Profile {
    /// Certificates and login.
    pub(crate) fn identity(&self) -> identity::Given {
        identity::Given {
            ca: self.ca.clone(),
            cert: self.cert.clone(),
            key: self.key.clone(),
            user: self.user.clone(),
            password_file: self.password_file.clone(),
            token_file: self.token_file.clone(),
        }
    }
}

/// Parses a timeout with the same rules as on the command line.
fn timeout<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Span>, D::Error> {
    given::time(&String::deserialize(deserializer)?).map(Some).map_err(D::Error::custom)
}

/// Content of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Profiles {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) current: Option<String>,
    #[serde(default)]
    pub(crate) profiles: BTreeMap<String, Profile>,
}

/// Path of the file with the profiles.
pub(crate) fn file() -> Result<PathBuf, Failure> {
    Ok(files::config_dir()?.join("profiles.toml"))
}

impl Profiles {
    pub(crate) fn load(path: &Path) -> Result<Self, Failure> {
        let wrong = |why: &str| {
            let text = format!("profiles file {}: {why}\ncorrect it or delete it", path.display());
            Failure::new(Code::Configuration, text)
        };
        match text::read(path) {
            Ok(text) => toml::from_str(&text).map_err(|error| wrong(error.to_string().trim_end())),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(wrong(&error.to_string())),
        }
    }

    pub(crate) fn save(&self, path: &Path) -> Outcome {
        let text = toml::to_string(self)
            .map_err(|error| Failure::new(Code::Failed, format!("profiles: {error}")))?;
        files::replace(path, &text)
            .map_err(|error| Failure::new(Code::Failed, format!("{}: {error}", path.display())))
    }

    pub(crate) fn named(&self, name: &str) -> Result<&Profile, Failure> {
        self.profiles.get(name).ok_or_else(|| {
            let known: Vec<&str> = self.profiles.keys().map(String::as_str).collect();
            let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
            let text = format!(
                "profile '{name}' does not exist; existing profiles: {known}\ncreate it with `{}`",
                Typed::new("profile set", &[name]).flag("--controller", "HOST:PORT")
            );
            Failure::new(Code::Configuration, text)
        })
    }
}

/// The profile of this name, or else the current one if there is one.
///
/// # Errors
/// Exit code 7 if the profile does not exist, or if the file can't be read.
pub(crate) fn chosen(name: Option<&str>) -> Result<Option<(String, Profile)>, Failure> {
    let path = match (file(), name) {
        (Ok(path), _) => path,
        // A service without a home directory has no profiles, and needs none.
        (Err(_), None) => return Ok(None),
        (Err(failure), Some(_)) => return Err(failure),
    };
    let profiles = Profiles::load(&path)?;
    let Some(name) = name.or(profiles.current.as_deref()) else { return Ok(None) };
    Ok(Some((name.to_owned(), profiles.named(name)?.clone())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_read_as_they_are_written() {
        let mut profiles = Profiles::default();
        let none = "[profiles.a]\ncontrollers = [\"h:1\"]\ntimeout = \"0s\"\n";
        assert!(toml::from_str::<Profiles>(none).is_err_and(|why| why.to_string().contains("too short")));
        let timeout = "10s".parse().ok();
        let controllers = vec!["1@a:7001".to_owned(), "b:7001".to_owned()];
        let ca = Some("/certs/ca.pem".into());
        profiles
            .profiles
            .insert("x.y".to_owned(), Profile { controllers, timeout, ca, ..Profile::default() });
        profiles.current = Some("x.y".to_owned());
        let text = toml::to_string(&profiles).expect("plain data");
        assert_eq!(toml::from_str::<Profiles>(&text).expect("as written"), profiles);
        assert_eq!(profiles.named("z").expect_err("not there").code, 7);
        assert!(toml::from_str::<Profiles>("currant = 'x'").is_err());
    }
}
