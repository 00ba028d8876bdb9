//! Permissions for the requests of Kafka's admin tools.

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::alter_replica_log_dirs_request::AlterReplicaLogDirTopic;
use kafka_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kafka_protocol::messages::{
    AlterConfigsRequest, AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, CreatePartitionsRequest, CreateTopicsRequest,
    DeleteTopicsRequest, DescribeConfigsRequest, DescribeLogDirsRequest, DescribeLogDirsResponse,
    DescribeQuorumRequest, DescribeTopicPartitionsRequest, ElectLeadersRequest, ElectLeadersResponse,
    IncrementalAlterConfigsRequest, ListConfigResourcesRequest, ListConfigResourcesResponse,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, ResponseKind,
    alter_configs_response, incremental_alter_configs_response,
};
use kafka_protocol::protocol::StrBytes;
use plimsoll_proto::access::Resource;
use plimsoll_proto::ids::TopicId;
use plimsoll_proto::settings::letters;

use super::{CLUSTER, Check, GROUP, Guarded, TOPIC, Verdict, add, change, take};
use crate::admin::{Refused, cluster, configs, topics};

const WHY: &str = "the user may not do this; an admin can allow it with `plimsoll acl add`";

pub(super) fn refusal(code: i16) -> Refused {
    Refused { code, message: WHY.to_owned() }
}

impl Guarded for CreateTopicsRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        let refused = take(&mut self.topics, |topic| check.topic(&topic.name));
        let one = |topic: CreatableTopic| {
            topics::created_response(topic.name.0, Err(refusal(TOPIC)), check.version)
        };
        add!(CreateTopics.topics, refused.into_iter().map(one).collect())
    }
}

impl Guarded for DeleteTopicsRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        let names = take(&mut self.topic_names, |name| check.topic(name));
        let named = |name| (DeleteTopicState::default().with_name(Some(name)), refusal(TOPIC));
        let mut refused: Vec<_> = names.into_iter().map(named).collect();
        for topic in std::mem::take(&mut self.topics) {
            match refused_deletion(check, &topic) {
                Some(why) => refused.push((topic, why)),
                None => self.topics.push(topic),
            }
        }
        let one = |(topic, why)| topics::deleted_response(topic, Err(why), check.version);
        add!(DeleteTopics.responses, refused.into_iter().map(one).collect())
    }
}

/// Reason for which the client may not delete a topic. A topic that it may not see has an unknown id.
fn refused_deletion(check: &mut Check<'_>, topic: &DeleteTopicState) -> Option<Refused> {
    let image = check.view.image.clone();
    let by_id = || image.topics.get(&TopicId(*topic.topic_id.as_bytes())).map(|topic| topic.name.as_str());
    let name = topic.name.as_ref().map(|name| name.as_str()).or_else(by_id)?;
    if check.topic(name) {
        return None;
    }
    if topic.name.is_some() || check.client.sight().has(Resource::Topic(name)) {
        return Some(refusal(TOPIC));
    }
    Some(Refused { code: Code::UnknownTopicId.code(), message: topics::UNKNOWN_ID.to_owned() })
}

impl Guarded for CreatePartitionsRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        let refused = take(&mut self.topics, |topic| check.topic(&topic.name));
        let one = |topic: CreatePartitionsTopic| {
            let answer = CreatePartitionsTopicResult::default().with_name(topic.name);
            answer.with_error_code(TOPIC).with_error_message(Some(StrBytes::from_static_str(WHY)))
        };
        add!(CreatePartitions.results, refused.into_iter().map(one).collect())
    }
}

/// True if the client may do this with the settings of a topic, a group or the cluster. Those of the cluster include all groups.
fn settings(check: &mut Check<'_>, kind: i8, name: &str) -> bool {
    match kind {
        configs::TOPIC => check.topic(name),
        configs::GROUP => {
            let scope = check.client.scope();
            let is_denied = scope.forbids(check.operation, Resource::Group(name));
            (scope.allows(check.operation, Resource::Cluster) && !is_denied) || check.group(name)
        }
        _ => check.cluster(),
    }
}

/// The code with which a change of settings is refused, if it is. `values` has the name and the value of each setting that it sets.
fn refused_change<'a>(
    check: &mut Check<'_>,
    kind: i8,
    name: &str,
    values: impl Iterator<Item = (&'a str, &'a str)>,
) -> Option<i16> {
    if !settings(check, kind, name) {
        return Some(code_of(kind));
    }
    if kind != configs::GROUP {
        return None;
    }
    let mut needs = values.filter_map(|(setting, value)| letters::needs(setting, value));
    needs.any(|(operation, resource)| !check.client.may(operation, resource)).then_some(TOPIC)
}

fn code_of(kind: i8) -> i16 {
    match kind {
        configs::TOPIC => TOPIC,
        configs::GROUP => GROUP,
        _ => CLUSTER,
    }
}

/// The answer itself refuses the topics that the client may not see, each on its page.
impl Guarded for DescribeTopicPartitionsRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        // The check counts and logs each refusal.
        for topic in &self.topics {
            check.topic(&topic.name);
        }
        Ok(None)
    }
}

