//! Sends notifications while this controller leads. `crate::notify` decides what is sent.
//!
//! Each receiver has a task of its own, so a dead one delays nobody. Before each request a majority confirms
//! that this controller still leads: a controller that lost the lead sends nothing, even after a long pause.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use plimsoll_health::{Code, Judgement, Subject};
use plimsoll_host::{Clock, PostError, Task};
use plimsoll_proto::ids::ControllerId;
use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::numbers::millis;
use plimsoll_proto::v1::{self, ErrorDetail, entry::Change};
use tokio::sync::{Notify, watch};

use crate::notify::{self, Batch, Board, EVALUATION, Now, OpenAlerts, Receiver};
use crate::raft_runtime::View;
use crate::session::answer;
use crate::session::clocks;
use crate::session::shared::Shared;

/// Requests to one receiver at the same time. With a single one, 10,000 alerts would take a slow receiver long.
const REQUESTS: usize = 3;
/// Pause of a receiver's task while nothing is due.
const IDLE: Duration = Duration::from_millis(250);
/// A request must begin within this time after a majority confirmed the lead.
const CONFIRMED_FOR: Duration = Duration::from_secs(1);
/// Pause before a note is proposed again.
const NOTE_PAUSE: Duration = Duration::from_secs(1);

/// The board of the term in which this controller leads. Locked only for moments, never while waiting.
#[derive(Clone, Debug)]
pub(crate) struct SharedBoard(Arc<Mutex<Board>>);

impl SharedBoard {
    fn lock(&self) -> MutexGuard<'_, Board> {
        self.0.lock().ignore_poison()
    }
}

/// A judgement of health, and the alerts that have followed from it.
#[derive(Debug)]
pub struct Judged {
    pub(crate) judgement: Arc<Judgement>,
    /// The conditions that are not known to be over, each with true if its alert fires.
    pub(crate) lasting: BTreeMap<(Code, Subject), bool>,
}

/// Findings and progress of the notifications of one controller, for its metrics.
#[derive(Clone, Debug)]
pub struct Notices {
    controller: ControllerId,
    judged: watch::Receiver<Option<Arc<Judged>>>,
    board: watch::Receiver<Option<SharedBoard>>,
    clock: Clock,
}

impl Notices {
    /// The notifications that [`notify`] sends with the same state.
    pub fn of(shared: &Shared) -> Self {
        Self {
            controller: shared.id,
            judged: shared.judged.subscribe(),
            board: shared.board.subscribe(),
            clock: shared.host.clock.clone(),
        }
    }

    pub(crate) fn controller(&self) -> ControllerId {
        self.controller
    }

    /// The last judgement; none while this controller does not lead.
    pub fn judged(&self) -> Option<Arc<Judged>> {
        self.judged.borrow().clone()
    }

    /// Progress of each receiver; none while this controller does not lead.
    pub fn deliveries(&self) -> notify::Deliveries {
        let board = self.board.borrow().clone();
        board.map_or_else(notify::Deliveries::default, |board| board.lock().deliveries(self.clock.now()))
    }
}

/// Notifies while this controller leads, and waits while it does not. Ends when the controller stops.
pub async fn notify(shared: Shared) {
    let mut views = shared.raft.watch();
    loop {
        let term = tokio::select! {
            biased;
            () = shared.stopped() => return,
            view = views.wait_for(|view| view.is_leader) => match view {
                Ok(view) => view.term,
                Err(_) => return,
            },
        };
        lead(&shared, term).await;
        shared.board.send_replace(None);
        shared.judged.send_replace(None);
    }
}

fn now(shared: &Shared) -> Now {
    Now { at: shared.host.clock.now(), date_ms: clocks::date_ms(shared) }
}

fn leads(view: &View, term: u64) -> bool {
    view.is_leader && view.term == term
}

