//! One user's connection to the cluster, with the answers that this user got. No session sees those of another.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_advice::groups::{self, Described};
use plimsoll_advice::mirrors::{self, MirrorStatus};
use plimsoll_advice::moves::MovePlan;
use plimsoll_advice::sizes::count_records;
use plimsoll_advice::timeline::{Period, Subject, Timeline};
use plimsoll_advice::words::hex;
use plimsoll_client::{ChangeAccessResponse, Client, GroupInfo, Invalid, TopicId, TransactionInfo};
use plimsoll_host::Host;
use plimsoll_host::config::Secret;
use plimsoll_proto::access::{Scope, keyed_hash, secret_bytes};
use plimsoll_proto::v1::OwnPermissionsResponse;

use crate::figures::Look;
use crate::once::Once;
use crate::pages::volume::Detail;
use crate::problem::Problem;
use crate::recent::Recent;
use crate::records::search::Results;
use crate::stock::{Stock, Stocked};

/// A page does not wait longer for coordinators and leaders.
const ANSWER_MAX: Duration = Duration::from_secs(3);

pub(crate) type Answer<T> = Result<T, Problem>;

/// Makes the tokens of forms. Other sites can't read a token, and so can't post a form.
#[derive(Clone)]
pub(crate) struct Signer([u8; 32]);

impl Signer {
    pub(crate) fn new() -> Result<Self, Invalid> {
        secret_bytes().map(Self)
    }

    /// A token that is good only for this purpose and subject.
    pub(crate) fn sign(&self, purpose: &str, subject: &str) -> String {
        hex(&keyed_hash(&self.0, &format!("{purpose}\n{subject}")))
    }

    pub(crate) fn check(&self, purpose: &str, subject: &str, token: &str) -> Answer<()> {
        let fits = Secret::new(self.sign(purpose, subject)).matches(token.as_bytes());
        if fits { Ok(()) } else { Err(Problem::out_of_date()) }
    }
}

pub(crate) struct Session {
    pub(crate) client: Client,
    pub(crate) host: Host,
    /// `None` on a console without login.
    pub(crate) user: Option<String>,
    pub(crate) signer: Signer,
    pub(crate) once: Once,
    pub(crate) volumes: Recent<Detail>,
    pub(crate) live_views: Recent<Answer<Results>>,
    look: Recent<Look>,
    stock: Recent<Stock>,
    counts: Recent<Option<u64>>,
    groups: Recent<Answer<Vec<GroupInfo>>>,
    described: Recent<Answer<Described>>,
    mirrors: Recent<Answer<MirrorStatus>>,
    transactions: Recent<Answer<Vec<TransactionInfo>>>,
    moves: Recent<Answer<MovePlan>>,
    consumers: Recent<Answer<Vec<Described>>>,
    users: Recent<Answer<ChangeAccessResponse>>,
    scope: Recent<Scope>,
    timelines: Recent<Timeline>,
}

impl Session {
    pub(crate) fn new(client: Client, host: &Host, user: Option<String>, signer: Signer) -> Self {
        Self {
            client,
            host: host.clone(),
            user,
            signer,
            once: Once::new(host),
            volumes: Recent::new(host),
            live_views: Recent::new(host),
            look: Recent::new(host),
            stock: Recent::new(host),
            counts: Recent::new(host),
            groups: Recent::new(host),
            described: Recent::new(host),
            mirrors: Recent::new(host),
            transactions: Recent::new(host),
            moves: Recent::new(host),
            consumers: Recent::new(host),
            users: Recent::new(host),
            scope: Recent::new(host),
            timelines: Recent::new(host),
        }
    }

    pub(crate) async fn look(&self) -> Arc<Look> {
        self.look.get("", |before| Look::ask(self.client.clone(), self.host.clone(), before)).await
    }

    pub(crate) async fn stock(&self) -> Arc<Stock> {
        self.stock.get("", |_| Stock::ask(self.client.clone(), self.host.clone())).await
    }

