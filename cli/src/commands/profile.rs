//! `plimsoll profile`: saves clusters under names, so that users need not type addresses.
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

use clap::{Args, Subcommand};
use plimsoll_host::config::Span;
use plimsoll_host::text;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use crate::change::{Change, ChangeArgs};
use crate::exit::{Code, Failure, Outcome};
use crate::files;
use crate::given;
use crate::identity;
use crate::output::{ShowArgs, print, table};
use crate::typed::Typed;

#[derive(Debug, Subcommand)]
pub(crate) enum ProfileCommand {
    /// Lists the profiles; the current one is marked
    List(ShowArgs),
    /// Creates or changes a profile
    Set(SetArgs),
    /// Makes this profile the default
    Use(NameArgs),
    /// Deletes a profile
    Delete(NameArgs),
}

#[derive(Debug, Args)]
pub(crate) struct SetArgs {
    /// Name of 1 to 64 letters, digits, '.', '_' and '-'
    name: String,
    /// A controller; repeat it for each
    #[arg(long = "controller", value_name = "[ID@]HOST:PORT", value_delimiter = ',', required = true)]
    controllers: Vec<String>,
    /// Timeout of each call
    #[arg(long, value_name = "TIME", value_parser = given::time)]
    timeout: Option<Span>,
    /// File with the CA certificate of the cluster; encrypts all connections
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// File with the certificate with which you log in
    #[arg(long, value_name = "FILE", requires = "key", requires = "ca")]
    cert: Option<PathBuf>,
    /// File with the key of the certificate
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
    /// Name with which you log in, instead of a certificate
    #[arg(long, value_name = "NAME", requires = "password_file", requires = "ca")]
    user: Option<String>,
    /// File with the password; the profile has only its name
    #[arg(long, value_name = "FILE", requires = "user")]
    password_file: Option<PathBuf>,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Debug, Args)]
pub(crate) struct NameArgs {
    name: String,
    #[command(flatten)]
    change: ChangeArgs,
}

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
        }
    }
}

impl SetArgs {
    fn profile(&self) -> Profile {
        let absolute = |path: &Option<PathBuf>| path.as_deref().map(identity::absolute);
        Profile {
            controllers: self.controllers.clone(),
            timeout: self.timeout,
            ca: absolute(&self.ca),
            cert: absolute(&self.cert),
            key: absolute(&self.key),
            user: self.user.clone(),
            password_file: absolute(&self.password_file),
        }
    }
}

