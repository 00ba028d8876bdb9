//! Copies some partitions of one broker: fetches, rewrites and appends, again and again.
//!
//! A partition has one append in flight. So a second mirror can never put a batch between two of ours unnoticed.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kafka_protocol::messages::fetch_response::PartitionData;
use plimsoll_client::mirrors::MirrorCalls;
use plimsoll_host::retry::Backoff;
use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::v1::{self, FlawKind};
use tokio::sync::{Notify, watch};

use crate::account::Kind;
use crate::error::{AFRESH, Trouble};
use crate::ledger::Ledger;
use crate::notes;
use crate::rewrite::{self, Flaw, Rewritten};
use crate::source::logs::FetchSize;
use crate::source::{Connection, locked, logs};
use crate::standing::{self, Depth, Standing};
use crate::target::{self, Append};
use crate::topics::Pair;
use crate::{Mirror, MirrorError, RunOptions};

const FETCH_BYTES: i32 = 4 << 20;
const AGAIN: Duration = Duration::from_millis(250);
/// Pauses between the connections to a broker that fails.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Records outlive their retention by at most this part of it, because they share an append with younger ones.
const AGE_STEPS: u64 = 64;

/// The state that all lanes of a run share.
pub(crate) struct Lanes {
    pub(crate) mirror: Mirror,
    pub(crate) options: RunOptions,
    pub(crate) ledger: Mutex<Ledger>,
    /// Asks for fresh metadata of the source.
    pub(crate) outdated: Notify,
    /// The time at which the fetched bytes are paid for.
    pub(crate) paced_until: Mutex<Duration>,
}

struct Cursor {
    pair: Pair,
    standing: Standing,
    served_at: Duration,
    /// True if this may be the partition that made an answer too large.
    is_suspect: bool,
}

pub(crate) struct Lane {
    shared: Arc<Lanes>,
    pairs: watch::Receiver<Vec<Pair>>,
    cursors: BTreeMap<PartitionId, Cursor>,
    /// Partitions without room. Now and then the first one tries again.
    held: VecDeque<PartitionId>,
    retries_at: Duration,
    /// Cluster time when the clock of this process was 0.
    zero_ms: u64,
}

impl Lane {
    /// Never returns.
    pub(crate) async fn run(shared: Arc<Lanes>, address: String, pairs: watch::Receiver<Vec<Pair>>) {
        let mut lane = Self {
            shared,
            pairs,
            cursors: BTreeMap::new(),
            held: VecDeque::new(),
            retries_at: Duration::ZERO,
            zero_ms: 0,
        };
        let host = lane.shared.mirror.host.clone();
        let mut backoff = Backoff::new(FIRST_PAUSE, PAUSE_MAX, &host.random);
        loop {
            let began = host.clock.now();
            let Err(error) = Box::pin(lane.on_one_connection(&address)).await;
            if host.clock.now() > began + PAUSE_MAX {
                backoff.reset();
            }
            if !matches!(error, MirrorError::TooLarge(_)) {
                let ids: Vec<_> = lane.pairs.borrow().iter().map(|pair| pair.id).collect();
                ids.into_iter().for_each(|id| lane.fail(id, Trouble::Passing(error.to_string())));
            }
            host.clock.sleep(backoff.next_pause()).await;
        }
    }

    async fn on_one_connection(&mut self, address: &str) -> Result<std::convert::Infallible, MirrorError> {
        let mirror = self.shared.mirror.clone();
        let mut connection = mirror.source.connect(address).await?;
        loop {
            let mut probe = None;
            if mirror.host.clock.now() >= self.retries_at {
                Box::pin(self.locate()).await?;
                (probe, self.retries_at) = (self.held.pop_front(), mirror.host.clock.now() + AGAIN);
            }
            let bytes = Box::pin(self.turn(&mut connection)).await?;
            if probe.is_some_and(|id| !self.held.contains(&id)) {
                self.held.clear();
            }
            self.pace(bytes).await;
        }
    }

