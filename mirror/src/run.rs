//! `mirror run`: gives the partitions to lanes, copies commits in rounds, and reports.
//!
//! A round reads the commits, then the ends of all partitions. It stores the commits once the copy has passed all these ends. So
//! after a failover, no job has consumed an input whose output is missing.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_client::mirrors::MirrorCalls;
use plimsoll_host::Task;
use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::mirror::{PROBLEM_BYTES_MAX, is_mirrored};
use plimsoll_proto::v1;
use tokio::sync::watch;

use crate::acls::AclCopier;
use crate::commits::{self, Commits};
use crate::lane::{Lane, Lanes};
use crate::ledger::Ledger;
use crate::source::{Layout, groups, locked, logs};
use crate::topics::{self, Comparison, Pair, TAKEN};
use crate::{Mirror, MirrorError};

/// While one lane of a broker appends, the others fetch.
const LANES_A_BROKER: u32 = 3;
/// Settings, ACLs and unchanged commits are copied once in this many intervals.
const SLOW_INTERVALS: u32 = 6;
const LOOK_AGAIN: Duration = Duration::from_millis(50);
const REPORTS_AT_ONCE: usize = 400;

/// The settings of [`Mirror::run`].
#[derive(Clone, Copy, Debug)]
pub struct RunOptions {
    /// Pause between two rounds.
    pub interval: Duration,
    /// Limit for the records that the mirror fetches.
    pub bytes_per_s: Option<NonZeroU64>,
    /// A partition goes on when the source has deleted records that are not copied yet.
    pub skips_deleted: bool,
    /// The ACLs of the source are added to ours.
    pub copies_acls: bool,
}

/// The state of a run after a round.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    /// Partitions that it copies.
    pub partitions: usize,
    /// Bytes that it has appended.
    pub copied_bytes: u64,
    /// Offsets that are not copied yet.
    pub lag_records: u64,
    /// For people. They may have text of the source.
    pub problems: Vec<String>,
}

struct Round {
    version: u64,
    began_ms: u64,
    commits: Commits,
    ends: BTreeMap<PartitionId, u64>,
}

/// The address of a broker, and the number of the lane.
type LaneName = (String, u32);

struct Run {
    shared: Arc<Lanes>,
    lanes: BTreeMap<LaneName, (watch::Sender<Vec<Pair>>, Task)>,
    layout: Layout,
    topics: Comparison,
    acls: Option<AclCopier>,
    round: Option<Round>,
    stored: Commits,
    /// The last round that has ended. Its commits are in `stored`.
    finished: Option<Round>,
    slow_at: Duration,
    /// The problems of the last copy of settings and ACLs.
    slow_problems: Vec<String>,
    problems: Vec<String>,
}

pub(crate) async fn run(
    mirror: &Mirror,
    options: RunOptions,
    tell: &mut (dyn FnMut(Progress) + Send),
) -> Result<(), MirrorError> {
    let (clock, mut run) = (&mirror.host.clock, Box::pin(Run::start(mirror, options)).await?);
    loop {
        let began = clock.now();
        if let Err(error) = Box::pin(run.survey()).await {
            run.problems.insert(0, error.to_string());
        }
        let Comparison { mirrored, promoted, orphans, .. } = &run.topics;
        if mirrored.is_empty() && orphans.is_empty() && !promoted.is_empty() {
            return Ok(());
        }
        while run.blocker().is_some() && clock.now() < began + options.interval {
            clock.sleep(LOOK_AGAIN).await;
        }
        Box::pin(run.finish_round()).await;
        tell(Box::pin(run.report()).await);
        clock.sleep_until(began + options.interval.min(Duration::from_secs(1))).await;
        let _ = clock
            .timeout((began + options.interval).saturating_sub(clock.now()), run.shared.outdated.notified())
            .await;
    }
}