async fn lead(shared: &Shared, term: u64) {
    let settings = &shared.settings.notify;
    let receivers = settings.receivers();
    let state = &shared.raft.view().state;
    let random = &shared.host.random;
    let board =
        Board::new(settings.clone(), receivers.clone(), random, now(shared), state.alerts().notified());
    // The notes of a receiver that is no longer configured never get their end.
    let is_configured =
        |note: &&v1::Notified| receivers.iter().any(|receiver| receiver.key() == note.receiver);
    let alerts = OpenAlerts::new(settings.clone(), state.alerts().notified().filter(is_configured));
    let board = SharedBoard(Arc::new(Mutex::new(board)));
    shared.board.send_replace(Some(board.clone()));
    // They end when this function returns.
    let _tasks: Vec<Task> = receivers
        .into_iter()
        .enumerate()
        .flat_map(|(line, receiver)| {
            let sender = Arc::new(Sender {
                shared: shared.clone(),
                board: board.clone(),
                term,
                line,
                receiver,
                sent: Notify::new(),
            });
            let tasks = &shared.host.tasks;
            let notes = Arc::clone(&sender);
            let note = tasks.spawn("note notifications", async move { notes.note_all().await });
            let send = move |others| {
                let sender = Arc::clone(&sender);
                tasks.spawn("notify", async move { sender.send_all(others).await })
            };
            (0..REQUESTS).map(send).chain([note])
        })
        .collect();
    follow(shared, term, &board, alerts).await;
}

/// Brings the alerts of the state and of the judgement to the board, until the term ends.
async fn follow(shared: &Shared, term: u64, board: &SharedBoard, mut alerts: OpenAlerts) {
    loop {
        let view = shared.raft.view();
        if !leads(&view, term) {
            return;
        }
        let now = now(shared);
        let state = &view.state;
        let judgement = shared.judgement.borrow().clone();
        let is_muted = |alert: &v1::Alert| state.alerts().is_muted(alert, now.date_ms);
        alerts.look(now, state.alerts().all(), judgement.as_deref(), is_muted);
        let judged = judgement.map(|judgement| Judged { judgement, lasting: alerts.lasting().collect() });
        shared.judged.send_replace(judged.map(Arc::new));
        board.lock().look(now, alerts.alerts(), |alert| state.alerts().ended_ms(alert));
        tokio::select! {
            () = shared.stopped() => return,
            () = shared.host.clock.sleep(EVALUATION) => {}
        }
    }
}

/// The receivers with their last errors, under the names that they have in the metrics.
pub(crate) fn receivers(shared: &Shared) -> Vec<v1::AlertReceiver> {
    let receiver = |delivery: notify::Delivery| v1::AlertReceiver {
        receiver: delivery.label(),
        failure: delivery.failure,
        ..v1::AlertReceiver::default()
    };
    Notices::of(shared).deliveries().receivers.into_iter().map(receiver).collect()
}

/// Sends to one receiver in one term.
struct Sender {
    shared: Shared,
    board: SharedBoard,
    term: u64,
    /// Number of the receiver on the board.
    line: usize,
    receiver: Receiver,
    sent: Notify,
}

impl Sender {
    /// Sends batches until nothing is due, then looks again after a moment. Leaves `others` full batches to
    /// the other tasks, so that no connection is opened in vain.
    async fn send_all(&self, others: usize) {
        loop {
            let is_due = self.board.lock().is_due(self.line, now(&self.shared), others);
            if !(is_due && self.send_one().await) {
                self.shared.host.clock.sleep(IDLE).await;
            }
        }
    }

    /// Returns false if nothing was sent.
    async fn send_one(&self) -> bool {
        let clock = &self.shared.host.clock;
        let deadline = clock.now().saturating_add(self.shared.settings.notify.timeout);
        let network = &self.shared.host.network;
        let opened = match self.in_time(deadline, true, network.open_post(&self.receiver.url)).await {
            Ok(opened) => opened,
            Err(error) => return self.failed(&Batch::default(), error),
        };
        let asked = clock.now();
        if !self.is_confirmed().await {
            return false;
        }
        let Some(batch) = self.board.lock().next(self.line, now(&self.shared)) else { return false };
        let body = self.body(&batch);
        if clock.now().saturating_sub(asked) > CONFIRMED_FOR {
            self.board.lock().give_back(self.line, &batch);
            return false;
        }
        match self.in_time(deadline, false, opened.json(body)).await {
            Ok(_) => self.taken(&batch),
            Err(error) => self.failed(&batch, error),
        }
    }

