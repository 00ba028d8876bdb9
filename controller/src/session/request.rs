//! Checks of requests: all input from outside is checked and limited before it is used.

use std::time::Duration;

use plimsoll_proto::access::LOGIN_FAULTS_MAX;
use plimsoll_proto::ids::{ClusterId, Incarnation, SpuId, TopicId, VolumeId};
use plimsoll_proto::listeners;
use plimsoll_proto::v1::{self, ErrorDetail};
use tonic::{Status, Streaming};

use super::answer;
use crate::cluster::ClusterState;

const TEXT_BYTES_MAX: usize = 256;
const PATH_BYTES_MAX: usize = 4096;
const VOLUMES_MAX: usize = 64;
const REPLICA_REPORTS_MAX: usize = 1_000_000;
const NONCE_BYTES: std::ops::RangeInclusive<usize> = 1..=64;

/// Checks that the request is for this cluster. An empty id is accepted, too.
pub(super) fn cluster(state: &ClusterState, claimed: &[u8]) -> Result<(), ErrorDetail> {
    let Some(ours) = state.cluster_id() else {
        return Err(answer::no_quorum("the cluster is not bootstrapped yet"));
    };
    match ClusterId::from_slice(claimed) {
        _ if claimed.is_empty() => Ok(()),
        Ok(theirs) if theirs == ours => Ok(()),
        Ok(_) | Err(_) => Err(answer::wrong_cluster(ours)),
    }
}

/// Checks that the caller is the registered run of a node that is not offline.
pub(super) fn sender(
    state: &ClusterState,
    spu: u32,
    incarnation: u64,
) -> Result<(SpuId, Incarnation), ErrorDetail> {
    let (spu, incarnation) = (SpuId(spu), Incarnation(incarnation));
    let record = state.spu(spu).ok_or_else(|| answer::stale_incarnation(None))?;
    if record.incarnation == incarnation && record.state.is_live() {
        Ok((spu, incarnation))
    } else {
        Err(answer::stale_incarnation(Some(record.incarnation)))
    }
}

pub(super) fn topic_id(bytes: &[u8]) -> Result<TopicId, ErrorDetail> {
    TopicId::from_slice(bytes).map_err(|error| answer::invalid(error.to_string()))
}

pub(super) fn volume_id(bytes: &[u8]) -> Result<VolumeId, ErrorDetail> {
    VolumeId::from_slice(bytes).map_err(|error| answer::invalid(error.to_string()))
}

/// Text for events. Long text is truncated, not refused.
pub(super) fn reason(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(TEXT_BYTES_MAX).collect()
}

/// Checks a registration.
pub(super) fn registration(request: &v1::RegisterRequest) -> Result<(), ErrorDetail> {
    let rule = |holds: bool, text: &str| if holds { Ok(()) } else { Err(answer::invalid(text)) };
    rule(request.spu_id != 0, "spu_id 0 is reserved; ids start at 1")?;
    rule(NONCE_BYTES.contains(&request.start_nonce.len()), "start_nonce must be 1 to 64 bytes")?;
    address(&request.address)?;
    rule(request.rack.len() <= TEXT_BYTES_MAX, "rack is longer than 256 bytes")?;
    if !request.kafka_address.is_empty() {
        address(&request.kafka_address)?;
    }
    listeners::check_names(request.kafka_listeners.keys().map(String::as_str)).map_err(answer::invalid)?;
    request.kafka_listeners.values().try_for_each(|listener| address(listener))?;
    rule((1..=VOLUMES_MAX).contains(&request.volumes.len()), "a node must register 1 to 64 volumes")?;
    rule(request.replicas.len() <= REPLICA_REPORTS_MAX, "a node may report at most 1000000 replicas")?;
    volumes(&request.volumes)?;
    for replica in &request.replicas {
        topic_id(&replica.topic_id)?;
    }
    Ok(())
}

