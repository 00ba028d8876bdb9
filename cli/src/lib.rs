//! `plimsoll`: runs the servers of a cluster and administers it.
//!
//! This crate has little logic of its own. The servers are in their own crates, and commands call the SDK.

mod advice;
mod change;
mod commands;
mod connect;
mod exit;
mod files;
mod identity;
mod interrupts;
mod known;
mod latency;
mod output;
mod overview;
#[cfg(test)]
mod pages;
mod password;
mod profiles;
mod record_part;
mod registry;
#[cfg(test)]
mod samples;
mod uploads;
mod waits;
mod watching;
mod width;
mod yaml;

use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use plimsoll_advice::{given, lags, limits, loss, place, sizes, typed, volume, words};
use plimsoll_host::Host;

use crate::commands::{
    acl, alerts, bench, certs, cluster, completion, consume, controllers, disk, doctor, events, group,
    health, log, maintenance, partition, produce, profile, quota, retention, server, spu, top, topic, user,
    version,
};
use crate::exit::{Code, Failure, Outcome};

/// A distributed streaming log that keeps working when disks are full
///
/// Exit codes: 0 success, 1 failure, 2 wrong usage, 3 no connection, 4 not found, 5 data directory locked or of another
/// identity, 6 port in use, 7 wrong configuration, 8 not allowed, 10 degraded, 11 critical, 20 refused for lack of disk
/// space, 21 records lost, 124 timed out.
#[derive(Debug, Parser)]
#[command(name = "plimsoll", version, max_term_width = 100)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Runs, lists, adds and removes controllers
    #[command(subcommand)]
    Controller(controllers::ControllerCommand),
    /// Runs, lists, cordons and drains storage nodes; also `node` or `broker`
    #[command(subcommand, aliases = ["node", "broker"])]
    Spu(spu::SpuCommand),
    /// Runs a whole server in one process, for one machine or a test
    Standalone(server::StandaloneArgs),
    /// Starts, stops and shows clusters
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Creates, lists, describes and deletes topics
    #[command(subcommand)]
    Topic(Box<topic::TopicCommand>),
    /// Lists partitions, moves them and elects their leaders
    #[command(subcommand)]
    Partition(partition::PartitionCommand),
    /// Lists, describes, resets and deletes consumer groups
    #[command(subcommand)]
    Group(group::GroupCommand),
    /// Copies Apache Kafka or another Plimsoll into this cluster, with the same offsets
    #[command(subcommand)]
    Mirror(commands::mirror::MirrorCommand),
    /// Lists, describes and aborts transactions
    #[command(subcommand)]
    Transaction(commands::transaction::TransactionCommand),
    /// Sends each line of standard input as a record
    Produce(produce::ProduceArgs),
    /// Prints records
    Consume(consume::ConsumeArgs),
    /// Shows how full each volume is and why it is at its level
    Disk(disk::DiskArgs),
    /// Shows events that the cluster committed
    Events(events::EventsArgs),
    /// Shows and changes how long and how much topics keep
    #[command(subcommand)]
    Retention(retention::RetentionCommand),
    /// Puts load on a topic and shows rates and percentiles
    #[command(subcommand)]
    Bench(Box<bench::BenchCommand>),
    /// Checks this machine and the cluster: PASS, WARN or FAIL, with a remedy
    Doctor(doctor::DoctorArgs),
    /// Shows volumes, topics, groups and events live in the whole terminal
    Top(top::TopArgs),
    /// Serves the web console: disks, topics, records and groups in a browser
    Console(server::ConsoleArgs),
    /// Shows or checks a configuration, with the origin of each value
    #[command(subcommand)]
    Config(server::ConfigCommand),
    /// Reads the files of logs, without a running cluster
    #[command(subcommand)]
    Log(log::LogCommand),
    /// Lists alerts with their notifications, and tests who gets them
    #[command(subcommand)]
    Alert(alerts::AlertCommand),
    /// Plans times without notifications of new faults
    #[command(subcommand)]
    Maintenance(maintenance::MaintenanceCommand),
    /// Creates, lists and deletes users who log in with a password
    #[command(subcommand)]
    User(user::UserCommand),
    /// Shows and changes what users may do
    #[command(subcommand)]
    Acl(acl::AclCommand),
    /// Sets how certificates and tokens name their users
    #[command(subcommand)]
    Auth(commands::auth::AuthCommand),
    /// Limits the bytes per second of users and client ids
    #[command(subcommand)]
    Quota(quota::QuotaCommand),
    /// Shows what is wrong and what to do; explains and mutes findings
    Health(health::HealthArgs),
    /// Saves clusters under names
    #[command(subcommand)]
    Profile(profile::ProfileCommand),
    /// Makes and shows certificates for encrypted connections
    #[command(subcommand)]
    Certs(certs::CertsCommand),
    /// Prints a script with which a shell completes commands
    Completion(completion::CompletionArgs),
    /// Prints the manual page, or writes the pages of all commands
    Man(completion::ManArgs),
    /// Shows the version
    Version(version::VersionArgs),
}

