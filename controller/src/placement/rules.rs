//! Judges one step: whether its replica may leave, and whether a volume may take it. Each refusal has a reason for operators.

use std::time::Duration;

use super::draft::{Departure, StepAim};
use super::layout::{PlacedPartition, VolumeIndex};
use super::outlook::time_in_words;
use super::plan::Planning;
use super::volume::{Condition, Volume, WHOLE};

/// A trimmed topic grows into all room that it gets. If its new volume were used more than this, that volume would soon trim
/// as much as the old one, and the replica would move on.
const SPARING_USE_MAX: u128 = WHOLE / 4 * 3;

/// The reason why a replica does not move. Of the reasons that its possible targets give, the last one in this order counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Hindrance {
    NoNode,
    NoRoom,
    SameFilesystem,
    SharedRack,
    TargetWouldTrim,
    NoLastingRoom,
    FailedBefore,
    Vacated,
    Resting,
    PlacedByHand,
    OutageFirst,
    NotInSync,
    Moving,
    NoSource,
    RebuildsIn(Duration),
    AwaitsReturn,
    AbsenceAnnounced,
    NetworkSuspected,
}

impl Hindrance {
    pub(super) fn in_words(self) -> String {
        let words = match self {
            Self::NoNode => "no other node can take it; add a node",
            Self::NoRoom => "no volume has room for it",
            Self::SameFilesystem => "the volumes with room are on the same filesystem",
            Self::SharedRack => "two replicas would share a rack",
            Self::TargetWouldTrim => "its new volume would soon trim records, too",
            Self::NoLastingRoom => "no volume has room for its size limit or its growth",
            Self::FailedBefore => "its last move to the only possible target made no progress",
            Self::Vacated => {
                "an operator has emptied its target; `partition release` on that node's partitions ends this"
            }
            Self::Resting => "it has moved within the last hour",
            Self::PlacedByHand => "the partition was placed by hand; `partition release` ends this",
            Self::OutageFirst => "a partition that takes no records needs the room first",
            Self::NotInSync => "a replica of the partition is not in sync",
            Self::Moving => "another move of the partition comes first",
            Self::NoSource => "the partition has no leader that can be copied",
            Self::RebuildsIn(left) => {
                return format!("the rebuild begins in {}, unless the replica returns", time_in_words(left));
            }
            Self::AwaitsReturn => "no other node can take it, so it waits for its own",
            Self::AbsenceAnnounced => "its node's absence is planned; `spu drain` moves the replicas anyway",
            Self::NetworkSuspected => {
                "several nodes fell silent together, so the network may have failed; `spu drain` moves the replicas anyway"
            }
        };
        words.to_owned()
    }
}

fn require(holds: bool, otherwise: Hindrance) -> Result<(), Hindrance> {
    if holds { Ok(()) } else { Err(otherwise) }
}

/// A step that is judged.
#[derive(Clone, Copy)]
pub(super) struct Candidate<'a> {
    pub(super) departure: Departure,
    /// The volumes of the replicas that stay.
    pub(super) others: &'a [VolumeIndex],
    pub(super) to: VolumeIndex,
    pub(super) aim: StepAim,
}