/// Joins the parts of a registration. `check` sees the first part before more parts are read.
pub(super) async fn registration_of(
    mut parts: Streaming<v1::RegisterRequest>,
    check: impl Fn(&v1::RegisterRequest) -> Result<(), ErrorDetail>,
) -> Result<v1::RegisterRequest, Status> {
    let mut whole = parts.message().await?.ok_or_else(|| answer::invalid("the registration is empty"))?;
    check(&whole)?;
    while let Some(part) = parts.message().await? {
        whole.replicas.extend(part.replicas);
        if whole.replicas.len() > REPLICA_REPORTS_MAX {
            break;
        }
    }
    Ok(whole)
}

/// Checks the volumes of a registration or heartbeat.
pub(super) fn volumes(volumes: &[v1::VolumeFacts]) -> Result<(), ErrorDetail> {
    if volumes.len() > VOLUMES_MAX {
        return Err(answer::invalid("a node may have at most 64 volumes"));
    }
    for volume in volumes {
        volume_id(&volume.volume_id)?;
        if [&volume.path, &volume.failure, &volume.filesystem, &volume.recovery]
            .iter()
            .any(|text| text.len() > PATH_BYTES_MAX)
        {
            return Err(answer::invalid("a path or another text of a volume is longer than 4096 bytes"));
        }
        if volume.stopped_replicas.len() > v1::VolumeFacts::STOPPED_REPLICAS_MAX {
            return Err(answer::invalid("a node may name at most 64 stopped replicas of a volume"));
        }
        if volume.damaged_replicas.len() > v1::VolumeFacts::DAMAGED_REPLICAS_MAX
            || volume.known_nonces.len() > v1::VolumeFacts::KNOWN_NONCES_MAX
        {
            return Err(answer::invalid("the list of damaged replicas or nonces of a volume is too long"));
        }
        if volume.unopened.len() > v1::VolumeFacts::UNOPENED_MAX {
            return Err(answer::invalid("the list of unopened replicas of a volume is too long"));
        }
        if volume.open_transactions.len() > v1::VolumeFacts::OPEN_TRANSACTIONS_MAX
            || volume.open_transactions.iter().any(|open| open.topic_id.len() != 16)
        {
            return Err(answer::invalid(
                "the list of open transactions of a volume is too long, or names no topic",
            ));
        }
        if volume.groups.len() > v1::VolumeFacts::GROUPS_MAX
            || volume.groups.iter().any(|named| {
                named.topic_id.len() != 16 || named.group.len() > plimsoll_proto::group::GROUP_BYTES_MAX
            })
        {
            return Err(answer::invalid("the list of groups at risk of a volume is too long, or malformed"));
        }
        if !names_topics_well(volume) {
            return Err(answer::invalid("a list of growing topics, or of their clients, is malformed"));
        }
        if volume.holds.len() > v1::VolumeFacts::HOLDS_MAX
            || volume.runaways.len() > v1::VolumeFacts::RUNAWAYS_MAX
            || volume.holds.iter().any(|held| held.topic_id.len() != 16)
            || volume.runaways.iter().any(|runaway| runaway.topic_id.len() != 16)
        {
            return Err(answer::invalid(
                "the list of holds or runaway topics of a volume is too long, or names no topic",
            ));
        }
        if volume.set_aside.len() > v1::VolumeFacts::SET_ASIDE_MAX
            || volume.set_aside.iter().any(|kept| kept.directory.len() > 256 || kept.topic_id.len() > 16)
        {
            return Err(answer::invalid("the list of set-aside records of a volume is too long"));
        }
        let held = volume.cleaning.as_ref().map_or(&[][..], |cleaning| &cleaning.held);
        if held.len() > v1::VolumeFacts::HELD_LOGS_MAX || held.iter().any(|log| log.topic_id.len() > 16) {
            return Err(answer::invalid("the list of logs with held tombstones of a volume is too long"));
        }
        let stopped = volume.cleaning.as_ref().map_or(&[][..], |cleaning| &cleaning.stopped);
        if stopped.len() > v1::VolumeFacts::HELD_LOGS_MAX
            || stopped.iter().any(|log| log.topic_id.len() > 16 || log.violation.len() > TEXT_BYTES_MAX)
        {
            return Err(answer::invalid("the list of logs whose cleaning has stopped is too long"));
        }
        if volume.remote.as_ref().is_some_and(|remote| remote.failure.len() > PATH_BYTES_MAX) {
            return Err(answer::invalid("the error of the object store is longer than 4096 bytes"));
        }
        for stopped in &volume.stopped_replicas {
            topic_id(&stopped.topic_id)?;
        }
    }
    Ok(())
}

