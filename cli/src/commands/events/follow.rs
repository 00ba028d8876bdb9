//! `plimsoll events --follow`: prints each event once, whichever controller leads.

use std::time::Duration;

use plimsoll_advice::events::{Event, Names};
use plimsoll_client::{Admin, AdminError, Client, EventHistory};
use plimsoll_host::Host;

use super::EventsArgs;
use crate::exit::Outcome;
use crate::output::{one_cell, one_line, reader_gone, say, write_document};

const PAUSE: Duration = Duration::from_millis(500);
/// An election takes less time, so the command does not mention it.
const QUIET_WAIT_MAX: Duration = Duration::from_secs(10);

pub(super) async fn run(client: &Client, args: &EventsArgs, host: &Host) -> Outcome {
    tokio::select! {
        outcome = print_forever(client, args, host) => outcome,
        () = reader_gone() => Ok(()),
    }
}

async fn print_forever(client: &Client, args: &EventsArgs, host: &Host) -> Outcome {
    let admin = client.admin().timeout_at_most(QUIET_WAIT_MAX);
    let mut names = Names::of(&client.metadata());
    // `--since` counts from the start. Otherwise events could become too old during an outage.
    let started_ms = host.clock.wall_ms();
    let mut after = args.after.unwrap_or(0);
    loop {
        let history = read_through_outage(&admin, after, host).await?;
        after = history.next_after;
        if let Some(gap) = args.filter.gap(&history, started_ms) {
            say(format!("plimsoll: {gap}"));
        }
        for event in names.name_all(history.events) {
            if args.filter.takes(&event, started_ms) {
                print_line(args, &event)?;
            }
        }
        host.clock.sleep(PAUSE).await;
    }
}

async fn read_through_outage(admin: &Admin, after: u64, host: &Host) -> Result<EventHistory, AdminError> {
    let mut is_waiting = false;
    loop {
        match admin.event_history(after).await {
            Ok(history) => {
                if is_waiting {
                    say("plimsoll: the controllers answer again");
                }
                return Ok(history);
            }
            Err(error) if !error.is_retryable() => return Err(error),
            Err(_) if is_waiting => {}
            Err(error) => {
                say(format!("plimsoll: waiting for the controllers: {error}"));
                is_waiting = true;
            }
        }
        host.clock.sleep(PAUSE).await;
    }
}

fn print_line(args: &EventsArgs, event: &Event) -> Outcome {
    let line = if args.show.output.for_people() {
        one_cell(&event.row().join("  ")).trim_end().to_owned() + "\n"
    } else {
        one_line(args.show.output.output, event)?
    };
    write_document(&line)
}