impl Run {
    async fn start(mirror: &Mirror, options: RunOptions) -> Result<Self, MirrorError> {
        let (layout, mut acls) =
            (mirror.source.layout().await?, options.copies_acls.then(AclCopier::default));
        topics::check_clusters(mirror, &layout)?;
        // A missing permission ends the command at once.
        MirrorCalls(&mirror.client).change(v1::ChangeMirrorsRequest::default()).await?;
        if let Some(acls) = &mut acls {
            acls.copy(mirror, &layout).await?;
        }
        let (listed, mut ledger) = (MirrorCalls(&mirror.client).list().await?, Ledger::default());
        let reports: BTreeMap<_, _> = listed.topics.iter().map(|it| (&it.topic_id[..], it)).collect();
        for pair in topics::compare(mirror, &layout).mirrored {
            if let Some(report) = reports.get(&pair.id.topic_id.0[..]) {
                ledger.inherit(pair.id, report);
            }
        }
        let shared = Lanes {
            mirror: mirror.clone(),
            options,
            ledger: ledger.into(),
            outdated: Default::default(),
            paced_until: Default::default(),
        };
        Ok(Self {
            shared: Arc::new(shared),
            lanes: BTreeMap::new(),
            layout,
            topics: Comparison::default(),
            acls,
            round: None,
            stored: Commits::new(),
            finished: None,
            slow_at: Duration::ZERO,
            slow_problems: Vec::new(),
            problems: Vec::new(),
        })
    }

    /// Looks at the source, and begins a round if none is under way.
    async fn survey(&mut self) -> Result<(), MirrorError> {
        let mirror = self.shared.mirror.clone();
        let listed = MirrorCalls(&mirror.client).list().await?;
        // A forced promotion must end the run, too.
        self.topics = topics::compare(&mirror, &self.layout);
        let groups = if self.round.is_none() {
            Some(groups::read(&mirror.source, &self.layout, false).await)
        } else {
            None
        };
        self.layout = mirror.source.layout().await?;
        Box::pin(self.follow_topics(&mirror)).await?;
        self.assign(&listed);
        let (pairs, mut ends) = (&self.topics.mirrored, BTreeMap::new());
        let found = logs::ends(&mirror.source, pairs).await;
        for pair in pairs {
            if let Ok(theirs) = found[&pair.id] {
                locked(&self.shared.ledger).of(pair.id).observe(theirs, pair.keeps, listed.now_ms);
                ends.insert(pair.id, theirs.end);
            }
        }
        if let Some(groups) =
            groups.transpose()?.filter(|_| ends.len() == pairs.len() && self.topics.missing.is_empty())
        {
            self.round = Some(Round {
                version: listed.version,
                began_ms: listed.now_ms,
                commits: commits::within(&groups, pairs),
                ends,
            });
        }
        Ok(())
    }

    async fn follow_topics(&mut self, mirror: &Mirror) -> Result<(), MirrorError> {
        let before = topics::compare(mirror, &self.layout);
        if mirror.host.clock.now() >= self.slow_at && !before.mirrored.is_empty() {
            self.slow_problems =
                topics::follow(mirror, &self.layout, &topics::names(&before.mirrored)).await?;
            if let Some(acls) = &mut self.acls {
                self.slow_problems
                    .extend(acls.copy(mirror, &self.layout).await.err().map(|error| error.to_string()));
            }
            // Otherwise the commits of an idle group would expire here.
            self.stored.clear();
            self.slow_at = mirror.host.clock.now() + SLOW_INTERVALS * self.shared.options.interval;
        }
        self.problems = topics::follow(mirror, &self.layout, &before.missing).await?;
        self.topics = topics::compare(mirror, &self.layout);
        Ok(())
    }

    fn assign(&mut self, listed: &v1::ListMirrorsResponse) {
        let (image, mut wanted) = (self.shared.mirror.client.metadata(), BTreeMap::<_, Vec<Pair>>::new());
        let caught_up: BTreeMap<_, _> =
            listed.topics.iter().map(|it| (&it.topic_id[..], it.caught_up_ms)).collect();
        let mut ledger = locked(&self.shared.ledger);
        ledger.retain(|id| is_mirrored(&image, id.topic_id));
        for pair in &self.topics.mirrored {
            let PartitionId { topic_id, index } = pair.id;
            let since_ms =
                image.topics.get(&topic_id).and_then(|it| it.mirror.as_ref()).map_or(0, |it| it.since_ms);
            ledger.of(pair.id).resume(since_ms, caught_up.get(&topic_id.0[..]).copied().unwrap_or(0));
            // Leaders often take turns by the number of the partition, so that alone would choose one lane.
            let lane = ((index + u32::from(topic_id.0[0])).wrapping_mul(0x9e37_79b9) >> 16) % LANES_A_BROKER;
            wanted.entry((pair.leader.address.clone(), lane)).or_default().push(pair.clone());
        }
        drop(ledger);
        self.lanes.retain(|key, _| wanted.contains_key(key));
        for (key, pairs) in wanted {
            if let Some((lane, _)) = self.lanes.get(&key) {
                lane.send_replace(pairs);
            } else {
                let (lane, pairs) = watch::channel(pairs);
                let task = self
                    .shared
                    .mirror
                    .host
                    .tasks
                    .spawn("mirror lane", Lane::run(self.shared.clone(), key.0.clone(), pairs));
                self.lanes.insert(key, (lane, task));
            }
        }
    }

