//! Output of commands that change something: `--dry-run`, and the command that undoes the change.

use clap::{ArgMatches, Command, FromArgMatches};
use plimsoll_advice::{ChangeSummary, allowed};
use plimsoll_host::Host;
use plimsoll_proto::access::Resource;
use plimsoll_proto::v1::Operation;
use serde::Serialize;

use crate::connect;
use crate::exit::{Code, Failure, Outcome};
use crate::output::{OutputArgs, print};
use crate::typed::Typed;
pub(crate) use crate::typed::quoted;

/// The families of commands that need the permission `admin` for every change in a cluster.
const FOR_ADMINISTRATORS: &[&str] = &[
    "controller",
    "spu",
    "cluster",
    "partition",
    "mirror",
    "disk",
    "alert",
    "maintenance",
    "user",
    "acl",
    "auth",
    "quota",
];

/// Refuses the dry run of such a command, if the servers would refuse its change. The commands for topics, groups and
/// transactions know the names that they must check.
pub(crate) async fn check_dry_run(matches: &ArgMatches, host: &Host) -> Outcome {
    let Some((family, mut own)) = matches.subcommand() else { return Ok(()) };
    if matches!((family, own.subcommand_name()), ("cluster", Some("start" | "stop" | "restore"))) {
        // These work on the files of this machine.
        return Ok(());
    }
    while let Some((_, inner)) = own.subcommand() {
        own = inner;
    }
    let is_dry_run = matches!(own.try_get_one::<bool>("dry_run"), Ok(Some(true)));
    if is_dry_run && FOR_ADMINISTRATORS.contains(&family) {
        let args = connect::ConnectArgs::from_arg_matches(own)
            .map_err(|error| Failure::new(Code::Usage, error.to_string()))?;
        allowed(&args.connect(host).await?, Operation::Admin, Resource::Cluster).await?;
    }
    Ok(())
}

/// `--dry-run` and `-o`, on every command that changes something.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct ChangeArgs {
    /// Shows what would be done, and checks what can be checked, but changes nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
    #[command(flatten)]
    cluster: Cluster,
}

/// The flags that chose the cluster. An undo command without them could run on another cluster.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cluster {
    /// Begins with a space, or is empty.
    typed: &'static str,
}

impl clap::Args for Cluster {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

impl FromArgMatches for Cluster {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let typed = connect::typed(matches);
        // Leaked on purpose: the command line is read once, and its text is needed until the process ends.
        Ok(if typed.is_empty() { Self::default() } else { Self { typed: typed.leak() } })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Cluster {
    /// Joins commands with `&&`, each with the flags of this cluster. `None` if there are no commands.
    pub(crate) fn typed(self, commands: impl IntoIterator<Item = Typed>) -> Option<String> {
        let commands = commands.into_iter().map(|command| command.flags(self.typed).to_string());
        let typed: Vec<String> = commands.collect();
        (!typed.is_empty()).then(|| typed.join(" && "))
    }
}

impl ChangeArgs {
    /// Adds the flags that chose the cluster to a command.
    pub(crate) fn for_cluster(self, command: Typed) -> Typed {
        command.flags(self.cluster.typed)
    }
}

impl From<ChangeArgs> for OutputArgs {
    fn from(args: ChangeArgs) -> Self {
        args.output
    }
}

/// A change that was made, or would be.
#[derive(Debug, Serialize)]
pub(crate) struct Change<T> {
    dry_run: bool,
    /// Description of the change, done or planned.
    change: String,
    /// Command that undoes the change; absent if there is none.
    undo: Option<String>,
    /// Description of the data that the change deletes. No command brings it back.
    #[serde(skip_serializing_if = "Option::is_none")]
    deletes: Option<String>,
    #[serde(flatten)]
    detail: T,
    #[serde(skip)]
    cluster: Cluster,
}

/// A change without further fields.
#[derive(Debug, Serialize)]
pub(crate) struct Nothing {}

impl Change<Nothing> {
    /// Takes the description in both forms: "create topic t" and "created topic t".
    pub(crate) fn new(args: ChangeArgs, would: impl Into<String>, done: impl Into<String>) -> Self {
        Self::with(args, would, done, Nothing {})
    }
}

impl<T: Serialize> Change<T> {
    /// A change with further fields for programs.
    pub(crate) fn with(
        args: ChangeArgs,
        would: impl Into<String>,
        done: impl Into<String>,
        detail: T,
    ) -> Self {
        let change = if args.dry_run { would.into() } else { done.into() };
        Self { dry_run: args.dry_run, change, undo: None, deletes: None, detail, cluster: args.cluster }
    }

