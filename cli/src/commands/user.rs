//! `plimsoll user`: users who log in with a password.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use plimsoll_client::{ChangeAccessResponse, Enforcement};
use plimsoll_host::Host;
use plimsoll_proto::access::check_login_name;
use serde::Serialize;

use crate::change::{Change, ChangeArgs};
use crate::commands::acl::{changeable, enforcement};
use crate::connect::{ConnectArgs, QueryArgs};
use crate::exit::{Code, Failure, Outcome};
use crate::output::{print, table};
use crate::password;
use crate::typed::Typed;

#[derive(Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// Creates a user, or gives an existing one another password
    Create(CreateArgs),
    /// Lists users: those with a password, and those who have permissions
    List(QueryArgs),
    /// Deletes a user and its permissions
    Delete(DeleteArgs),
}

#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// Name of the user
    #[arg(value_parser = name)]
    name: String,
    /// Also allows the user everything
    #[arg(long)]
    admin: bool,
    /// File with the password in its first line; without it, the password comes from standard input
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Debug, Args)]
pub(crate) struct DeleteArgs {
    /// Name of the user
    name: String,
    /// Also if no user and no permission is left; everyone who can connect may then do everything
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Serialize)]
struct Users {
    /// `off`, `audit` or `on`.
    enforcement: &'static str,
    users: Vec<User>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
struct User {
    name: String,
    /// False if the user can log in only with a certificate.
    password: bool,
    admin: bool,
}

fn name(text: &str) -> Result<String, String> {
    check_login_name(text).map(|()| text.to_owned()).map_err(|invalid| invalid.to_string())
}

fn users(access: &ChangeAccessResponse) -> Vec<User> {
    let rules = access.all_rules();
    let mut users: BTreeMap<&str, User> = BTreeMap::new();
    let user = |name: &str| User { name: name.to_owned(), password: false, admin: false };
    for name in &access.users {
        users.entry(name).or_insert_with(|| user(name)).password = true;
    }
    for rule in rules.iter().filter(|rule| rule.user != "*" && !rule.is_for_user_group) {
        users.entry(&rule.user).or_insert_with(|| user(&rule.user)).admin |= rule.is_admin();
    }
    users.into_values().collect()
}

pub(crate) async fn run(command: UserCommand, host: &Host) -> Outcome {
    match command {
        UserCommand::Create(args) => create(args, host).await,
        UserCommand::List(args) => {
            let access = args.connect.connect(host).await?.admin().access().await?;
            let listed = Users { enforcement: enforcement::name(&access), users: users(&access) };
            print(args.show, &listed, |listed| text(listed) + enforcement::note(&access))
        }
        UserCommand::Delete(args) => delete(args, host).await,
    }
}

async fn create(args: CreateArgs, host: &Host) -> Outcome {
    // A missing file must not wait for a connection.
    let filed = args.password_file.as_deref().map(password::from_file).transpose()?;
    let admin = args.connect.connect(host).await?.admin();
    let access = changeable(&admin).await?;
    let is_new = !access.users.contains(&args.name);
    if args.change.dry_run {
        enforcement::tell_plan(&access, args.admin)?;
    } else {
        let password = match filed {
            Some(password) => password,
            None => password::from_input().await?,
        };
        enforcement::tell(&access, &admin.set_user(&args.name, password.expose(), args.admin).await?);
    }
    let kind = if args.admin { "administrator" } else { "user" };
    let (would, done) = if is_new {
        (format!("create {kind} {}", args.name), format!("created {kind} {}", args.name))
    } else {
        let what = format!("another password to {kind} {}", args.name);
        (format!("give {what}"), format!("gave {what}"))
    };
    // Nobody knows the former password.
    let force = if access.enforcement() == Enforcement::Off { " --force" } else { "" };
    let undo = is_new.then(|| Typed::new("user delete", &[&args.name]).flags(force));
    Change::new(args.change, would, done).undo_all(undo).print(args.change)
}

async fn delete(args: DeleteArgs, host: &Host) -> Outcome {
    let admin = args.connect.connect(host).await?.admin().may_open_cluster(args.force);
    let access = changeable(&admin).await?;
    if !users(&access).iter().any(|user| user.name == args.name) {
        let why = format!("user {} does not exist\nlist the users with `plimsoll user list`", args.name);
        return Err(Failure::new(Code::NotFound, why));
    }
    if !args.change.dry_run {
        enforcement::tell(&access, &admin.delete_user(&args.name).await?);
    } else if users(&access).len() == 1
        && access.all_rules().iter().all(|rule| rule.user == args.name && !rule.denies)
    {
        enforcement::plan_last_removal(&access, args.force)?;
    }
    let what = format!("user {} and its permissions", args.name);
    Change::new(args.change, format!("delete {what}"), format!("deleted {what}")).print(args.change)
}

fn text(listed: &Users) -> String {
    if listed.users.is_empty() {
        return "there are no users: everyone who can connect may do everything\n".to_owned();
    }
    let yes = |is: bool| if is { "yes" } else { "-" }.to_owned();
    let row = |user: &User| vec![user.name.clone(), yes(user.password), yes(user.admin)];
    let rows: Vec<Vec<String>> = listed.users.iter().map(row).collect();
    table(&["user", "password", "administrator"], &rows)
}

#[cfg(test)]
mod tests {
    use plimsoll_client::{AccessRule, Operation};

    use super::*;

    #[test]
    fn users_without_a_password_are_listed_by_their_permissions() {
        let rule = |user: &str, allow: Operation| AccessRule {
            user: user.to_owned(),
            allow: vec![allow.into()],
            ..AccessRule::default()
        };
        let access = ChangeAccessResponse {
            users: vec!["app".to_owned(), "ops".to_owned()],
            rules: vec![
                rule("ops", Operation::Admin),
                rule("by-certificate", Operation::Describe),
                rule("*", Operation::Describe),
            ],
            ..ChangeAccessResponse::default()
        };
        let user = |name: &str, password, admin| User { name: name.to_owned(), password, admin };
        let expected =
            [user("app", true, false), user("by-certificate", false, false), user("ops", true, true)];
        assert_eq!(users(&access), expected);
    }
}
