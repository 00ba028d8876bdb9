//! The keys of the issuers that the cluster accepts. A server fetches them for the first token, and keeps them in memory.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use plimsoll_proto::access::check_name;
use plimsoll_proto::v1::TokenIssuer;
use tokio::sync::watch;

use super::claims::{TokenError, TokenUser, Unchecked};
use super::key_set::KeySet;
use super::provider::{Provider, check_url};
use crate::log_budget::{Key, LogBudget};
use crate::{Host, Task, WebAuthorities};

/// Shortest pause between two fetches. Strangers can send tokens with unknown keys.
const PAUSE: Duration = Duration::from_secs(2);
/// Longest time that a login waits for keys.
const WAIT_MAX: Duration = Duration::from_secs(4);
/// The next token after this time causes a fetch, so that a withdrawn key stops working.
const FRESH: Duration = Duration::from_secs(300);

/// Checks the settings of an issuer without asking it. An error is a sentence for people.
pub(crate) fn check_issuer(issuer: &TokenIssuer) -> Result<(), String> {
    if issuer.url.is_empty() || issuer.audience.is_empty() {
        return Err("an issuer needs a URL and an audience".to_owned());
    }
    check_name(&format!("{}a", issuer.prefix)).map_err(|why| format!("with this prefix, {why}"))?;
    if !issuer.ca.is_empty() && WebAuthorities::of_pem(&issuer.ca).is_none() {
        return Err("the authorities of the issuer are no certificates in PEM form".to_owned());
    }
    if !issuer.keys.is_empty() {
        let why = "the keys are no JWKS with a public key for signatures";
        return KeySet::parse(issuer.keys.as_bytes()).map(drop).ok_or_else(|| why.to_owned());
    }
    let url = if issuer.keys_url.is_empty() { &issuer.url } else { &issuer.keys_url };
    check_url(url).map_err(|why| format!("the URL of the issuer or its keys {why}"))
}

#[derive(Default)]
struct Fetched {
    /// Those of the last fetch that worked.
    keys: KeySet,
    /// Start of the last fetch that has ended.
    began_at: Option<Duration>,
    has_failed: bool,
}

struct Issuer {
    settings: Arc<TokenIssuer>,
    fetched: watch::Receiver<Fetched>,
    /// Each change asks for a fetch.
    wanted: watch::Sender<()>,
    /// `None` if the settings have the keys.
    fetcher: Option<Task>,
}

/// See the module.
pub(crate) struct Issuers {
    host: Host,
    known: Mutex<Vec<Arc<Issuer>>>,
}

impl Issuers {
    pub(crate) fn new(host: &Host) -> Self {
        Self { host: host.clone(), known: Mutex::default() }
    }

    /// The wait that must come before [`Self::check`], if any. A token with an unknown key waits for a fetch that begins
    /// after its arrival. So the first token of a new key works.
    pub(crate) fn keys_for(&self, all: &[TokenIssuer], token: &str) -> Option<BoxFuture<'static, ()>> {
        let token = Unchecked::parse(token).ok()?;
        let issuer = self.find(all, &token.issuer).filter(|issuer| issuer.fetcher.is_some())?;
        let (clock, mut later) = (self.host.clock.clone(), issuer.fetched.clone());
        let (now, fetched) = (clock.now(), issuer.fetched.borrow());
        let has_key = fetched.keys.get(token.key_id.as_deref()).is_some();
        if has_key && !fetched.has_failed && fetched.began_at.is_some_and(|at| now < at + FRESH) {
            return None;
        }
        issuer.wanted.send_replace(());
        // A provider that is down must not delay the tokens of known keys again and again.
        if has_key && fetched.has_failed {
            return None;
        }
        let (before, key_id) = (fetched.began_at, token.key_id);
        let is_done = move |it: &Fetched| {
            it.began_at != before && (it.began_at >= Some(now) || it.keys.get(key_id.as_deref()).is_some())
        };
        Some(async move { drop(clock.timeout(WAIT_MAX, later.wait_for(is_done)).await) }.boxed())
    }

    /// Checks a token with the present keys. Also returns the settings by which it did.
    pub(crate) fn check(
        &self,
        all: &[TokenIssuer],
        token: &str,
    ) -> Result<(TokenUser, Arc<TokenIssuer>), TokenError> {
        let token = Unchecked::parse(token)?;
        let issuer = self.find(all, &token.issuer).ok_or(TokenError::Issuer)?;
        let (clock, fetched) = (&self.host.clock, issuer.fetched.borrow());
        let Some(key) = fetched.keys.get(token.key_id.as_deref()) else {
            // A late answer of the provider is no verdict on the token.
            let is_current =
                !fetched.has_failed && fetched.began_at.is_some_and(|at| clock.now() < at + WAIT_MAX);
            return Err(if is_current || issuer.fetcher.is_none() {
                TokenError::Key
            } else {
                TokenError::NoKeys
            });
        };
        Ok((token.check(&issuer.settings, key, clock.wall_ms())?, issuer.settings.clone()))
    }

    fn find(&self, all: &[TokenIssuer], url: &str) -> Option<Arc<Issuer>> {
        let settings = all.iter().find(|issuer| issuer.url == url)?;
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(issuer) = known.iter().find(|issuer| *issuer.settings == *settings) {
            return Some(issuer.clone());
        }
        known.retain(|issuer| all.contains(&issuer.settings));
        known.push(Arc::new(Issuer::start(&self.host, Arc::new(settings.clone()))));
        known.last().cloned()
    }
}

impl Issuer {
    fn start(host: &Host, settings: Arc<TokenIssuer>) -> Self {
        let keys = KeySet::parse(settings.keys.as_bytes()).unwrap_or_default();
        let (results, fetched) = watch::channel(Fetched { keys, ..Fetched::default() });
        let (wanted, wishes) = watch::channel(());
        let fetching = fetch_on_demand(host.clone(), settings.clone(), wishes, results);
        let fetcher = settings.keys.is_empty().then(|| host.tasks.spawn("keys of an issuer", fetching));
        Self { settings, fetched, wanted, fetcher }
    }
}

async fn fetch_on_demand(
    host: Host,
    issuer: Arc<TokenIssuer>,
    mut wishes: watch::Receiver<()>,
    results: watch::Sender<Fetched>,
) {
    let provider = Provider::new(&host, &issuer.url, WebAuthorities::of_pem(&issuer.ca).unwrap_or_default());
    let log = LogBudget::new();
    while wishes.changed().await.is_ok() {
        let began_at = Some(host.clock.now());
        match fetch(&provider, &issuer.keys_url).await {
            Ok(keys) => drop(results.send_replace(Fetched { keys, began_at, has_failed: false })),
            Err(why) => {
                if let Some(suppressed) = log.report(Key::new("tokens", "", "keys"), host.clock.now()) {
                    tracing::warn!(suppressed, issuer = issuer.url, why, "can't get the keys of an issuer");
                }
                results.send_modify(|fetched| (fetched.began_at, fetched.has_failed) = (began_at, true));
            }
        }
        host.clock.sleep(PAUSE).await;
    }
}

async fn fetch(provider: &Provider, keys_url: &str) -> Result<KeySet, String> {
    let url = match keys_url {
        "" => provider.discover().await.map_err(|error| error.to_string())?.jwks_uri,
        given => given.to_owned(),
    };
    let json = provider.get(&url).await.map_err(|error| error.to_string())?;
    KeySet::parse(&json).ok_or_else(|| format!("{url} has no public key for signatures"))
}