impl Guarded for ListConfigResourcesRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        if check.cluster() {
            return Ok(None);
        }
        Err(ListConfigResourcesResponse::default().with_error_code(CLUSTER).into())
    }
}

impl Guarded for DescribeConfigsRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        let refused = take(&mut self.resources, |of| settings(check, of.resource_type, &of.resource_name));
        let one = |of: DescribeConfigsResource| {
            let why = refusal(code_of(of.resource_type));
            configs::described_response(of, Err(why), self.include_synonyms, check.version)
        };
        add!(DescribeConfigs.results, refused.into_iter().map(one).collect())
    }
}

impl Guarded for AlterConfigsRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        let mut refused = Vec::new();
        for resource in std::mem::take(&mut self.resources) {
            let set = resource.configs.iter();
            let values =
                set.filter_map(|config| Some((config.name.as_str(), config.value.as_ref()?.as_str())));
            match refused_change(check, resource.resource_type, &resource.resource_name, values) {
                None => self.resources.push(resource),
                Some(code) => refused.push(
                    alter_configs_response::AlterConfigsResourceResponse::default()
                        .with_error_code(code)
                        .with_error_message(Some(StrBytes::from_static_str(WHY)))
                        .with_resource_type(resource.resource_type)
                        .with_resource_name(resource.resource_name),
                ),
            }
        }
        add!(AlterConfigs.responses, refused)
    }
}

impl Guarded for IncrementalAlterConfigsRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        let mut refused = Vec::new();
        for resource in std::mem::take(&mut self.resources) {
            let set = resource.configs.iter().filter(|config| config.config_operation == configs::SET);
            let values =
                set.filter_map(|config| Some((config.name.as_str(), config.value.as_ref()?.as_str())));
            match refused_change(check, resource.resource_type, &resource.resource_name, values) {
                None => self.resources.push(resource),
                Some(code) => refused.push(
                    incremental_alter_configs_response::AlterConfigsResourceResponse::default()
                        .with_error_code(code)
                        .with_error_message(Some(StrBytes::from_static_str(WHY)))
                        .with_resource_type(resource.resource_type)
                        .with_resource_name(resource.resource_name),
                ),
            }
        }
        add!(IncrementalAlterConfigs.responses, refused)
    }
}

impl Guarded for DescribeLogDirsRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        if check.cluster() {
            let scope = check.client.scope();
            return change(move |answer| {
                if let ResponseKind::DescribeLogDirs(answer) = answer {
                    for disk in &mut answer.results {
                        disk.topics.retain(|topic| scope.sees(&topic.name));
                    }
                }
            });
        }
        Err(DescribeLogDirsResponse::default().with_error_code(CLUSTER).into())
    }
}

impl Guarded for DescribeQuorumRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        if check.cluster() {
            return Ok(None);
        }
        Err(cluster::quorum_response(Err(refusal(CLUSTER)), check.version).into())
    }
}

impl Guarded for AlterReplicaLogDirsRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        if check.cluster() {
            return Ok(None);
        }
        let topic = |topic: &AlterReplicaLogDirTopic| {
            let answer = AlterReplicaLogDirPartitionResult::default().with_error_code(CLUSTER);
            let indexes = topic.partitions.iter();
            let partitions = indexes.map(|index| answer.clone().with_partition_index(*index)).collect();
            let answer = AlterReplicaLogDirTopicResult::default().with_topic_name(topic.name.clone());
            answer.with_partitions(partitions)
        };
        let results = self.dirs.iter().flat_map(|dir| &dir.topics).map(topic).collect();
        Err(AlterReplicaLogDirsResponse::default().with_results(results).into())
    }
}

impl Guarded for ElectLeadersRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        if check.cluster() {
            if self.topic_partitions.is_some() {
                return Ok(None);
            }
            let scope = check.client.scope();
            return change(move |answer| {
                if let ResponseKind::ElectLeaders(answer) = answer {
                    answer.replica_election_results.retain(|result| scope.sees(&result.topic));
                }
            });
        }
        let topic = |topic: &TopicPartitions| {
            let answer = PartitionResult::default().with_error_code(CLUSTER);
            let indexes = topic.partitions.iter();
            let partitions = indexes.map(|index| answer.clone().with_partition_id(*index)).collect();
            let answer = ReplicaElectionResult::default().with_topic(topic.topic.clone());
            answer.with_partition_result(partitions)
        };
        let results = self.topic_partitions.iter().flatten().map(topic).collect();
        let answer = ElectLeadersResponse::default().with_replica_election_results(results);
        // Version 0 has no code for the whole answer.
        Err(if check.version >= 1 { answer.with_error_code(CLUSTER) } else { answer }.into())
    }
}

impl Guarded for AlterPartitionReassignmentsRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        if check.cluster() {
            return Ok(None);
        }
        Err(AlterPartitionReassignmentsResponse::default().with_error_code(CLUSTER).into())
    }
}

impl Guarded for ListPartitionReassignmentsRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        if check.cluster() {
            let scope = check.client.scope();
            return change(move |answer| {
                if let ResponseKind::ListPartitionReassignments(answer) = answer {
                    answer.topics.retain(|topic| scope.sees(&topic.name));
                }
            });
        }
        Err(ListPartitionReassignmentsResponse::default().with_error_code(CLUSTER).into())
    }
}
