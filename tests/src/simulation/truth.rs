//! Computes from outside which records are really committed: from the log ends on the disks and the in-sync
//! sets that the controllers applied.

use std::collections::BTreeMap;
use std::sync::Arc;

use plimsoll_controller::raft_runtime::View;
use plimsoll_proto::ids::{Incarnation, Offset, PartitionId, SpuId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_storage::fs::memory::MemoryDisk;
use plimsoll_storage::fs::{Disk as _, OpenMode};
use plimsoll_storage::inspect::LogFiles;
use tokio::sync::watch;

use super::faults::Node;

/// Length of the start of a record batch, up to the last offset delta. The layout is described in
/// docs/contributing/formats.md.
const HEAD_BYTES: usize = 27;

/// Bytes of each segment, by the folder of its log and its base offset.
pub(super) type Segments = BTreeMap<String, BTreeMap<u64, u64>>;

/// The state for this computation. It only reads, so it does not change a run.
#[derive(Default)]
pub(super) struct Truth {
    disks: BTreeMap<Node, MemoryDisk>,
    views: BTreeMap<Node, watch::Receiver<Arc<View>>>,
    /// The newest view of a controller process that ended. After a restart, a controller starts with an older
    /// view.
    former: Option<Arc<View>>,
    committed: BTreeMap<PartitionId, Offset>,
    /// The log end that a run of a node had when its machine lost its power. The leader may count these
    /// records until it learns about the next run of the node.
    lost: BTreeMap<(SpuId, PartitionId), (Incarnation, Offset)>,
    /// The metadata that the storage nodes followed at the last check. A leader may have used it since then.
    followed: BTreeMap<PartitionId, Vec<Arc<MetadataImage>>>,
    walked: BTreeMap<(Node, String), Walked>,
}

/// Position up to which a segment was read before.
#[derive(Clone, Copy)]
struct Walked {
    /// Position of the last whole batch in the file.
    position: u64,
    base: u64,
}

impl Truth {
    pub(super) fn add_disk(&mut self, node: Node, disk: MemoryDisk) {
        self.disks.insert(node, disk.seeing_all());
    }

    pub(super) fn disks(&self) -> &BTreeMap<Node, MemoryDisk> {
        &self.disks
    }

    /// Adds a running controller. `view` is the state that it has applied.
    pub(super) fn add_view(&mut self, node: Node, view: watch::Receiver<Arc<View>>) {
        let ended = self.views.insert(node, view).map(|view| Arc::clone(&view.borrow()));
        self.former = self.former.take().into_iter().chain(ended).max_by_key(|view| view.applied_index);
    }

    /// Returns the offset below which all records are committed, and true if it changed since the last call.
    ///
    /// Every member of the latest in-sync set has the committed records on its disk. So the lowest log end in
    /// this set is the limit up to which consumers may read. The result never falls. `follow` is the metadata
    /// that each storage node follows.
    pub(super) fn committed(
        &mut self,
        partition: PartitionId,
        follow: Vec<Arc<MetadataImage>>,
    ) -> (Offset, bool) {
        let followed = self.followed.insert(partition, follow).unwrap_or_default();
        let known = self.committed.get(&partition).copied();
        let now = self.everywhere(partition, &followed).unwrap_or_default().max(known.unwrap_or_default());
        self.committed.insert(partition, now);
        (now, known != Some(now))
    }

    /// Returns the committed offset of the last check.
    pub(super) fn known(&self, partition: PartitionId) -> Option<Offset> {
        self.committed.get(&partition).copied()
    }

    /// Returns the latest state that any controller has applied.
    pub(super) fn newest(&self) -> Option<Arc<View>> {
        let views = self.views.values().map(|view| Arc::clone(&view.borrow()));
        views.chain(self.former.clone()).max_by_key(|view| view.applied_index)
    }

    fn everywhere(&mut self, partition: PartitionId, followed: &[Arc<MetadataImage>]) -> Option<Offset> {
        let newest = self.newest()?;
        let in_sync = &newest.state.partition(partition)?.in_sync;
        let has = |spu: &SpuId| {
            let registered = newest.state.spu(*spu).map(|registered| registered.incarnation);
            let counts = |run: Incarnation| {
                let follows = |image: &Arc<MetadataImage>| {
                    image.spus.get(spu).is_some_and(|node| node.incarnation == run.0)
                };
                registered == Some(run) || followed.iter().any(follows)
            };
            let lost = self.lost.get(&(*spu, partition)).filter(|(run, _)| counts(*run));
            (*spu, lost.map_or(Offset::ZERO, |(_, end)| *end))
        };
        let has: Vec<_> = in_sync.iter().map(has).collect();
        has.into_iter().map(|(spu, lost)| self.log_end(spu, partition).max(lost)).min()
    }

    /// Records the log end of a storage node before its machine loses its power. `run` is the run of the node
    /// that ends, as far as the observer has seen.
    pub(super) fn loses_power(&mut self, spu: SpuId, run: Incarnation, partition: PartitionId) {
        let registered = self.newest().and_then(|view| Some(view.state.spu(spu)?.incarnation));
        let run = registered.map_or(run, |registered| registered.max(run));
        // The machine may have lost its power before in the same run of the node, and its disk may still be
        // empty.
        let before = self.lost.get(&(spu, partition)).filter(|(of, _)| *of == run).map(|(_, end)| *end);
        let end = self.log_end(spu, partition).max(before.unwrap_or_default());
        self.lost.insert((spu, partition), (run, end));
    }

    /// Returns the segments on the disk of a server.
    pub(super) fn segments_of(&self, node: Node) -> Segments {
        let Some(disk) = self.disks.get(&node) else { return Segments::new() };
        let bytes = |path: &str| disk.open(path, OpenMode::Read).and_then(|file| file.len()).unwrap_or(0);
        let of_log = |name: String| {
            let found = segments(disk, &format!("partitions/{name}")).unwrap_or_default();
            (name, found.into_iter().map(|(base, path)| (base, bytes(&path))).collect())
        };
        disk.list("partitions").unwrap_or_default().into_iter().map(|entry| of_log(entry.name)).collect()
    }

    /// Returns the end of the whole batches that a replica has on its disk.
    pub(super) fn log_end(&mut self, spu: SpuId, partition: PartitionId) -> Offset {
        let node = Node::Spu(u8::try_from(spu.0).unwrap_or(0));
        let end = self.disks.get(&node).and_then(|disk| {
            let dir = format!("partitions/{}-{}", partition.topic_id, partition.index);
            let (base, path) = segments(disk, &dir)?.into_iter().max()?;
            if begins_with_hole(disk, &path) {
                return end_behind_cut(disk, dir, base).or(Some(base));
            }
            let from = self.walked.get(&(node, path.clone())).copied();
            let (end, walked) = walk(disk, &path, base, from)?;
            if let Some(walked) = walked {
                self.walked.insert((node, path), walked);
            }
            Some(end)
        });
        Offset::new(end.unwrap_or(0)).unwrap_or_default()
    }
}

/// Returns the base offsets and the paths of the segments of a log, also of those that are still in the folder `ahead`.
fn segments(disk: &MemoryDisk, dir: &str) -> Option<Vec<(u64, String)>> {
    let paths =
        |dir: &str| Some(disk.list(dir).ok()?.iter().map(|entry| format!("{dir}/{}", entry.name)).collect());
    let base = |path: &str| path.strip_prefix(dir)?.strip_prefix('/')?.strip_suffix(".log")?.parse().ok();
    let taken = |owner: String| {
        let (folder, number) = owner.strip_suffix(".owner")?.rsplit_once('/')?;
        let path = format!("{folder}/{number:0>20}.log");
        let mut bytes = [0; 256];
        let read = disk.open(&owner, OpenMode::Read).ok()?.read_at(&mut bytes, 0).ok()?;
        let base = base(std::str::from_utf8(bytes.get(4..read)?).ok()?)?;
        disk.open(&path, OpenMode::Read).is_ok().then_some((base, path))
    };
    let (named, folders): (Vec<String>, Vec<String>) = (paths(dir)?, paths("ahead").unwrap_or_default());
    let ahead = folders.iter().filter_map(|folder| paths(folder)).flatten().filter_map(taken);
    Some(named.into_iter().filter_map(|path| Some((base(&path)?, path))).chain(ahead).collect())
}

/// Returns the end offset of the whole batches in a segment, and the position of the last one. Stops at a
/// torn batch, or at a batch that does not continue the batch before it.
fn walk(disk: &MemoryDisk, path: &str, base: u64, from: Option<Walked>) -> Option<(u64, Option<Walked>)> {
    let file = disk.open(path, OpenMode::Read).ok()?;
    let length = file.len().ok()?;
    let head = |position: u64| {
        let mut head = [0; HEAD_BYTES];
        let whole = file.read_at(&mut head, position).is_ok_and(|read| read == HEAD_BYTES);
        let batch = whole.then(|| Batch::of(&head))?;
        (position + batch.bytes <= length).then_some(batch)
    };
    // If the file was truncated and written again, another offset is at this position. Then the known
    // position is not used.
    let from = from.filter(|from| head(from.position).is_some_and(|batch| batch.base == from.base));
    let (mut position, mut end) = from.map_or((0, base), |from| (from.position, from.base));
    let mut last = None;
    while let Some(batch) = head(position).filter(|batch| batch.base == end) {
        last = Some(Walked { position, base: batch.base });
        position += batch.bytes;
        end = batch.end;
    }
    Some((end, last))
}

/// True if the blocks of the first batches were freed, as a trim into the segment does.
fn begins_with_hole(disk: &MemoryDisk, path: &str) -> bool {
    let mut head = [0; HEAD_BYTES];
    let read = disk.open(path, OpenMode::Read).and_then(|file| file.read_at(&mut head, 0));
    read.is_ok_and(|read| read == HEAD_BYTES) && head == [0; HEAD_BYTES]
}

/// Returns the end offset of the good batches in a segment with a cut. Only the checkpoint tells where they begin.
fn end_behind_cut(disk: &MemoryDisk, dir: String, base: u64) -> Option<u64> {
    let base_offsets = vec![Offset::new(base).ok()?];
    let files = LogFiles { partition: None, dir, base_offsets, is_store: false };
    Some(files.verify(disk).ok()?.log_end.get())
}

/// Returns the positions of the batches in a segment, without their heads.
pub(super) fn bodies(disk: &MemoryDisk, path: &str) -> Vec<(u64, u64)> {
    let Ok(file) = disk.open(path, OpenMode::Read) else { return Vec::new() };
    let length = file.len().unwrap_or(0);
    let (mut found, mut position) = (Vec::new(), 0);
    let mut head = [0; HEAD_BYTES];
    while file.read_at(&mut head, position).is_ok_and(|read| read == HEAD_BYTES) {
        let batch = Batch::of(&head);
        let end = position + batch.bytes;
        let body = position + HEAD_BYTES as u64;
        if end <= body || end > length {
            break;
        }
        found.push((body, end));
        position = end;
    }
    found
}

struct Batch {
    base: u64,
    end: u64,
    bytes: u64,
}

impl Batch {
    fn of(head: &[u8; HEAD_BYTES]) -> Self {
        let number = |at: usize| u32::from_be_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]);
        let base = u64::from(number(0)) << 32 | u64::from(number(4));
        Self { base, end: base + u64::from(number(23)) + 1, bytes: 12 + u64::from(number(8)) }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use plimsoll_proto::batch::{BatchBuilder, Compression, NewRecord};
    use plimsoll_proto::ids::{ClusterId, LeaderEpoch, TopicId, VolumeId};
    use plimsoll_storage::fs::DiskFile;
    use plimsoll_storage::fs::memory::MemoryDiskSettings;
    use plimsoll_storage::log::LogSettings;
    use plimsoll_storage::volume::{Driver, ReplicaGuards, VolumeSettings};

    use super::*;

    const PATH: &str = "00000000000000000007.log";
    const PARTITION: PartitionId = PartitionId { topic_id: TopicId([7; 16]), index: 0 };
    const WALL_MS: u64 = 1_700_000_000_000;

    /// Returns a batch with valid fields up to the last offset delta, and the same number of bytes after it.
    fn batch(base: u64, records: u32) -> Vec<u8> {
        let mut bytes = vec![0; HEAD_BYTES * 2];
        bytes[..8].copy_from_slice(&base.to_be_bytes());
        bytes[8..12].copy_from_slice(&u32::try_from(HEAD_BYTES * 2 - 12).unwrap().to_be_bytes());
        bytes[23..27].copy_from_slice(&(records - 1).to_be_bytes());
        bytes
    }

    fn segment(batches: &[Vec<u8>]) -> (MemoryDisk, Box<dyn DiskFile>) {
        let disk = MemoryDisk::new(MemoryDiskSettings::plain(1 << 20));
        let file = disk.open(PATH, OpenMode::CreateNew).unwrap();
        file.write_at(&batches.concat(), 0).unwrap();
        (disk, file)
    }

    fn end(disk: &MemoryDisk, from: Option<Walked>) -> (u64, Option<Walked>) {
        walk(disk, PATH, 7, from).unwrap()
    }

    #[test]
    fn whole_batches_count_and_torn_or_strange_ones_end_the_reading() {
        assert_eq!(end(&segment(&[]).0, None).0, 7);
        let (disk, file) = segment(&[batch(7, 3), batch(10, 1)]);
        assert_eq!(end(&disk, None).0, 11);
        file.set_len(file.len().unwrap() - 1).unwrap();
        assert_eq!(end(&disk, None).0, 10);
        assert_eq!(end(&segment(&[batch(7, 3), batch(12, 1)]).0, None).0, 10);
    }

    #[test]
    fn what_was_walked_before_is_believed_only_while_it_is_there() {
        let (disk, file) = segment(&[batch(7, 3), batch(10, 2)]);
        let (first, walked) = end(&disk, None);
        assert_eq!((first, walked.map(|walked| walked.base)), (12, Some(10)));
        let more = batch(12, 1);
        file.write_at(&more, file.len().unwrap()).unwrap();
        assert_eq!(end(&disk, walked).0, 13);
        // The segment is truncated to its first batch, and another batch follows.
        let position = u64::try_from(HEAD_BYTES * 2).unwrap();
        file.set_len(position).unwrap();
        assert_eq!(end(&disk, walked).0, 10);
        file.write_at(&batch(10, 1), position).unwrap();
        assert_eq!(end(&disk, walked).0, 11);
    }

    /// Returns a disk whose log had ten records of 3,000 bytes in one segment, and was then trimmed to `start`.
    fn trimmed_log(start: u64) -> MemoryDisk {
        let disk = MemoryDisk::new(MemoryDiskSettings::plain(256 << 20));
        let settings = VolumeSettings::new(ClusterId([1; 16]), SpuId(1), VolumeId([2; 16]));
        let now = Duration::from_secs(1);
        let (mut volume, _) = Driver::open(Arc::new(disk.clone()), settings, now, WALL_MS).unwrap();
        volume.create_partition(PARTITION, LogSettings::default(), now).unwrap();
        for _ in 0..10 {
            let mut builder = BatchBuilder::new(Compression::None);
            builder.push(&NewRecord { value: Some(&[1; 3000]), ..NewRecord::default() }).unwrap();
            let batch = builder.build().unwrap();
            let appended = volume.append_as_leader(&PARTITION, batch, LeaderEpoch(1), now, WALL_MS).unwrap();
            volume.set_high_watermark(&PARTITION, appended.log_end);
        }
        volume.trim_head(&PARTITION, Offset::new(start).unwrap()).unwrap();
        for second in 2..6 {
            volume.tick(Duration::from_secs(second), WALL_MS, &ReplicaGuards::default());
        }
        disk
    }

    #[test]
    fn records_behind_the_hole_of_a_trim_count_while_they_are_there() {
        let disk = trimmed_log(8);
        let path = format!("partitions/{PARTITION}/00000000000000000000.log");
        assert!(begins_with_hole(&disk, &path));
        let mut truth = Truth::default();
        truth.add_disk(Node::Spu(1), disk.clone());
        assert_eq!(truth.log_end(SpuId(1), PARTITION).get(), 10);
        let file = disk.open(&path, OpenMode::Write).unwrap();
        file.set_len(file.len().unwrap() - 1).unwrap();
        assert_eq!(truth.log_end(SpuId(1), PARTITION).get(), 9);
    }
}