/// Memory and files of a heartbeat, for people. A long name is truncated: the heartbeat counts in any case.
pub(super) fn process(process: Option<&v1::ProcessFacts>) -> Option<v1::ProcessFacts> {
    process.map(|process| v1::ProcessFacts {
        memory_limit: reason(&process.memory_limit),
        version: reason(&process.version),
        login_faults: process.login_faults.iter().take(LOGIN_FAULTS_MAX).map(login_fault).collect(),
        unreachable_leaders: process
            .unreachable_leaders
            .iter()
            .take(v1::ProcessFacts::UNREACHABLE_MAX)
            .copied()
            .collect(),
        old_clients: process
            .old_clients
            .iter()
            .take(v1::ProcessFacts::OLD_CLIENTS_MAX)
            .map(|text| reason(text))
            .collect(),
        queues: process.queues.iter().take(v1::ProcessFacts::QUEUES_MAX).cloned().collect(),
        ..process.clone()
    })
}

/// The text has two URLs before its reason, so it may be longer than others.
fn login_fault(fault: &v1::LoginFault) -> v1::LoginFault {
    let detail = fault.detail.chars().filter(|c| !c.is_control()).take(4 * TEXT_BYTES_MAX).collect();
    v1::LoginFault { kind: fault.kind, detail }
}

/// Checks `host:port`.
pub(super) fn address(address: &str) -> Result<(), ErrorDetail> {
    let well_formed = address.rsplit_once(':').is_some_and(|(host, port)| {
        let port = port.parse::<u16>().is_ok_and(|port| port != 0);
        port && !host.is_empty() && !host.contains(|c: char| c.is_whitespace() || c.is_control() || c == '/')
    });
    if well_formed && address.len() <= TEXT_BYTES_MAX {
        Ok(())
    } else {
        Err(answer::invalid("address is not HOST:PORT; pass --advertise HOST:PORT"))
    }
}

/// Time since the worker of each volume last finished a turn. Missing volumes are left out.
pub(super) fn data_paths(volumes: &[v1::VolumeFacts]) -> Vec<(VolumeId, Duration)> {
    volumes
        .iter()
        .filter(|volume| !volume.missing)
        .filter_map(|v| {
            Some((VolumeId::from_slice(&v.volume_id).ok()?, Duration::from_millis(v.data_path_age_ms)))
        })
        .collect()
}

