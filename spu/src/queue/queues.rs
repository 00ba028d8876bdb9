//! All queues of a node.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use plimsoll_host::Task;
use plimsoll_proto::group::{check_name, is_internal};
use plimsoll_proto::ids::{LeaderEpoch, PartitionId, SpuId};
use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::v1::spu_client::SpuClient;
use plimsoll_proto::v1::{self, ErrorDetail, Reason};

use super::copies::QueueName;
use super::keeper::Keeper;
use super::letters::LetterWriter;
use super::state::Queue;
use crate::calls::Peers;
use crate::group::Groups;
use crate::runtime::{ListOffsetsJob, NodeHandle};

/// Most queues that a node keeps in memory. Each takes up to 128 KiB.
const QUEUES_MAX: usize = 10_000;

const LEFT_BEHIND_EVERY: Duration = Duration::from_secs(2);

/// Dropping an entry ends its keeper.
type Table = BTreeMap<QueueName, (Arc<Queue>, Task)>;

/// Asks the controllers for the version of their metadata. `None` if they do not answer.
pub type NewestVersion = Arc<dyn Fn() -> BoxFuture<'static, Option<u64>> + Send + Sync>;

/// The share groups in the partitions that this node leads. Cheap to clone.
#[derive(Clone)]
pub struct Queues {
    pub(super) node: NodeHandle,
    pub(super) groups: Groups,
    peers: Peers,
    newest_version: NewestVersion,
    letters: LetterWriter,
    table: Arc<Mutex<Table>>,
    _left_behind: Arc<Task>,
}

fn locked(table: &Mutex<Table>) -> MutexGuard<'_, Table> {
    table.lock().ignore_poison()
}

impl Queues {
    /// A queue is loaded when a worker comes, or when its coordinator finds dead letters that wait.
    pub fn new(node: NodeHandle, groups: Groups, newest_version: NewestVersion) -> Self {
        let peers = Peers::new(node.host().clone(), node.clone());
        let letters = LetterWriter::new(node.clone(), peers.clone());
        let table = Arc::default();
        let writing = write_left_behind(node.clone(), letters.clone(), Arc::downgrade(&table));
        let _left_behind = Arc::new(node.host().tasks.spawn("dead letters", writing));
        Self { node, groups, peers, newest_version, letters, table, _left_behind }
    }

    /// Finds a queue, or begins to load it.
    pub(super) fn open(&self, group: &str, partition: PartitionId) -> Result<Arc<Queue>, ErrorDetail> {
        let epoch = led_epoch(&self.node, partition)?;
        let (mut table, key) = (locked(&self.table), (partition, group.to_owned()));
        match table.get(&key) {
            Some((queue, _)) if queue.epoch >= epoch => return Ok(queue.clone()),
            Some((queue, _)) => queue.change(|state| state.signals.has_ended = true),
            None if table.len() >= QUEUES_MAX => {
                return Err(ErrorDetail::not_written(
                    Reason::MemoryPressure,
                    "the node serves too many queues",
                ));
            }
            None => check_name(group)
                .map_err(|error| ErrorDetail::not_written(Reason::InvalidArgument, error.to_string()))?,
        }
        let queue = Arc::new(Queue::new(group.to_owned(), partition, epoch, self.node.clock().now()));
        let keeper = Keeper {
            node: self.node.clone(),
            groups: self.groups.clone(),
            peers: self.peers.clone(),
            letters: self.letters.clone(),
            newest_version: self.newest_version.clone(),
            queue: queue.clone(),
        };
        let (weak, own_key) = (Arc::downgrade(&self.table), key.clone());
        let task = self.node.host().tasks.spawn("queue", async move {
            Box::pin(keeper.run()).await;
            if let Some(mut table) = weak.upgrade().as_deref().map(locked)
                && table.get(&own_key).is_some_and(|(queue, _)| Arc::ptr_eq(queue, &keeper.queue))
            {
                keeper.node.note_letters(&keeper.queue.group, partition, None);
                table.remove(&own_key);
            }
            keeper.queue.change(|state| state.signals.has_ended = true);
        });
        table.insert(key, (queue.clone(), task));
        Ok(queue)
    }

    pub(super) fn of_group(&self, group: &str) -> Vec<Arc<Queue>> {
        locked(&self.table)
            .values()
            .filter(|(queue, _)| queue.group == group)
            .map(|(queue, _)| queue.clone())
            .collect()
    }

    /// Asks the leader of a partition for its ends.
    ///
    /// # Errors
    /// [`ErrorDetail`].
    pub async fn ends(&self, partition: PartitionId) -> Result<v1::ListOffsetsResponse, ErrorDetail> {
        let leader = SpuId(self.node.metadata().partition(&partition).map_or(0, |info| info.leader));
        if leader == self.node.identity().0 {
            return self
                .node
                .list_offsets(ListOffsetsJob { partition, any_replica: false, timestamp_ms: None })
                .await;
        }
        let request = v1::ListOffsetsRequest {
            topic_id: partition.topic_id.to_bytes(),
            partition: partition.index,
            ..Default::default()
        };
        self.peers
            .call(leader, |channel| async move { SpuClient::new(channel).list_offsets(request).await })
            .await
    }
}

/// Writes the letters whose copies are still here after their queues have ended.
async fn write_left_behind(node: NodeHandle, letters: LetterWriter, table: Weak<Mutex<Table>>) {
    while !*node.stopping().borrow() {
        node.clock().sleep(LEFT_BEHIND_EVERY).await;
        for name in letters.copies().queues() {
            let has_dead = |(queue, _): &(Arc<Queue>, Task)| queue.look(|state| state.signals.has_dead);
            if !table.upgrade().is_some_and(|table| locked(&table).get(&name).is_some_and(has_dead)) {
                Box::pin(letters.write_left_behind(&name)).await;
            }
        }
    }
}

/// The epoch in which this node leads a partition that can be a queue.
pub(super) fn led_epoch(node: &NodeHandle, partition: PartitionId) -> Result<LeaderEpoch, ErrorDetail> {
    let (image, refused) = (node.metadata(), |reason, why| Err(ErrorDetail::not_written(reason, why)));
    if image.topics.get(&partition.topic_id).is_none_or(|topic| is_internal(&topic.name)) {
        return refused(Reason::UnknownTopic, "there is no such topic");
    }
    match image.partition(&partition) {
        None => refused(Reason::UnknownPartition, "there is no such partition"),
        Some(info) if info.leader == node.identity().0.0 => Ok(LeaderEpoch(info.leader_epoch)),
        Some(_) => refused(Reason::NotLeader, "this node does not lead the partition"),
    }
}
