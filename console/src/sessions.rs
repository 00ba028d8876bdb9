//! The sessions of those who are logged in, and the one that all visitors share if there is no login.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use axum::http::{HeaderMap, header};
use plimsoll_advice::words::hex;
use plimsoll_client::{Client, ClientBuilder, ConnectError, Invalid, Reason, Token};
use plimsoll_host::{Host, Task};
use plimsoll_proto::access::secret_bytes;
use plimsoll_proto::locks::IgnorePoison as _;
use tokio::sync::Semaphore;

use crate::problem::Problem;
use crate::session::{Session, Signer};

/// Each session has connections and a copy of the metadata. A further login ends the session that was idle for longest.
const SESSIONS_MAX: usize = 100;
const LOGINS_AT_ONCE: usize = 8;
const IDLE_MAX: Duration = Duration::from_secs(3600);
const AGE_MAX: Duration = Duration::from_secs(12 * 3600);
const CONNECT_MAX: Duration = Duration::from_secs(5);
/// Id of the shared session.
const SHARED: &str = "";

struct Kept {
    session: Arc<Session>,
    began: Duration,
    used: Duration,
    /// Keeps the token of the session fresh.
    _renewal: Option<Task>,
}

impl Kept {
    fn lasts(&self, now: Duration) -> bool {
        now < self.used + IDLE_MAX && now < self.began + AGE_MAX
    }
}

pub(crate) struct Sessions {
    host: Host,
    cluster: ClientBuilder,
    /// Signs the forms of those who are not logged in.
    signer: Signer,
    /// By the hash of the id, so that the time of a search tells nothing about ids.
    kept: Mutex<BTreeMap<String, Kept>>,
    logins: Semaphore,
}

impl Sessions {
    pub(crate) fn new(cluster: ClientBuilder, host: &Host) -> Result<Self, Invalid> {
        let cluster = cluster.client_id("plimsoll-console").connect_timeout(CONNECT_MAX);
        let cluster = cluster.refused_timeout(CONNECT_MAX / 5).no_quorum_timeout(CONNECT_MAX);
        let (signer, logins) = (Signer::new()?, Semaphore::new(LOGINS_AT_ONCE));
        Ok(Self { host: host.clone(), cluster, signer, kept: Mutex::default(), logins })
    }

    pub(crate) fn signer(&self) -> &Signer {
        &self.signer
    }

    /// The session of a console without login. The first visitor connects it.
    pub(crate) async fn shared(&self) -> Result<Arc<Session>, Problem> {
        if let Some(session) = self.get(SHARED) {
            return Ok(session);
        }
        let client = self.connect(self.cluster.clone()).await?;
        let new = || self.add(SHARED, Session::new(client, &self.host, None, self.signer.clone()), None);
        Ok(self.get(SHARED).unwrap_or_else(new))
    }

    /// Lets the controllers check a password. Returns the id of the new session.
    pub(crate) async fn log_in(
        &self,
        user: &str,
        password: &str,
        browser: Option<SocketAddr>,
    ) -> Result<String, Problem> {
        let client =
            self.connect(self.cluster.clone().forwarded_for(browser).credentials(user, password)).await?;
        self.begin(client, user.to_owned(), None)
    }

    /// As [`Self::log_in`], for a token.
    pub(crate) async fn log_in_by_token(
        &self,
        token: Token,
        renewal: Task,
        browser: Option<SocketAddr>,
    ) -> Result<String, Problem> {
        let client = self.connect(self.cluster.clone().forwarded_for(browser).token(token)).await?;
        let user = client.admin().own_permissions().await?.user;
        self.begin(client, user, Some(renewal))
    }

    fn begin(&self, client: Client, user: String, renewal: Option<Task>) -> Result<String, Problem> {
        let (id, signer) = (new_secret()?, Signer::new().map_err(no_secret)?);
        self.add(&id, Session::new(client, &self.host, Some(user), signer), renewal);
        Ok(id)
    }

    /// The session whose id the browser has sent.
    pub(crate) fn of(&self, headers: &HeaderMap) -> Option<Arc<Session>> {
        cookies(headers, cookie_name(headers)).filter(|id| *id != SHARED).find_map(|id| self.get(id))
    }

    pub(crate) fn end(&self, session: &Arc<Session>) {
        self.kept().retain(|_, kept| !Arc::ptr_eq(&kept.session, session));
    }

    /// Frees the sessions that have ended by time. Never returns.
    pub(crate) async fn expire(&self) {
        loop {
            self.host.clock.sleep(Duration::from_secs(60)).await;
            let now = self.host.clock.now();
            self.kept().retain(|_, kept| kept.lasts(now));
        }
    }

    async fn connect(&self, cluster: ClientBuilder) -> Result<Client, Problem> {
        let _turn = self.logins.acquire().await;
        cluster.build().await.map_err(|error| match &error {
            ConnectError::Settings(why) => Problem::wrong(why),
            ConnectError::NoController { attempts, .. } => {
                let mut refusals = attempts.iter().filter_map(|attempt| attempt.failure.refusal());
                match refusals.find(|refusal| refusal.reason() == Reason::NotLoggedIn) {
                    Some(refusal) => Problem::forbidden(&refusal.detail().message),
                    None => Problem::unavailable(error.to_string()),
                }
            }
        })
    }

    fn get(&self, id: &str) -> Option<Arc<Session>> {
        let mut all = self.kept();
        let now = self.host.clock.now();
        let kept = all.get_mut(&self.signer.sign("session", id)).filter(|kept| kept.lasts(now))?;
        kept.used = now;
        Some(kept.session.clone())
    }

    fn add(&self, id: &str, session: Session, renewal: Option<Task>) -> Arc<Session> {
        let (mut all, now, session) = (self.kept(), self.host.clock.now(), Arc::new(session));
        let idlest = all.iter().min_by_key(|(_, kept)| kept.used).map(|(id, _)| id.clone());
        if let Some(idlest) = idlest.filter(|_| all.len() >= SESSIONS_MAX) {
            all.remove(&idlest);
        }
        all.insert(
            self.signer.sign("session", id),
            Kept { session: session.clone(), began: now, used: now, _renewal: renewal },
        );
        session
    }

    fn kept(&self) -> MutexGuard<'_, BTreeMap<String, Kept>> {
        self.kept.lock().ignore_poison()
    }
}

pub(crate) fn new_secret() -> Result<String, Problem> {
    Ok(hex(&secret_bytes::<32>().map_err(no_secret)?))
}

fn no_secret(why: Invalid) -> Problem {
    Problem::unavailable(why.to_string())
}

/// The values of the cookies with this name.
pub(crate) fn cookies(headers: &HeaderMap, name: String) -> impl Iterator<Item = &str> {
    let lines = headers.get_all(header::COOKIE).iter().filter_map(|line| line.to_str().ok());
    let all = lines.flat_map(|line| line.split(';')).filter_map(|cookie| cookie.trim().split_once('='));
    all.filter_map(move |(found, value)| (found == name).then_some(value))
}

/// Browsers share cookies between the ports of a host, so each console has a name of its own.
pub(crate) fn cookie_name(headers: &HeaderMap) -> String {
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
    let port = host.and_then(|host| host.rsplit_once(':')?.1.parse::<u16>().ok());
    format!("plimsoll-{}", port.unwrap_or(0))
}
