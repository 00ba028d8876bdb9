//! `mirror run`: gives the partitions to lanes, copies commits in rounds, and reports.
//!
//! A round reads the commits, then the ends of all partitions. It stores the commits once the copy has passed all these ends. So
//! after a failover, no job has consumed an input whose output is missing. Only then the copy deletes the records that the source had
//! deleted before the round.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_client::mirrors::MirrorCalls;
use plimsoll_host::Task;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::mirror::{is_mirrored, shortened};
use plimsoll_proto::v1::{self, FlawKind};
use tokio::sync::watch;

use crate::account::{self, Extras, SourceView, State};
use crate::acls::AclCopier;
use crate::bookkeeper::Bookkeeper;
use crate::commits::{self, Commits};
use crate::error::{ACCEPT, first_lines};
use crate::lane::{Lane, Lanes};
use crate::ledger::Ledger;
use crate::notes::{self, StoredNotes};
use crate::patience::Patience;
use crate::settings::{Keeping, TopicValues};
use crate::source::{Layout, groups, locked, logs};
use crate::topics::{self, Comparison, Pair};
use crate::{Mirror, MirrorError, starts};

/// While one lane of a broker appends, the others fetch.
const LANES_A_BROKER: u32 = 3;
/// Settings, ACLs and unchanged commits are copied once in this many intervals. The account is made as often.
const SLOW_INTERVALS: u32 = 6;
const LOOK_AGAIN: Duration = Duration::from_millis(50);
const REPORTS_AT_ONCE: usize = 400;
/// A broker that has just started shows no topics. So a copy waits this long for its source before it counts as stopped.
const ABSENT_MS_MAX: u64 = 60_000;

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
    /// They are older than the commits.
    starts: BTreeMap<PartitionId, u64>,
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
    /// The cluster time at which the run began, or at which the last round ended.
    round_ended_ms: u64,
    slow_starts_at: Duration,
    /// The problems of the last copy of settings and ACLs.
    slow_problems: Vec<String>,
    problems: Vec<String>,
    /// The rules by which the source deletes, by topic.
    keeping: BTreeMap<String, Keeping>,
    /// The cluster time of the last survey.
    surveyed_ms: u64,
    /// The last time at which a round has ended, or has only waited for records.
    rounds_moved_ms: u64,
    /// The first survey that has missed each topic in the source.
    absent_since_ms: BTreeMap<TopicId, u64>,
    bookkeeper: Bookkeeper,
    account_at: Duration,
    /// The lasting shortfalls of the last account.
    shortfalls: Vec<String>,
}

pub(crate) async fn run(
    mirror: &Mirror,
    options: RunOptions,
    tell: &mut (dyn FnMut(Progress) + Send),
) -> Result<(), MirrorError> {
    let clock = &mirror.host.clock;
    let mut patience = Patience::new(mirror);
    let mut run = loop {
        match Box::pin(Run::start(mirror, options)).await {
            Ok(run) => break run,
            Err(error) => patience.pause_after(error).await?,
        }
    };
    loop {
        let began = clock.now();
        if let Err(error) = Box::pin(run.survey()).await {
            run.problems.insert(0, error.to_string());
        }
        let Comparison { mirrored, promoted, orphans, missing, .. } = &run.topics;
        if mirrored.is_empty() && orphans.is_empty() && missing.is_empty() && !promoted.is_empty() {
            return Ok(());
        }
        while run.blocker().is_some() && clock.now() < began + options.interval {
            clock.sleep(LOOK_AGAIN).await;
        }
        Box::pin(run.finish_round()).await;
        Box::pin(run.follow_starts()).await;
        Box::pin(run.keep_account()).await;
        tell(Box::pin(run.report()).await);
        clock.sleep_until(began + options.interval.min(Duration::from_secs(1))).await;
        let _ = clock
            .timeout((began + options.interval).saturating_sub(clock.now()), run.shared.outdated.notified())
            .await;
    }
}

