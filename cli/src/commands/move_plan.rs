//! `plimsoll partition moves`, `pause-moves` and `resume-moves`.

use clap::Args;
use plimsoll_advice::moves::{self, MovePlan, PlannedMove};
use plimsoll_host::Host;
use plimsoll_host::config::ByteSize;

use crate::change::{Change, ChangeArgs, Nothing};
use crate::connect::ConnectArgs;
use crate::exit::Outcome;
use crate::output::{ShowArgs, print, table};

#[derive(Debug, Args)]
pub(crate) struct MovesArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    show: ShowArgs,
}

#[derive(Debug, Args)]
pub(crate) struct PauseArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

pub(crate) async fn show(args: MovesArgs, host: &Host) -> Outcome {
    let client = args.connect.connect(host).await?;
    let listed = client.admin().moves().list().await?;
    print(args.show, &MovePlan::of(&client.metadata(), listed), |plan| {
        let row = |it: &PlannedMove| {
            let (name, size) = (format!("{}/{}", it.topic, it.partition), ByteSize(it.bytes).to_string());
            vec![name, it.from.join(", "), it.to.join(", "), size, it.progress(), it.reason.clone()]
        };
        let rows: Vec<_> = plan.rows().map(row).collect();
        let listed = if rows.is_empty() {
            String::new()
        } else {
            table(&["partition", "from", "to", "size", "progress", "why"], &rows)
        };
        let shortfalls: String = plan.shortfalls.iter().flat_map(|line| [line, "\n"]).collect();
        format!("{}\n{shortfalls}{listed}", plan.headline())
    })
}

pub(crate) async fn pause(args: PauseArgs, is_paused: bool, host: &Host) -> Outcome {
    let told = moves::pause(&args.connect.connect(host).await?, is_paused, args.change.dry_run).await?;
    Change::told(args.change, told, Nothing {}).print(args.change)
}
