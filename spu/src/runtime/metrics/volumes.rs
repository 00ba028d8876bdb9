//! Metrics of volumes, from the figures that heartbeats carry. So a storage node and `plimsoll cluster metrics`
//! show the same.

use std::time::Duration;

use plimsoll_host::metrics::{Family, Kind, Sheet, Source, Value, counter, gauge};
use plimsoll_proto::forecast::{full_in_ms, upcoming};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::{DiskLevel, VolumeFacts};

const OF: &[&str] = &["spu", "volume"];

/// A family with its value for a volume; `None` leaves the sample out.
type Row = (Family, fn(&VolumeFacts) -> Option<Value>);

const fn of(name: &'static str, help: &'static str, value: fn(&VolumeFacts) -> Option<Value>) -> Row {
    (gauge(name, OF, help), value)
}

const fn total(name: &'static str, help: &'static str, value: fn(&VolumeFacts) -> Option<Value>) -> Row {
    (counter(name, OF, help), value)
}

fn ms(value: u64) -> Option<Value> {
    Some(Duration::from_millis(value).into())
}

/// Figures that only a volume in service has.
fn known(facts: &VolumeFacts, value: u64) -> Option<Value> {
    (!facts.missing && facts.capacity_bytes > 0).then(|| value.into())
}

/// Replicas that lack records. A named one without a range is complete again, and only not forgotten yet.
fn damaged(volume: &VolumeFacts) -> u32 {
    let complete = volume.damaged_replicas.iter().filter(|replica| replica.from >= replica.to).count();
    volume.replicas_damaged.saturating_sub(saturate::<u32>(complete))
}

const ROWS: &[Row] = &[
    of(
        "plimsoll_volume_full_in_seconds",
        "Forecast of the time until the volume refuses records; absent while it does not fill, or that is not known.",
        |volume| full_in_ms(volume).map(|ms| Duration::from_millis(ms).into()),
    ),
    of("plimsoll_volume_free_bytes", "Bytes that are free for records.", |volume| {
        known(volume, volume.free_bytes)
    }),
    of("plimsoll_volume_capacity_bytes", "Size of the volume, or its byte limit.", |volume| {
        known(volume, volume.capacity_bytes)
    }),
    of("plimsoll_volume_used_bytes", "Bytes that logs occupy.", |volume| known(volume, volume.used_bytes)),
    of(
        "plimsoll_volume_pending_bytes",
        "Bytes of deleted files that the filesystem has not freed yet.",
        |volume| known(volume, volume.pending_bytes),
    ),
    of("plimsoll_volume_preallocated_bytes", "Bytes that logs have allocated and not used yet.", |volume| {
        known(volume, volume.preallocated_unused_bytes)
    }),
    of(
        "plimsoll_volume_free_inodes",
        "Free inodes; absent if the filesystem does not report them.",
        |volume| (volume.capacity_inodes > 0).then(|| volume.free_inodes.into()),
    ),
    of(
        "plimsoll_volume_fill_bytes_per_second",
        "Rate at which the free space shrinks; negative while it grows.",
        |volume| (!volume.missing).then(|| volume.fill_bytes_per_s.into()),
    ),
    of("plimsoll_volume_level", "0 normal, 1 reclaim, 2 throttle, 3 read-only, 4 failed.", |volume| {
        i64::from(i32::from(volume.level())).checked_sub(1).filter(|level| *level >= 0).map(Value::Whole)
    }),
    of("plimsoll_volume_level_seconds", "Time since this level began.", |volume| ms(volume.since_ms)),
    of(
        "plimsoll_volume_hold_seconds",
        "Remaining time before the volume may return to a better level. The wait prevents flapping.",
        |volume| ms(volume.hold_ms),
    ),
    of(
        "plimsoll_volume_drill_seconds",
        "Remaining time of a drill. A drill simulates a lack of space.",
        |volume| ms(volume.drill_ms),
    ),
    of("plimsoll_volume_unknown", "1 while the free space can't be measured.", |volume| {
        Some(volume.unknown.into())
    }),
    of("plimsoll_volume_missing", "1 if the data directory of the volume is unexpectedly empty.", |volume| {
        Some(volume.missing.into())
    }),
    of(
        "plimsoll_volume_data_path_age_seconds",
        "Time since the volume last did any work. More than a second means that it hangs.",
        |volume| ms(volume.data_path_age_ms),
    ),
    of(
        "plimsoll_volume_reclaim_missing_bytes",
        "Bytes that reclaim needed but was not allowed to delete.",
        |volume| known(volume, volume.reclaim_missing_bytes),
    ),
    of("plimsoll_volume_leaders", "Partitions that this volume leads.", |volume| Some(volume.leaders.into())),
    of("plimsoll_volume_replicas", "Replicas on this volume.", |volume| Some(volume.replicas.into())),
    of("plimsoll_replicas_stopped", "Replicas whose history differs from their leader's.", |volume| {
        Some(volume.replicas_stopped.into())
    }),
    of("plimsoll_replicas_damaged", "Replicas that lack records.", |volume| Some(damaged(volume).into())),
    of(
        "plimsoll_replicas_with_lost_records",
        "Damaged replicas that lack records which no replica has.",
        |volume| {
            let lost =
                volume.damaged_replicas.iter().filter(|replica| replica.lost && replica.from < replica.to);
            Some(lost.count().into())
        },
    ),
    of(
        "plimsoll_records_set_aside",
        "Records that may have been acknowledged, and that replicas have moved out of their logs.",
        |volume| Some(volume.records_set_aside.into()),
    ),
    of(
        "plimsoll_offsets_bytes",
        "Bytes that the offsets of consumer groups need in the fullest partition of `__offsets` on this volume.",
        |volume| Some(volume.offsets_bytes.into()),
    ),
    of(
        "plimsoll_offsets_limit_bytes",
        "Bytes that these offsets can get on this volume, growth included; 0 if the volume holds none.",
        |volume| Some(volume.offsets_limit_bytes.into()),
    ),
    total("plimsoll_mended_bytes", "Bytes that damaged replicas copied from other replicas.", |volume| {
        Some(volume.mended_bytes_total.into())
    }),
    total("plimsoll_lost_records", "Lost records: no replica has them.", |volume| {
        Some(volume.lost_records_total.into())
    }),
    of(
        "plimsoll_cleaning_log_bytes",
        "Bytes of compacted topics; absent if the volume has none.",
        |volume| Some(volume.cleaning.as_ref()?.bytes.into()),
    ),
    of("plimsoll_cleaning_dirty_bytes", "Bytes of compacted topics that are not cleaned yet.", |volume| {
        Some(volume.cleaning.as_ref()?.dirty_bytes.into())
    }),
    of("plimsoll_cleaning_cleanable_bytes", "Estimate of the bytes that cleaning would free.", |volume| {
        Some(volume.cleaning.as_ref()?.cleanable_bytes.into())
    }),
    of(
        "plimsoll_cleaning_wait",
        "What cleaning waits for: 0 nothing, 1 new records, 2 the dirty ratio, 3 the minimum lag, 4 room, 5 a repair, 6 a transaction.",
        |volume| Some(Value::Whole(volume.cleaning.as_ref()?.waits_for.into())),
    ),
    of(
        "plimsoll_cleaning_held_partitions",
        "Partitions that this volume leads, and whose expired tombstones wait for another replica.",
        |volume| Some(volume.cleaning.as_ref()?.logs_held.into()),
    ),
    total("plimsoll_cleaning_freed_bytes", "Bytes that cleaning has freed.", |volume| {
        Some(volume.cleaning.as_ref()?.freed_bytes_total.into())
    }),
    of(
        "plimsoll_scrub_read_bytes",
        "Bytes that the current scrub has read, or the last one if none runs.",
        |volume| Some(volume.scrubbed_bytes.into()),
    ),
    of("plimsoll_scrub_size_bytes", "Bytes that this scrub has to read in all.", |volume| {
        Some(volume.scrub_total_bytes.into())
    }),
    of("plimsoll_scrub_ended_seconds", "When the last scrub ended, in seconds since 1970.", |volume| {
        (volume.scrub_ended_at_ms > 0).then(|| (volume.scrub_ended_at_ms / 1000).into())
    }),
];

