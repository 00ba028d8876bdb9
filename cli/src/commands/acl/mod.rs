//! `plimsoll acl`: permissions of users.

mod denials;
pub(crate) mod enforcement;

use clap::{Args, Subcommand, ValueEnum};
use plimsoll_client::{Acl, Admin, ChangeAccessResponse, Enforcement, Operation};
use plimsoll_host::Host;
use plimsoll_proto::access::{Resource, check_rule, operation_name};
use serde::Serialize;

use crate::change::{Change, ChangeArgs};
use crate::connect::{ConnectArgs, QueryArgs};
use crate::exit::{Code, Failure, Outcome};
use crate::given;
use crate::output::{one_cell, print, table};
use crate::typed::Typed;

#[derive(Debug, Subcommand)]
pub(crate) enum AclCommand {
    /// Allows or denies a user operations on topics, groups, transactional ids or the cluster
    Add(RuleArgs),
    /// Lists all permissions
    List(QueryArgs),
    /// Takes back what `acl add` allowed or denied
    Remove(RemoveArgs),
    /// Lets every request pass, and notes those that no permission allows
    Audit(enforcement::AuditArgs),
    /// Lists the requests that no permission allows
    Denials(denials::DenialsArgs),
    /// Ends the audit mode: servers refuse what no permission allows
    Enforce(enforcement::EnforceArgs),
}

#[derive(Debug, Args)]
pub(crate) struct RuleArgs {
    /// Name of the user: that of the login, or of the client certificate; '*' for everyone who logs in
    #[arg(long, value_name = "NAME", required_unless_present = "user_group")]
    user: Option<String>,
    /// Group of users, as their tokens name it, with the prefix of the issuer
    #[arg(long, value_name = "NAME", conflicts_with = "user")]
    user_group: Option<String>,
    /// Only for clients at this IP address, or in a network such as 10.0.0.0/8
    #[arg(long, value_name = "ADDRESS", value_parser = given::network)]
    host: Option<String>,
    /// Topic, or the beginning of names followed by '*'; without --topic, --group and --transactional-id it is about the cluster
    #[arg(long, value_name = "NAME", conflicts_with = "group")]
    topic: Option<String>,
    /// Consumer group, or the beginning of names followed by '*'
    #[arg(long, value_name = "NAME")]
    group: Option<String>,
    /// Transactional id, or the beginning of ids followed by '*'; running transactions needs produce
    #[arg(long, value_name = "ID", conflicts_with_all = ["topic", "group"])]
    transactional_id: Option<String>,
    /// Operations, separated by commas
    #[arg(
        long,
        value_name = "OPERATION",
        value_enum,
        value_delimiter = ',',
        required_unless_present = "deny"
    )]
    allow: Vec<Allow>,
    /// Operations to forbid, whatever other permissions allow; administrators are exempt
    #[arg(
        long,
        value_name = "OPERATION",
        value_enum,
        value_delimiter = ',',
        conflicts_with = "allow",
        hide_possible_values = true
    )]
    deny: Vec<Allow>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Debug, Args)]
pub(crate) struct RemoveArgs {
    #[command(flatten)]
    rule: RuleArgs,
    /// Also if it is the last permission; everyone who can connect may then do everything
    #[arg(long)]
    force: bool,
}

/// An operation as a value of `--allow`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Allow {
    /// Write records to topics, or run transactions with transactional ids
    Produce,
    /// Read records of topics
    Consume,
    /// See topics, groups, transactions, or the state of the cluster
    Describe,
    /// Create topics; on the cluster, any topic
    Create,
    /// Change topics and add partitions; on the cluster, what Kafka's Alter allows there
    Alter,
    /// Delete topics, their records, or groups
    Delete,
    /// Join groups and commit their offsets
    Group,
    /// Everything
    Admin,
    /// Every operation on these topics or groups, or on the cluster; less than admin
    All,
    /// Add partitions with Kafka's tools; a part of alter
    AddPartitions,
    /// Read settings with Kafka's tools; a part of describe
    DescribeConfigs,
    /// Change settings with Kafka's tools; on topics, a part of alter
    AlterConfigs,
    /// Get a producer id, which every user may do anyway
    IdempotentWrite,
}

impl From<Allow> for Operation {
    fn from(allow: Allow) -> Self {
        match allow {
            Allow::Produce => Self::Produce,
            Allow::Consume => Self::Consume,
            Allow::Describe => Self::Describe,
            Allow::Create => Self::Create,
            Allow::Alter => Self::Alter,
            Allow::Delete => Self::Delete,
            Allow::Group => Self::Group,
            Allow::Admin => Self::Admin,
            Allow::All => Self::All,
            Allow::AddPartitions => Self::AddPartitions,
            Allow::DescribeConfigs => Self::DescribeConfigs,
            Allow::AlterConfigs => Self::AlterConfigs,
            Allow::IdempotentWrite => Self::IdempotentWrite,
        }
    }
}

