//! `plimsoll maintenance`: planned times in which nobody is notified of new faults.

use clap::{Args, Subcommand};
use plimsoll_client::{AddMaintenance, Admin, MaintenanceWindow};
use plimsoll_host::Host;
use plimsoll_host::config::Span;
use serde::Serialize;

use crate::change::{Change, ChangeArgs};
use crate::commands::topic::milliseconds;
use crate::connect::{ConnectArgs, QueryArgs};
use crate::exit::{Code, Failure, Outcome};
use crate::given;
use crate::output::{one_cell, print, table};
use crate::typed::Typed;
use crate::words::span;

#[derive(Debug, Subcommand)]
pub(crate) enum MaintenanceCommand {
    /// Sends nothing about new faults of a node, of a topic or of all for a while
    Add(AddArgs),
    /// Lists the windows that are open or still to come
    List(QueryArgs),
    /// Ends a window; what still fires is sent then
    Remove(RemoveArgs),
}

#[derive(Debug, Args)]
pub(crate) struct AddArgs {
    #[command(flatten)]
    scope: Scope,
    /// Length of the window, such as 30min
    #[arg(long = "for", value_name = "TIME", value_parser = given::time)]
    length: Span,
    /// Time until the window begins; without it, it begins now
    #[arg(long = "in", value_name = "TIME", value_parser = given::time)]
    begins: Option<Span>,
    /// Reason, shown in the list
    #[arg(long, default_value = "")]
    reason: String,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct Scope {
    /// The storage node that is worked on
    #[arg(long)]
    spu: Option<std::num::NonZeroU32>,
    /// The topic that is worked on; faults that also concern other topics are sent
    #[arg(long)]
    topic: Option<String>,
    /// Everything
    #[arg(long)]
    all: bool,
}

#[derive(Debug, Args)]
pub(crate) struct RemoveArgs {
    /// Number of the window in the list
    window: u64,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Serialize)]
struct Windows {
    windows: Vec<Window>,
    #[serde(skip)]
    now_ms: u64,
}

#[derive(Serialize)]
struct Window {
    id: u64,
    spu: Option<u32>,
    topic: Option<String>,
    from_ms: u64,
    until_ms: u64,
    reason: String,
}

impl From<MaintenanceWindow> for Window {
    fn from(window: MaintenanceWindow) -> Self {
        Self {
            id: window.id,
            spu: (window.spu_id > 0).then_some(window.spu_id),
            topic: Some(window.topic).filter(|topic| !topic.is_empty()),
            from_ms: window.from_ms,
            until_ms: window.until_ms,
            reason: window.reason,
        }
    }
}

impl Window {
    fn scope(&self) -> String {
        match (self.spu, &self.topic) {
            (Some(spu), _) => format!("spu {spu}"),
            (None, Some(topic)) => format!("topic {topic}"),
            (None, None) => "all".to_owned(),
        }
    }

    /// Command that adds the rest of this window again.
    fn again(&self, now_ms: u64) -> Typed {
        let add = Typed::new("maintenance add", &[]);
        let add = match (self.spu, &self.topic) {
            (Some(spu), _) => add.flag("--spu", spu),
            (None, Some(topic)) => add.flag("--topic", topic),
            (None, None) => add.flags(" --all"),
        };
        let seconds = |ms: u64| format!("{}s", ms.div_ceil(1000).max(1));
        let add = add.flag("--for", seconds(self.until_ms.saturating_sub(self.from_ms.max(now_ms))));
        let add = if self.from_ms > now_ms { add.flag("--in", seconds(self.from_ms - now_ms)) } else { add };
        if self.reason.is_empty() { add } else { add.flag("--reason", &self.reason) }
    }
}

