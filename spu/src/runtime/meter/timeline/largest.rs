//! The series of those subjects that had the largest figures lately.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::series::{HourAndDay, Point};

/// A series takes at most 8 KiB.
const SERIES_MAX: usize = 500;
/// A rank loses one part in this many with each sample, and so half in about 45 minutes.
const RANK_DECAY_PARTS: u64 = 256;
/// A newcomer must be this many times as large as the subject that it evicts. Otherwise equal subjects would take turns,
/// and none would have a past.
const EVICTION_FACTOR: u64 = 2;

#[derive(Debug)]
struct Ranked {
    series: HourAndDay,
    /// The largest sample, less its decay.
    rank: u64,
}

/// At most [`SERIES_MAX`] series. A subject with only zeros needs none.
#[derive(Debug)]
pub(super) struct LargestSeries<K> {
    kept: BTreeMap<K, Ranked>,
    /// The series of all other subjects. It begins anew when a figure is dropped, because only later zeros are certain.
    zeros: HourAndDay,
}

impl<K> Default for LargestSeries<K> {
    fn default() -> Self {
        Self { kept: BTreeMap::new(), zeros: HourAndDay::default() }
    }
}

impl<K: Ord + Clone> LargestSeries<K> {
    /// Adds a sample to each series. A subject that `samples` lacks has zeros.
    pub(super) fn push(&mut self, tick: u64, samples: &BTreeMap<K, Point>) {
        let is_complete = self.admit(samples);
        self.kept.retain(|subject, ranked| {
            let sample = samples.get(subject).copied().unwrap_or_default();
            ranked.series.push(tick, sample);
            ranked.rank = (ranked.rank - ranked.rank.div_ceil(RANK_DECAY_PARTS)).max(rank_of(sample));
            !ranked.series.is_all_zero()
        });
        if is_complete {
            self.zeros.push(tick, Point::default());
        } else {
            self.zeros = HourAndDay::default();
        }
    }

    /// Gives series to new subjects. Returns false if a subject gets none, or loses its own.
    fn admit(&mut self, samples: &BTreeMap<K, Point>) -> bool {
        let ranks = samples.iter().map(|(subject, sample)| (subject, rank_of(*sample)));
        let mut newcomers: Vec<_> =
            ranks.filter(|(subject, rank)| *rank > 0 && !self.kept.contains_key(subject)).collect();
        let is_complete = self.kept.len() + newcomers.len() <= SERIES_MAX;
        newcomers.sort_by_key(|(_, rank)| Reverse(*rank));
        for (subject, rank) in newcomers {
            if self.kept.len() == SERIES_MAX && !self.evict_below(rank / EVICTION_FACTOR) {
                break;
            }
            self.kept.insert(subject.clone(), Ranked { series: self.zeros.clone(), rank });
        }
        is_complete
    }

    fn evict_below(&mut self, rank: u64) -> bool {
        let smallest = self.kept.iter().min_by_key(|(_, ranked)| ranked.rank);
        let evicted = smallest.filter(|(_, ranked)| ranked.rank <= rank).map(|(subject, _)| subject.clone());
        evicted.is_some_and(|subject| self.kept.remove(&subject).is_some())
    }

    pub(super) fn of(&self, subject: &K) -> &HourAndDay {
        self.kept.get(subject).map_or(&self.zeros, |ranked| &ranked.series)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&K, &HourAndDay)> {
        self.kept.iter().map(|(subject, ranked)| (subject, &ranked.series))
    }

    /// The series of each subject that has none of its own.
    pub(super) fn zeros(&self) -> &HourAndDay {
        &self.zeros
    }
}

fn rank_of([first, second]: Point) -> u64 {
    first.saturating_add(second)
}

#[cfg(test)]
mod tests {
    use super::super::series::Period;
    use super::*;

    fn hour(all: &LargestSeries<usize>, subject: usize) -> Vec<u64> {
        all.of(&subject).points(Period::Hour).iter().map(|point| point[0]).collect()
    }

    #[test]
    fn a_silent_subject_has_zeros_and_takes_no_memory() {
        let mut all = LargestSeries::default();
        all.push(0, &BTreeMap::from([(1, [0, 0])]));
        all.push(1, &BTreeMap::from([(2, [5, 0])]));
        all.push(2, &BTreeMap::new());
        assert_eq!((hour(&all, 1), hour(&all, 2), all.kept.len()), (vec![0, 0, 0], vec![0, 5, 0], 1));
        (3..6000).for_each(|tick| all.push(tick, &BTreeMap::new()));
        assert!(all.kept.is_empty());
    }

    #[test]
    fn among_thousands_the_largest_is_kept_and_a_dropped_figure_is_not_zero() {
        let mut all = LargestSeries::default();
        let mut samples: BTreeMap<usize, Point> = (0..5000).map(|subject| (subject, [100, 0])).collect();
        all.push(0, &samples);
        samples.insert(4999, [900, 0]);
        all.push(1, &samples);
        assert_eq!(all.kept.len(), SERIES_MAX);
        assert_eq!((hour(&all, 4999), hour(&all, 4998), hour(&all, 7)), (vec![900], vec![], vec![100, 100]));
        all.push(2, &BTreeMap::new());
        assert_eq!(hour(&all, 4998), [0]);
    }
}
