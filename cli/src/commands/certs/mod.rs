//! `plimsoll certs`: makes the certificates of a cluster, and shows them.
//!
//! ```text
//! certs/ca.pem            everyone needs it
//! certs/ca-key.pem        only this command needs it
//! certs/NAME.pem          certificate of a server or a client
//! certs/NAME-key.pem      its key
//! ```

mod make;
mod show;

use std::path::PathBuf;

use chrono::{DateTime, NaiveDate};
use clap::{Args, Subcommand};
use plimsoll_host::Host;

use crate::change::ChangeArgs;
use crate::exit::Outcome;
use crate::output::ShowArgs;

#[derive(Debug, Subcommand)]
pub(crate) enum CertsCommand {
    /// Makes the authority of a cluster, which signs all its certificates
    Init(InitArgs),
    /// Makes the certificate of a server, for all its names and addresses
    Server(ServerArgs),
    /// Makes the certificate of a client, which logs in with it under this name
    Client(ClientArgs),
    /// Shows the owner, the authority and the end of certificates
    Show(ShowCertsArgs),
}

#[derive(Debug, Args)]
pub(crate) struct FilesArgs {
    /// Folder of the certificates
    #[arg(long, value_name = "DIR", default_value = "certs")]
    dir: PathBuf,
    /// Replaces files that exist
    #[arg(long)]
    force: bool,
}

#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    #[command(flatten)]
    files: FilesArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ServerArgs {
    /// Host names and IP addresses at which others reach the server; localhost is always added
    #[arg(required = true, value_parser = make::host_name)]
    names: Vec<String>,
    #[command(flatten)]
    issue: IssueArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ClientArgs {
    /// Name of the user
    #[arg(value_parser = make::user_name)]
    name: String,
    #[command(flatten)]
    issue: IssueArgs,
}

#[derive(Debug, Args)]
pub(crate) struct IssueArgs {
    /// Days until the certificate expires
    #[arg(long, default_value_t = 397, value_parser = clap::value_parser!(u32).range(1..=3650))]
    days: u32,
    #[command(flatten)]
    files: FilesArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ShowCertsArgs {
    /// Files with certificates [default: all in the folder]
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Folder of the certificates
    #[arg(long, value_name = "DIR", default_value = "certs")]
    dir: PathBuf,
    #[command(flatten)]
    show: ShowArgs,
}

pub(crate) fn run(command: CertsCommand, host: &Host) -> Outcome {
    match command {
        CertsCommand::Init(args) => make::init(args, host),
        CertsCommand::Server(args) => make::server(args, host),
        CertsCommand::Client(args) => make::client(args, host),
        CertsCommand::Show(args) => show::run(&args, host),
    }
}

/// The day in UTC. `None` if the calendar has no such day.
fn day(ms: u64) -> Option<NaiveDate> {
    Some(DateTime::from_timestamp_millis(i64::try_from(ms).ok()?)?.date_naive())
}