#[derive(Serialize)]
struct Permissions {
    /// `off`, `audit` or `on`.
    enforcement: &'static str,
    permissions: Vec<Permission>,
}

#[derive(Serialize)]
struct Permission {
    /// Empty if it is for a group of users.
    user: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    user_group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    host: Option<String>,
    topic: Option<String>,
    group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    transactional_id: Option<String>,
    allow: Vec<&'static str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    deny: Vec<&'static str>,
}

impl From<&Acl> for Permission {
    fn from(rule: &Acl) -> Self {
        let operations = rule.operations.iter().filter_map(|operation| Operation::try_from(*operation).ok());
        let (mut topic, mut group, mut transactional_id) = (None, None, None);
        match Resource::from_fields(&rule.topic, &rule.group) {
            Resource::Topic(names) => topic = Some(names.to_owned()),
            Resource::Group(names) => group = Some(names.to_owned()),
            Resource::TransactionalId(names) => transactional_id = Some(names.to_owned()),
            Resource::Cluster => {}
        }
        let (deny, allow) = operations.map(operation_name).partition(|_| rule.denies);
        let user_group = rule.is_for_user_group.then(|| rule.user.clone());
        let user = if rule.is_for_user_group { String::new() } else { rule.user.clone() };
        let host = (!rule.host.is_empty()).then(|| rule.host.clone());
        Self { user, user_group, host, topic, group, transactional_id, allow, deny }
    }
}

impl Permission {
    fn object(&self) -> String {
        match (&self.topic, &self.group, &self.transactional_id) {
            (Some(topic), ..) => format!("topic {topic}"),
            (_, Some(group), _) => format!("group {group}"),
            (.., Some(id)) => format!("transactional id {id}"),
            (None, None, None) => "the cluster".to_owned(),
        }
    }

    fn owner(&self) -> String {
        self.user_group
            .as_ref()
            .map_or_else(|| format!("user {}", self.user), |name| format!("user group {name}"))
    }

    fn operations(&self) -> String {
        let from = self.host.as_ref().map(|host| format!(" from {host}")).unwrap_or_default();
        [&self.allow[..], &self.deny].concat().join(", ") + &from
    }

    fn text(&self) -> String {
        format!("{} on {}", self.operations(), self.object())
    }

    /// `plimsoll acl add` or `remove` for this permission.
    fn command(&self, verb: &str) -> Typed {
        let mut command = Typed::new(&format!("acl {verb}"), &[]);
        for (flag, name) in [
            ("--user", &self.user_group.is_none().then(|| self.user.clone())),
            ("--user-group", &self.user_group),
            ("--host", &self.host),
            ("--topic", &self.topic),
            ("--group", &self.group),
            ("--transactional-id", &self.transactional_id),
        ] {
            if let Some(name) = name {
                command = command.flag(flag, name);
            }
        }
        if self.deny.is_empty() {
            command.flag("--allow", self.allow.join(","))
        } else {
            command.flag("--deny", self.deny.join(","))
        }
    }
}

pub(crate) async fn run(command: AclCommand, host: &Host) -> Outcome {
    match command {
        AclCommand::Add(args) => add(args, host).await,
        AclCommand::List(args) => {
            let access = args.connect.connect(host).await?.admin().access().await?;
            let permissions = access.all_rules().iter().map(Permission::from).collect();
            let listed = Permissions { enforcement: enforcement::name(&access), permissions };
            print(args.show, &listed, |listed| text(listed) + enforcement::note(&access))
        }
        AclCommand::Remove(args) => remove(args, host).await,
        AclCommand::Audit(args) => enforcement::audit(args, host).await,
        AclCommand::Denials(args) => denials::list(args, host).await,
        AclCommand::Enforce(args) => enforcement::enforce(args, host).await,
    }
}

/// Checks that users and permissions can be changed on this connection.
///
/// # Errors
/// The same as that of the controllers, also for `--dry-run`.
pub(crate) async fn changeable(admin: &Admin) -> Result<ChangeAccessResponse, Failure> {
    let access = admin.access().await?;
    if access.encrypted {
        return Ok(access);
    }
    let why = "users and permissions need encrypted connections, and this one is not\n\
               give every server a certificate, and connect with TLS: see `plimsoll certs --help`";
    Err(Failure::new(Code::Failed, why))
}

fn rule(args: &RuleArgs) -> Result<Acl, Failure> {
    let mut allow: Vec<i32> =
        args.allow.iter().chain(&args.deny).map(|allow| Operation::from(*allow).into()).collect();
    allow.sort_unstable();
    allow.dedup();
    let (topic, group) = match &args.transactional_id {
        Some(ids) => Resource::TransactionalId(ids).to_fields(),
        None => (args.topic.clone().unwrap_or_default(), args.group.clone().unwrap_or_default()),
    };
    let rule = Acl {
        user: args.user.clone().or_else(|| args.user_group.clone()).unwrap_or_default(),
        topic,
        group,
        operations: allow,
        denies: !args.deny.is_empty(),
        host: args.host.clone().unwrap_or_default(),
        is_for_user_group: args.user_group.is_some(),
    };
    check_rule(&rule).map_err(|invalid| Failure::new(Code::Usage, invalid.to_string()))?;
    Ok(rule)
}

