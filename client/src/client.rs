//! The client: the entry point of the SDK.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use plimsoll_host::config::{Address, Secret};
use plimsoll_host::{Host, Task, Tls, TlsFiles};
use plimsoll_proto::ids::{ClusterId, PartitionId, SpuId, TopicId};
use plimsoll_proto::image::MetadataImage;
use tokio::sync::watch;

use crate::admin::Admin;
use crate::connections::Connections;
use crate::consumer::ConsumerBuilder;
use crate::error::{ConnectError, ControllerAttempt, ControllerFailure};
use crate::login::Login;
use crate::metadata::{self, Attempts};
use crate::node::Node;
use crate::producer::{ProducerBuilder, Turns};
use crate::raw::RawProducer;
use crate::token::Token;

/// A connection to a cluster: its metadata, kept up to date, and the connections to the nodes in use.
///
/// Clones are cheap. Clones, producers, consumers and [`Admin`] share the metadata and the connections. The
/// connections close when the last of them is dropped.
///
/// ```
/// use std::time::Duration;
/// use plimsoll_client::Client;
///
/// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/doc/cluster.rs"));
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// #     with_cluster(1, |cluster| example(cluster.controllers))
/// # }
/// # async fn example(controllers: Vec<String>) -> Result<(), Box<dyn std::error::Error>> {
/// // Such as ["10.0.0.1:7001", "10.0.0.2:7001", "10.0.0.3:7001"].
/// let client = Client::builder().controllers(controllers).build().await?;
/// let led = client.wait_metadata(Duration::from_secs(5), |image| {
///     image.topic_by_name("flights").is_some_and(|topic| topic.partitions.iter().all(|p| p.leader != 0))
/// });
/// assert!(led.await, "every partition has a leader");
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Client {
    pub(crate) shared: Arc<Shared>,
}

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) host: Host,
    pub(crate) connections: Connections,
    configured: Vec<String>,
    pub(crate) client_id: String,
    pub(crate) images: watch::Receiver<Arc<MetadataImage>>,
    pub(crate) call_timeout: Duration,
    pub(crate) no_quorum_timeout: Duration,
    pub(crate) turns: Turns,
    _watching: Task,
}

impl Shared {
    /// Addresses of all known controllers, configured or learned from the metadata.
    pub(crate) fn controllers(&self) -> Vec<String> {
        metadata::controllers(&self.configured, &self.images.borrow())
    }
}

/// Settings of a [`Client`].
///
/// ```
/// use std::time::Duration;
/// use plimsoll_client::{Client, ConnectError};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() {
/// let settings = Client::builder().controllers(["127.0.0.1:1"]).connect_timeout(Duration::from_millis(200));
/// // Nothing listens there.
/// assert!(matches!(settings.build().await, Err(ConnectError::NoController { .. })));
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "nothing is dialled before build()"]
pub struct ClientBuilder {
    host: Option<Host>,
    tls: Option<TlsFiles>,
    framed: bool,
    /// Name and password.
    credentials: Option<Credentials>,
    forwarded_for: Option<SocketAddr>,
    controllers: Vec<String>,
    cluster_id: Option<ClusterId>,
    client_id: String,
    connect_timeout: Duration,
    refused_timeout: Duration,
    call_timeout: Duration,
    no_quorum_timeout: Duration,
}

impl Client {
    /// Returns settings without controllers and with these defaults: connect timeout 10 s, also when nothing
    /// listens at the addresses; call timeout 30 s.
    pub fn builder() -> ClientBuilder {
        ClientBuilder {
            host: None,
            tls: None,
            framed: true,
            credentials: None,
            forwarded_for: None,
            controllers: Vec::new(),
            cluster_id: None,
            client_id: String::new(),
            connect_timeout: Duration::from_secs(10),
            refused_timeout: Duration::MAX,
            call_timeout: Duration::from_secs(30),
            no_quorum_timeout: Duration::MAX,
        }
    }

    /// Settings of a producer for one topic.
    pub fn producer(&self, topic: impl Into<String>) -> ProducerBuilder {
        ProducerBuilder::new(self.clone(), topic.into())
    }

    /// Settings of a consumer of one topic.
    pub fn consumer(&self, topic: impl Into<String>) -> ConsumerBuilder {
        ConsumerBuilder::new(self.clone(), topic.into())
    }

    /// Administrative calls.
    pub fn admin(&self) -> Admin {
        Admin::new(self.clone())
    }