    fn now_ms(&self) -> u64 {
        self.zero_ms + u64::try_from(self.shared.mirror.host.clock.now().as_millis()).unwrap_or(0)
    }

    fn fail(&mut self, id: PartitionId, trouble: Trouble) {
        match trouble {
            Trouble::NoRoom(_) if self.cursors.contains_key(&id) => self.held.push_back(id),
            _ => {
                self.cursors.remove(&id);
                self.shared.outdated.notify_one();
            }
        }
        locked(&self.shared.ledger).of(id).fail(trouble);
    }

    /// Finds the ends of the partitions that are new here, had a problem, or have another leader on either side.
    async fn locate(&mut self) -> Result<(), MirrorError> {
        let (image, mut known, mut unknown) =
            (self.shared.mirror.client.metadata(), std::mem::take(&mut self.cursors), Vec::new());
        for pair in
            self.pairs.borrow().iter().filter(|pair| !locked(&self.shared.ledger).of(pair.id).is_stopped())
        {
            let epoch = image.partition(&pair.id).map(|info| info.leader_epoch);
            match known
                .remove(&pair.id)
                .filter(|it| it.pair == *pair && Some(it.standing.ours.leader_epoch) == epoch)
            {
                Some(cursor) => drop(self.cursors.insert(pair.id, cursor)),
                None => unknown.push(pair.clone()),
            }
        }
        self.held.retain(|id| self.cursors.contains_key(id));
        if unknown.is_empty() {
            return Ok(());
        }
        self.zero_ms = 0;
        let asked_ms = self.now_ms();
        let (found, cluster_ms) = standing::find(&self.shared.mirror, &unknown, Depth::LastRecords).await?;
        self.zero_ms = cluster_ms.saturating_sub(asked_ms);
        for pair in unknown {
            match found[&pair.id].clone() {
                Ok(standing) => {
                    locked(&self.shared.ledger).of(pair.id).advance(standing.ours.end);
                    self.cursors.insert(
                        pair.id,
                        Cursor { pair, standing, served_at: Duration::ZERO, is_suspect: false },
                    );
                }
                Err(trouble) => self.fail(pair.id, trouble),
            }
        }
        Ok(())
    }

    /// Returns the number of fetched bytes.
    async fn turn(&mut self, connection: &mut Connection) -> Result<usize, MirrorError> {
        let (shared, began_ms) = (self.shared.clone(), self.now_ms());
        let mut due: Vec<_> =
            self.cursors.values().filter(|cursor| !self.held.contains(&cursor.pair.id)).collect();
        let skips: Vec<_> = due
            .iter()
            .filter(|it| it.standing.ours.end < it.standing.theirs.start)
            .map(|it| (it.pair.id, self.skip(it)))
            .collect();
        if !skips.is_empty() {
            return self.append(skips).await.map(|()| 0);
        }
        due.sort_by_key(|cursor| (!cursor.is_suspect, cursor.served_at));
        match due.first() {
            Some(first) if first.is_suspect => due.truncate(1),
            Some(_) => {}
            None => {
                shared.mirror.host.clock.sleep_until(self.retries_at).await;
                return Ok(0);
            }
        }
        let wanted: Vec<_> = due.iter().map(|cursor| (&cursor.pair, cursor.standing.ours.end)).collect();
        let bytes_max = shared
            .options
            .bytes_per_s
            .and_then(|rate| i32::try_from(rate.get() / 8).ok())
            .map_or(FETCH_BYTES, |it| it.clamp(1, FETCH_BYTES));
        let fetched =
            logs::fetch(&shared.mirror.source, connection, &wanted, FetchSize::gathered(bytes_max)).await;
        let only = Some(wanted[0].0.id).filter(|_| wanted.len() == 1);
        let (answers, _share) = fetched.inspect_err(|error| match (error, only) {
            (MirrorError::TooLarge(_), Some(id)) => {
                self.fail(id, Trouble::Stop("its next batch is larger than 64 MiB".to_owned()))
            }
            (MirrorError::TooLarge(_), None) => {
                self.cursors.values_mut().for_each(|cursor| cursor.is_suspect = true)
            }
            _ => {}
        })?;
        let bytes =
            answers.values().flatten().filter_map(|it| it.records.as_ref()).map(bytes::Bytes::len).sum();
        let work: Vec<_> = answers
            .into_iter()
            .map(|(id, answer)| (id, answer.and_then(|it| self.take(id, &it, began_ms))))
            .collect();
        let is_idle = !work
            .iter()
            .filter_map(|(_, rewritten)| rewritten.as_ref().ok())
            .any(|copy| !copy.runs.is_empty());
        self.append(work).await?;
        if is_idle {
            // A source may answer at once although it has nothing.
            shared.mirror.host.clock.sleep(AGAIN / 25).await;
        }
        Ok(bytes)
    }