/// Parses a timeout with the same rules as on the command line.
fn timeout<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Span>, D::Error> {
    given::time(&String::deserialize(deserializer)?).map(Some).map_err(D::Error::custom)
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Profiles {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    current: Option<String>,
    #[serde(default)]
    profiles: BTreeMap<String, Profile>,
}

#[derive(Serialize)]
struct Listed {
    file: String,
    current: Option<String>,
    profiles: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    name: String,
    current: bool,
    controllers: Vec<String>,
    timeout: Option<Span>,
    /// File with the CA certificate; absent without encryption.
    ca: Option<PathBuf>,
    /// File with the certificate of the user; absent if there is none.
    cert: Option<PathBuf>,
    /// User who logs in with a password; absent if there is none.
    user: Option<String>,
}

/// Path of the file with the profiles.
fn file() -> Result<PathBuf, Failure> {
    Ok(files::config_dir()?.join("profiles.toml"))
}

impl Profiles {
    fn load(path: &Path) -> Result<Self, Failure> {
        let wrong = |why: &str| {
            let text = format!("profiles file {}: {why}\ncorrect it or delete it", path.display());
            Failure::new(Code::Configuration, text)
        };
        match std::fs::read(path) {
            Ok(file) => {
                let text = text::decode(&file).map_err(|error| wrong(&error.to_string()))?;
                toml::from_str(&text).map_err(|error| wrong(error.to_string().trim_end()))
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(wrong(&error.to_string())),
        }
    }

    fn save(&self, path: &Path) -> Outcome {
        let text = toml::to_string(self)
            .map_err(|error| Failure::new(Code::Failed, format!("profiles: {error}")))?;
        files::replace(path, &text)
            .map_err(|error| Failure::new(Code::Failed, format!("{}: {error}", path.display())))
    }

    fn named(&self, name: &str) -> Result<&Profile, Failure> {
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

pub(crate) fn run(command: ProfileCommand) -> Outcome {
    let path = file()?;
    let mut profiles = Profiles::load(&path)?;
    match command {
        ProfileCommand::List(show) => list(&path, profiles, show),
        ProfileCommand::Set(args) => {
            check_name(&args.name)?;
            given::controllers(&args.controllers)
                .map_err(|why| Failure::new(Code::Usage, format!("--controller: {why}")))?;
            let before = profiles.profiles.insert(args.name.clone(), args.profile());
            // A single profile becomes the current one.
            if profiles.profiles.len() == 1 {
                profiles.current = Some(args.name.clone());
            }
            if !args.change.dry_run {
                profiles.save(&path)?;
            }
            let undo = match &before {
                None => Typed::new("profile delete", &[&args.name]),
                Some(before) => set(&args.name, before),
            };
            let (would, done) = if before.is_some() { ("change", "changed") } else { ("create", "created") };
            let named = |verb: &str| format!("{verb} profile {}", args.name);
            Change::new(args.change, named(would), named(done)).undo(undo).print(args.change)
        }
        ProfileCommand::Use(args) => {
            profiles.named(&args.name)?;
            let before = profiles.current.replace(args.name.clone());
            if !args.change.dry_run {
                profiles.save(&path)?;
            }
            let change = Change::new(
                args.change,
                format!("use profile {}", args.name),
                format!("profile {} is now the current one", args.name),
            );
            match before {
                Some(before) => change.undo(Typed::new("profile use", &[&before])),
                None => change,
            }
            .print(args.change)
        }
        ProfileCommand::Delete(args) => {
            let mut undo = vec![set(&args.name, profiles.named(&args.name)?)];
            if profiles.current.as_ref() == Some(&args.name) {
                undo.push(Typed::new("profile use", &[&args.name]));
            }
            profiles.profiles.remove(&args.name);
            profiles.current = profiles.current.filter(|current| *current != args.name);
            if !args.change.dry_run {
                profiles.save(&path)?;
            }
            let named = |verb: &str| format!("{verb} profile {}", args.name);
            Change::new(args.change, named("delete"), named("deleted")).undo_all(undo).print(args.change)
        }
    }
}

/// Command that creates this profile.
fn set(name: &str, profile: &Profile) -> Typed {
    let set = Typed::new("profile set", &[name]).flag("--controller", profile.controllers.join(","));
    let set = profile.timeout.iter().fold(set, |set, timeout| set.flag("--timeout", timeout));
    let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
    [
        ("--ca", path(&profile.ca)),
        ("--cert", path(&profile.cert)),
        ("--key", path(&profile.key)),
        ("--user", profile.user.clone()),
        ("--password-file", path(&profile.password_file)),
    ]
    .into_iter()
    .filter_map(|(flag, value)| Some((flag, value?)))
    .fold(set, |set, (flag, value)| set.flag(flag, value))
}

fn list(path: &Path, profiles: Profiles, show: ShowArgs) -> Outcome {
    let current = profiles.current;
    let rows = profiles.profiles.into_iter().map(|(name, profile)| Row {
        current: current.as_ref() == Some(&name),
        name,
        controllers: profile.controllers,
        timeout: profile.timeout,
        ca: profile.ca,
        cert: profile.cert,
        user: profile.user,
    });
    let listed = Listed { file: path.display().to_string(), profiles: rows.collect(), current };
    print(show, &listed, |listed| {
        if listed.profiles.is_empty() {
            return "no profiles; create one with `plimsoll profile set NAME --controller HOST:PORT`\n"
                .to_owned();
        }
        let rows: Vec<Vec<String>> = listed
            .profiles
            .iter()
            .map(|row| {
                let mark = if row.current { "*" } else { "" };
                let timeout = row.timeout.map_or_else(|| "-".to_owned(), |span| span.to_string());
                let encrypted = if row.ca.is_some() { "tls" } else { "-" };
                let cert = row.cert.as_ref().map(|cert| cert.display().to_string());
                let login = row.user.clone().or(cert).unwrap_or_else(|| "-".to_owned());
                let controllers = row.controllers.join(",");
                vec![mark.to_owned(), row.name.clone(), controllers, timeout, encrypted.to_owned(), login]
            })
            .collect();
        table(&["", "profile", "controllers", "timeout", "encrypted", "login"], &rows)
    })
}

fn check_name(name: &str) -> Outcome {
    let good = (1..=64).contains(&name.len())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-'))
        && !name.starts_with('-');
    if good {
        return Ok(());
    }
    let why = format!("'{name}' is not a valid profile name: use 1 to 64 letters, digits, '.', '_' and '-'");
    Err(Failure::new(Code::Usage, why))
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

    #[test]
    fn names_are_checked() {
        for good in ["a", "prod.eu-1_x"] {
            assert!(check_name(good).is_ok(), "{good}");
        }
        for bad in ["", "a b", "-a", "ä", "a/b"] {
            assert_eq!(check_name(bad).expect_err(bad).code, 2);
        }
    }
}
