//! Keeps the client's copy of the cluster metadata up to date, by watching one controller.
//!
//! The client asks all controllers at once. Of those that answer within a moment, it keeps the one that knows
//! a leader and has the newest version. If that watch breaks, falls silent or has no leader for long, the
//! client chooses again in the same way. The published metadata never goes back to an older version. It
//! contains the addresses of the current controllers, so the client finds them even if all the controllers in
//! its settings are gone.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use plimsoll_host::retry::Backoff;
use plimsoll_host::{HandshakeError, Host, Task};
use plimsoll_proto::ids::ClusterId;
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::parts::Updates;
use plimsoll_proto::v1::{ErrorDetail, ListOffsetsRequest, WatchRequest};
use tokio::sync::watch;

use crate::connections::Connections;
use crate::error::{ControllerAttempt, ControllerFailure};

/// The controller sends a message at least every second. After this long without one, the watch is considered
/// dead.
const SILENCE_MAX: Duration = Duration::from_millis(3_500);
/// A controller that knows no leader for this long may be cut off, so the client looks for a better one.
const LEADERLESS_MAX: Duration = Duration::from_secs(2);
/// Longest wait for the first message of a watch.
const FIRST_MESSAGE_MAX: Duration = Duration::from_secs(4);
/// After the first answer, time for slower controllers to offer a better one.
const RACE_REST: Duration = Duration::from_millis(50);

pub(crate) struct Source {
    pub(crate) host: Host,
    pub(crate) connections: Connections,
    pub(crate) controllers: Vec<String>,
    pub(crate) cluster_id: Option<ClusterId>,
}

pub(crate) struct Watch {
    pub(crate) images: watch::Receiver<Arc<MetadataImage>>,
    /// The reason of the last failure of each controller.
    pub(crate) attempts: watch::Receiver<Attempts>,
    pub(crate) task: Task,
}

/// The last failure of each controller, by address.
pub(crate) type Attempts = BTreeMap<String, ControllerFailure>;

struct Follower {
    source: Source,
    images: watch::Sender<Arc<MetadataImage>>,
    attempts: watch::Sender<Attempts>,
}

/// A watch that has delivered its first image.
struct Session {
    address: String,
    image: MetadataImage,
    updates: Updates,
}

impl Session {
    fn rank(&self) -> (bool, u64) {
        (self.image.controller_leader.is_some(), self.image.version.0)
    }
}

impl Source {
    pub(crate) fn start(self) -> Watch {
        let (images, images_out) = watch::channel(Arc::new(MetadataImage::empty()));
        let (attempts, attempts_out) = watch::channel(BTreeMap::new());
        let tasks = self.host.tasks.clone();
        let follower = Follower { source: self, images, attempts };
        Watch { images: images_out, attempts: attempts_out, task: tasks.spawn("metadata", follower.run()) }
    }

    /// Returns the kind of gRPC server at an address that is not a controller. Only a storage node refuses
    /// this request with a typed error.
    async fn what_listens(&self, address: &str) -> &'static str {
        let Ok(mut spu) = self.connections.spu(address) else { return "another server" };
        let asked = spu.list_offsets(ListOffsetsRequest::default());
        match self.host.clock.timeout(FIRST_MESSAGE_MAX, asked).await {
            Ok(Err(status)) if ErrorDetail::from_status(&status).is_some() => "a storage node",
            Ok(_) | Err(_) => "another server",
        }
    }

    /// Starts a watch. If `cluster` is given, a controller of another cluster is an error.
    async fn subscribe(
        &self,
        address: String,
        cluster: Option<ClusterId>,
    ) -> Result<Session, ControllerAttempt> {
        let cluster_id = cluster.map(ClusterId::to_bytes).unwrap_or_default();
        let first = async {
            let mut client = self.connections.metadata(&address).map_err(lost)?;
            let failed = |status: tonic::Status| match status.code() {
                tonic::Code::Unimplemented => lost(UNIMPLEMENTED),
                _ => ControllerFailure::of_status(&status),
            };
            let request = WatchRequest { cluster_id, in_parts: true, takes_uploads: true };
            let mut updates = Updates::new(client.watch(request).await.map_err(failed)?.into_inner());
            let update = updates.message().await.map_err(failed)?;
            let update = update.ok_or_else(|| lost("it closed the watch at once"))?;
            let mut image = MetadataImage::empty();
            image.apply(update).map_err(|gap| ControllerFailure::Malformed { why: gap.to_string() })?;
            if cluster.is_some_and(|expected| expected != image.cluster_id) {
                return Err(ControllerFailure::OtherCluster { cluster_id: image.cluster_id });
            }
            Ok((image, updates))
        };
        match self.host.clock.timeout(FIRST_MESSAGE_MAX, first).await {
            Ok(Ok((image, updates))) => Ok(Session { address, image, updates }),
            Ok(Err(ControllerFailure::ConnectionLost { why })) if why == UNIMPLEMENTED => {
                let failure = ControllerFailure::no_controller(self.what_listens(&address).await);
                Err(ControllerAttempt { address, failure })
            }
            // A client that connects for the first time may lack the right certificates.
            Ok(Err(ControllerFailure::ConnectionLost { why })) if cluster.is_none() => {
                let objection = self.connections.objection(&address).await;
                let failure = objection.map_or(ControllerFailure::ConnectionLost { why }, |objection| {
                    ControllerFailure::NotEncrypted { why: objection.to_string() }
                });
                Err(ControllerAttempt { address, failure })
            }
            Ok(Err(failure)) => Err(ControllerAttempt { address, failure }),
            Err(_) => Err(ControllerAttempt { address, failure: ControllerFailure::Unanswered }),
        }
    }
}