/// A mirror without any topic to copy can store no account, so it fails with its shortfalls.
async fn refuse_idle_start(
    mirror: &Mirror,
    found: &Comparison,
    options: RunOptions,
) -> Result<(), MirrorError> {
    let has_work = !found.mirrored.is_empty() || !found.missing.is_empty() || !found.orphans.is_empty();
    if has_work || (found.promoted.is_empty() && found.taken.is_empty()) {
        return Ok(());
    }
    let view = SourceView::read_patiently(mirror, false).await?;
    let extras = Extras { run_copies_acls: Some(options.copies_acls), ..Extras::default() };
    let mut lines =
        first_lines(account::settle(mirror, &view, &extras).await?.open().map(ToString::to_string).collect());
    if lines.is_empty() {
        return Ok(());
    }
    lines.insert(0, "no topic can be copied:".to_owned());
    lines.push(ACCEPT.to_owned());
    Err(MirrorError::Short(lines))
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
        let found = topics::compare(mirror, &layout);
        Box::pin(refuse_idle_start(mirror, &found, options)).await?;
        let listed = StoredNotes::read(&mirror.client).await?;
        let mut ledger = Ledger::default();
        for pair in found.mirrored {
            if let Some(report) = listed.progress(pair.id.topic_id) {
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
            round_ended_ms: listed.now_ms,
            slow_starts_at: Duration::ZERO,
            slow_problems: Vec::new(),
            problems: Vec::new(),
            keeping: BTreeMap::new(),
            surveyed_ms: 0,
            rounds_moved_ms: 0,
            absent_since_ms: BTreeMap::new(),
            bookkeeper: Bookkeeper::default(),
            account_at: Duration::ZERO,
            shortfalls: Vec::new(),
        })
    }

    /// Looks at the source, and begins a round if none is under way.
    async fn survey(&mut self) -> Result<(), MirrorError> {
        let mirror = self.shared.mirror.clone();
        let listed = StoredNotes::read(&mirror.client).await?;
        self.surveyed_ms = listed.now_ms;
        // A forced promotion must end the run, too.
        self.pair_topics();
        let groups = if self.round.is_none() {
            Some(groups::read(&mirror.source, &self.layout, &mirror.selection, false).await)
        } else {
            None
        };
        self.layout = mirror.source.layout().await?;
        Box::pin(self.follow_topics(&mirror)).await?;
        self.assign(&listed);
        let (pairs, mut ends) = (&self.topics.mirrored, BTreeMap::new());
        let found = logs::ends(&mirror.source, pairs).await;
        let mut starts = BTreeMap::new();
        for pair in pairs {
            if let Ok(theirs) = found[&pair.id] {
                starts.insert(pair.id, locked(&self.shared.ledger).of(pair.id).theirs.start);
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
                starts,
                commits: commits::within(&groups, pairs),
                ends,
            });
        }
        Ok(())
    }

    fn pair_topics(&mut self) {
        self.topics = topics::compare(&self.shared.mirror, &self.layout);
        topics::set_keeping(&mut self.topics.mirrored, &self.keeping);
        let orphans = &self.topics.orphans;
        self.absent_since_ms.retain(|id, _| orphans.get(id).is_some_and(|orphan| orphan.is_absent));
        for (id, _) in orphans.iter().filter(|(_, orphan)| orphan.is_absent) {
            self.absent_since_ms.entry(*id).or_insert(self.surveyed_ms);
        }
    }

    async fn follow_topics(&mut self, mirror: &Mirror) -> Result<(), MirrorError> {
        let before = topics::compare(mirror, &self.layout);
        if mirror.host.clock.now() >= self.slow_at && !before.mirrored.is_empty() {
            let values = TopicValues::read(mirror, &self.layout, &topics::names(&before.mirrored)).await?;
            self.keeping.extend(values.keeping());
            self.slow_problems = values.follow(mirror, &self.layout).await?;
            if let Some(acls) = &mut self.acls {
                self.slow_problems
                    .extend(acls.copy(mirror, &self.layout).await.err().map(|error| error.to_string()));
            }
            // Otherwise the commits of an idle group would expire here.
            self.stored.clear();
            self.slow_at = mirror.host.clock.now() + SLOW_INTERVALS * self.shared.options.interval;
        }
        let values = TopicValues::read(mirror, &self.layout, &before.missing).await?;
        self.keeping.extend(values.keeping());
        self.keeping.retain(|name, _| self.layout.topics.contains_key(name));
        self.problems = values.follow(mirror, &self.layout).await?;
        self.pair_topics();
        Ok(())
    }

    fn assign(&mut self, listed: &StoredNotes) {
        let image = self.shared.mirror.client.metadata();
        let mut wanted = BTreeMap::<_, Vec<Pair>>::new();
        let mut ledger = locked(&self.shared.ledger);
        ledger.retain(|id| is_mirrored(&image, id.topic_id));
        for pair in &self.topics.mirrored {
            let PartitionId { topic_id, index } = pair.id;
            let since_ms =
                image.topics.get(&topic_id).and_then(|it| it.mirror.as_ref()).map_or(0, |it| it.since_ms);
            ledger.of(pair.id).resume(since_ms, listed.progress(topic_id).map_or(0, |it| it.caught_up_ms));
            ledger
                .of(pair.id)
                .note_doubt(listed.flaw(pair.id, FlawKind::DoubtedKeys).map_or(0, |doubt| doubt.to));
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
        if !is_passed {
            self.rounds_moved_ms = self.surveyed_ms;
        }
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
            self.stored.clone_from(&round.commits);
            self.rounds_moved_ms = self.surveyed_ms;
            self.round_ended_ms = self.surveyed_ms;
            if self.finished.replace(round).is_none() {
                self.account_at = Duration::ZERO;
            }
        }
        self.problems.extend(problems);
    }

    async fn follow_starts(&mut self) {
        let now = self.shared.mirror.host.clock.now();
        let period = SLOW_INTERVALS * self.shared.options.interval;
        let mut pairs = self.topics.mirrored.clone();
        if now < self.slow_starts_at {
            // To move the start of a protected copy, its leader makes a dry run of the limits.
            pairs.retain(|pair| !pair.is_protected);
        } else {
            self.slow_starts_at = now + period;
            if Duration::from_millis(self.surveyed_ms.saturating_sub(self.round_ended_ms)) > period {
                let overdue = starts::without_commits(&self.shared, &pairs, self.surveyed_ms).await;
                starts::follow(&self.shared, &pairs, &overdue).await;
            }
        }
        if let Some(round) = &self.finished {
            starts::follow(&self.shared, &pairs, &round.starts).await;
        }
    }

    /// Stores the partitions that have diverged, and now and then the account.
    async fn keep_account(&mut self) {
        let Lanes { mirror, options, ledger, .. } = &*self.shared;
        let diverged: Vec<_> = locked(ledger).diverged().collect();
        let flaws = diverged.into_iter().map(|(id, offsets)| notes::of_flaw(id, FlawKind::Diverged, offsets));
        self.problems
            .extend(notes::store(&mirror.client, flaws.collect()).await.err().map(|error| error.to_string()));
        let is_in_doubt = self.absent_since_ms.keys().any(|id| self.may_return(*id));
        if mirror.host.clock.now() < self.account_at || is_in_doubt {
            return;
        }
        let offered = self.finished.as_ref().map(|round| round.commits.clone());
        match Box::pin(self.bookkeeper.update(mirror, offered, options.copies_acls)).await {
            Ok(account) => {
                let told =
                    account.iter().filter(|it| it.state == State::Lasting || it.kind == account::Kind::Group);
                self.shortfalls = told.map(ToString::to_string).collect();
            }
            Err(error) => self.problems.push(error.to_string()),
        }
        self.account_at = mirror.host.clock.now() + SLOW_INTERVALS * options.interval;
    }

    /// True while the source has missed a topic only briefly.
    fn may_return(&self, topic: TopicId) -> bool {
        self.absent_since_ms.get(&topic).is_some_and(|since_ms| self.surveyed_ms < since_ms + ABSENT_MS_MAX)
    }

    fn reports(&self) -> Vec<v1::MirrorProgress> {
        let (blocker, image) =
            (self.blocker().filter(|_| self.finished.is_some()), self.shared.mirror.client.metadata());
        let mirrored = self.topics.mirrored.chunk_by(|one, next| one.id.topic_id == next.id.topic_id).map(|topic| {
            let mut report = locked(&self.shared.ledger).report(topic);
            report.complete_ms = self.finished.as_ref().filter(|it| it.ends.contains_key(&topic[0].id)).map_or(0, |it| it.began_ms);
            report.moved_ms = report.moved_ms.min(Some(self.rounds_moved_ms));
            if let Some(pair) = blocker.filter(|pair| pair.id.topic_id == topic[0].id.topic_id && report.problem.is_empty()) {
                report.problem = format!("the commits of all groups wait for {pair}, which is behind or has an open transaction");
            }
            report
        });
        let orphans = self.topics.orphans.iter().map(|(id, orphan)| {
            let config = image.topics.get(id).and_then(|topic| topic.config).unwrap_or_default();
            let (stopped_partitions, why) = match self.may_return(*id) {
                true => (0, "the source does not show the topic at the moment"),
                false => (config.partitions, orphan.why.as_str()),
            };
            let problem = format!("{}: {why}", orphan.name);
            v1::MirrorProgress {
                topic_id: id.to_bytes(),
                stopped_partitions,
                problem,
                moved_ms: Some(0),
                ..Default::default()
            }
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
            report.problem = shortened(text);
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
        problems.extend(self.shortfalls.iter().chain(&self.slow_problems).cloned());
        Progress {
            partitions: self.topics.mirrored.len(),
            copied_bytes: locked(&self.shared.ledger).copied_bytes,
            lag_records: reports.iter().map(|it| it.lag_records).fold(0, u64::saturating_add),
            problems,
        }
    }
}
