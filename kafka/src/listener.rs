//! The listener, from the port to the end of the last connection.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use plimsoll_host::net::Protocol;
use plimsoll_host::{BindError, Clock, Host, Listener, Task};
use plimsoll_spu::Spu;
use tokio::sync::watch;

use crate::broker::Broker;
use crate::connection;

/// Time that connections get to end.
const STOP_MAX: Duration = Duration::from_secs(2);
/// Ports that are tried if nobody chose one.
const PORTS_TRIED: u16 = 100;
/// Kafka's protocol has no name for a handshake of TLS. A request begins with its length.
const KAFKA: Protocol = Protocol { names: &[], opening_bytes: 4, opening_max: connection::IDLE_MAX };

/// Settings of the listener.
#[derive(Clone, Debug)]
pub struct ListenerSettings {
    /// Address to listen on.
    pub listen: String,
    /// True if nobody chose the address. The listener takes the next free port then instead of failing.
    pub is_default: bool,
    /// Address at which clients reach the node. Default: the address on which the listener listens.
    pub advertise: Option<String>,
    /// Creates topics that clients ask for.
    pub auto_create_topics: bool,
    /// Partitions of a new topic if the client gives no number.
    pub default_partitions: u32,
}

/// The listener could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum ListenerError {
    /// The address can't be taken.
    #[error("kafka_listen: {0}")]
    Bind(#[from] BindError),
}

/// A port that is taken, and not served yet: the node registers the address first.
#[derive(Debug)]
pub struct KafkaListener {
    listener: Listener,
    advertised: String,
    auto_create_topics: bool,
    default_partitions: u32,
}

/// A listener that serves clients until it is dropped.
#[derive(Debug)]
pub struct Serving {
    clock: Clock,
    accepting: Task,
    closed: watch::Sender<bool>,
}

impl Serving {
    /// Takes no further requests, and waits until clients have their last answers; at most 2 s. Stop the node first,
    /// so that it answers what waits.
    pub async fn stop(self) {
        self.accepting.abort();
        self.closed.send_replace(true);
        // Every connection holds a receiver until it ends. Slow clients are left behind.
        let _ = self.clock.timeout(STOP_MAX, self.closed.closed()).await;
    }
}

impl Drop for Serving {
    fn drop(&mut self) {
        self.closed.send_replace(true);
    }
}

impl KafkaListener {
    /// Takes the port. If nobody chose it and it is taken, takes the next free one and says so.
    ///
    /// # Errors
    /// [`ListenerError`]; nothing is open.
    pub async fn bind(host: &Host, settings: ListenerSettings) -> Result<Self, ListenerError> {
        let listener = match host.network.bind(&settings.listen).await {
            Err(BindError::AddressInUse { address }) if settings.is_default => {
                next_free(host, address).await?
            }
            bound => bound?,
        };
        let local = listener.local_addr().map(|local| local.port()).unwrap_or_default();
        let advertised = settings.advertise.unwrap_or_else(|| with_port(&settings.listen, local));
        Ok(Self {
            listener,
            advertised,
            auto_create_topics: settings.auto_create_topics,
            default_partitions: settings.default_partitions,
        })
    }

    /// Address that clients are told, `HOST:PORT`.
    pub fn advertised(&self) -> &str {
        &self.advertised
    }

    /// Serves clients with the records of this node.
    pub fn serve(self, host: &Host, spu: &Spu) -> Serving {
        let (node, groups) = (spu.node().clone(), spu.groups().clone());
        let mut broker = Broker::new(host.clone(), node, groups, spu.transactions().clone());
        broker.auto_create_topics = self.auto_create_topics;
        broker.default_partitions = self.default_partitions;
        let broker = Arc::new(broker);
        let (closed, is_closed) = watch::channel(false);
        tracing::info!("Kafka clients reach this node at {}", self.advertised);
        let task = host.tasks.spawn("kafka", accept(broker, self.listener, is_closed));
        Serving { clock: host.clock.clone(), accepting: task, closed }
    }
}

/// The address with another port, for a port that the system or the listener chose.
fn with_port(address: &str, port: u16) -> String {
    match address.rsplit_once(':') {
        Some((host, _)) => format!("{host}:{port}"),
        None => address.to_owned(),
    }
}

async fn next_free(host: &Host, taken: String) -> Result<Listener, BindError> {
    let first = taken.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok()).unwrap_or(u16::MAX);
    for port in (first..u16::MAX).skip(1).take(usize::from(PORTS_TRIED)) {
        let next = with_port(&taken, port);
        if let Ok(listener) = host.network.bind(&next).await {
            tracing::warn!("{taken} is in use: Kafka clients find this node at {next}");
            return Ok(listener);
        }
    }
    Err(BindError::AddressInUse { address: taken })
}

async fn accept(broker: Arc<Broker>, listener: Listener, is_closed: watch::Receiver<bool>) {
    let mut incoming = listener.speaking(KAFKA).into_incoming();
    while let Some(accepted) = incoming.next().await {
        let Ok(io) = accepted else { continue };
        let serving = connection::serve(broker.clone(), io, is_closed.clone());
        // The connection ends by itself when the listener closes.
        broker.host.tasks.spawn("kafka connection", serving).detach();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(listen: &str, is_default: bool) -> ListenerSettings {
        let listen = listen.to_owned();
        ListenerSettings {
            listen,
            is_default,
            advertise: None,
            auto_create_topics: false,
            default_partitions: 1,
        }
    }

    #[tokio::test]
    async fn only_a_port_that_somebody_chose_must_be_free() {
        let host = Host::real();
        let first = KafkaListener::bind(&host, settings("127.0.0.1:0", false))
            .await
            .expect("the system finds a port");
        let taken = first.advertised().to_owned();
        let refused =
            KafkaListener::bind(&host, settings(&taken, false)).await.expect_err("the port is taken");
        assert!(refused.to_string().contains("kafka_listen"), "{refused}");
        let next = KafkaListener::bind(&host, settings(&taken, true)).await.expect("it takes another port");
        assert_ne!(next.advertised(), taken);
    }
}
