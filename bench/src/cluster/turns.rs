//! Latencies that differ little between the servers. The speed of a shared machine changes from second to second, so all
//! servers run at once and take short turns.

use futures::FutureExt as _;
use futures::future::LocalBoxFuture;

use super::ours::Result;
use super::processes::{Ticks, processor_time};

/// Number of turns of each server in a round.
pub(crate) const TURNS: u32 = 8;
/// The first records of a turn do not count: they meet a new connection, or a server that has slept.
pub(crate) const WARM_UP: u32 = 100;

type Latencies<'a> = LocalBoxFuture<'a, Result<Vec<f64>>>;

/// A server in a round.
pub(crate) struct Entrant<'a> {
    pid: Option<u32>,
    /// Gets the number of the turn. `None` for a server that this round leaves out.
    turn: Option<Box<dyn Fn(u32) -> Latencies<'a> + 'a>>,
}

/// The results of one server in all turns of a round.
#[derive(Clone, Debug, Default)]
pub(crate) struct Times {
    /// Empty if the server was skipped.
    pub(crate) latencies_us: Vec<f64>,
    /// Only those of the turns in which the host of this virtual machine did not stop a processor.
    pub(crate) without_stalls_us: Vec<f64>,
    pub(crate) processor_s: f64,
}

impl<'a> Entrant<'a> {
    pub(crate) const ABSENT: Self = Self { pid: None, turn: None };

    pub(crate) fn new<F>(pid: Option<u32>, turn: impl Fn(u32) -> F + 'a) -> Self
    where
        F: Future<Output = Result<Vec<f64>>> + 'a,
    {
        Self { pid, turn: Some(Box::new(move |number| turn(number).boxed_local())) }
    }
}

/// Measures one round.
pub(crate) async fn in_turns<const N: usize>(entrants: [Entrant<'_>; N]) -> Result<[Times; N]> {
    let mut all = [(); N].map(|()| Times::default());
    for number in 0..TURNS {
        for (entrant, times) in entrants.iter().zip(&mut all) {
            let Some(turn) = &entrant.turn else { continue };
            let (busy, ticks) = (processor_time(entrant.pid)?, Ticks::now()?);
            let latencies = turn(number).await?;
            let counted = latencies.iter().skip(WARM_UP as usize);
            if !ticks.has_stolen_since()? {
                times.without_stalls_us.extend(counted.clone());
            }
            times.latencies_us.extend(counted);
            times.processor_s += processor_time(entrant.pid)? - busy;
        }
    }
    Ok(all)
}

/// Returns a value for each round in which the server was measured.
pub(crate) fn of_rounds<const N: usize>(
    rounds: &[[Times; N]],
    server: usize,
    value: fn(Times) -> f64,
) -> Vec<f64> {
    let measured = rounds.iter().filter_map(|round| round.get(server));
    measured.take_while(|times| !times.latencies_us.is_empty()).cloned().map(value).collect()
}
