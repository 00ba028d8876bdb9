//! The marks: amounts of free space at which a volume changes its level.
//!
//! ```text
//!   free bytes   0        read-only      throttle       reclaim                        capacity
//!                |------------|--------------|--------------|-----------------------------|
//!                  ReadOnly       Throttle       Reclaim              Normal
//!   entered when free < enter; left when free >= exit = enter + min(5 % of capacity, 20 GiB)
//!   ReadOnly is left at enter + a sixteenth of the last room, which is the distance to the mark of Throttle
//! ```

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::numbers::saturate;

const GIB: u64 = 1 << 30;
/// A refusal ends when one part in this many of the last room is back.
const MARGIN_PART: u64 = 16;

/// A configured mark: a percentage of the capacity with an upper limit in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    /// Percent of the capacity, 1 to 90.
    pub percent: u64,
    /// Upper limit in bytes.
    pub bytes_max: u64,
}

impl Mark {
    fn of(self, capacity: u64) -> u64 {
        percent_of(capacity, self.percent).min(self.bytes_max)
    }
}

/// Configured marks. They apply to volumes of all sizes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MarkSettings {
    /// With fewer free bytes, the volume is at Reclaim and deletes data. Default 15 %, at most 100 GiB.
    pub reclaim: Mark,
    /// With fewer free bytes, topics that grow much are refused. Default 10 %, at most 50 GiB.
    pub throttle: Mark,
    /// With fewer free bytes, produce requests are refused. Default 5 %, at most 20 GiB.
    pub read_only: Mark,
    /// Distance from the enter mark to the exit mark of Reclaim and Throttle. Default 5 %, at most 20 GiB.
    pub exit: Mark,
    /// Free inodes that are kept for each active replica. Default 3, because a new segment needs three files.
    pub inodes_per_replica: u64,
    /// A larger volume has the marks of a volume of this size. For disks that hold mostly other data. Default: no limit.
    pub base_bytes_max: u64,
}

impl Default for MarkSettings {
    fn default() -> Self {
        Self {
            reclaim: Mark { percent: 15, bytes_max: 100 * GIB },
            throttle: Mark { percent: 10, bytes_max: 50 * GIB },
            read_only: Mark { percent: 5, bytes_max: 20 * GIB },
            exit: Mark { percent: 5, bytes_max: 20 * GIB },
            inodes_per_replica: 3,
            base_bytes_max: u64::MAX,
        }
    }
}

/// Marks that contradict each other or do not fit the volume.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MarksInvalid {
    /// A percentage outside 1 to 90.
    #[error("{mark} mark of {percent} % is not between 1 % and 90 %")]
    Percent {
        /// Name of the mark.
        mark: &'static str,
        /// Configured percentage.
        percent: u64,
    },
    /// Two marks in the wrong order.
    #[error("{lower} mark of {lower_value} {unit} must be below the {upper} mark of {upper_value} {unit}")]
    Order {
        /// Name of the mark that must be lower.
        lower: &'static str,
        /// Value of this mark.
        lower_value: u64,
        /// Name of the mark that must be higher.
        upper: &'static str,
        /// Value of this mark.
        upper_value: u64,
        /// `%` or `bytes`.
        unit: &'static str,
    },
    /// The volume is smaller than [`MarkSettings::CAPACITY_MIN`]. Its levels would be too close together.
    #[error("capacity of {capacity} bytes is below the minimum of {minimum} bytes")]
    TooSmall {
        /// Capacity of the volume in bytes.
        capacity: u64,
        /// Smallest allowed capacity in bytes.
        minimum: u64,
    },
}

impl MarkSettings {
    /// Smallest volume in bytes.
    pub const CAPACITY_MIN: u64 = 1 << 20;

    /// The size to which the percentages of the marks and of the reserve refer.
    pub fn base_bytes(&self, capacity_bytes: u64) -> u64 {
        capacity_bytes.min(self.base_bytes_max)
    }

    /// Checks that the marks do not contradict each other. Does not depend on the size of a volume.
    ///
    /// # Errors
    /// [`MarksInvalid`] names both values. Correct the configuration.
    pub fn check(&self) -> Result<(), MarksInvalid> {
        let named = [
            ("read-only", self.read_only.percent),
            ("throttle", self.throttle.percent),
            ("reclaim", self.reclaim.percent),
            ("exit", self.exit.percent),
        ];
        for (mark, percent) in named {
            if !(1..=90).contains(&percent) {
                return Err(MarksInvalid::Percent { mark, percent });
            }
        }
        let (low, middle, high) = (self.read_only, self.throttle, self.reclaim);
        in_order("%", ("read-only", low.percent), ("throttle", middle.percent))?;
        in_order("%", ("throttle", middle.percent), ("reclaim", high.percent))?;
        in_order("bytes", ("read-only", low.bytes_max), ("throttle", middle.bytes_max))?;
        in_order("bytes", ("throttle", middle.bytes_max), ("reclaim", high.bytes_max))
    }
}