/// True if the lists of growth and clients keep their limits.
fn names_topics_well(volume: &v1::VolumeFacts) -> bool {
    let is_line =
        |name: &String| name.len() <= v1::VolumeFacts::CLIENT_BYTES_MAX && !name.contains(char::is_control);
    let is_short = |named: &v1::TopicClients| named.clients.len() <= v1::VolumeFacts::CLIENTS_MAX;
    let growing = volume.growth.iter().map(|growth| &growth.topic_id);
    let mut topic_ids = growing.chain(volume.clients.iter().map(|named| &named.topic_id));
    volume.growth.len() <= v1::VolumeFacts::GROWTH_MAX
        && volume.clients.len() <= v1::VolumeFacts::RUNAWAYS_MAX
        && volume.runaways.iter().all(|runaway| is_line(&runaway.reason))
        && volume.grower.iter().all(|grower| [0, 16].contains(&grower.topic_id.len()))
        && topic_ids.all(|topic_id| topic_id.len() == 16)
        && volume.clients.iter().all(|named| is_short(named) && named.clients.iter().all(is_line))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_legal_name_of_a_group_passes_in_a_list_of_limited_length() {
        let group = "g".repeat(plimsoll_proto::group::GROUP_BYTES_MAX);
        let named = v1::GroupAtRisk { group, topic_id: vec![1; 16].into(), ..Default::default() };
        for (count, is_valid) in
            [(v1::VolumeFacts::GROUPS_MAX, true), (v1::VolumeFacts::GROUPS_MAX + 1, false)]
        {
            let groups = vec![named.clone(); count];
            let volume = v1::VolumeFacts { volume_id: vec![1; 16].into(), groups, ..Default::default() };
            assert_eq!(volumes(&[volume]).is_ok(), is_valid, "{count}");
        }
    }

    #[test]
    fn addresses_are_host_and_port() {
        for good in ["127.0.0.1:9000", "node-1.example:1", "[::1]:80"] {
            assert!(address(good).is_ok(), "{good}");
        }
        for bad in [
            "",
            "host",
            ":1",
            "host:0",
            "host:70000",
            "a b:1",
            "http://x/:1",
            &format!("{}:1", "h".repeat(300)),
        ] {
            assert!(address(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn facts_of_volumes_are_bounded() {
        let facts = |stopped: usize, id: &'static [u8]| v1::VolumeFacts {
            volume_id: vec![1; 16].into(),
            stopped_replicas: vec![v1::StoppedReplica { topic_id: id.into(), ..Default::default() }; stopped],
            ..Default::default()
        };
        let most = v1::VolumeFacts::STOPPED_REPLICAS_MAX;
        assert_eq!(volumes(&[facts(most, &[2; 16])]), Ok(()));
        assert!(volumes(&[facts(most + 1, &[2; 16])]).is_err(), "more than are ever named");
        assert!(volumes(&[facts(1, &[2; 15])]).is_err(), "not a topic");
        assert!(volumes(&vec![facts(0, &[]); VOLUMES_MAX + 1]).is_err(), "more volumes than a node has");
    }

    #[test]
    fn registrations_are_checked() {
        let good = v1::RegisterRequest {
            spu_id: 1,
            start_nonce: vec![1; 16].into(),
            address: "h:1".to_owned(),
            volumes: vec![v1::VolumeFacts { volume_id: vec![1; 16].into(), ..Default::default() }],
            protocol_min: 1,
            protocol_max: 3,
            ..Default::default()
        };
        assert_eq!(registration(&good), Ok(()));
        let listener = |name: &str, address: &str| v1::RegisterRequest {
            kafka_listeners: [(name.to_owned(), address.to_owned())].into(),
            ..good.clone()
        };
        assert_eq!(registration(&listener("outside", "a:1")), Ok(()));
        let bad: [(&str, v1::RegisterRequest); 8] = [
            ("name of a listener", listener("", "a:1")),
            ("address of a listener", listener("outside", "a")),
            ("id", v1::RegisterRequest { spu_id: 0, ..good.clone() }),
            ("nonce", v1::RegisterRequest { start_nonce: vec![].into(), ..good.clone() }),
            ("address", v1::RegisterRequest { address: "x".to_owned(), ..good.clone() }),
            ("no volume", v1::RegisterRequest { volumes: vec![], ..good.clone() }),
            ("volume id", v1::RegisterRequest { volumes: vec![v1::VolumeFacts::default()], ..good.clone() }),
            ("replica", v1::RegisterRequest { replicas: vec![v1::ReplicaReport::default()], ..good.clone() }),
        ];
        for (what, request) in bad {
            assert!(registration(&request).is_err(), "{what}");
        }
    }
}
