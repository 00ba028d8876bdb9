//! A volume of 10 GB with default marks, and topics that grow at given rates until they are stopped.

use std::time::Duration;

use plimsoll_proto::ids::TopicId;

use super::Restraint::{Slowed, Stopped};
use super::{Restraint, Runaways, VolumeSpace};

const MB: u64 = 1_000_000;
const PERCENT: u64 = 100 * MB;

struct Volume {
    runaways: Runaways,
    sizes: Vec<u64>,
    others_bytes: u64,
    can_reclaim: bool,
    now: Duration,
}

fn topic(index: usize) -> TopicId {
    TopicId([u8::try_from(index).expect("few topics"); 16])
}

impl Volume {
    /// The topics and the other files begin with these percentages of the volume.
    fn with(topics: &[u64], others: u64) -> Self {
        let sizes: Vec<u64> = topics.iter().map(|percent| percent * PERCENT).collect();
        let mut runaways = Runaways::default();
        sizes.iter().enumerate().for_each(|(index, bytes)| runaways.add_log(topic(index), *bytes));
        let mut volume =
            Self { runaways, sizes, others_bytes: others * PERCENT, can_reclaim: false, now: Duration::ZERO };
        volume.review();
        volume
    }

    fn space(&self) -> VolumeSpace {
        let free_bytes = (100 * PERCENT).saturating_sub(self.sizes.iter().sum::<u64>() + self.others_bytes);
        VolumeSpace {
            free_bytes,
            slow_below: 15 * PERCENT,
            stop_below: 10 * PERCENT,
            read_only_below: 5 * PERCENT,
        }
    }

    fn review(&mut self) {
        self.runaways.review(self.space(), self.others_bytes, self.now, || self.can_reclaim);
    }

    fn resize(&mut self, index: usize, bytes: u64) {
        self.runaways.resize_log(topic(index), std::mem::replace(&mut self.sizes[index], bytes), bytes);
    }

    /// Each topic that is not stopped grows by its kilobytes, and then this time passes.
    fn step(&mut self, kilobytes: &[u64], time: Duration) {
        for (index, kilobytes) in kilobytes.iter().enumerate() {
            if self.restraints()[index] != Some(Stopped) {
                self.resize(index, self.sizes[index] + kilobytes * 1000);
            }
        }
        self.now += time;
        self.review();
    }

    /// Takes steps until less than this many tenths of a percent are free, or nothing grows any more.
    fn fill_to(&mut self, permille: u64, kilobytes: &[u64], time: Duration) {
        let mut before = u64::MAX;
        while (permille * PERCENT / 10..before).contains(&self.space().free_bytes) {
            before = self.space().free_bytes;
            self.step(kilobytes, time);
        }
    }

    fn restraints(&self) -> Vec<Option<Restraint>> {
        (0..self.sizes.len()).map(|index| self.runaways.restrained().get(&topic(index)).copied()).collect()
    }
}

const MOMENT: Duration = Duration::from_millis(50);
const MINUTE: Duration = Duration::from_secs(60);

#[test]
fn a_flood_is_slowed_and_stopped_and_a_slow_topic_then_uses_the_last_room() {
    // The slow topic is the largest one.
    let mut volume = Volume::with(&[0, 60, 1], 0);
    volume.fill_to(151, &[5000, 10], MOMENT);
    assert_eq!(volume.restraints(), [None; 3]);
    volume.fill_to(101, &[50, 1], MOMENT);
    assert_eq!(volume.restraints(), [Some(Slowed), None, None]);
    volume.fill_to(63, &[5000, 1000], MINUTE);
    assert_eq!(volume.restraints(), [Some(Stopped), None, None]);
    volume.fill_to(0, &[5000, 1000], MINUTE);
    assert_eq!(volume.restraints(), [Some(Stopped), Some(Stopped), None]);
    assert!(volume.space().free_bytes > 6 * PERCENT, "a topic at its limit goes on for ever");

    volume.resize(1, 56 * PERCENT);
    volume.review();
    assert_eq!(volume.restraints(), [Some(Stopped), Some(Stopped), None], "no flapping at the mark");
    volume.resize(1, 50 * PERCENT);
    volume.review();
    assert_eq!(volume.restraints(), [None; 3]);
    volume.fill_to(90, &[5000, 10], MOMENT);
    assert_eq!(volume.restraints(), [Some(Stopped), None, None]);
}