    /// Waits for a part of a request. `unsent` tells if nothing is sent in this part.
    async fn in_time<T>(
        &self,
        deadline: Duration,
        unsent: bool,
        part: impl Future<Output = Result<T, PostError>>,
    ) -> Result<T, PostError> {
        let clock = &self.shared.host.clock;
        let done = clock.timeout(deadline.saturating_sub(clock.now()), part).await;
        done.unwrap_or_else(|_| Err(PostError { unsent, why: "no answer in time".to_owned() }))
    }

    fn body(&self, batch: &Batch) -> String {
        let date_ms = clocks::date_ms(&self.shared);
        notify::body(&cluster(&self.shared), batch, date_ms, self.shared.settings.notify.validity())
    }

    /// Asks a majority if this controller still leads in the same term.
    async fn is_confirmed(&self) -> bool {
        self.shared.read().await.is_ok_and(|view| leads(&view, self.term))
    }

    fn taken(&self, batch: &Batch) -> bool {
        if self.board.lock().taken(self.line, now(&self.shared), batch) {
            tracing::info!(receiver = self.receiver.name, "notifications are taken again");
        }
        self.sent.notify_one();
        true
    }

    fn failed(&self, batch: &Batch, error: PostError) -> bool {
        let PostError { unsent, why } = error;
        if self.board.lock().failed(self.line, now(&self.shared), batch, why.clone(), !unsent) {
            tracing::warn!(
                receiver = self.receiver.name,
                "notifications are not taken and will be repeated: {why}"
            );
        }
        false
    }

    /// Records in the state of the cluster what the receiver has taken, for the next leading controller.
    async fn note_all(&self) {
        loop {
            self.sent.notified().await;
            loop {
                let note = self.board.lock().notes(self.line);
                let Some(note) = note else { break };
                match self.shared.propose(Change::NoteNotified(note.clone())).await {
                    Ok(_) => self.board.lock().noted(self.line, &note),
                    Err(_) => self.shared.host.clock.sleep(NOTE_PAUSE).await,
                }
            }
        }
    }
}

fn cluster(shared: &Shared) -> String {
    shared.raft.view().state.cluster_id().map_or_else(String::new, |id| id.to_string())
}

/// All alerts and receivers, as this leading controller sees them.
pub(crate) fn list(shared: &Shared) -> Result<v1::ListAlertsResponse, ErrorDetail> {
    shared.leading()?;
    let board = shared.board.borrow().clone();
    let board = board.ok_or_else(|| answer::no_quorum("this controller is taking over"))?;
    Ok(board.lock().listed(now(shared)))
}

/// Sends a test notification to every receiver at the same time, and waits for the answers.
pub(crate) async fn test(shared: &Shared) -> Result<v1::TestAlertResponse, ErrorDetail> {
    shared.leading()?;
    let settings = &shared.settings.notify;
    let receivers = settings.receivers();
    let id = shared.host.random.next_u64();
    let body = notify::test_body(&cluster(shared), id, clocks::date_ms(shared), settings.validity());
    let answers = receivers.iter().map(|receiver| test_one(shared, receiver, body.clone()));
    Ok(v1::TestAlertResponse { answers: futures::future::join_all(answers).await })
}

async fn test_one(shared: &Shared, receiver: &Receiver, body: String) -> v1::TestAnswer {
    let clock = &shared.host.clock;
    let began = clock.now();
    let exchange = async { shared.host.network.open_post(&receiver.url).await?.json(body).await };
    let (taken, answer) = match clock.timeout(shared.settings.notify.timeout, exchange).await {
        Ok(Ok(answer)) => (true, answer),
        Ok(Err(error)) => (false, error.why),
        Err(_) => (false, "no answer in time".to_owned()),
    };
    let took_ms = millis(clock.now().saturating_sub(began));
    v1::TestAnswer { receiver: receiver.name.clone(), taken, answer, took_ms }
}