    /// Direct access to one storage node.
    pub fn node(&self, spu: SpuId) -> Node {
        Node::new(self.clone(), spu)
    }

    /// Returns a producer without batching, idempotence, retries and backoff, for one partition at one node.
    /// It shows how servers cope with a client that behaves badly: for drills and measurements only.
    ///
    /// `address` is the `host:port` of the node. The node must know `partition`, which includes the topic id.
    /// `leader_epoch` is sent as it is.
    pub fn raw_produce(
        &self,
        address: impl Into<String>,
        partition: PartitionId,
        leader_epoch: u32,
    ) -> RawProducer {
        RawProducer::new(self.clone(), address.into(), partition, leader_epoch)
    }

    /// The current copy of the metadata.
    pub fn metadata(&self) -> Arc<MetadataImage> {
        Arc::clone(&self.shared.images.borrow())
    }

    /// Returns a receiver that holds the current metadata and is notified of every change.
    pub fn watch_metadata(&self) -> watch::Receiver<Arc<MetadataImage>> {
        self.shared.images.clone()
    }

    /// The id of the cluster that this client is connected to.
    pub fn cluster_id(&self) -> ClusterId {
        self.metadata().cluster_id
    }

    /// True if the connections of this client are encrypted.
    pub fn is_encrypted(&self) -> bool {
        self.shared.host.network.tls().is_some()
    }

    /// The address of a storage node, if the metadata has one.
    pub fn spu_address(&self, spu: SpuId) -> Option<String> {
        self.metadata().address(spu).map(str::to_owned)
    }

    /// The id of a topic. `None` if the current metadata has no such topic.
    pub fn topic_id(&self, topic: &str) -> Option<TopicId> {
        TopicId::from_slice(&self.metadata().topic_by_name(topic)?.topic_id).ok()
    }

    /// Waits until the metadata satisfies `condition`, for at most `limit`. Returns true if it does, false
    /// after `limit`. Cancel safe.
    pub async fn wait_metadata(
        &self,
        limit: Duration,
        mut condition: impl FnMut(&MetadataImage) -> bool,
    ) -> bool {
        let mut images = self.shared.images.clone();
        let waiting = images.wait_for(|image| condition(image));
        let satisfied = self.shared.host.clock.timeout(limit, waiting).await;
        matches!(satisfied, Ok(Ok(_)))
    }
}

impl ClientBuilder {
    /// Adds addresses of controllers, as `HOST:PORT` or `ID@HOST:PORT` (the form in the configuration of
    /// servers). The client tries all of them at once. From the first that answers it learns the addresses of
    /// the other controllers, including controllers that join later.
    pub fn controllers<I>(mut self, controllers: I) -> Self
    where
        I: IntoIterator,
        I::Item: Into<String>,
    {
        self.controllers.extend(controllers.into_iter().map(|address| {
            let address: String = address.into();
            address.rsplit_once('@').map_or(address.clone(), |(_, host_port)| host_port.to_owned())
        }));
        self
    }

    /// Accepts only this cluster. By default the client accepts any.
    pub fn cluster_id(mut self, cluster_id: ClusterId) -> Self {
        self.cluster_id = Some(cluster_id);
        self
    }

    /// Sets the name by which a [quota](crate::Quota) can select the producers and consumers of this client. Default empty.
    pub fn client_id(mut self, client_id: impl Into<String>) -> Self {
        self.client_id = client_id.into();
        self
    }

    /// Sets how long [`ClientBuilder::build`] waits for a controller. Default 10 s.
    pub fn connect_timeout(mut self, limit: Duration) -> Self {
        self.connect_timeout = limit;
        self
    }

    /// Sets how long [`ClientBuilder::build`] keeps trying while it can connect to none of the addresses,
    /// because nothing or something other than a controller listens there. At most the connect timeout, which
    /// is also the default.
    pub fn refused_timeout(mut self, limit: Duration) -> Self {
        self.refused_timeout = limit;
        self
    }

    /// Sets the deadline of each administrative call, retries included. Default 30 s.
    pub fn call_timeout(mut self, limit: Duration) -> Self {
        self.call_timeout = limit;
        self
    }

    /// Sets how long administrative calls keep trying while the controllers answer that they have no leader
    /// (`NO_QUORUM`). At most the call timeout, which is also the default. An election takes a second or two.
    pub fn no_quorum_timeout(mut self, limit: Duration) -> Self {
        self.no_quorum_timeout = limit;
        self
    }