    /// Reads the topic, but only once while it does not change.
    pub(crate) async fn count_records(&self, id: TopicId, topic: &Stocked) -> Option<u64> {
        let (client, name) = (self.client.clone(), topic.name.clone());
        let count = in_time(self.host.clone(), async move { count_records(&client, &name).await });
        let ask = |before: Option<Arc<Option<u64>>>| async move {
            match before.and_then(|before| *before) {
                Some(records) => Some(records),
                None => count.await.ok(),
            }
        };
        *self.counts.get(&format!("{id} {:?} {}", topic.offsets, topic.bytes), ask).await
    }

    pub(crate) async fn timeline(&self, subject: Subject, period: Period) -> Arc<Timeline> {
        let key = format!("{period:?} {subject:?}");
        self.timelines
            .get(&key, |_| Timeline::ask(self.client.clone(), self.host.clone(), subject, period))
            .await
    }

    pub(crate) async fn groups(&self) -> Arc<Answer<Vec<GroupInfo>>> {
        let client = self.client.clone();
        self.groups
            .get("", |_| in_time(self.host.clone(), async move { client.list_served_groups().await }))
            .await
    }

    pub(crate) async fn group(&self, name: &str) -> Arc<Answer<Described>> {
        let (client, host, group) = (self.client.clone(), self.host.clone(), name.to_owned());
        let ask = async move { groups::describe_with_jobs(&client, &host, &group).await };
        self.described.get(name, |_| in_time(self.host.clone(), ask)).await
    }

    pub(crate) async fn consumers(&self, topic: TopicId) -> Arc<Answer<Vec<Described>>> {
        let (client, host) = (self.client.clone(), self.host.clone());
        let ask = async move { groups::of_topic(&client, &host, topic).await };
        self.consumers.get(&topic.to_string(), |_| in_time(self.host.clone(), ask)).await
    }

    pub(crate) async fn users(&self) -> Arc<Answer<ChangeAccessResponse>> {
        let admin = self.client.admin().timeout_at_most(ANSWER_MAX);
        self.users.get("", |_| async move { Ok(admin.access().await?) }).await
    }

    /// The user's permissions. If no controller has told them, the console offers everything, and the servers refuse.
    pub(crate) async fn scope(&self) -> Arc<Scope> {
        let admin = self.client.admin().timeout_at_most(ANSWER_MAX);
        let ask = |before: Option<Arc<Scope>>| async move {
            let known = admin.own_permissions().await.ok().map(Scope::from).or(before.as_deref().cloned());
            known.unwrap_or_else(|| {
                OwnPermissionsResponse { is_everything: true, ..Default::default() }.into()
            })
        };
        self.scope.get("", ask).await
    }

    pub(crate) async fn open_transactions(&self) -> Arc<Answer<Vec<TransactionInfo>>> {
        let transactions = self.client.transactions().served();
        let ask = async move { transactions.list_open().await };
        self.transactions.get("", |_| in_time(self.host.clone(), ask)).await
    }

    pub(crate) async fn mirrors(&self) -> Arc<Answer<MirrorStatus>> {
        let client = self.client.clone();
        self.mirrors
            .get("", |_| in_time(self.host.clone(), async move { mirrors::status(&client).await }))
            .await
    }

    pub(crate) async fn moves(&self) -> Arc<Answer<MovePlan>> {
        let client = self.client.clone();
        let ask = async move {
            client.admin().moves().list().await.map(|listed| MovePlan::of(&client.metadata(), listed))
        };
        self.moves.get("", |_| in_time(self.host.clone(), ask)).await
    }

    /// Makes the next page ask the cluster, after a change.
    pub(crate) fn forget(&self) {
        self.look.forget();
        self.stock.forget();
        self.volumes.forget();
        self.live_views.forget();
        self.groups.forget();
        self.described.forget();
        self.moves.forget();
        self.consumers.forget();
    }
}

/// Gives up a question early. The SDK would wait for a server that is down.
pub(crate) async fn in_time<T, E: Into<Problem>>(
    host: Host,
    ask: impl Future<Output = Result<T, E>>,
) -> Answer<T> {
    match host.clock.timeout(ANSWER_MAX, Box::pin(ask)).await {
        Ok(answer) => answer.map_err(Into::into),
        Err(_) => Err(Problem::unavailable("The cluster did not answer this question in time.")),
    }
}
