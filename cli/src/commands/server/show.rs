//! `plimsoll config`: shows the settings that a server or a client would use, and the origin of each value.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use plimsoll_host::{Host, TlsFiles};
use plimsoll_spu::SpuSettings;
use serde::Serialize;
use serde::de::DeserializeOwned;
use toml::{Table, Value};

use super::controller::ControllerFile;
use super::keys::{KeyArgs, Keys};
use super::secured;
use super::settings::GivenValues;
use super::standalone::{StandaloneFile, with_kept_keys};
use crate::connect::{QueryArgs, Sourced};
use crate::exit::{Code, Failure, Outcome};
use crate::given;
use crate::identity::Login;
use crate::output::{OutputArgs, ShowArgs, print, table};

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Shows every value and its origin: flag, environment, file or default
    #[command(subcommand)]
    View(Box<Subject>),
    /// Checks a configuration as at a start; if it can't be used, shows the reason and ends with exit code 7
    #[command(subcommand)]
    Check(Box<Subject>),
}

/// Program whose configuration is shown or checked. Flags and variables are those of its `run`.
#[derive(Debug, Subcommand)]
pub(crate) enum Subject {
    /// Configuration of a controller
    Controller(ServerArgs<ControllerFile>),
    /// Configuration of a storage node
    Spu(ServerArgs<SpuSettings>),
    /// Configuration of both in one process
    Standalone(ServerArgs<StandaloneFile>),
    /// Configuration of the commands themselves
    Client(QueryArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ServerArgs<K: Keys + Clone + Send + Sync + 'static> {
    #[command(flatten)]
    keys: KeyArgs<K>,
    #[command(flatten)]
    show: ShowArgs,
}

#[derive(Serialize)]
struct View {
    subject: &'static str,
    values: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    key: String,
    value: Value,
    origin: String,
}

#[derive(Serialize)]
struct Checked {
    subject: &'static str,
    ok: bool,
}

pub(crate) fn run(command: ConfigCommand) -> Outcome {
    let (check, subject) = match command {
        ConfigCommand::View(subject) => (false, subject),
        ConfigCommand::Check(subject) => (true, subject),
    };
    match *subject {
        Subject::Controller(args) => {
            server(check, "controller", &args.keys.read()?, args.show, |file: &ControllerFile| {
                file.plan()?;
                secured::check(file.tls(), file.tls_crl.as_deref(), secured::named(&file.tls_server_names)?)
            })
        }
        Subject::Spu(args) => {
            let given = with_kept_keys(args.keys.read()?)?;
            server(check, "spu", &given, args.show, |settings: &SpuSettings| {
                settings.validate()?;
                settings.open_store(&Host::real())?;
                let servers = secured::named(&settings.tls_server_names)?;
                secured::check(settings.tls(), settings.tls_crl.as_deref(), servers)
            })
        }
        Subject::Standalone(args) => {
            server(check, "standalone", &args.keys.read()?, args.show, StandaloneFile::check)
        }
        Subject::Client(args) => {
            let target = args.connect.target()?;
            if check {
                given::controllers(&target.controllers.value).map_err(|why| {
                    let origin = &target.controllers.origin;
                    Failure::new(Code::Configuration, format!("controllers, from {origin}: {why}"))
                })?;
                args.connect.builder(&Host::real()).map(drop)?;
                crate::registry::RegistryArgs::default()
                    .or_of_profile(&args.connect)?
                    .decoder(&Host::real())?;
            }
            let row = |key: &str, value: Value, origin: String| Row { key: key.to_owned(), value, origin };
            let controllers = target.controllers.value.into_iter().map(Value::String).collect();
            let values = vec![
                row("controllers", Value::Array(controllers), target.controllers.origin),
                row("timeout", Value::String(target.timeout.value.to_string()), target.timeout.origin),
            ];
            let values = values.into_iter().chain(identity(target.certificates, target.login)).collect();
            if check { checked("client", args.show) } else { show("client", values, args.show) }
        }
    }
}

/// Certificates and login. The password stays in its file.
fn identity(certificates: Sourced<Option<TlsFiles>>, login: Sourced<Option<Login>>) -> [Row; 5] {
    let row = |key: &str, value: Option<String>, origin: &str| Row {
        key: key.to_owned(),
        value: Value::String(value.unwrap_or_default()),
        origin: origin.to_owned(),
    };
    let path = |path: PathBuf| path.display().to_string();
    let (files, from) = (certificates.value, certificates.origin);
    let (ca, own) = files.map_or((None, (None, None)), |files| (Some(files.ca), (files.cert, files.key)));
    let login_from = login.origin;
    let (user, password) = login.value.map(|login| (login.user, login.password_file)).unzip();
    [
        row("ca", ca.map(path), &from),
        row("cert", own.0.map(path), &from),
        row("key", own.1.map(path), &from),
        row("user", user, &login_from),
        row("password_file", password.map(path), &login_from),
    ]
}

fn server<T>(
    check: bool,
    subject: &'static str,
    given: &GivenValues,
    output: ShowArgs,
    valid: impl FnOnce(&T) -> Result<(), Failure>,
) -> Outcome
where
    T: Keys + Serialize + DeserializeOwned,
{
    let settings: T = given.settings()?;
    if check {
        valid(&settings)?;
        return checked(subject, output);
    }
    let values = Table::try_from(&settings)
        .map_err(|error| Failure::new(Code::Failed, format!("configuration: {error}")))?;
    let rows = T::keys().into_iter().map(|key| Row {
        key: key.name.to_owned(),
        // An absent value is valid. The reference documentation explains its meaning.
        value: values.get(key.name).cloned().unwrap_or_else(|| Value::String(String::new())),
        origin: given.origin(key.name).to_owned(),
    });
    show(subject, rows.collect(), output)
}

fn checked(subject: &'static str, output: impl Into<OutputArgs>) -> Outcome {
    print(output, &Checked { subject, ok: true }, |checked| {
        format!("the configuration of the {} is valid\n", checked.subject)
    })
}

fn show(subject: &'static str, values: Vec<Row>, output: impl Into<OutputArgs>) -> Outcome {
    print(output, &View { subject, values }, |view| {
        let rows: Vec<Vec<String>> = view
            .values
            .iter()
            .map(|row| {
                let value = match &row.value {
                    Value::String(text) if text.is_empty() => "-".to_owned(),
                    Value::String(text) => text.clone(),
                    other => other.to_string(),
                };
                vec![row.key.clone(), value, row.origin.clone()]
            })
            .collect();
        table(&["key", "value", "from"], &rows)
    })
}