    /// Encrypts all connections, and accepts only servers with a certificate of this authority. The client logs in with
    /// its own certificate, if it has one. It reads the files again when they change.
    ///
    /// ```no_run
    /// use plimsoll_client::{Client, TlsFiles};
    ///
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// let files = TlsFiles::new("certs/ca.pem");
    /// let settings = Client::builder().controllers(["c1:7001"]).tls(files);
    /// let client = settings.credentials("app", std::env::var("APP_PASSWORD")?).build().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn tls(mut self, files: TlsFiles) -> Self {
        self.tls = Some(files);
        self
    }

    /// Logs in with a name and a password. They go only over encrypted connections, so [`ClientBuilder::tls`] is needed,
    /// too.
    pub fn credentials(mut self, name: impl Into<String>, password: impl Into<String>) -> Self {
        self.credentials = Some(Credentials::Password(name.into(), Secret::new(password)));
        self
    }

    /// Logs in with a token. It needs [`ClientBuilder::tls`], without a certificate of the client.
    pub fn token(mut self, token: Token) -> Self {
        self.credentials = Some(Credentials::Token(token));
        self
    }

    /// As [`ClientBuilder::token`], with a file that another program keeps fresh. The client reads it every second.
    pub fn token_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.credentials = Some(Credentials::TokenFile(path.into()));
        self
    }

    /// Names the browser for which the console calls. Framed connections have no place for that.
    #[doc(hidden)]
    pub fn forwarded_for(mut self, browser: Option<SocketAddr>) -> Self {
        self.forwarded_for = browser;
        self.framed(false)
    }

    /// Replaces the clock, task spawner, random source and network that the client uses, for simulations. By
    /// default the client uses those of the operating system.
    pub fn host(mut self, host: Host) -> Self {
        self.host = Some(host);
        self
    }

    /// With `false`, the client uses only gRPC. By default, records travel on up to 8 further connections to each
    /// storage node, without HTTP/2, which is faster. If a node or a proxy declines these, the client uses gRPC by itself.
    pub fn framed(mut self, allowed: bool) -> Self {
        self.framed = allowed;
        self
    }

    /// Connects and waits for the first metadata. Call it inside a tokio runtime: the client's background
    /// tasks run there.
    ///
    /// # Errors
    /// [`ConnectError::Settings`] without controllers, with an address that is not `HOST:PORT`, with certificates that
    /// can't be used, or with a password and no encryption.
    /// [`ConnectError::NoController`] when no controller answered in time: start one, or correct the
    /// addresses.
    pub fn build(self) -> impl Future<Output = Result<Client, ConnectError>> + Send {
        // The box keeps the code of the tasks in this crate. Otherwise each caller would compile it again.
        self.connect().boxed()
    }

    async fn connect(self) -> Result<Client, ConnectError> {
        if self.controllers.is_empty() {
            return Err(ConnectError::Settings(
                "no controller is given: name at least one HOST:PORT".to_owned(),
            ));
        }
        for address in &self.controllers {
            Address::parse_reachable(address)
                .map_err(|why| ConnectError::Settings(format!("controller address {address:?} {why}")))?;
        }
        let mut host = self.host.unwrap_or_else(Host::real);
        if let Some(files) = self.tls {
            host = host.with_tls(files).map_err(|error| ConnectError::Settings(error.to_string()))?;
        }
        let login = login(self.credentials, &host)
            .await
            .map_err(ConnectError::Settings)?
            .forwarded_for(self.forwarded_for);
        let connections = Connections::new(host.network.clone(), login).framed(self.framed);
        let watch = metadata::Source {
            host: host.clone(),
            connections: connections.clone(),
            controllers: self.controllers.clone(),
            cluster_id: self.cluster_id,
        }
        .start();
        let mut images = watch.images;
        let mut attempts = watch.attempts;
        let mut told = attempts.clone();
        let began = host.clock.now();
        let hopeless = async {
            host.clock.sleep(self.refused_timeout.min(self.connect_timeout)).await;
            // A server that does not speak gRPC breaks each connection, and a host name without an address
            // gives none. Both appear as `ConnectionLost`.
            let refused = |attempts: &Attempts, address| {
                use ControllerFailure::{ConnectionLost, NotEncrypted, NotListening};
                matches!(
                    attempts.get(address),
                    Some(NotListening | ConnectionLost { .. } | NotEncrypted { .. })
                )
            };
            let all =
                attempts.wait_for(|attempts| self.controllers.iter().all(|a| refused(attempts, a))).await;
            drop(all);
        };
        let elsewhere = told.wait_for(|attempts| {
            let is = |test: fn(&ControllerFailure) -> bool| {
                move |address: &String| attempts.get(address).is_some_and(test)
            };
            let mut all = self.controllers.iter();
            // Another password or address helps, but no wait.
            all.clone().all(is(ControllerFailure::is_no_controller))
                || (all.clone().any(is(ControllerFailure::is_no_login))
                    && all.all(is(|failure| {
                        failure.is_no_login() || *failure == ControllerFailure::NotListening
                    })))
        });
        let known = tokio::select! {
            first = images.wait_for(|image| image.cluster_id != ClusterId([0; 16])) => first.is_ok(),
            () = hopeless => false,
            _ = elsewhere => false,
            () = host.clock.sleep(self.connect_timeout) => false,
        };
        if !known {
            let told = attempts.borrow().clone();
            let attempts = self.controllers.into_iter().map(|address| {
                let failure = told.get(&address).cloned().unwrap_or(ControllerFailure::Unanswered);
                ControllerAttempt { address, failure }
            });
            let attempts = attempts.collect();
            let waited = host.clock.now().saturating_sub(began);
            return Err(ConnectError::NoController { waited, attempts });
        }
        Ok(Client {
            shared: Arc::new(Shared {
                host,
                connections,
                configured: self.controllers,
                client_id: self.client_id,
                images,
                call_timeout: self.call_timeout,
                no_quorum_timeout: self.no_quorum_timeout,
                turns: Turns::default(),
                _watching: watch.task,
            }),
        })
    }
}

