//! Runs that spill and keep a back-up while the store loses objects. In the end a new cluster must have the same records.

use std::cell::Cell;
use std::time::Duration;

use plimsoll_client::{Client, OnTrimmed, RecoverRequest, SpuId, StartAt};
use plimsoll_proto::compaction::is_cleaned;
use plimsoll_proto::ids::Offset;
use plimsoll_proto::v1::{RemoteLog, TopicInfo};

use super::copies::{self, ReplicaContent, counting};
use super::faults::LAST;
use super::features::Feature;
use super::object_store::ObjectStore;
use super::observer::{COMPARED, Observer, Problem, TOPIC};
use super::second_cluster::SecondCluster;
use super::{compacted, tiered};

const INTERVAL: Duration = Duration::from_secs(5);
const LIMIT_ACTS_WITHIN: Duration = Duration::from_secs(1);
/// The pause before a sweep is three times the one before it.
const WHOLE_MAX: Duration = Duration::from_secs(170);

pub(super) struct Recovery<'a> {
    observer: &'a Observer,
    store: ObjectStore,
    /// True once the store has lost the first records of the compacted topic. The disks still have them.
    has_lost_records: Cell<bool>,
}

impl<'a> Recovery<'a> {
    pub(super) fn of(observer: &'a Observer) -> Option<Self> {
        let store =
            observer.told.borrow().object_store.clone().filter(|_| observer.has(Feature::Recovery))?;
        Some(Self { observer, store, has_lost_records: Cell::default() })
    }

    /// Turns the features on, and loses objects at some moment of the faults.
    pub(super) async fn work(&self) -> Result<(), Problem> {
        let Observer { host, client, .. } = self.observer;
        let configure =
            async || Ok(client.admin().configure_object_store(Some(true), Some(INTERVAL), false).await?);
        copies::retry(self.observer, "begin the back-up", configure).await?;
        host.clock.sleep_until(LAST / 2 + host.random.jitter(LAST / 2)).await;
        let first = self.first_object();
        self.has_lost_records.set(first.is_some());
        for name in first.into_iter().chain([self.log(TOPIC).manifest]) {
            self.observer.line(format!("the store loses '{name}'"));
            self.store.bucket().lose(&name);
        }
        Ok(())
    }

    fn log(&self, topic: &str) -> RemoteLog {
        *self.observer.partition_of(topic, 0).ok().and_then(|(_, info)| info.remote).unwrap_or_default()
    }

    /// The committed object with the first records of the compacted topic.
    fn first_object(&self) -> Option<String> {
        let log = self.log(compacted::TOPIC);
        let folder = log.manifest.rsplit_once('/')?.0;
        let committed = format!("{folder}/")..format!("{folder}/{:012}", log.version + 1);
        let is_first = |name: &str| {
            name.ends_with("records") && tiered::offsets(name).is_some_and(|(from, _)| from == 0)
        };
        self.store.bucket().names().filter(|name| committed.contains(*name) && is_first(name)).last().cloned()
    }

    pub(super) async fn judge(&self) -> Result<(), Problem> {
        let Observer { host, client, .. } = self.observer;
        let is_repaired = || {
            let (manifest, has_records) =
                (self.log(TOPIC).manifest, !self.has_lost_records.get() || self.first_object().is_some());
            has_records && self.store.bucket().names().any(|name| *name == manifest)
        };
        self.observer.wait_for("the lost objects are replaced", WHOLE_MAX, is_repaired).await?;
        let now_ms =
            self.observer.told.borrow().machines.nodes.values().filter_map(|node| node.cluster_ms()).max();
        let complete_ms = || Some(client.metadata().object_store.as_ref()?.backup?.complete_ms);
        self.observer.wait_for("the back-up is complete", WHOLE_MAX, || complete_ms() > now_ms).await?;

        let store = self.store.seen_by(1, host);
        store.forbid_changes();
        let new = Box::pin(SecondCluster::start(host, 7001, Some(store))).await?;
        new.client
            .node(SpuId(1))
            .recover(RecoverRequest { deletes_expired: true, ..Default::default() })
            .await?;
        let image = client.metadata();
        for topic in COMPARED.iter().filter_map(|name| image.topic_by_name(name)) {
            for partition in &topic.partitions {
                let compared = host
                    .clock
                    .timeout(WHOLE_MAX, Box::pin(self.compare(&new.client, topic, partition.index)))
                    .await;
                compared
                    .unwrap_or_else(|_| Err("it hangs".into()))
                    .map_err(|why| format!("recovered {}/{}: {why}", topic.name, partition.index))?;
            }
        }
        self.observer.line("the recovered cluster has the same records".to_owned());
        Ok(())
    }

    /// The start of a recovered log that is at its size limit, and otherwise 0. Its segments end elsewhere than those of the
    /// old cluster, so it may exceed the limit by less.
    async fn start_by_limit(&self, new: &Client, topic: &TopicInfo, index: u32) -> Result<u64, Problem> {
        let Some(config) = topic.config.filter(|config| config.retention_bytes > 0) else { return Ok(0) };
        let (partition, _) = self.observer.partition_of(&topic.name, index)?;
        new.partition_ends(partition, None).await?;
        self.observer.host.clock.sleep(LIMIT_ACTS_WITHIN).await;
        let ends = new.partition_ends(partition, None).await?;
        let is_at_limit = ends.bytes >= config.retention_bytes;
        Ok(if is_at_limit { ends.log_start } else { 0 })
    }

    async fn compare(&self, new: &Client, topic: &TopicInfo, index: u32) -> Result<(), Problem> {
        let old = copies::read_all(self.observer, &topic.name, index).await?;
        let old = old.iter().max_by_key(|copy| copy.ends.log_start).ok_or("no replica")?;
        let start = old.ends.log_start.max(self.start_by_limit(new, topic, index).await?);
        let mut recovered = ReplicaContent { records: Vec::new(), ..*old };
        let reader =
            new.consumer(&topic.name).partitions([index]).read_committed().on_trimmed(OnTrimmed::Fail);
        let mut reader = reader.start(StartAt::Offset(Offset::new(start)?)).until_end().build().await?;
        while let Some(record) = reader.next().await {
            recovered.records.push(record?);
        }
        let is_compacted = topic.config.is_some_and(|config| is_cleaned(&config));
        let [old, recovered] = [old, &recovered].map(|copy| {
            Vec::from_iter(
                counting(copy, start, is_compacted).into_values().map(|it| (it.offset, &it.key, &it.value)),
            )
        });
        if old == recovered {
            Ok(())
        } else {
            Err(format!("its {} records differ from the {} of the old cluster", recovered.len(), old.len())
                .into())
        }
    }
}
