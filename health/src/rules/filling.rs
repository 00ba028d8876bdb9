//! The cause of a filling volume, and the way out. The cause is the topic or program that has grown, not the largest.

use plimsoll_host::config::ByteSize;
use plimsoll_proto::forecast::full_in_ms;
use plimsoll_proto::v1::{DiskLevel, SpaceHold, VolumeFacts, VolumeGrower};

use super::{Picture, holds};
use crate::typed::quoted;
use crate::words;

/// Growth is the cause if it has taken at least one part in this many of the room below the mark of reclaim.
const CAUSE_PART: u64 = 4;

/// A volume that is short of room, or soon will be.
pub(super) struct Filling<'a> {
    picture: &'a Picture<'a>,
    facts: &'a VolumeFacts,
    /// Absent after a restart, and if many topics have each grown a little.
    grower: Option<&'a VolumeGrower>,
}

impl<'a> Filling<'a> {
    pub(super) fn of(picture: &'a Picture<'a>, facts: &'a VolumeFacts) -> Self {
        let taken_bytes = facts.reclaim_enter_bytes.saturating_sub(facts.free_bytes);
        let explains = |grower: &&VolumeGrower| match grower.is_expected {
            // The node looks only every few seconds, and something else has been faster since.
            true => facts.level() < DiskLevel::Throttle,
            false => grower.bytes >= taken_bytes / CAUSE_PART,
        };
        Self { picture, facts, grower: facts.grower.as_ref().filter(explains) }
    }

    fn others_bytes(&self) -> u64 {
        self.facts.others_bytes().unwrap_or(0)
    }

    fn own_bytes(&self) -> u64 {
        self.facts.used_bytes + self.facts.preallocated_unused_bytes + self.facts.controller_bytes
    }

    /// Sizes decide only if no growth is known.
    fn is_by_others(&self) -> bool {
        self.grower.map_or(self.others_bytes() > self.own_bytes(), |grower| grower.topic_id.is_empty())
    }

    /// The reason why the growing topic keeps its records, unless that is its limits.
    fn hold(&self) -> Option<SpaceHold> {
        let grower = self.grower?;
        let held = self.facts.holds.iter().find(|held| held.topic_id == grower.topic_id)?;
        Some(held.hold()).filter(|hold| *hold != SpaceHold::Retention)
    }

    pub(super) fn cause(&self) -> String {
        let facts = self.facts;
        let (free, capacity) = (ByteSize(facts.free_bytes), ByteSize(facts.capacity_bytes));
        let forecast = full_in_ms(facts).filter(|_| facts.level() != DiskLevel::ReadOnly);
        let forecast =
            forecast.map(|ms| format!(", and will be full in {}", words::span(ms))).unwrap_or_default();
        let room = format!("{} has {free} of {capacity} free{forecast}.", facts.path);
        let (others, own) = (ByteSize(self.others_bytes()), ByteSize(self.own_bytes()));
        match self.grower {
            Some(grower) if !grower.topic_id.is_empty() => {
                let topic = holds::name(self.picture.topics, &grower.topic_id);
                let hold = self.hold().map(|hold| format!(", and its records {}", hold.in_words()));
                format!("{room} Topic {topic} {}{}.", growth(grower, "has"), hold.unwrap_or_default())
            }
            Some(grower) if grower.is_expected || others.0 <= own.0 => {
                format!("{room} Other programs' files take {others}, and {}.", growth(grower, "have"))
            }
            Some(_) | None => format!("{room} Other programs' files take {others}, and Plimsoll {own}."),
        }
    }

    pub(super) fn way_out(&self) -> String {
        let facts = self.facts;
        let missing = |mark: u64| ByteSize::at_least(mark.saturating_sub(facts.free_bytes));
        let step = match (facts.level(), missing(facts.read_only_exit_bytes), missing(facts.reclaim_exit())) {
            // The free space shows neither a quota nor a limit of file sizes.
            (DiskLevel::ReadOnly, ByteSize(0), _) => {
                return "Raise the quota or the limit of file sizes there, and producers go on by themselves.".to_owned();
            }
            (DiskLevel::ReadOnly, missing, _) if facts.leaders == 0 => {
                format!("Free {missing} there, and the disk takes records again by itself.")
            }
            (DiskLevel::ReadOnly, missing, _) => {
                format!("Free {missing} there, and producers go on by themselves.")
            }
            (DiskLevel::Reclaim | DiskLevel::Throttle, _, missing @ ByteSize(1..)) => {
                format!("Free {missing} there.")
            }
            _ => "Stop that growth, or add room.".to_owned(),
        };
        match self.hold() {
            Some(hold) => {
                format!("{step} To release those records, {}. To see what else would help:", hold.release())
            }
            None if self.is_by_others() => format!("{step} To find the files: {}", self.search("-xah")),
            None => format!("{step} To see what would help:"),
        }
    }

    /// The command that lists the largest files and directories of the whole filesystem.
    pub(super) fn search(&self, flags: &str) -> String {
        format!("du {flags} \"$(stat -c %m {})\" | sort -h | tail", quoted(&self.facts.path))
    }
}

fn growth(grower: &VolumeGrower, has: &str) -> String {
    match grower.is_expected {
        true => format!("will grow by {} in the next hour", ByteSize(grower.bytes)),
        false => format!("{has} grown by {}", ByteSize(grower.bytes)),
    }
}
