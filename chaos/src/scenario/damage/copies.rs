//! The files of all copies of the judged topic.

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use plimsoll_proto::ids::PartitionId;

use super::NODES;
use crate::nemesis::damage::{Damage, log_bytes, logs, sealed_bytes};
use crate::scenario::run::{Run, TOPIC};

/// The folders of the copies of the judged topic.
pub(super) struct Copies {
    topic: plimsoll_client::TopicId,
    partitions: u32,
    /// Data directories of the nodes, in order.
    data: Vec<PathBuf>,
}

impl Copies {
    pub(super) fn of(run: &Run, partitions: u32) -> anyhow::Result<Self> {
        let topic = run.client.topic_id(TOPIC).context("the judged topic")?;
        Ok(Self {
            topic,
            partitions,
            data: NODES.map(|spu| run.cluster.disk(spu).data().to_owned()).to_vec(),
        })
    }

    fn of_partition(&self, index: u32) -> impl Iterator<Item = PathBuf> {
        let id = PartitionId { topic_id: self.topic, index };
        self.data.iter().map(move |data| data.join("partitions").join(id.to_string()))
    }

    pub(super) fn all(&self) -> impl Iterator<Item = PathBuf> {
        (0..self.partitions).flat_map(move |index| self.of_partition(index))
    }

    pub(super) fn folder(&self, spu: u32, index: u32) -> PathBuf {
        let at = usize::try_from(spu).unwrap_or(0).saturating_sub(1);
        self.of_partition(index).nth(at).unwrap_or_default()
    }

    /// Kills all nodes at once. Returns for each partition the length that all copies have in common.
    pub(super) fn stop_all(&self, run: &mut Run) -> anyhow::Result<Vec<u64>> {
        for spu in NODES {
            run.cluster.spu(spu).strike();
        }
        for spu in NODES {
            run.kill(spu);
        }
        Ok(self.bytes_in_common())
    }

    /// Length that all copies of each partition have in common. A copy that is behind has only the beginning.
    pub(super) fn bytes_in_common(&self) -> Vec<u64> {
        (0..self.partitions).map(|index| self.shortest(index)).collect()
    }

    fn shortest(&self, index: u32) -> u64 {
        self.of_partition(index).map(|folder| log_bytes(&folder)).min().unwrap_or(0)
    }

    /// True if a sealed segment has records that another copy still lacks. Damage to it could take their only copy.
    pub(super) fn is_uneven(&self, index: u32) -> bool {
        let sealed = self.of_partition(index).map(|folder| sealed_bytes(&folder)).max().unwrap_or(0);
        sealed > self.shortest(index)
    }

    /// Applies each row of the table to another partition, and each time to other nodes. It spares the uneven partitions.
    pub(super) fn strike_all(&self, table: &[[Damage; 3]]) -> anyhow::Result<()> {
        let (uneven, even): (Vec<u32>, Vec<u32>) =
            (0..self.partitions).partition(|index| self.is_uneven(*index));
        ensure!(uneven.len() < even.len(), "followers lack sealed records of the partitions {uneven:?}");
        for index in even {
            let at = usize::try_from(index)?;
            let row = table[at % table.len()];
            for (node, folder) in self.of_partition(index).enumerate() {
                row[(node + at / table.len()) % row.len()].strike(&folder)?;
            }
        }
        Ok(())
    }

    /// Compares the first `lengths` bytes of the copies. Returns the place of the first difference.
    pub(super) fn difference(&self, lengths: &[u64]) -> anyhow::Result<Option<String>> {
        for (index, length) in (0..).zip(lengths) {
            let length = usize::try_from(*length)?;
            let mut first: Option<Vec<u8>> = None;
            for folder in self.of_partition(index) {
                let mut bytes = Vec::new();
                for log in logs(&folder) {
                    bytes.extend(std::fs::read(log).unwrap_or_default());
                }
                bytes.truncate(length);
                if bytes.len() < length {
                    return Ok(Some(format!("{} has {} of {length} bytes", folder.display(), bytes.len())));
                }
                let first = first.get_or_insert_with(|| bytes.clone());
                // Comparing them as a whole is much faster than the search.
                if *first != bytes
                    && let Some(at) = first.iter().zip(&bytes).position(|(one, other)| one != other)
                {
                    return Ok(Some(format!("{} differs at byte {at} of {length}", folder.display())));
                }
            }
        }
        Ok(None)
    }
}