#[derive(Clone, Debug)]
enum Credentials {
    Password(String, Secret),
    Token(Token),
    TokenFile(PathBuf),
}

/// The login with these credentials, which must not be read on their way.
async fn login(credentials: Option<Credentials>, host: &Host) -> Result<Login, String> {
    let Some(credentials) = credentials else { return Ok(Login::default()) };
    if host.network.tls().is_none_or(Tls::is_optional) {
        let what = if matches!(credentials, Credentials::Password(..)) { "password" } else { "token" };
        return Err(format!(
            "a {what} goes only over encrypted connections: also give the CA certificate of the cluster"
        ));
    }
    match credentials {
        Credentials::Password(name, _) if name.contains(':') => {
            Err(format!("'{name}' is not a user name, because it contains a colon"))
        }
        Credentials::Password(name, password) => Ok(Login::new(&name, &password)),
        Credentials::Token(token) => Ok(Login::by_token(token)),
        Credentials::TokenFile(path) => Token::of_file(host, path).await.map(Login::by_token),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_password_needs_encryption_and_is_never_shown() {
        let settings = Client::builder().controllers(["127.0.0.1:1"]).credentials("app", "open sesame");
        assert!(!format!("{settings:?}").contains("sesame"));
        let Err(ConnectError::Settings(why)) = settings.clone().build().await else { panic!("it was sent") };
        assert!(why.contains("CA certificate"), "{why}");
        let absent = settings.tls(TlsFiles::new("absent.pem")).build().await;
        let Err(ConnectError::Settings(why)) = absent else { panic!("{absent:?}") };
        assert!(why.contains("absent.pem"), "{why}");
    }

    #[tokio::test]
    async fn a_client_without_controllers_is_a_matter_of_settings() {
        assert!(matches!(Client::builder().build().await, Err(ConnectError::Settings(_))));
        let wrong = Client::builder().controllers(["nowhere"]).build().await;
        assert!(matches!(wrong, Err(ConnectError::Settings(_))));
    }

    #[tokio::test]
    async fn where_nothing_listens_is_told_for_each_controller() {
        let built = Client::builder()
            .controllers(["127.0.0.1:1", "2@127.0.0.1:2"])
            .refused_timeout(Duration::from_millis(300))
            .build()
            .await;
        let Err(ConnectError::NoController { attempts, waited }) = built else { panic!("{built:?}") };
        assert!(waited < Duration::from_secs(9), "{waited:?}");
        let nobody = |address: &str| ControllerAttempt {
            address: address.to_owned(),
            failure: ControllerFailure::NotListening,
        };
        assert_eq!(attempts, [nobody("127.0.0.1:1"), nobody("127.0.0.1:2")]);
        let text = ConnectError::NoController { waited: Duration::from_millis(300), attempts }.to_string();
        let told = "127.0.0.1:1: nothing listens there; 127.0.0.1:2: nothing listens there";
        assert_eq!(text, format!("no controller answered within 300 ms: {told}"));
    }
}