    /// Goes on at the start of the source, which has overtaken the copy.
    fn skip(&self, cursor: &Cursor) -> Result<Rewritten, Trouble> {
        let (from, to) = (cursor.standing.ours.end, cursor.standing.theirs.start);
        let is_loss = !locked(&self.shared.ledger).of(cursor.pair.id).may_skip(cursor.pair.keeps);
        if is_loss && !self.shared.options.skips_deleted {
            let why = format!(
                "the source has deleted the offsets {from} to {} before they were copied; --skip-deleted goes on without them",
                to - 1
            );
            return Err(Trouble::Stop(why));
        }
        let skipped = rewrite::skip(from, to).map_err(|error| Trouble::Stop(error.to_string()))?;
        Ok(Rewritten { flaw: is_loss.then_some((FlawKind::Skipped, from..to)), ..skipped })
    }

    fn take(&mut self, id: PartitionId, answer: &PartitionData, began_ms: u64) -> Result<Rewritten, Trouble> {
        let now_ms = self.now_ms();
        let Cursor { pair, standing, is_suspect, .. } =
            self.cursors.get_mut(&id).expect("only they were asked for");
        let (from, span_ms) =
            (standing.ours.end, pair.keeps.records_ms.map_or(u64::MAX, |ms| (ms / AGE_STEPS).max(60_000)));
        *is_suspect = false;
        standing.theirs.start =
            standing.theirs.start.max(u64::try_from(answer.log_start_offset).unwrap_or(0).min(from));
        let mut rewritten = rewrite::rewrite(answer, from, span_ms)
            .map_err(|error| Trouble::Stop(format!("the batch at offset {from} can't be copied: {error}")))?;
        let mut ledger = locked(&self.shared.ledger);
        if from <= standing.theirs.start {
            ledger.of(id).resume(began_ms, 0);
        } else if rewritten.is_cleaned && ledger.of(id).may_miss_tombstones(pair.keeps, now_ms) {
            let Mirror { selection, .. } = &self.shared.mirror;
            let is_accepted =
                selection.accepted.iter().any(|it| it.covers(Kind::StaleKeys, &pair.to_string(), &pair.name));
            if !(is_accepted || ledger.of(id).is_first_copy()) {
                return Err(Trouble::Stop(format!(
                    "the copy is older than delete.retention.ms, so it may keep keys that the source has deleted; --accept stale-keys:{pair} goes on, or {AFRESH}"
                )));
            }
            rewritten.flaw =
                ledger.of(id).new_doubt(from..rewritten.end).map(|offsets| (FlawKind::DoubtedKeys, offsets));
        }
        Ok(rewritten)
    }