    /// A partition that the round waits for.
    fn blocker(&self) -> Option<&Pair> {
        let (round, mut ledger) = (self.round.as_ref()?, locked(&self.shared.ledger));
        self.topics
            .mirrored
            .iter()
            .find(|pair| round.ends.get(&pair.id).is_some_and(|end| !ledger.of(pair.id).has_passed(*end)))
    }

    async fn finish_round(&mut self) {
        let (client, is_passed) = (&self.shared.mirror.client, self.blocker().is_none());
        let Some(mut round) = self.round.take_if(|_| is_passed) else { return };
        let image = client.metadata();
        round.commits.values_mut().for_each(|all| {
            all.retain(|id, _| {
                is_mirrored(&image, id.topic_id) && !self.topics.orphans.contains_key(&id.topic_id)
            })
        });
        let problems =
            commits::store(client, &round.commits, &std::mem::take(&mut self.stored), round.version).await;
        if problems.is_empty() {
            (self.stored, self.finished) = (std::mem::take(&mut round.commits), Some(round));
        }
        self.problems.extend(problems);
    }

    fn reports(&self) -> Vec<v1::MirrorProgress> {
        let (blocker, image) =
            (self.blocker().filter(|_| self.finished.is_some()), self.shared.mirror.client.metadata());
        let mirrored = self.topics.mirrored.chunk_by(|one, next| one.id.topic_id == next.id.topic_id).map(|topic| {
            let mut report = locked(&self.shared.ledger).report(topic);
            report.complete_ms = self.finished.as_ref().filter(|it| it.ends.contains_key(&topic[0].id)).map_or(0, |it| it.began_ms);
            if let Some(pair) = blocker.filter(|pair| pair.id.topic_id == topic[0].id.topic_id && report.problem.is_empty()) {
                report.problem = format!("the commits of all groups wait for {pair}, which is behind or has an open transaction");
            }
            report
        });
        let orphans = self.topics.orphans.iter().map(|(id, why)| v1::MirrorProgress {
            topic_id: id.to_bytes(),
            stopped_partitions: image
                .topics
                .get(id)
                .and_then(|topic| topic.config)
                .map_or(0, |config| config.partitions),
            problem: why.clone(),
            ..Default::default()
        });
        mirrored.chain(orphans).collect()
    }

    async fn report(&mut self) -> Progress {
        let (mut reports, mut problems) = (self.reports(), std::mem::take(&mut self.problems));
        // The text may name topics and groups that a reader of the report must not see.
        let general =
            if problems.is_empty() { "" } else { "the mirror can't finish its rounds; its output tells why" };
        for report in &mut reports {
            problems.extend(Some(report.problem.clone()).filter(|text| !text.is_empty()));
            let text = if report.problem.is_empty() { general } else { &report.problem };
            report.problem = text
                .char_indices()
                .take_while(|(at, _)| at + 4 <= PROBLEM_BYTES_MAX)
                .map(|(_, it)| it)
                .collect();
        }
        for some in reports.chunks(REPORTS_AT_ONCE) {
            let request = v1::ChangeMirrorsRequest { reports: some.to_vec(), ..Default::default() };
            problems.extend(
                MirrorCalls(&self.shared.mirror.client)
                    .change(request)
                    .await
                    .err()
                    .map(|error| error.to_string()),
            );
        }
        problems.extend(
            self.topics.taken.iter().map(|name| format!("{name}: {TAKEN}")).chain(self.slow_problems.clone()),
        );
        Progress {
            partitions: self.topics.mirrored.len(),
            copied_bytes: locked(&self.shared.ledger).copied_bytes,
            lag_records: reports.iter().map(|it| it.lag_records).fold(0, u64::saturating_add),
            problems,
        }
    }
}