/// Timeout for writing the last log lines to standard error.
const LOG_FLUSH_MAX: Duration = Duration::from_millis(500);

/// Runs the command that the arguments of this process name, and returns its exit code.
pub fn main() -> ExitCode {
    let done = server::serve_store_if_asked(std::env::args_os()).unwrap_or_else(command);
    plimsoll_host::logging::flush(LOG_FLUSH_MAX);
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            failure.tell();
            ExitCode::from(failure.code)
        }
    }
}

fn command() -> Outcome {
    let matches = overview::grouped(Arguments::command()).try_get_matches();
    let matches = matches.unwrap_or_else(|error| advice::advise(error, advice::typed()).exit());
    let Arguments { command } = parse(&matches)?;
    let runtime = runtime(&command)?;
    let done = runtime.block_on(run(command, &matches));
    // A read of standard input may never return, and must not delay the end.
    runtime.shutdown_background();
    done
}

/// Parses the arguments. The caller keeps the matches, so that `--watch` can run the command again.
fn parse(matches: &ArgMatches) -> Result<Arguments, Failure> {
    Arguments::from_arg_matches(matches).map_err(|error| Failure::new(Code::Usage, error.to_string()))
}

/// Servers use all cores of the machine; a command needs only one.
fn runtime(command: &Command) -> Result<tokio::runtime::Runtime, Failure> {
    let serves = matches!(
        command,
        Command::Controller(controllers::ControllerCommand::Run(_))
            | Command::Spu(spu::SpuCommand::Run(_))
            | Command::Standalone(_)
    );
    let mut builder = if serves {
        tokio::runtime::Builder::new_multi_thread()
    } else {
        tokio::runtime::Builder::new_current_thread()
    };
    builder
        .enable_all()
        .build()
        .map_err(|error| Failure::new(Code::Failed, format!("can't start the runtime: {error}")))
}

async fn run(command: Command, matches: &ArgMatches) -> Outcome {
    let host = Host::real();
    Box::pin(change::check_dry_run(matches, &host)).await?;
    match watching::asked(matches) {
        None => Box::pin(once(command, &host)).await,
        Some(pause) => {
            let again = async || Box::pin(once(parse(matches)?.command, &host)).await;
            Box::pin(watching::run(pause, &host, again)).await
        }
    }
}

