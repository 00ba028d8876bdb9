//! Ends `produce` after a signal: reads no more lines, waits for records in flight, and prints the summary.

use std::future::Future;
use std::pin::pin;

use plimsoll_client::ProduceError;

use super::deliveries::Counts;
use crate::exit::Failure;
use crate::interrupts::Interrupts;
use crate::output::say;
use crate::words::counted;

/// Reports how many records it still waits for.
pub(crate) fn tell(counts: &Counts) {
    let (sent, acked, failed) = counts.now();
    let left = sent.saturating_sub(acked + failed);
    say(format!(
        "stopping; waiting for {} in flight (a second signal stops at once)",
        counted(left, "record")
    ));
}

/// Waits for the rest of the work, even if a first signal comes meanwhile.
///
/// # Errors
/// A second signal came. It is not known whether the records in flight were written.
pub(crate) async fn wait_out<T>(
    interrupts: &mut Interrupts,
    rest: impl Future<Output = T>,
    counts: &Counts,
) -> Result<T, Failure> {
    let mut rest = pin!(rest);
    loop {
        let before = interrupts.asked();
        if let Some(done) = interrupts.unless(rest.as_mut()).await {
            return Ok(done);
        }
        if before {
            return Err(cut_off(interrupts, counts));
        }
        tell(counts);
    }
}

fn cut_off(interrupts: &Interrupts, counts: &Counts) -> Failure {
    let (sent, acked, failed) = counts.now();
    let unknown = sent.saturating_sub(acked + failed);
    interrupts.ended(&format!(
        "{} acknowledged, {failed} failed, {unknown} may or may not have been written",
        counted(acked, "record")
    ))
}

/// Error of a command that ended after a signal and printed its summary.
pub(super) fn failure(interrupts: &Interrupts, first_error: Option<ProduceError>) -> Failure {
    let error = first_error.map_or_else(String::new, |error| format!("; the first failure: {error}"));
    interrupts.ended(&format!("no more lines were read{error}"))
}