const MARK: Family = gauge(
    "plimsoll_volume_mark_bytes",
    &["spu", "volume", "mark"],
    "Free bytes at which a level begins, and at which read-only ends.",
);
const NEXT: Family = gauge(
    "plimsoll_volume_next_seconds",
    &["spu", "volume", "step"],
    "Time until the cluster reclaims space, limits the growth of topics, moves replicas or refuses writes, at the current rate; 0 if it already does.",
);

/// Volumes with the number of their storage node.
#[derive(Clone, Debug, Default)]
pub struct VolumeMetrics(pub Vec<(u32, VolumeFacts)>);

impl Source for VolumeMetrics {
    fn write(&self, sheet: &mut Sheet<'_>) {
        let volumes: Vec<(String, &VolumeFacts)> =
            self.0.iter().map(|(spu, facts)| (spu.to_string(), facts)).collect();
        for (family, value) in ROWS {
            debug_assert!(family.kind != Kind::Histogram);
            sheet.family(family, |rows| {
                for (spu, facts) in &volumes {
                    value(facts).into_iter().for_each(|value| rows.add(&[spu, &facts.path], value));
                }
            });
        }
        sheet.family(&NEXT, |rows| {
            for (spu, facts) in &volumes {
                for next in upcoming(facts) {
                    rows.add(&[spu, &facts.path, next.step.name()], next.within);
                }
            }
        });
        sheet.family(&MARK, |rows| {
            let in_service = volumes.iter().filter(|(_, facts)| facts.level() != DiskLevel::Unspecified);
            for (spu, facts) in in_service.filter(|(_, facts)| !facts.missing) {
                for (mark, bytes) in [
                    ("reclaim", facts.reclaim_enter_bytes),
                    ("throttle", facts.throttle_enter_bytes),
                    ("read_only", facts.read_only_enter_bytes),
                    ("read_only_exit", facts.read_only_exit_bytes),
                ] {
                    rows.add(&[spu, &facts.path, mark], bytes);
                }
            }
        });
    }
}