    /// A change in the words that the console has, too.
    pub(crate) fn told(args: ChangeArgs, told: ChangeSummary, detail: T) -> Self {
        Self::with(args, told.would, told.done, detail).deletes(told.deletes).undo_all(told.undo)
    }

    /// Sets the command that undoes the change. The flags that chose the cluster are added.
    pub(crate) fn undo(self, command: impl Into<Typed>) -> Self {
        self.undo_all([command.into()])
    }

    /// As [`Change::undo`], with several commands or none.
    pub(crate) fn undo_all(mut self, commands: impl IntoIterator<Item = Typed>) -> Self {
        self.undo = self.cluster.typed(commands);
        self
    }

    /// Sets the description of the deleted data, such as "records older than 5min".
    pub(crate) fn deletes(mut self, what: Option<String>) -> Self {
        self.deletes = what;
        self
    }

    /// Prints the change.
    pub(crate) fn print(self, args: ChangeArgs) -> Outcome {
        print(args, &self, Self::text)
    }

    fn text(&self) -> String {
        let mut text = match self.dry_run {
            true => format!("would {}; nothing was changed\n", self.change),
            false => format!("{}\n", self.change),
        };
        if let Some(deletes) = &self.deletes {
            text.push_str(&format!("{} {deletes}\n", if self.dry_run { "would delete" } else { "deletes" }));
        }
        match &self.undo {
            Some(undo) => text.push_str(&format!("undo: {undo}\n")),
            // Only before the change can this help to decide.
            None if self.dry_run => text.push_str("undo: there is none\n"),
            None => {}
        }
        if self.deletes.is_some() && self.undo.is_some() {
            text.push_str("the undo keeps the records that still exist; deleted records do not come back\n");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use clap::Args as _;

    use super::*;
    use crate::connect::ConnectArgs;

    #[derive(Debug, clap::Args)]
    struct Typed {
        #[command(flatten)]
        connect: ConnectArgs,
        #[command(flatten)]
        change: ChangeArgs,
    }

    fn typed(line: &[&str]) -> Typed {
        let command = Typed::augment_args(clap::Command::new("t").no_binary_name(true));
        let matches = command.try_get_matches_from(line).expect("well formed");
        Typed::from_arg_matches(&matches).expect("well formed")
    }

    #[test]
    fn what_is_done_and_what_would_be_are_told_apart_and_the_undo_is_named() {
        let args = |dry_run: bool| typed(if dry_run { &["--dry-run"] } else { &[] }).change;
        let change = |dry_run| {
            Change::new(args(dry_run), "create topic t", "created topic t")
                .undo("plimsoll topic delete t".to_owned())
        };
        assert_eq!(change(false).text(), "created topic t\nundo: plimsoll topic delete t\n");
        assert!(change(true).text().starts_with("would create topic t; nothing was changed\n"));
        assert!(Change::new(args(true), "x", "y").text().ends_with("undo: there is none\n"));
        assert_eq!(Change::new(args(false), "x", "y").text(), "y\n");
        let deletes = change(false).deletes(Some("2 of 3 records".to_owned())).text();
        let lines: Vec<&str> = deletes.lines().collect();
        assert_eq!(lines[1..3], ["deletes 2 of 3 records", "undo: plimsoll topic delete t"], "{deletes}");
        assert!(lines[3].ends_with("deleted records do not come back"), "{deletes}");
        let json = serde_json::to_value(change(true)).expect("plain data");
        assert_eq!((&json["dry_run"], &json["undo"]), (&true.into(), &"plimsoll topic delete t".into()));
        assert!(json.get("cluster").is_none(), "{json}");
    }

    #[test]
    fn an_undo_is_for_the_cluster_that_was_named() {
        for (line, flags) in [
            (&[][..], ""),
            (&["--timeout", "1s"], ""),
            (&["--profile", "far"], " --profile far"),
            (&["--controller", "a:1", "--controller", "2@b:2,c:3"], " --controller a:1,2@b:2,c:3"),
            (&["--controller", "[::1]:1", "--profile", "a"], " --controller '[::1]:1' --profile a"),
        ] {
            let args = typed(line);
            let change =
                Change::new(args.change, "", "").undo_all(["x".to_owned().into(), "y".to_owned().into()]);
            assert_eq!(change.undo, Some(format!("x{flags} && y{flags}")), "{line:?}");
            // The flags are read twice: the connection still finds its values.
            assert_eq!(args.connect.profile.is_some(), flags.contains("--profile"), "{line:?}");
            assert_eq!(args.connect.controllers.is_empty(), !flags.contains("--controller"), "{line:?}");
        }
        assert_eq!(Change::new(typed(&[]).change, "", "").undo_all([]).undo, None);
    }
}
