//! Settings of this node under their Kafka names. Only the throttles of replication can change while it runs.

use kafka_protocol::ResponseError as Code;
use plimsoll_proto::copies::{default_replicas, members};
use plimsoll_proto::settings::kafka::Values;
use plimsoll_spu::runtime::Side;

use super::Refused;
use super::configs::{Change, Edit};
use super::settings::catalog::{Kind, check, shown};
use super::settings::{Setting, Source};
use crate::advertised;
use crate::broker::Broker;

const THROTTLES: [(&str, Side); 2] = [
    ("follower.replication.throttled.rate", Side::Follower),
    ("leader.replication.throttled.rate", Side::Leader),
];

/// The version of Apache Kafka whose requests the listener answers. Tools choose their features by it.
const KAFKA_VERSION: &str = "4.4";

fn check_me(broker: &Broker, name: &str) -> Result<(), Refused> {
    if name == broker.me().to_string() {
        return Ok(());
    }
    Err(Refused::new(Code::InvalidRequest, format!("this is node {}, not {}", broker.me(), shown(name))))
}

/// The settings that Kafka's tools look at.
pub(super) fn describe(broker: &Broker, name: &str) -> Result<Vec<Setting>, Refused> {
    check_me(broker, name)?;
    let image = broker.image();
    let me = image.spus.get(&broker.me()).cloned().unwrap_or_default();
    let protocol = if broker.host.network.tls().is_some() { "SSL" } else { "PLAINTEXT" };
    let replicas = default_replicas(members(image.spus.values()));
    let directories: Vec<&str> = me.volumes.iter().map(|volume| volume.path.as_str()).collect();
    let fixed = [
        ("advertised.listeners", advertised::all(&me, protocol), Kind::Text),
        ("auto.create.topics.enable", broker.creates_topics(&image).to_string(), Kind::Boolean),
        ("broker.id", broker.me().to_string(), Kind::Int),
        ("broker.rack", me.rack.clone(), Kind::Text),
        ("compression.type", "producer".to_owned(), Kind::Text),
        ("default.replication.factor", replicas.to_string(), Kind::Int),
        ("delete.topic.enable", "true".to_owned(), Kind::Boolean),
        ("inter.broker.protocol.version", KAFKA_VERSION.to_owned(), Kind::Text),
        ("log.cleanup.policy", "delete".to_owned(), Kind::List),
        ("log.dirs", directories.join(","), Kind::List),
        ("node.id", broker.me().to_string(), Kind::Int),
        ("num.partitions", broker.new_partitions(&image).to_string(), Kind::Int),
        ("unclean.leader.election.enable", "false".to_owned(), Kind::Boolean),
    ];
    let fixed = fixed.map(|(name, value, kind)| Setting { name, value, source: Source::StartOfNode, kind });
    let throttles = THROTTLES.into_iter().filter_map(|(name, side)| {
        let value = broker.node.replication_throttle(side).rate()?.to_string();
        Some(Setting { name, value, source: Source::RunningNode, kind: Kind::Long })
    });
    Ok(fixed.into_iter().chain(super::cluster_settings::defaults(&image)).chain(throttles).collect())
}

/// Sets or removes throttles. Removing another setting succeeds, because no client can have set it.
pub(super) fn alter(broker: &Broker, change: &Change, only_check: bool) -> Result<(), Refused> {
    check_me(broker, &change.name)?;
    let mut rates = Vec::new();
    if change.replaces_all {
        rates.extend(THROTTLES.map(|(_, side)| (side, None)));
    }
    for (name, edit) in &change.edits {
        let side = THROTTLES.iter().find(|(known, _)| *known == name.as_str()).map(|(_, side)| *side);
        match (side, edit) {
            (None, Edit::Remove) => {}
            (Some(side), Edit::Remove) => rates.push((side, None)),
            (Some(side), Edit::Set(value)) => {
                rates.push((side, check(Values::Long(0), name, value)?.parse().ok()))
            }
            (_, Edit::Set(_) | Edit::List { .. }) => {
                let why = format!(
                    "{} can't be changed: a running node takes only its own replication throttles; set defaults for all nodes, \
                     or change the node's configuration and restart it",
                    shown(name)
                );
                return Err(Refused::new(Code::InvalidRequest, why));
            }
        }
    }
    for (side, rate) in rates.into_iter().filter(|_| !only_check) {
        broker.node.replication_throttle(side).set_rate(rate);
    }
    Ok(())
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::testing::TestBroker;
    use crate::wire::text::text;

    #[tokio::test]
    async fn a_throttle_is_set_only_if_the_whole_change_is_good() {
        let test = TestBroker::start().await;
        let (name, side) = THROTTLES[0];
        let set = |names: &[&str], only_check| {
            let edits = names.iter().map(|name| (text(*name), Edit::Set(text("9")))).collect();
            let change = Change { name: text("1"), replaces_all: false, edits };
            let code = alter(&test.broker, &change, only_check).err().map(|refused| refused.code);
            (code, test.broker.node.replication_throttle(side).rate())
        };
        assert_eq!(set(&[name, "log.retention.ms"], false), (Some(Code::InvalidRequest.code()), None));
        assert_eq!(set(&[name], true), (None, None));
        assert_eq!(set(&[name], false), (None, Some(9)));
    }
}
