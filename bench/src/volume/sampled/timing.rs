//! Rounds that criterion runs.

use std::time::Duration;

use criterion::{BenchmarkId, Criterion, SamplingMode, Throughput};

use crate::figure::{median, ratios};

/// Takes few samples, because a round of a figure is long and only pairs within a round are compared.
pub fn criterion() -> Criterion {
    Criterion::default()
        .sample_size(10)
        .warm_up_time(Duration::from_millis(500))
        .measurement_time(Duration::from_secs(4))
        .without_plots()
}

/// Rounds in which Plimsoll and something else take turns.
#[derive(Default)]
pub(crate) struct Pairs {
    ours: Vec<f64>,
    other: Vec<f64>,
}

impl Pairs {
    /// Lets criterion run `round`, which returns the times of Plimsoll and of the other side. Criterion gets
    /// only the time of Plimsoll.
    pub(crate) fn collect(
        &mut self,
        criterion: &mut Criterion,
        id: (&str, &str),
        bytes: u64,
        mut round: impl FnMut() -> (Duration, Duration),
    ) {
        let mut group = criterion.benchmark_group(id.0);
        group.sampling_mode(SamplingMode::Flat).throughput(Throughput::Bytes(bytes));
        group.bench_function(BenchmarkId::from_parameter(id.1), |bencher| {
            bencher.iter_custom(|rounds| {
                let mut sum = Duration::ZERO;
                for _ in 0..rounds {
                    let (ours, other) = round();
                    self.ours.push(ours.as_secs_f64());
                    self.other.push(other.as_secs_f64());
                    sum += ours;
                }
                sum
            });
        });
        group.finish();
    }

    /// The other side's time divided by Plimsoll's, for each round. Above 1 Plimsoll is faster.
    pub(crate) fn ratios(&self) -> Vec<f64> {
        ratios(&self.other, &self.ours)
    }

    /// Median times of Plimsoll and of the other side, in seconds.
    pub(crate) fn seconds(&self) -> (f64, f64) {
        (median(&self.ours), median(&self.other))
    }
}