    async fn append(
        &mut self,
        work: Vec<(PartitionId, Result<Rewritten, Trouble>)>,
    ) -> Result<(), MirrorError> {
        let (client, mut runs, mut epochs) = (self.shared.mirror.client.clone(), BTreeMap::new(), Vec::new());
        let flaws =
            work.iter().filter_map(|(id, rewritten)| Some((*id, rewritten.as_ref().ok()?.flaw.clone()?)));
        let flaws: Vec<_> = flaws.collect();
        self.store_flaws(flaws).await?;
        for (id, rewritten) in work {
            match (rewritten, self.cursors.get_mut(&id)) {
                (Ok(rewritten), Some(cursor)) => {
                    if let Some(epoch) = rewritten.epoch.filter(|_| rewritten.epoch > cursor.standing.epoch) {
                        epochs.push(v1::SourceEpoch {
                            topic_id: id.topic_id.to_bytes(),
                            partition: id.index,
                            epoch,
                        });
                        cursor.standing.epoch = Some(epoch);
                    }
                    runs.insert(id, rewritten.runs.into_iter());
                }
                (Err(trouble), _) => self.fail(id, trouble),
                (Ok(_), None) => {}
            }
        }
        for some in epochs.chunks(4096) {
            Box::pin(
                MirrorCalls(&client)
                    .change(v1::ChangeMirrorsRequest { epochs: some.to_vec(), ..Default::default() }),
            )
            .await?;
        }
        while !runs.is_empty() {
            let appends: Vec<_> =
                runs.iter_mut().filter_map(|(id, runs)| self.cursors[id].next_append(runs.next())).collect();
            let sizes: BTreeMap<_, _> = appends.iter().map(|it| (it.id, it.batches.len() as u64)).collect();
            runs.retain(|_, runs| runs.len() > 0);
            for (id, result) in target::send(&client, appends).await {
                if let Err(trouble) = result.and_then(|ours| self.appended(id, ours, sizes[&id])) {
                    runs.remove(&id);
                    self.fail(id, trouble);
                }
            }
        }
        Ok(())
    }

    /// The controllers must know a flaw before the log hides it.
    async fn store_flaws(&self, flaws: Vec<(PartitionId, Flaw)>) -> Result<(), MirrorError> {
        let all =
            flaws.iter().map(|(id, (kind, offsets))| notes::of_flaw(*id, *kind, offsets.clone())).collect();
        notes::store(&self.shared.mirror.client, all).await?;
        for (id, (_, offsets)) in flaws.into_iter().filter(|(_, (kind, _))| *kind == FlawKind::DoubtedKeys) {
            locked(&self.shared.ledger).of(id).note_doubt(offsets.end);
        }
        Ok(())
    }

    fn appended(&mut self, id: PartitionId, ours: target::OurLog, bytes: u64) -> Result<(), Trouble> {
        let cursor =
            self.cursors.get_mut(&id).filter(|cursor| bytes > 0 || cursor.standing.ours.end == ours.end);
        let cursor = cursor.ok_or_else(|| Trouble::Passing("another mirror has appended".to_owned()))?;
        (cursor.standing.ours, cursor.served_at) = (ours, self.shared.mirror.host.clock.now());
        let mut ledger = locked(&self.shared.ledger);
        ledger.of(id).advance(ours.end);
        ledger.copied_bytes += bytes;
        Ok(())
    }

    async fn pace(&self, bytes: usize) {
        let (Some(rate), clock) = (self.shared.options.bytes_per_s, &self.shared.mirror.host.clock) else {
            return;
        };
        let until = {
            let mut until = locked(&self.shared.paced_until);
            *until = (*until).max(clock.now().saturating_sub(AGAIN))
                + Duration::from_micros(bytes as u64 * 1_000_000 / rate);
            *until
        };
        clock.sleep_until(until).await;
    }
}

impl Cursor {
    /// `None` if there is nothing to do.
    fn next_append(&self, run: Option<bytes::Bytes>) -> Option<Append> {
        let Standing { ours, theirs, epoch } = self.standing;
        // The rounds move the start. But a copy that has only gaps must be empty, or it would look like one from a back-up.
        let log_start = Some(theirs.start.min(ours.end))
            .filter(|start| *start > ours.start && epoch.is_none() && !self.pair.is_protected);
        (run.is_some() || log_start.is_some()).then(|| Append {
            leader_epoch: Some(ours.leader_epoch),
            log_start: log_start.unwrap_or(0),
            batches: run.unwrap_or_default(),
            ..Append::to(&self.pair)
        })
    }
}