async fn once(command: Command, host: &Host) -> Outcome {
    match command {
        Command::Controller(command) => controllers::run(command, host).await,
        Command::Spu(command) => spu::run(command, host).await,
        Command::Standalone(args) => Box::pin(server::run_standalone(args, host)).await,
        Command::Cluster(command) => cluster::run(command, host).await,
        Command::Topic(command) => topic::run(*command, host).await,
        Command::Group(command) => group::run(command, host).await,
        Command::Mirror(command) => Box::pin(commands::mirror::run(command, host)).await,
        Command::Transaction(command) => commands::transaction::run(command, host).await,
        Command::Partition(command) => partition::run(command, host).await,
        Command::Produce(args) => produce::run(args, host).await,
        Command::Consume(args) => Box::pin(consume::run(args, host)).await,
        Command::Disk(args) => disk::run(args, host).await,
        Command::Events(args) => events::run(args, host).await,
        Command::Retention(command) => retention::run(command, host).await,
        Command::Bench(command) => bench::run(*command, host).await,
        Command::Doctor(args) => doctor::run(args, host).await,
        Command::Top(args) => top::run(args, host).await,
        Command::Console(args) => server::run_console(args, host).await,
        Command::Config(command) => server::run_config(command),
        Command::Log(command) => log::run(command, host),
        Command::Alert(command) => alerts::run(command, host).await,
        Command::Maintenance(command) => maintenance::run(command, host).await,
        Command::User(command) => user::run(command, host).await,
        Command::Acl(command) => acl::run(command, host).await,
        Command::Auth(command) => commands::auth::run(command, host).await,
        Command::Quota(command) => quota::run(command, host).await,
        Command::Health(args) => health::run(args, host).await,
        Command::Profile(command) => profile::run(command),
        Command::Certs(command) => certs::run(command, host),
        Command::Completion(args) => completion::completion(&args, Arguments::command()),
        Command::Man(args) => completion::man(&args, Arguments::command()),
        Command::Version(args) => version::run(args),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Collects the names of all commands.
    fn commands(command: &clap::Command, words: &str, found: &mut Vec<String>) {
        let words = format!("{words} {}", command.get_name()).trim().to_owned();
        let inner: Vec<_> = command.get_subcommands().filter(|inner| inner.get_name() != "help").collect();
        if inner.is_empty() || !command.is_subcommand_required_set() {
            found.push(words.clone());
        }
        inner.into_iter().for_each(|inner| commands(inner, &words, found));
    }

    #[test]
    fn the_reference_names_every_command() {
        let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/cli.md"));
        let page = page.expect("docs/reference/cli.md");
        let mut all = Vec::new();
        commands(&Arguments::command(), "", &mut all);
        let missing: Vec<_> = all
            .iter()
            // The subcommands of `config` are named after the servers.
            .filter(|words| !words.starts_with("plimsoll config") && words.as_str() != "plimsoll")
            .filter(|words| !page.contains(&format!("`{words}`")))
            .collect();
        assert!(missing.is_empty(), "docs/reference/cli.md lacks {missing:?}");
    }

    #[test]
    fn every_command_prints_as_asked_and_is_watched_or_tried_without_effect() {
        // Servers print their log, not a document.
        const NO_DOCUMENT: [&str; 5] = [
            "plimsoll controller run",
            "plimsoll spu run",
            "plimsoll standalone",
            "plimsoll completion",
            "plimsoll man",
        ];
        let mut all = Vec::new();
        commands(&Arguments::command(), "", &mut all);
        let mut wrong = Vec::new();
        for words in all {
            let root = Arguments::command();
            let path: Vec<&str> = words.split(' ').skip(1).collect();
            let command = path.iter().fold(&root, |at, word| at.find_subcommand(word).expect("listed"));
            let has = |flag: &str| command.get_arguments().any(|argument| argument.get_long() == Some(flag));
            // In these commands `--controller` is a value to save or to check, not the cluster to connect to.
            let kept = ["plimsoll config", "plimsoll profile"].iter().any(|noun| words.starts_with(noun));
            let talks = has("controller") && !kept && !words.ends_with(" run");
            let server = words.ends_with(" run") || words == "plimsoll standalone" || path.is_empty();
            let live = words == "plimsoll top" || words == "plimsoll console";
            let document = has("output") || NO_DOCUMENT.contains(&words.as_str());
            let repeats = has("watch") || has("dry-run") || words == "plimsoll completion";
            if !(server || live || document && repeats) || talks && !(has("profile") && has("timeout")) {
                wrong.push(words);
            }
        }
        assert!(wrong.is_empty(), "these lack flags that every command has: {wrong:?}");
    }

    /// Required arguments of each command, so that a test can add a single wrong value.
    const NEEDED: [(&str, &[&str]); 75] = [
        ("plimsoll auth certificates", &["--name=subject"]),
        ("plimsoll auth set-issuer", &["https://h", "--audience=a"]),
        ("plimsoll auth remove-issuer", &["https://h"]),
        ("plimsoll auth proxies", &["10.0.0.5"]),
        ("plimsoll group defaults set", &["share.delivery.count.limit=3"]),
        ("plimsoll group set", &["g", "share.delivery.count.limit=3"]),
        ("plimsoll mirror plan", &["--from=h:9092"]),
        ("plimsoll mirror run", &["--from=h:9092"]),
        ("plimsoll mirror verify", &["--from=h:9092"]),
        ("plimsoll mirror promote", &["--from=h:9092"]),
        ("plimsoll mirror recopy", &["--from=h:9092", "--topics=t"]),
        ("plimsoll topic create", &["t"]),
        ("plimsoll topic describe", &["t"]),
        ("plimsoll topic delete", &["t"]),
        ("plimsoll topic trim", &["t", "--all"]),
        ("plimsoll topic export", &["t"]),
        ("plimsoll topic import", &["t"]),
        ("plimsoll topic alter", &["t"]),
        ("plimsoll topic add-partitions", &["t", "--to=2"]),
        ("plimsoll topic add-replicas", &["t"]),
        ("plimsoll retention set", &["t"]),
        ("plimsoll produce", &["t"]),
        ("plimsoll consume", &["t"]),
        ("plimsoll bench produce", &["t"]),
        ("plimsoll bench consume", &["t"]),
        ("plimsoll group describe", &["g"]),
        ("plimsoll group delete", &["g"]),
        ("plimsoll group reset", &["g", "--to=earliest", "--topic=t"]),
        ("plimsoll transaction describe", &["id"]),
        ("plimsoll transaction abort", &["id"]),
        ("plimsoll partition reassign", &["t/0", "--to=1"]),
        ("plimsoll partition elect", &["t/0"]),
        ("plimsoll partition relocate", &["t/0", "--spu=1", "--volume=/a"]),
        ("plimsoll partition release", &["t/0"]),
        ("plimsoll disk reclaim", &["--spu=1", "--target-free=1GiB"]),
        ("plimsoll disk borrow", &["--spu=1", "--bytes=1MiB"]),
        ("plimsoll disk drill", &["--spu=1"]),
        ("plimsoll disk drain", &["--spu=1"]),
        ("plimsoll disk replace", &["--spu=1"]),
        ("plimsoll spu describe", &["1"]),
        ("plimsoll spu cordon", &["1"]),
        ("plimsoll spu drain", &["1"]),
        ("plimsoll spu offline", &["1"]),
        ("plimsoll spu online", &["1"]),
        ("plimsoll spu remove", &["1"]),
        ("plimsoll controller add", &["4@h:7001"]),
        ("plimsoll controller remove", &["4"]),
        ("plimsoll controller transfer", &["4"]),
        ("plimsoll cluster start", &["--local"]),
        ("plimsoll cluster upgrade", &["--check"]),
        ("plimsoll cluster take-turn", &["--server=h:7011"]),
        ("plimsoll cluster restore", &["/d"]),
        ("plimsoll log export", &["/d"]),
        ("plimsoll log dump", &["/d"]),
        ("plimsoll log verify", &["/d"]),
        ("plimsoll maintenance add", &["--all", "--for=1h"]),
        ("plimsoll maintenance remove", &["7"]),
        ("plimsoll user create", &["u"]),
        ("plimsoll user delete", &["u"]),
        ("plimsoll acl add", &["--user=u", "--topic=t", "--allow=produce"]),
        ("plimsoll acl remove", &["--user=u", "--topic=t", "--allow=produce"]),
        ("plimsoll topic defaults set", &["--retention=7d"]),
        ("plimsoll topic defaults unset", &["retention"]),
        ("plimsoll quota set", &["--user=u", "--produce=1MiB"]),
        ("plimsoll quota delete", &["--user=u"]),
        ("plimsoll health mute", &["DISK_FULL"]),
        ("plimsoll health unmute", &["DISK_FULL"]),
        ("plimsoll profile set", &["p", "--controller=h:7001"]),
        ("plimsoll profile use", &["p"]),
        ("plimsoll profile delete", &["p"]),
        ("plimsoll certs server", &["a"]),
        ("plimsoll certs client", &["a"]),
        ("plimsoll completion", &["bash"]),
        ("plimsoll config view", &["client"]),
        ("plimsoll config check", &["client"]),
    ];

    /// Flags whose values are free text. A wrong value is noticed only later, when it is used.
    const FREE_TEXT: [&str; 79] = [
        "advertise",
        "allow-host",
        "audience",
        "await-config",
        "bundle",
        "ca",
        "cert",
        "client-id",
        "command-config",
        "config",
        "console-listen",
        "controller",
        "create-topic",
        "data-dir",
        "dir",
        "exclude",
        "fallback-user-claim",
        "file",
        "first-admin",
        "former-cluster",
        "group",
        "groups",
        "groups-claim",
        "groups-separator",
        "http-listen",
        "join-token",
        "kafka-advertise",
        "kafka-listen",
        "key",
        "key-separator",
        "keys-file",
        "keys-url",
        "listen",
        "log",
        "mapping-rules",
        "moved-from",
        "name",
        "notify-ca",
        "object-store",
        "object-store-ca",
        "object-store-credentials",
        "object-store-endpoint",
        "object-store-kms-key",
        "object-store-proxy",
        "object-store-region",
        "password-file",
        "peer-token",
        "prefix",
        "profile",
        "proxy",
        "rack",
        "reason",
        "save-in",
        "schema-registry",
        "schema-registry-ca",
        "schema-registry-password-file",
        "schema-registry-user",
        "separator",
        "spu-advertise",
        "spu-listen",
        "sso-ca",
        "sso-client-id",
        "sso-proxy",
        "sso-scope",
        "sso-secret-file",
        "tls-ca",
        "tls-cert",
        "tls-crl",
        "tls-key",
        "tls-server-name",
        "token-file",
        "topic",
        "topics",
        "transactional-id",
        "user",
        "user-claim",
        "user-group",
        "volume",
        "wait-for-groups",
    ];

    fn parsed(words: &str, leave_out: &str, more: &str) -> Result<(), clap::error::ErrorKind> {
        thread_local! {
            /// Building all commands takes far longer than parsing a line.
            static ROOT: std::cell::RefCell<clap::Command> = Arguments::command().into();
        }
        let needed =
            NEEDED.iter().find(|(command, _)| *command == words).map_or(&[][..], |(_, needed)| needed);
        let needed = needed.iter().copied().filter(|given| given.split('=').next() != Some(leave_out));
        let more = Some(more).filter(|more| !more.is_empty());
        let matches = ROOT.with_borrow_mut(|root| {
            root.try_get_matches_from_mut(words.split(' ').chain(needed).chain(more))
        });
        let parsed = matches.and_then(|matches| Arguments::from_arg_matches(&matches));
        parsed.map(drop).map_err(|error| error.kind())
    }

    #[test]
    fn each_command_parses_with_its_needed_arguments() {
        let mut all = Vec::new();
        commands(&Arguments::command(), "", &mut all);
        for words in all.iter().filter(|words| words.as_str() != "plimsoll") {
            assert_eq!(parsed(words, "", ""), Ok(()), "{words}");
        }
    }

    #[test]
    fn nothing_of_something_is_not_its_default() {
        for (words, flags) in [
            ("plimsoll topic create", &["partitions=0", "replicas=0", "min-in-sync=0", "retention=0s"][..]),
            ("plimsoll topic create", &["retention=999us", "retention-bytes=0", "segment-bytes=0"]),
            ("plimsoll topic create", &["batch-bytes-max=0", "flush-interval=0s"]),
            ("plimsoll topic alter", &["min-in-sync=0", "retention=0s", "retention-bytes=0"]),
            ("plimsoll topic alter", &["batch-bytes-max=0", "flush-interval=0s"]),
            ("plimsoll topic add-partitions", &["to=0"]),
            ("plimsoll topic add-replicas", &["to=0"]),
            ("plimsoll retention set", &["for=0s", "bytes=0"]),
            ("plimsoll cluster start", &["controllers=0", "controllers=2", "controllers=4", "controllers=6"]),
            ("plimsoll cluster start", &["controllers=7", "spus=0", "port=0"]),
            ("plimsoll events", &["limit=0"]),
            ("plimsoll topic list", &["timeout=0s", "timeout=999us"]),
            ("plimsoll profile set", &["timeout=0s"]),
        ] {
            for flag in flags {
                let name = flag.split('=').next().map(|name| format!("--{name}")).unwrap_or_default();
                let found = parsed(words, &name, &format!("--{flag}"));
                assert!(found.is_err_and(|kind| kind.as_str().is_some()), "{words} --{flag}");
            }
        }
        for (words, flag) in [
            ("plimsoll topic alter", "--retention=forever"),
            ("plimsoll retention set", "--bytes=forever"),
            // Values that an undo command may contain.
            ("plimsoll topic alter", "--min-retention=0s"),
            ("plimsoll topic alter", "--segment-bytes=0"),
            ("plimsoll cluster start", "--controllers=5"),
        ] {
            assert_eq!(parsed(words, "", flag), Ok(()), "{words} {flag}");
        }
    }

    #[test]
    fn the_arguments_are_well_formed() {
        Arguments::command().debug_assert();
    }

    mod long {
        use super::*;

        /// For these flags, `-1` means one record back.
        const COUNT_BACK: [(&str, &str); 2] =
            [("plimsoll consume", "from"), ("plimsoll group reset", "shift-by")];

        #[test]
        fn nonsense_in_any_flag_is_an_error_and_never_a_panic() {
            use clap::error::ErrorKind::{InvalidValue, TooManyValues, ValueValidation};
            let mut all = Vec::new();
            commands(&Arguments::command(), "", &mut all);
            let root = Arguments::command();
            let mut taken = Vec::new();
            for words in all.iter().filter(|words| words.as_str() != "plimsoll") {
                let path = words.split(' ').skip(1);
                let command = path.fold(&root, |at, word| at.find_subcommand(word).expect("listed"));
                for flag in command.get_arguments().filter_map(|argument| argument.get_long()) {
                    for nonsense in ["10XB", "-1", "", "\u{1}", "99999999999999999999999", "two words"] {
                        let found = parsed(words, &format!("--{flag}"), &format!("--{flag}={nonsense}"));
                        let refused = matches!(found, Err(InvalidValue | TooManyValues | ValueValidation));
                        let meant = nonsense == "-1" && COUNT_BACK.contains(&(words.as_str(), flag));
                        if !(refused || meant || FREE_TEXT.contains(&flag)) {
                            taken.push(format!("{words} --{flag}={nonsense}: {found:?}"));
                        }
                    }
                }
            }
            assert!(taken.is_empty(), "{taken:#?}");
        }
    }
}
