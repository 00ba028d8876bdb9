//! Waits for a cluster that is starting.

use std::future::pending;
use std::time::Duration;

use plimsoll_host::Clock;
#[cfg(feature = "testkit")]
use plimsoll_host::process::{NotOnline, Servers};
use plimsoll_proto::v1::SpuState;

use crate::client::{Client, ClientBuilder};

/// Pause between two looks at the servers.
const LOOK_PAUSE: Duration = Duration::from_millis(50);

#[cfg(feature = "testkit")]
impl ClientBuilder {
    /// Sets the addresses and the certificates of a test cluster.
    #[doc(hidden)]
    pub fn of_cluster(self, servers: &Servers) -> Self {
        let template = servers.template();
        let settings = self.controllers(template.controllers.clone());
        match &template.certificates {
            Some(certificates) => settings.tls(certificates.client()),
            None => settings,
        }
    }

    /// Connects to a test cluster, and waits until all its storage nodes are online.
    ///
    /// # Errors
    /// A server has ended, or `limit` has passed.
    #[doc(hidden)]
    pub async fn build_for(self, servers: &mut Servers, limit: Duration) -> Result<Client, NotOnline> {
        let (settings, spus) = (self.of_cluster(servers), servers.spus.len());
        let client = settings.build_online(spus, limit, || servers.check_alive()).await?;
        client.ok_or_else(|| NotOnline::TimedOut(servers.last_lines(20)))
    }
}

impl ClientBuilder {
    /// Connects, and waits until the controllers have a leader and `spus` storage nodes are online. Returns `None`
    /// after `limit`. Meanwhile it calls `look` again and again, and stops at its first error.
    ///
    /// For `plimsoll cluster start`, and for tests whose servers are child processes.
    ///
    /// # Errors
    /// The error of `look`.
    #[doc(hidden)]
    pub async fn build_online<E>(
        self,
        spus: usize,
        limit: Duration,
        mut look: impl FnMut() -> Result<(), E>,
    ) -> Result<Option<Client>, E> {
        let clock = Clock::real();
        let online = async {
            let Ok(client) = self.connect_timeout(limit).build().await else {
                // Another server may have the port. Then `look` sees that our server has ended.
                return pending().await;
            };
            let all = client.wait_metadata(limit, |image| {
                let online = image.spus.values().filter(|spu| spu.state() == SpuState::Online);
                online.count() >= spus && image.controller_leader.is_some()
            });
            all.await.then_some(client)
        };
        let looking = async {
            loop {
                if let Err(error) = look() {
                    return error;
                }
                clock.sleep(LOOK_PAUSE).await;
            }
        };
        tokio::select! {
            error = looking => Err(error),
            client = clock.timeout(limit, online) => Ok(client.ok().flatten()),
        }
    }
}