fn in_order(
    unit: &'static str,
    (lower, lower_value): (&'static str, u64),
    (upper, upper_value): (&'static str, u64),
) -> Result<(), MarksInvalid> {
    if lower_value < upper_value {
        Ok(())
    } else {
        Err(MarksInvalid::Order { lower, lower_value, upper, upper_value, unit })
    }
}

/// Returns `percent` percent of `value`, rounded down. Does not overflow.
pub(super) fn percent_of(value: u64, percent: u64) -> u64 {
    let share = u128::from(value) * u128::from(percent) / 100;
    saturate::<u64>(share)
}

/// Properties of a volume from which its marks are computed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VolumeShape {
    /// Size of the filesystem in bytes, or the configured limit if that is smaller.
    pub capacity_bytes: u64,
    /// Inodes of the filesystem. 0 if the filesystem does not report them.
    pub total_inodes: u64,
    /// Replicas that take appends.
    pub active_replicas: u64,
    /// True if allocation really reserves space. If not, every mark is higher by one exit step.
    pub reserves: bool,
    /// With fewer free bytes, producers are refused. If the ReadOnly mark would be lower, every mark is higher by the
    /// difference. Otherwise the volume would refuse producers, and its leaders would stay.
    pub reserve_bytes: u64,
}

/// The enter mark and the exit mark of one level, for one resource. The distance between them prevents a
/// level from changing all the time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Band {
    /// The level is entered below this value.
    pub enter: u64,
    /// The level is left at or above this value.
    pub exit: u64,
}

impl Band {
    /// True if the level is due with `free`. `already` is true if the volume is at this level or a worse one.
    pub fn holds(self, free: u64, already: bool) -> bool {
        free < if already { self.exit } else { self.enter }
    }
}

/// Marks of one volume of a known size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marks {
    shape: VolumeShape,
    base_bytes: u64,
    bytes: [Band; 3],
    inodes: [Band; 3],
}

/// The levels that have marks, from best to worst.
pub(super) const MARKED: [DiskLevel; 3] = [DiskLevel::Reclaim, DiskLevel::Throttle, DiskLevel::ReadOnly];

impl Marks {
    /// Computes the marks of a volume. Call this again after each change of its shape.
    ///
    /// # Errors
    /// [`MarksInvalid`]. When a volume is opened: correct the configuration. When a live volume changes: keep
    /// the former marks.
    pub fn new(settings: &MarkSettings, shape: VolumeShape) -> Result<Self, MarksInvalid> {
        settings.check()?;
        let capacity = settings.base_bytes(shape.capacity_bytes);
        if capacity < MarkSettings::CAPACITY_MIN {
            return Err(MarksInvalid::TooSmall { capacity, minimum: MarkSettings::CAPACITY_MIN });
        }
        let step = settings.exit.of(capacity);
        let below_reserve = shape.reserve_bytes.saturating_sub(settings.read_only.of(capacity));
        let above_marks = capacity.saturating_sub(settings.reclaim.of(capacity) + step + 1);
        let raise = if shape.reserves { 0 } else { step }.max(below_reserve.min(above_marks));
        let band = |mark: Mark| {
            let enter = mark.of(capacity) + raise;
            Band { enter, exit: enter + step }
        };
        let bytes = with_margin([band(settings.reclaim), band(settings.throttle), band(settings.read_only)]);
        in_order("bytes", ("read-only", bytes[2].enter), ("throttle", bytes[1].enter))?;
        in_order("bytes", ("throttle", bytes[1].enter), ("reclaim", bytes[0].enter))?;
        in_order("bytes", ("reclaim exit", bytes[0].exit), ("capacity", capacity))?;
        Ok(Self { shape, base_bytes: capacity, bytes, inodes: inode_bands(settings, shape) })
    }

    /// Returns marks with the ReadOnly mark lowered by `bytes`, but at most by
    /// [`super::operator::borrowable`].
    #[must_use]
    pub fn lowered(mut self, bytes: u64) -> Self {
        let bytes = bytes.min(super::operator::borrowable(&self));
        let band = &mut self.bytes[index(DiskLevel::ReadOnly)];
        band.enter -= bytes;
        band.exit -= bytes;
        self
    }