/// The present rule for the same user and the same names.
fn known(access: &ChangeAccessResponse, rule: &Acl) -> Option<Acl> {
    access.all_rules().into_iter().find(|known| known.key() == rule.key())
}

async fn add(args: RuleArgs, host: &Host) -> Outcome {
    let rule = rule(&args)?;
    let admin = args.connect.connect(host).await?.admin();
    let access = changeable(&admin).await?;
    let has =
        |operation: &i32| known(&access, &rule).is_some_and(|known| known.operations.contains(operation));
    let new: Vec<i32> = rule.operations.iter().copied().filter(|operation| !has(operation)).collect();
    super::auth::warn_of_idle_groups(&access.logins.clone().unwrap_or_default(), [&rule]);
    if args.change.dry_run {
        enforcement::tell_plan(&access, args.allow.contains(&Allow::Admin))?;
    } else {
        enforcement::tell(&access, &admin.add_acl(rule.clone()).await?);
    }
    let permission = Permission::from(&rule);
    let what = format!("{}: {}", permission.owner(), permission.text());
    let (would, done) = if rule.denies { ("deny", "denied") } else { ("allow", "allowed") };
    // Only what is new is taken back.
    let force = if access.enforcement() == Enforcement::Off { " --force" } else { "" };
    let undo = (!new.is_empty())
        .then(|| Permission::from(&Acl { operations: new, ..rule }).command("remove").flags(force));
    Change::new(args.change, format!("{would} {what}"), format!("{done} {what}"))
        .undo_all(undo)
        .print(args.change)
}

async fn remove(RemoveArgs { rule: args, force }: RemoveArgs, host: &Host) -> Outcome {
    let rule = rule(&args)?;
    let admin = args.connect.connect(host).await?.admin().may_open_cluster(force);
    let access = changeable(&admin).await?;
    let has =
        |operation: &i32| known(&access, &rule).is_some_and(|known| known.operations.contains(operation));
    if !rule.operations.iter().all(has) {
        let why = "this permission does not exist\nlist the permissions with `plimsoll acl list`";
        return Err(Failure::new(Code::NotFound, why));
    }
    if !args.change.dry_run {
        enforcement::tell(&access, &admin.remove_acl(rule.clone()).await?);
    } else if access.users.is_empty() && access.all_rules() == std::slice::from_ref(&rule) {
        enforcement::plan_last_removal(&access, force)?;
    }
    let permission = Permission::from(&rule);
    let denial = if rule.denies { "the denial of " } else { "" };
    let what = format!("from {}: {denial}{}", permission.owner(), permission.text());
    Change::new(args.change, format!("take {what}"), format!("took {what}"))
        .undo(permission.command("add"))
        .print(args.change)
}

fn text(listed: &Permissions) -> String {
    if listed.permissions.is_empty() {
        return "there are no permissions: everyone who can connect may do everything\n".to_owned();
    }
    let row = |permission: &Permission| {
        let user = if permission.user_group.is_some() { permission.owner() } else { permission.user.clone() };
        let may =
            format!("{}{}", if permission.deny.is_empty() { "" } else { "NOT " }, permission.operations());
        vec![user, one_cell(&permission.object()).into(), may]
    };
    let rows: Vec<Vec<String>> = listed.permissions.iter().map(row).collect();
    table(&["user", "on", "may"], &rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn permission(topic: &str, group: &str, allow: &[Allow]) -> Permission {
        Permission::from(&Acl {
            user: "app".to_owned(),
            topic: topic.to_owned(),
            group: group.to_owned(),
            operations: allow.iter().map(|allow| Operation::from(*allow).into()).collect(),
            ..Acl::default()
        })
    }

    #[test]
    fn a_permission_is_typed_so_that_a_shell_leaves_it_whole() {
        for (permission, typed) in [
            (
                permission("orders*", "", &[Allow::Produce, Allow::Consume]),
                "plimsoll acl remove --user app --topic 'orders*' --allow produce,consume",
            ),
            (
                permission("", "two words", &[Allow::Group]),
                "plimsoll acl remove --user app --group 'two words' --allow group",
            ),
            (
                permission("transactional-id:app-*", "", &[Allow::Produce]),
                "plimsoll acl remove --user app --transactional-id 'app-*' --allow produce",
            ),
            (permission("", "", &[Allow::Admin]), "plimsoll acl remove --user app --allow admin"),
        ] {
            assert_eq!(permission.command("remove").to_string(), typed);
        }
    }

    #[test]
    fn every_operation_has_the_name_that_refusals_use() {
        for allow in Allow::value_variants() {
            let value = allow.to_possible_value().expect("none is hidden");
            assert_eq!(value.get_name(), operation_name(Operation::from(*allow)));
        }
        assert_eq!(Allow::value_variants().len(), plimsoll_proto::access::OPERATIONS.len());
    }
}
