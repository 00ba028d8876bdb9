//! Opens the partitions of a directory, and adds the findings to the report.

use std::collections::BTreeMap;

use plimsoll_proto::ids::PartitionId;

use super::logs::producers;
use super::{DamagedRange, OpenReport, TailCut, VolumeSettings};
use crate::fs::DiskError;
use crate::log::{Env, PartitionLog};
use crate::offsets::{OffsetStore, OpenedStore, is_store, open_store};
use crate::recovery::{PARTITIONS_DIR, dir_of, open_log};

pub(crate) enum Recovered {
    Log(Box<PartitionLog>),
    Store(Box<OffsetStore>),
}

#[derive(Default)]
pub(crate) struct AllRecovered {
    pub(crate) logs: BTreeMap<PartitionId, PartitionLog>,
    pub(crate) stores: BTreeMap<PartitionId, OffsetStore>,
}

/// The report names the partitions that can't be opened.
pub(crate) fn recover_all(
    env: &mut Env<'_>,
    settings: &VolumeSettings,
    report: &mut OpenReport,
) -> Result<AllRecovered, DiskError> {
    let mut all = AllRecovered::default();
    let mut producer_bytes = 0;
    let entries = env.disk.list(PARTITIONS_DIR)?;
    for entry in &entries {
        let Some(partition) = entry.name.parse::<PartitionId>().ok().filter(|_| entry.is_dir) else {
            report.unknown_entries += 1;
            continue;
        };
        match recover_one(env, partition, settings.producers_max, report) {
            Ok(None) => {}
            Ok(Some(Recovered::Log(log))) => {
                producer_bytes += log.producers().memory_bytes();
                all.logs.insert(partition, *log);
                if producer_bytes > producers::bytes_max(settings) {
                    producers::cut_back(
                        all.logs.values_mut().collect(),
                        entries.len(),
                        &mut producer_bytes,
                        settings,
                    );
                }
            }
            Ok(Some(Recovered::Store(store))) => drop(all.stores.insert(partition, *store)),
            Err(error) => report.failed.push((partition, error)),
        }
    }
    Ok(all)
}

/// Returns `None` if the partition was deleted, or never was complete.
pub(crate) fn recover_one(
    env: &mut Env<'_>,
    partition: PartitionId,
    producers_max: usize,
    report: &mut OpenReport,
) -> Result<Option<Recovered>, DiskError> {
    let range = |(from, to)| DamagedRange { partition, from, to };
    if is_store(env.disk, &dir_of(partition))? {
        let Some(OpenedStore { area, damaged }) = open_store(env.disk, partition, report.device_failed)?
        else {
            return Ok(None);
        };
        report.damaged.extend(damaged.map(range));
        return Ok(Some(Recovered::Store(area.into())));
    }
    let Some(opened) = open_log(env, partition, producers_max, report.page_cache_lost)? else {
        return Ok(None);
    };
    report.unknown_entries += opened.unknown_entries;
    if opened.cut_bytes > 0 {
        report.cut.push(TailCut { partition, log_end: opened.log.log_end(), bytes: opened.cut_bytes });
    }
    if opened.lost_end {
        report.lost_ends.push(partition);
    }
    report.damaged.extend(opened.damaged.into_iter().map(range));
    Ok(Some(Recovered::Log(opened.log.into())))
}