    /// Bytes that must come back to end a refusal: a sixteenth of the distance between the marks of Throttle and ReadOnly.
    /// A lowered mark does not change it.
    pub fn margin(&self) -> u64 {
        let read_only = self.bytes(DiskLevel::ReadOnly);
        read_only.exit - read_only.enter
    }

    /// The shape from which the marks were computed.
    pub fn shape(&self) -> VolumeShape {
        self.shape
    }

    /// See [`MarkSettings::base_bytes`]. Amounts that are compared with a mark must be shares of this size, too.
    pub fn base_bytes(&self) -> u64 {
        self.base_bytes
    }

    /// Marks of a level, in free bytes.
    ///
    /// # Panics
    /// For Normal and Failed, because they have no marks.
    pub fn bytes(&self, level: DiskLevel) -> Band {
        self.bytes[index(level)]
    }

    /// Marks of a level, in free inodes. All are 0 if the filesystem does not report inodes.
    ///
    /// # Panics
    /// For Normal and Failed, because they have no marks.
    pub fn inodes(&self, level: DiskLevel) -> Band {
        self.inodes[index(level)]
    }

    /// With fewer free bytes, logs keep closely to their size limits. This lies a quarter above the exit of Reclaim, so that
    /// records beyond the limits cause no level.
    pub fn close_fit_bytes(&self) -> u64 {
        self.bytes(DiskLevel::Reclaim).exit / 4 * 5
    }

    /// True if the free space is half as much again as the exit of Reclaim.
    pub(super) fn is_roomy(&self, free: u64) -> bool {
        free / 3 * 2 >= self.bytes(DiskLevel::Reclaim).exit
    }
}

fn index(level: DiskLevel) -> usize {
    MARKED.iter().position(|marked| *marked == level).expect("only Reclaim, Throttle and ReadOnly have marks")
}

/// Sets the exit of ReadOnly. It lies close to the mark, because a refused topic leaves only a part of the last room to others.
/// The delay of repeated recoveries prevents flapping.
fn with_margin([reclaim, throttle, read_only]: [Band; 3]) -> [Band; 3] {
    let margin = (throttle.enter.saturating_sub(read_only.enter) / MARGIN_PART).max(1);
    [reclaim, throttle, Band { exit: read_only.enter + margin, ..read_only }]
}