#[test]
fn the_topics_that_fill_the_volume_are_stopped_and_no_others() {
    let (stopped, free) = (Some(Stopped), None);
    for (what, sizes, others, kilobytes, time, expected) in [
        ("over weeks", &[50, 1][..], 0, &[1000, 10][..], 60 * MINUTE, &[stopped, free][..]),
        ("on a disk that is nearly full", &[0, 90], 0, &[5000, 1], MOMENT, &[stopped, free]),
        ("beside large other files", &[0, 0], 88, &[5000, 1], MOMENT, &[stopped, free]),
        ("two floods", &[0, 0, 0], 0, &[9000, 900, 1], MOMENT, &[stopped, stopped, free]),
        ("the only topic", &[0], 0, &[5000], MOMENT, &[free]),
        ("all alike", &[0, 0], 0, &[5000, 5000], MOMENT, &[free, free]),
        ("small and slow", &[0, 88], 0, &[1000], MINUTE, &[free, free]),
        ("slow beside larger other files", &[30, 1], 55, &[1000], MINUTE, &[free, free]),
    ] {
        let mut volume = Volume::with(sizes, others);
        volume.fill_to(75, kilobytes, time);
        assert_eq!(volume.restraints(), expected, "{what}");
    }
}

#[test]
fn many_equal_floods_are_stopped_together() {
    let mut volume = Volume::with(&[0; 21], 0);
    volume.fill_to(90, &[500; 20], MOMENT);
    assert_eq!(volume.restraints(), [&[Some(Stopped); 20][..], &[None]].concat());
    assert!(volume.space().free_bytes > 9 * PERCENT);
}

#[test]
fn no_topic_is_blamed_for_other_files() {
    let mut volume = Volume::with(&[0, 1], 0);
    volume.fill_to(500, &[5000], MOMENT);
    while volume.space().free_bytes > 0 {
        volume.others_bytes += 50 * MB;
        volume.step(&[5000], MOMENT);
        assert_eq!(volume.restraints(), [None; 2]);
    }
}

#[test]
fn a_busy_topic_whose_retention_keeps_up_is_not_blamed() {
    let mut volume = Volume::with(&[60, 0], 0);
    while volume.space().free_bytes > 7 * PERCENT && volume.restraints()[1] != Some(Stopped) {
        volume.resize(0, 57 * PERCENT);
        (0..30).for_each(|_| volume.step(&[10_000, 1000], MOMENT));
    }
    assert_eq!(volume.restraints(), [None, Some(Stopped)]);
}

#[test]
fn a_topic_is_only_slowed_while_a_reclaim_can_make_room() {
    let mut volume = Volume { can_reclaim: true, ..Volume::with(&[0, 1], 0) };
    volume.fill_to(80, &[5000], MOMENT);
    assert_eq!(volume.restraints(), [Some(Slowed), None]);
}

#[test]
fn a_stop_ends_when_the_topic_has_shrunk_or_is_alone() {
    for shrinks in [true, false] {
        let mut volume = Volume::with(&[0, 88], 0);
        volume.fill_to(90, &[5000], MOMENT);
        assert_eq!(volume.restraints()[0], Some(Stopped));
        if shrinks {
            volume.resize(0, PERCENT / 2);
        } else {
            volume.runaways.remove_log(topic(1), volume.sizes[1]);
        }
        volume.review();
        assert_eq!(volume.restraints()[0], None, "{shrinks}");
    }
}