impl Planning<'_> {
    /// Checks that a replica may leave for this aim, wherever it goes.
    pub(super) fn may_leave(&self, departure: Departure, aim: StepAim) -> Result<(), Hindrance> {
        let partition = &self.draft.layout[departure.partition];
        let by_hand = partition.is_placed_by_hand && !self.ignores_holds;
        require(partition.can_be_copied, Hindrance::NoSource)?;
        match aim {
            StepAim::Drain | StepAim::Outage | StepAim::MakeRoom => Ok(()),
            StepAim::Rebuild => {
                require(!by_hand || self.lacking_copies(partition) > 0, Hindrance::PlacedByHand)
            }
            StepAim::SpareRecords | StepAim::Relief => {
                require(!partition.is_moving, Hindrance::Moving)?;
                require(!by_hand || self.aims.is_asked, Hindrance::PlacedByHand)
            }
            StepAim::Racks | StepAim::Forecast | StepAim::Balance => {
                require(!partition.is_moving, Hindrance::Moving)?;
                require(partition.is_whole, Hindrance::NotInSync)?;
                require(!by_hand, Hindrance::PlacedByHand)?;
                require(
                    aim == StepAim::Racks || !self.is_resting(partition, departure.from),
                    Hindrance::Resting,
                )
            }
        }
    }

    /// Checks that the target may take the replica.
    pub(super) fn may_arrive(&self, candidate: Candidate<'_>) -> Result<(), Hindrance> {
        let Candidate { departure, others, to, aim } = candidate;
        let partition = &self.draft.layout[departure.partition];
        let source = &self.draft.layout[departure.from];
        let target = &self.draft.layout[to];
        require(self.is_other_place(departure, others, to), Hindrance::NoNode)?;
        let fits = match may_trim(partition, aim) {
            true => target.has_room_under_pressure(partition.size.least_room()),
            false => target.has_room(partition.size.bytes),
        };
        require(fits, Hindrance::NoRoom)?;
        // Even use also spreads the work of nodes, so it judges filesystems by itself.
        let is_for_room =
            !matches!(aim, StepAim::Rebuild | StepAim::Drain | StepAim::Racks | StepAim::Balance);
        require(!is_for_room || !source.shares_space_with(target), Hindrance::SameFilesystem)?;
        if !matches!(aim, StepAim::Rebuild | StepAim::Drain | StepAim::Outage | StepAim::MakeRoom) {
            self.does_no_harm(candidate)?;
        }
        require(!self.aims.failed.contains(&(partition.id, target.place)), Hindrance::FailedBefore)
    }

    /// The rules for the steps that can wait. They keep one aim from undoing another.
    fn does_no_harm(&self, Candidate { departure, others, to, aim }: Candidate<'_>) -> Result<(), Hindrance> {
        let partition = &self.draft.layout[departure.partition];
        let source = &self.draft.layout[departure.from];
        let target = &self.draft.layout[to];
        let may_share_rack = aim != StepAim::Racks && self.draft.shares_rack(departure.from, others);
        require(may_share_rack || !self.draft.shares_rack(to, others), Hindrance::SharedRack)?;
        if self.aims.is_asked {
            return Ok(());
        }
        let use_after = target.share(target.bytes.saturating_add(partition.size.bytes));
        let expected = partition.size.expected;
        match aim {
            StepAim::SpareRecords if source.lack <= source.stored.trimmable => {
                require(use_after <= SPARING_USE_MAX, Hindrance::TargetWouldTrim)?;
            }
            StepAim::Forecast => {
                require(
                    target.stored.trimmable == 0 || use_after <= SPARING_USE_MAX,
                    Hindrance::TargetWouldTrim,
                )?;
                require(target.has_lasting_room(expected), Hindrance::NoLastingRoom)?;
            }
            StepAim::Balance => {
                let has_trimmed_records = source.stored.trimmable > 0 || target.stored.trimmable > 0;
                require(!has_trimmed_records || use_after <= SPARING_USE_MAX, Hindrance::TargetWouldTrim)?;
                require(!raises_excess(source, target, expected), Hindrance::NoLastingRoom)?;
            }
            _ => {}
        }
        require(self.ignores_holds || !self.aims.vacated.contains(&target.place), Hindrance::Vacated)?;
        require(
            !matches!(aim, StepAim::Forecast | StepAim::Balance) || !self.is_resting(partition, to),
            Hindrance::Resting,
        )
    }

    /// True if the volume could take the replica, at least with more room.
    pub(super) fn is_other_place(
        &self,
        departure: Departure,
        others: &[VolumeIndex],
        to: VolumeIndex,
    ) -> bool {
        let layout = &self.draft.layout;
        to != departure.from && layout[to].is_in_service() && !self.draft.shares_node(to, others)
    }

    fn is_resting(&self, partition: &PlacedPartition, volume: VolumeIndex) -> bool {
        !self.ignores_holds && self.aims.resting.contains(&(partition.id, self.draft.layout[volume].place))
    }

    /// The best volume that may take the replica. Separate racks count most, then that nothing is trimmed, and then that no
    /// operator has emptied the volume.
    pub(super) fn target(&self, departure: Departure, aim: StepAim) -> Option<VolumeIndex> {
        let layout = &self.draft.layout;
        let others = &self.draft.others(departure);
        let size = layout[departure.partition].size;
        let drawbacks = |to: VolumeIndex| {
            let is_vacated = self.aims.vacated.contains(&layout[to].place);
            ([self.draft.shares_rack(to, others), !layout[to].has_room(size.bytes), is_vacated], to)
        };
        let allowed = layout
            .volume_indexes()
            .filter(|to| self.may_arrive(Candidate { departure, others, to: *to, aim }).is_ok());
        let allowed: Vec<_> = allowed.map(drawbacks).collect();
        let (fewest, _) = *allowed.iter().min()?;
        self.draft.choose(
            others,
            size,
            allowed.into_iter().filter(|(own, _)| *own == fewest).map(|(_, to)| to),
        )
    }

    /// The reason why a replica gets no step. `None` if it could get one.
    pub(super) fn hindrance(&self, departure: Departure, aim: StepAim) -> Option<Hindrance> {
        if let Err(hindrance) = self.may_leave(departure, aim) {
            return Some(hindrance);
        }
        let others = &self.draft.others(departure);
        let mut furthest = Hindrance::NoNode;
        for to in self.draft.layout.volume_indexes() {
            furthest = furthest.max(self.may_arrive(Candidate { departure, others, to, aim }).err()?);
        }
        Some(furthest)
    }

    /// Number of replicas that the partition lacks to take records, once the planned moves have ended.
    pub(super) fn lacking_copies(&self, partition: &PlacedPartition) -> usize {
        let takes_records = |volume: &VolumeIndex| {
            let volume = &self.draft.layout[*volume];
            match partition.is_offset_store {
                // It needs no room.
                true => volume.condition != Condition::Away,
                false => volume.will_take_writes() || volume.is_drilled,
            }
        };
        partition.min_in_sync.saturating_sub(partition.volumes().filter(takes_records).count())
    }
}

/// True if the target of the step may trim records to make room for it. Its node comes to the same result from the metadata.
fn may_trim(partition: &PlacedPartition, aim: StepAim) -> bool {
    matches!(aim, StepAim::Rebuild | StepAim::Drain) || (aim == StepAim::Outage && partition.is_stopped)
}

/// True if the expected sizes would exceed the two volumes by more than before. The forecast would undo such a step.
fn raises_excess(source: &Volume, target: &Volume, expected: u64) -> bool {
    target.excess_with(expected) - target.excess_with(0) > source.excess_with(0)
}
