//! Asks the controllers about a node that starts with an empty data directory, or with those of an earlier version.

use std::time::Duration;

use plimsoll_host::retry::Backoff;
use plimsoll_proto::feature::FeatureLevel;
use plimsoll_proto::ids::{ClusterId, SpuId};
use plimsoll_proto::parts::Updates;
use plimsoll_proto::v1;
use plimsoll_proto::v1::metadata_client::MetadataClient;

use super::controllers::{Controllers, describe};

const ANSWER_WAIT_MAX: Duration = Duration::from_secs(3);
const KIND: &str = "this controller does not answer, so the node does not yet use a data directory that is empty or of an earlier version";

/// Answer of the controllers to [`discover`].
#[derive(Clone, Debug, PartialEq)]
pub struct Discovered {
    /// Their cluster.
    pub cluster_id: ClusterId,
    /// The feature level of that cluster.
    pub feature_level: FeatureLevel,
    /// True if that cluster has a topic, if only the internal one.
    pub has_topics: bool,
    /// The volumes that the node had; none for a new one.
    pub volumes: Vec<v1::VolumeInfo>,
}

/// Waits until a controller says which cluster it belongs to and which volumes `spu` had. `cluster` is
/// the cluster that the node's other directories name.
///
/// Logs which controllers do not answer and why; a log budget limits how often. Cancel safe.
pub async fn discover(controllers: &Controllers, cluster: Option<ClusterId>, spu: SpuId) -> Discovered {
    let host = controllers.host();
    let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2), &host.random);
    loop {
        for address in controllers.in_order() {
            let Some((leader, found)) = answer(controllers, &address, cluster, spu).await else { continue };
            if leader == address {
                return found;
            }
            // A controller that does not lead may be a little behind, so ask the leader too.
            let newer = answer(controllers, &leader, cluster, spu).await;
            return newer.map_or(found, |(_, newer)| newer);
        }
        host.clock.sleep(backoff.next_pause()).await;
    }
}

/// Asks one controller. Returns the address of the leading controller, and the answer.
async fn answer(
    controllers: &Controllers,
    address: &str,
    cluster: Option<ClusterId>,
    spu: SpuId,
) -> Option<(String, Discovered)> {
    let asked = ask(controllers, address, cluster, spu);
    let why = match controllers.host().clock.timeout(ANSWER_WAIT_MAX, asked).await {
        Ok(Ok(answer)) => {
            controllers.works_again(address, KIND);
            return Some(answer);
        }
        Ok(Err(why)) => why,
        Err(_) => "the controller did not answer in time".to_owned(),
    };
    controllers.complain(address, KIND, &why);
    None
}

async fn ask(
    controllers: &Controllers,
    address: &str,
    cluster: Option<ClusterId>,
    spu: SpuId,
) -> Result<(String, Discovered), String> {
    let channel = controllers.channel(address).map_err(|status| describe(&status))?;
    let request = v1::WatchRequest {
        cluster_id: cluster.map(ClusterId::to_bytes).unwrap_or_default(),
        in_parts: true,
        takes_uploads: true,
    };
    // A controller of an older version sends everything in one message.
    let mut client = MetadataClient::new(channel).max_decoding_message_size(usize::MAX);
    let updates = client.watch(request).await.map_err(|status| describe(&status))?;
    let mut updates = Updates::new(updates.into_inner());
    let update = updates.message().await.map_err(|status| describe(&status))?;
    let update = update.ok_or("the controller closed the stream without an answer")?;
    let cluster_id = ClusterId::from_slice(&update.cluster_id).map_err(|error| error.to_string())?;
    if cluster_id == ClusterId([0; 16]) {
        return Err("the controller does not know its cluster yet".to_owned());
    }
    if update.controller_leader == 0 {
        // This controller may have been cut off for long. Then it does not know volumes that were added
        // since.
        return Err("the controller knows no leader".to_owned());
    }
    let node = update.spus.into_iter().find(|info| info.spu_id == spu.0);
    let volumes = node.map(|info| info.volumes).unwrap_or_default();
    let feature_level = FeatureLevel::from_wire(update.feature_level);
    let has_topics = !update.topics.is_empty();
    Ok((update.controller_leader_address, Discovered { cluster_id, feature_level, has_topics, volumes }))
}