pub(crate) async fn run(command: MaintenanceCommand, host: &Host) -> Outcome {
    match command {
        MaintenanceCommand::Add(args) => add(args, host).await,
        MaintenanceCommand::List(args) => {
            let windows = args.connect.connect(host).await?.admin().maintenance().await?;
            let windows = windows.into_iter().map(Window::from).collect();
            print(args.show, &Windows { windows, now_ms: host.clock.wall_ms() }, text)
        }
        MaintenanceCommand::Remove(args) => remove(args, host).await,
    }
}

async fn add(args: AddArgs, host: &Host) -> Outcome {
    let admin = args.connect.connect(host).await?.admin();
    let spu_id = args.scope.spu.map_or(0, std::num::NonZeroU32::get);
    let topic = args.scope.topic.unwrap_or_default();
    let scope = match (spu_id, topic.as_str()) {
        (0, "") => "all".to_owned(),
        (0, topic) => format!("topic {topic}"),
        (spu, _) => format!("spu {spu}"),
    };
    let begins = args.begins.map_or_else(|| "from now".to_owned(), |begins| format!("in {begins}"));
    let what = format!("a maintenance window for {scope}, {begins}, for {}", args.length);
    if args.change.dry_run {
        return Change::new(args.change, format!("add {what}"), "").print(args.change);
    }
    let window = AddMaintenance {
        spu_id,
        topic,
        in_ms: args.begins.map_or(0, milliseconds),
        for_ms: milliseconds(args.length),
        reason: args.reason,
    };
    let added = Window::from(admin.add_maintenance(window).await?);
    let undo = Typed::new("maintenance remove", &[&added.id.to_string()]);
    Change::with(args.change, "", format!("added {what}"), added).undo(undo).print(args.change)
}

async fn remove(args: RemoveArgs, host: &Host) -> Outcome {
    let admin = args.connect.connect(host).await?.admin();
    let window = known(&admin, args.window).await?;
    if !args.change.dry_run {
        admin.remove_maintenance(args.window).await?;
    }
    let what = format!("maintenance window {} for {}", window.id, window.scope());
    Change::new(args.change, format!("remove {what}"), format!("removed {what}"))
        .undo(window.again(host.clock.wall_ms()))
        .print(args.change)
}

async fn known(admin: &Admin, id: u64) -> Result<Window, Failure> {
    let windows = admin.maintenance().await?;
    let found = windows.into_iter().find(|window| window.id == id).map(Window::from);
    found.ok_or_else(|| {
        let why = format!(
            "maintenance window {id} does not exist\nlist the maintenance windows with `plimsoll maintenance list`"
        );
        Failure::new(Code::NotFound, why)
    })
}

fn text(listed: &Windows) -> String {
    let row = |window: &Window| {
        let state = if window.from_ms > listed.now_ms {
            format!("begins in {}", span(window.from_ms - listed.now_ms))
        } else {
            "open".to_owned()
        };
        let length = span(window.until_ms.saturating_sub(window.from_ms.max(listed.now_ms)));
        vec![window.id.to_string(), window.scope(), state, length, one_cell(&window.reason).into()]
    };
    let rows: Vec<Vec<String>> = listed.windows.iter().map(row).collect();
    table(&["window", "for", "state", "still lasts", "reason"], &rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_undo_of_a_removal_adds_the_rest_of_the_window() {
        let window = |spu_id, topic: &str| {
            Window::from(MaintenanceWindow {
                id: 7,
                spu_id,
                topic: topic.to_owned(),
                from_ms: 10_000,
                until_ms: 70_000,
                reason: "new disks".to_owned(),
            })
        };
        let undo = |window: Window, now_ms| window.again(now_ms).to_string();
        assert_eq!(
            undo(window(3, ""), 40_000),
            "plimsoll maintenance add --spu 3 --for 30s --reason 'new disks'"
        );
        let later = undo(window(0, "t"), 0);
        assert_eq!(later, "plimsoll maintenance add --topic t --for 60s --in 10s --reason 'new disks'");
        assert!(undo(window(0, ""), 0).contains("--all"));
    }
}