/// Computes the marks for inodes. The percentages are the same as for bytes, but each mark also has a minimum
/// that grows with the number of replicas. The minimum is 3/3 of the needed inodes for ReadOnly, 4/3 for
/// Throttle and 5/3 for Reclaim, so that the levels stay apart. It is never more than half of all inodes.
fn inode_bands(settings: &MarkSettings, shape: VolumeShape) -> [Band; 3] {
    let total = shape.total_inodes;
    if total == 0 {
        return [Band::default(); 3];
    }
    let floor = settings.inodes_per_replica.saturating_mul(shape.active_replicas).min(total * 3 / 10);
    let base_bytes = settings.base_bytes(shape.capacity_bytes);
    let base = u128::from(total) * u128::from(base_bytes) / u128::from(shape.capacity_bytes);
    let base = u64::try_from(base).unwrap_or(total);
    let step = percent_of(base, settings.exit.percent).max(1);
    let band = |mark: Mark, thirds: u64| {
        let enter = percent_of(base, mark.percent).max(floor * thirds / 3);
        Band { enter, exit: enter + step }
    };
    with_margin([band(settings.reclaim, 5), band(settings.throttle, 4), band(settings.read_only, 3)])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shape(capacity_bytes: u64) -> VolumeShape {
        VolumeShape {
            capacity_bytes,
            total_inodes: 1000,
            active_replicas: 4,
            reserves: true,
            reserve_bytes: 0,
        }
    }

    #[test]
    fn marks_are_shares_until_the_byte_caps_bite() {
        let marks = Marks::new(&MarkSettings::default(), shape(1000 * GIB)).unwrap();
        assert_eq!(marks.bytes(DiskLevel::Reclaim), Band { enter: 100 * GIB, exit: 120 * GIB });
        assert_eq!(marks.bytes(DiskLevel::Throttle), Band { enter: 50 * GIB, exit: 70 * GIB });
        assert_eq!(
            marks.bytes(DiskLevel::ReadOnly),
            Band { enter: 20 * GIB, exit: 20 * GIB + 30 * GIB / 16 }
        );
        assert_eq!((marks.margin(), marks.lowered(GIB).margin()), (30 * GIB / 16, 30 * GIB / 16));
        let marks = Marks::new(&MarkSettings::default(), shape(100_000_000)).unwrap();
        assert_eq!(marks.bytes(DiskLevel::Reclaim), Band { enter: 15_000_000, exit: 20_000_000 });
        assert_eq!(marks.bytes(DiskLevel::ReadOnly), Band { enter: 5_000_000, exit: 5_312_500 });
    }

    #[test]
    fn a_volume_above_the_base_has_the_marks_of_a_volume_of_that_size() {
        let settings = MarkSettings { base_bytes_max: 8 * GIB, ..MarkSettings::default() };
        let volume = |gib: u64| VolumeShape { total_inodes: gib << 16, ..shape(gib * GIB) };
        for (gib, like_gib) in [(4000, 8), (9, 8), (1, 1)] {
            let marks = Marks::new(&settings, volume(gib)).unwrap();
            let like = Marks::new(&MarkSettings::default(), volume(like_gib)).unwrap();
            assert_eq!(marks, Marks { shape: volume(gib), ..like }, "{gib} GiB");
            assert_eq!(super::super::operator::borrowable(&marks), super::super::operator::borrowable(&like));
        }
    }

    #[test]
    fn unreserved_volumes_have_marks_one_step_higher() {
        let unreserved = VolumeShape { reserves: false, ..shape(100_000_000) };
        let marks = Marks::new(&MarkSettings::default(), unreserved).unwrap();
        assert_eq!(marks.bytes(DiskLevel::ReadOnly), Band { enter: 10_000_000, exit: 10_312_500 });
    }

    #[test]
    fn a_volume_is_read_only_before_producers_meet_the_reserve() {
        let enter = |capacity, reserve_bytes| {
            let shape = VolumeShape { reserve_bytes, ..shape(capacity) };
            let marks = Marks::new(&MarkSettings::default(), shape).unwrap();
            MARKED.map(|level| marks.bytes(level).enter)
        };
        assert_eq!(enter(100_000_000, 5_000_000), [15_000_000, 10_000_000, 5_000_000]);
        assert_eq!(enter(100_000_000, 12_000_000), [22_000_000, 17_000_000, 12_000_000]);
        // The reserve is larger than the volume.
        assert_eq!(enter(2_000_000, 2 << 20), [1_899_999, 1_799_999, 1_699_999]);
    }

    #[test]
    fn a_band_is_exact_at_its_edges() {
        let band = Band { enter: 100, exit: 150 };
        for (free, already, holds) in [
            (99, false, true),
            (100, false, false),
            (101, false, false),
            (149, true, true),
            (150, true, false),
            (151, true, false),
        ] {
            assert_eq!(band.holds(free, already), holds, "{free} {already}");
        }
    }

    #[test]
    fn inodes_have_a_floor_per_replica_and_may_be_unknown() {
        let settings = MarkSettings::default();
        let bands = |total_inodes, active_replicas| {
            let shape = VolumeShape { total_inodes, active_replicas, ..shape(100_000_000) };
            let marks = Marks::new(&settings, shape).unwrap();
            MARKED.map(|level| marks.inodes(level).enter)
        };
        assert_eq!(bands(1000, 4), [150, 100, 50]);
        assert_eq!(bands(1000, 40), [200, 160, 120]);
        assert_eq!(bands(1000, 4000), [500, 400, 300]);
        assert_eq!(bands(0, 4000), [0, 0, 0]);
    }

    #[test]
    fn contradictions_name_both_values() {
        let mut settings = MarkSettings::default();
        settings.throttle.percent = 15;
        let error = settings.check().unwrap_err().to_string();
        assert_eq!(error, "throttle mark of 15 % must be below the reclaim mark of 15 %");
        let mut settings = MarkSettings::default();
        settings.read_only.bytes_max = 50 * GIB;
        assert!(settings.check().unwrap_err().to_string().contains("53687091200 bytes"));
        let mut settings = MarkSettings::default();
        settings.read_only.percent = 0;
        assert!(matches!(settings.check(), Err(MarksInvalid::Percent { percent: 0, .. })));
        let settings = MarkSettings::default();
        let small = Marks::new(&settings, shape(MarkSettings::CAPACITY_MIN - 1));
        assert!(matches!(small, Err(MarksInvalid::TooSmall { .. })));
        assert!(Marks::new(&settings, shape(MarkSettings::CAPACITY_MIN)).is_ok());
        assert!(Marks::new(&settings, shape(u64::MAX)).is_ok());
    }
}
