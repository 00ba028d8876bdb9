//! Shares the bytes of one answer to a follower among its partitions.
//!
//! A partition is *live* if its high watermark waits for the follower, because then producers wait too. The
//! others *catch up*. Live partitions come first and get three quarters of the answer; the others get one
//! quarter. If the fetch names no live partition, the others get all of it.
//!
//! Within its class, the partition that was served longest ago comes first. So no partition waits for ever
//! behind another one's backlog. Batches are never cut: the first batch of a class comes whole, however large
//! it is.

/// A partition with records for the follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Demand {
    /// Index of the partition in the fetch.
    pub at: usize,
    /// True if the high watermark waits for the follower.
    pub live: bool,
    /// Number of the last answer that had records of this partition; 0 if there was none.
    pub served: u64,
}

/// Chooses the partition to read next, and the number of bytes.
#[derive(Debug)]
pub struct Share {
    /// Waiting partitions; the next one to serve is at the end.
    demands: Vec<Demand>,
    live: Left,
    catching_up: Left,
}

/// Bytes left for one class: live partitions, or those that catch up.
#[derive(Clone, Copy, Debug)]
struct Left {
    bytes: usize,
    /// True until a partition of the class got records.
    first: bool,
}

impl Share {
    /// Shares `bytes_max` among `demands`. `any_live` is true if the fetch names any live partition, even one
    /// without new records.
    pub fn new(bytes_max: usize, any_live: bool, mut demands: Vec<Demand>) -> Self {
        demands.sort_by_key(|demand| std::cmp::Reverse((!demand.live, demand.served, demand.at)));
        let catching_up = if any_live { bytes_max / 4 } else { bytes_max };
        let any_catching_up = demands.iter().any(|demand| !demand.live);
        let live = if any_catching_up { bytes_max - catching_up } else { bytes_max };
        let left = |bytes| Left { bytes, first: true };
        Self { demands, live: left(live), catching_up: left(catching_up) }
    }

    /// The next partition to read, and the largest number of bytes; 1 stands for one batch.
    pub fn next_demand(&mut self) -> Option<(Demand, usize)> {
        while let Some(demand) = self.demands.pop() {
            let left = self.left(demand);
            if left.bytes > 0 || left.first {
                return Some((demand, left.bytes.max(1)));
            }
        }
        None
    }

    /// Notes that `bytes` were read for this partition.
    pub fn took(&mut self, demand: Demand, bytes: usize) {
        let left = self.left(demand);
        left.bytes = left.bytes.saturating_sub(bytes);
        left.first &= bytes == 0;
    }

    fn left(&mut self, demand: Demand) -> &mut Left {
        if demand.live { &mut self.live } else { &mut self.catching_up }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIVE: bool = true;
    const BEHIND: bool = false;

    /// Serves all partitions in batches of `batch` bytes, up to the bytes that each of them has. Returns
    /// (index, bytes) in the order of service.
    fn served(bytes_max: usize, batch: usize, demands: &[(bool, u64, usize)]) -> Vec<(usize, usize)> {
        let any_live = demands.iter().any(|(live, ..)| *live);
        let wanted =
            (0..).zip(demands).map(|(at, (live, served, _))| Demand { at, live: *live, served: *served });
        let mut share = Share::new(bytes_max, any_live, wanted.collect());
        let mut got = Vec::new();
        while let Some((demand, most)) = share.next_demand() {
            let whole = (most / batch).max(1) * batch;
            let bytes = whole.min(demands[demand.at].2);
            share.took(demand, bytes);
            got.push((demand.at, bytes));
        }
        got
    }

    #[test]
    fn live_ones_come_first_and_backlogs_have_a_quarter() {
        for (what, demands, expected) in [
            ("a backlog before a live one", vec![(BEHIND, 0, 9000), (LIVE, 0, 10)], vec![(1, 10), (0, 250)]),
            ("only backlogs", vec![(BEHIND, 0, 9000), (BEHIND, 0, 9000)], vec![(0, 1000)]),
            ("only live ones", vec![(LIVE, 0, 700), (LIVE, 0, 9000)], vec![(0, 700), (1, 300)]),
            (
                "both with more than there is",
                vec![(BEHIND, 0, 9000), (LIVE, 0, 9000)],
                vec![(1, 750), (0, 250)],
            ),
            (
                "who waited longest goes first",
                vec![(LIVE, 5, 9000), (BEHIND, 3, 9000), (LIVE, 4, 9000), (BEHIND, 2, 9000)],
                vec![(2, 750), (3, 250)],
            ),
            (
                "a small backlog leaves room for the next",
                vec![(BEHIND, 1, 100), (BEHIND, 2, 9000)],
                vec![(0, 100), (1, 900)],
            ),
        ] {
            assert_eq!(served(1000, 10, &demands), expected, "{what}");
        }
    }

    #[test]
    fn a_batch_larger_than_its_share_comes_whole() {
        assert_eq!(served(1000, 5000, &[(BEHIND, 0, 5000), (LIVE, 0, 10)]), [(1, 10), (0, 5000)]);
        assert_eq!(served(1000, 5000, &[(LIVE, 0, 5000), (BEHIND, 0, 5000)]), [(0, 5000), (1, 5000)]);
        assert_eq!(served(0, 50, &[(LIVE, 0, 50), (LIVE, 0, 50)]), [(0, 50)]);
    }

    #[test]
    fn an_answer_is_bounded_whatever_the_number_of_partitions() {
        for partitions in [1usize, 1_000, 10_000] {
            for live_each in [1, 2, 3] {
                let demands: Vec<_> =
                    (0..partitions).map(|at| (at % live_each == 0, u64::from(at % 7 == 0), 9000)).collect();
                let got = served(100_000, 300, &demands);
                let sum: usize = got.iter().map(|(_, bytes)| bytes).sum();
                assert!(sum <= 100_000 + 2 * 300, "{sum} bytes for {partitions} partitions");
                assert!(got.len() <= 100_000 / 300 + 2, "{} reads for {partitions} partitions", got.len());
            }
        }
    }

    #[test]
    fn everybody_is_served_in_turn() {
        let mut last = [0u64; 6];
        for answer in 1..=30 {
            let demands: Vec<_> =
                last.iter().enumerate().map(|(at, s)| (at.is_multiple_of(2), *s, 9000)).collect();
            for (at, _) in served(1000, 10, &demands) {
                last[at] = answer;
            }
        }
        assert!(last.iter().all(|served| *served >= 28), "{last:?}");
    }
}