/// Marks the error of a server that does not have the controllers' services.
const UNIMPLEMENTED: &str = "the server is not a controller";

fn lost(why: impl std::fmt::Display) -> ControllerFailure {
    ControllerFailure::ConnectionLost { why: why.to_string() }
}

impl Follower {
    async fn run(self) {
        let random = self.source.host.random.clone();
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1), &random);
        while !self.images.is_closed() {
            match self.race().await {
                Some(session) => {
                    backoff.reset();
                    let address = session.address.clone();
                    let end = self.follow(session).await;
                    tracing::debug!(controller = %address, %end, "metadata watch ended");
                    self.attempts.send_modify(|attempts| drop(attempts.insert(address, end)));
                    // Without this pause, a controller that ends every watch at once would cause a tight
                    // loop.
                    self.source.host.clock.sleep(random.jitter(Duration::from_millis(50))).await;
                }
                None => self.source.host.clock.sleep(backoff.next_pause()).await,
            }
        }
    }

    /// Asks every controller at once. Returns the best of those that answer almost as fast as the first.
    async fn race(&self) -> Option<Session> {
        let known = Arc::clone(&self.images.borrow());
        // The address may now belong to another cluster, so accept only the known one.
        let cluster = self.source.cluster_id.or(Some(known.cluster_id).filter(|_| known.version.0 > 0));
        let candidates = controllers(&self.source.controllers, &known);
        let mut attempts: FuturesUnordered<_> =
            candidates.into_iter().map(|address| self.source.subscribe(address, cluster)).collect();
        let mut best: Option<Session> = None;
        let mut until = None;
        loop {
            let next = match until {
                None => attempts.next().await,
                Some(deadline) => {
                    let rest = self.source.host.clock.now();
                    let left = Duration::saturating_sub(deadline, rest);
                    match self.source.host.clock.timeout(left, attempts.next()).await {
                        Ok(next) => next,
                        Err(_) => return best,
                    }
                }
            };
            match next {
                None => return best,
                Some(Err(ControllerAttempt { address, failure })) => {
                    self.attempts.send_modify(|attempts| drop(attempts.insert(address, failure)));
                }
                Some(Ok(session)) => {
                    until.get_or_insert(self.source.host.clock.now() + RACE_REST);
                    if best.as_ref().is_none_or(|best| best.rank() < session.rank()) {
                        best = Some(session);
                    }
                }
            }
        }
    }

    /// Applies updates until the watch fails. Returns the reason.
    async fn follow(&self, session: Session) -> ControllerFailure {
        let Session { mut image, mut updates, .. } = session;
        let clock = &self.source.host.clock;
        self.publish(&image);
        let mut led_at = clock.now();
        loop {
            if image.controller_leader.is_some() {
                led_at = clock.now();
            } else if controllers(&self.source.controllers, &image).len() > 1
                && clock.now().saturating_sub(led_at) > LEADERLESS_MAX
            {
                return ControllerFailure::NoLeader;
            }
            if self.images.is_closed() {
                return lost("the client is gone");
            }
            let update = match clock.timeout(SILENCE_MAX, updates.message()).await {
                Err(_) => return ControllerFailure::Unanswered,
                Ok(Err(status)) => return ControllerFailure::of_status(&status),
                Ok(Ok(None)) => return lost("it closed the watch"),
                Ok(Ok(Some(update))) => update,
            };
            if let Err(gap) = image.apply(update) {
                return ControllerFailure::Malformed { why: gap.to_string() };
            }
            self.publish(&image);
        }
    }

    fn publish(&self, image: &MetadataImage) {
        self.images.send_if_modified(|published| {
            let known = published.version.0 > 0;
            if known && (image.cluster_id != published.cluster_id || image.version < published.version) {
                return false;
            }
            if **published == *image {
                return false;
            }
            *published = Arc::new(image.clone());
            true
        });
    }
}

/// Addresses of all controllers: those from the settings and the current ones from the metadata.
pub(crate) fn controllers(configured: &[String], image: &MetadataImage) -> Vec<String> {
    let mut addresses = configured.to_vec();
    for address in image.controller_leader.iter().map(|(_, leader)| leader).chain(image.controllers.values())
    {
        if !address.is_empty() && !addresses.contains(address) {
            addresses.push(address.clone());
        }
    }
    addresses
}

/// True if the connection was refused: the machine is there, but nothing listens at the port.
pub(crate) fn is_refused(status: &tonic::Status) -> bool {
    let mut below = status.source();
    while let Some(error) = below {
        if let Some(error) = error.downcast_ref::<std::io::Error>() {
            return error.kind() == std::io::ErrorKind::ConnectionRefused;
        }
        below = error.source();
    }
    false
}

/// Returns the message of a status and of its sources.
pub(crate) fn why(status: &tonic::Status) -> String {
    if let Some(error) = HandshakeError::within(status) {
        return error.to_string();
    }
    if is_refused(status) {
        return "nothing listens there".to_owned();
    }
    let mut text =
        if status.message().is_empty() { status.code().to_string() } else { status.message().to_owned() };
    let mut source = status.source();
    while let Some(error) = source {
        let more = error.to_string();
        if !text.contains(&more) {
            text.push_str(": ");
            text.push_str(&more);
        }
        source = error.source();
    }
    text
}

/// As [`why`], with the address before it: `10.0.0.7:9010: nothing listens there`.
pub(crate) fn why_at(address: &str, status: &tonic::Status) -> String {
    format!("{address}: {}", why(status))
}

#[cfg(test)]
#[path = "metadata_tests.rs"]
mod tests;
