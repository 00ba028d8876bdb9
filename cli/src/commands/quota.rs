//! `plimsoll quota`: limits for the bytes per second of users and client ids.

use clap::{ArgGroup, Args, Subcommand};
use plimsoll_client::{Admin, Quota};
use plimsoll_host::Host;
use plimsoll_host::config::ByteSize;
use serde::Serialize;

use crate::change::{Change, ChangeArgs, quoted};
use crate::connect::{ConnectArgs, QueryArgs};
use crate::exit::{Code, Failure, Outcome};
use crate::given;
use crate::output::{one_cell, print, table};
use crate::typed::Typed;

#[derive(Debug, Subcommand)]
pub(crate) enum QuotaCommand {
    /// Limits the bytes per second of a user or a client id, on each storage node
    Set(SetArgs),
    /// Lists the quotas
    List(QueryArgs),
    /// Deletes a quota
    Delete(DeleteArgs),
}

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
struct Names {
    /// The user, or '*' for each user without a quota; clients without a login are ANONYMOUS
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// The client id, or '*' for each client id without a quota
    #[arg(long, value_name = "NAME")]
    client_id: Option<String>,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("limits").required(true).multiple(true))]
pub(crate) struct SetArgs {
    #[command(flatten)]
    names: Names,
    /// Bytes per second from producers, such as 10MiB, or `none`; without the flag, the limit stays
    #[arg(long, value_name = "SIZE", value_parser = limit, group = "limits")]
    produce: Option<u64>,
    /// Bytes per second to consumers, such as 10MiB, or `none`; without the flag, the limit stays
    #[arg(long, value_name = "SIZE", value_parser = limit, group = "limits")]
    fetch: Option<u64>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Debug, Args)]
pub(crate) struct DeleteArgs {
    #[command(flatten)]
    names: Names,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Parses a limit. In a change, 0 removes it.
fn limit(text: &str) -> Result<u64, String> {
    if text == "none" { Ok(0) } else { given::size(text).map(|size| size.0) }
}

#[derive(Serialize)]
struct Listed {
    quotas: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    user: Option<String>,
    client_id: Option<String>,
    produce_bytes_per_s: Option<u64>,
    fetch_bytes_per_s: Option<u64>,
}

impl From<Quota> for Row {
    fn from(Quota { user, client_id, produce_bytes_per_s, fetch_bytes_per_s }: Quota) -> Self {
        Self { user, client_id, produce_bytes_per_s, fetch_bytes_per_s }
    }
}

impl Names {
    fn with(&self, produce_bytes_per_s: Option<u64>, fetch_bytes_per_s: Option<u64>) -> Quota {
        Quota {
            user: self.user.clone(),
            client_id: self.client_id.clone(),
            produce_bytes_per_s,
            fetch_bytes_per_s,
        }
    }

    async fn find(&self, admin: &Admin) -> Result<Option<Quota>, Failure> {
        let mut quotas = admin.quotas().await?.into_iter();
        Ok(quotas.find(|quota| quota.user == self.user && quota.client_id == self.client_id))
    }

    fn words(&self) -> String {
        let named = [("user", &self.user), ("client id", &self.client_id)];
        let words = named
            .iter()
            .filter_map(|(kind, name)| Some(format!("{kind} {}", quoted(&one_cell(name.as_ref()?)))));
        words.collect::<Vec<_>>().join(" with ")
    }

    /// The command that brings back the quota with these names. Without one, it removes both limits.
    fn restore(&self, before: Option<&Quota>) -> Typed {
        let mut command = Typed::new(if before.is_some() { "quota set" } else { "quota delete" }, &[]);
        for (flag, name) in [("--user", &self.user), ("--client-id", &self.client_id)] {
            if let Some(name) = name {
                command = command.flag(flag, name);
            }
        }
        let Some(before) = before else { return command };
        let exact = |limit: Option<u64>| limit.map_or_else(|| "none".to_owned(), |bytes| format!("{bytes}B"));
        command
            .flag("--produce", exact(before.produce_bytes_per_s))
            .flag("--fetch", exact(before.fetch_bytes_per_s))
    }
}

pub(crate) async fn run(command: QuotaCommand, host: &Host) -> Outcome {
    match command {
        QuotaCommand::Set(args) => set(args, host).await,
        QuotaCommand::List(args) => {
            let quotas = args.connect.connect(host).await?.admin().quotas().await?;
            print(args.show, &Listed { quotas: quotas.into_iter().map(Row::from).collect() }, text)
        }
        QuotaCommand::Delete(args) => delete(args, host).await,
    }
}

async fn set(args: SetArgs, host: &Host) -> Outcome {
    let admin = args.connect.connect(host).await?.admin();
    let before = args.names.find(&admin).await?;
    admin.change_quotas(vec![args.names.with(args.produce, args.fetch)], args.change.dry_run).await?;
    let old = before.clone().unwrap_or_default();
    let [produce, fetch] = [(args.produce, old.produce_bytes_per_s), (args.fetch, old.fetch_bytes_per_s)]
        .map(|(new, old)| new.or(old).filter(|bytes| *bytes > 0));
    let what =
        format!("set the quota of {}: produce {}, fetch {}", args.names.words(), rate(produce), rate(fetch));
    let is_same = (produce, fetch) == (old.produce_bytes_per_s, old.fetch_bytes_per_s);
    let undo = (!is_same).then(|| args.names.restore(before.as_ref()));
    let after = Row::from(args.names.with(produce, fetch));
    Change::with(args.change, what.clone(), what, after).undo_all(undo).print(args.change)
}

async fn delete(args: DeleteArgs, host: &Host) -> Outcome {
    let admin = args.connect.connect(host).await?.admin();
    let whose = args.names.words();
    let Some(before) = args.names.find(&admin).await? else {
        let why = format!("{whose} has no quota\nlist the quotas with `plimsoll quota list`");
        return Err(Failure::new(Code::NotFound, why));
    };
    admin.change_quotas(vec![args.names.with(Some(0), Some(0))], args.change.dry_run).await?;
    Change::new(args.change, format!("delete the quota of {whose}"), format!("deleted the quota of {whose}"))
        .undo(args.names.restore(Some(&before)))
        .print(args.change)
}

fn rate(limit: Option<u64>) -> String {
    limit.map_or_else(|| "none".to_owned(), |bytes| format!("{}/s", ByteSize(bytes)))
}

fn text(listed: &Listed) -> String {
    let name = |name: &Option<String>| match name.as_deref() {
        None => "-".to_owned(),
        Some("") => "''".to_owned(),
        Some(name) => one_cell(name).into_owned(),
    };
    let row = |row: &Row| {
        vec![
            name(&row.user),
            name(&row.client_id),
            rate(row.produce_bytes_per_s),
            rate(row.fetch_bytes_per_s),
        ]
    };
    table(&["user", "client id", "produce", "fetch"], &listed.quotas.iter().map(row).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_undo_restores_both_limits_exactly() {
        let names = Names { user: Some("*".to_owned()), client_id: Some("a b".to_owned()) };
        assert_eq!(names.restore(None).to_string(), "plimsoll quota delete --user '*' --client-id 'a b'");
        let undo = names.restore(Some(&names.with(Some(1_000_001), None))).to_string();
        assert_eq!(undo, "plimsoll quota set --user '*' --client-id 'a b' --produce 1000001B --fetch none");
        assert_eq!((limit("1000001B"), limit("none")), (Ok(1_000_001), Ok(0)));
        assert!(limit("0").is_err());
    }
}
