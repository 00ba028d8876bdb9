//! Fuzz targets: requests and logins. Everyone who reaches the port can send them.
//!
//! The tests here change good messages; `scripts/fuzz` runs libFuzzer on the same functions.

mod corpus;
#[cfg(test)]
mod tests;

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use kafka_protocol::messages::{self as m, ApiKey, ResponseKind};
use kafka_protocol::protocol::Request;
use plimsoll_host::gate::Gate;
use plimsoll_host::{Certificate, Host, Peer};
use plimsoll_proto::access::table::Needs;
use plimsoll_proto::access::{Access, Mechanism};
use plimsoll_proto::ids::{SpuId, TopicId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::{AccessRule, Operation, TopicInfo};

use crate::client::Client;
use crate::guard::{self, Guarded, View};
use crate::sasl::testing::{access, user_with};
use crate::sasl::{plain, scram};
use crate::wire::{self, Call, encode, read};

pub use corpus::corpus;

/// A fuzz target.
pub type Target = fn(&[u8]);

/// All fuzz targets by name.
pub const TARGETS: [(&str, Target); 2] = [("kafka", request), ("sasl", login)];

const USER: &str = "app";
const PASSWORD: &str = "correct horse";
/// The topic and the group that the user may read.
const OWN: &str = "own";
const TOPIC_ID: TopicId = TopicId([9; 16]);

static ACCESS: LazyLock<Arc<Access>> = LazyLock::new(|| {
    let rule = |topic: &str, group: &str, operation: Operation| AccessRule {
        user: USER.to_owned(),
        topic: topic.to_owned(),
        group: group.to_owned(),
        allow: vec![operation.into()],
    };
    let rules = vec![rule(OWN, "", Operation::Consume), rule("", OWN, Operation::Group)];
    access(vec![user_with(USER, PASSWORD, &[7; 16])], rules)
});

/// Reads a request without its length, and checks the permissions of a user who has few. The answers to refused parts must
/// fit the version of the request.
pub fn request(input: &[u8]) {
    is_request(input);
}

fn is_request(input: &[u8]) -> bool {
    let gate = Gate::new(&Host::real(), Arc::new(|| Arc::clone(&ACCESS)));
    let certificate = Some(Certificate::Client(USER.to_owned()));
    let mut client = Client::new(gate, &Peer { address: None, encrypted: true, certificate, facts: None });
    let Ok((call, mut body)) = client.parse(Bytes::copy_from_slice(input)) else { return false };
    let Ok(needs) = client.enter(&call) else { return false };
    let (client, body) = (&mut client, &mut body);
    macro_rules! any {
        ($($api:ident => $request:ident),* $(,)?) => {
            match call.api {
                ApiKey::Produce => match wire::produce(body, call.version) {
                    Ok(request) => screen::<_, m::ProduceResponse>(client, needs, &call, request),
                    Err(_) => false,
                },
                ApiKey::SaslHandshake => read::<m::SaslHandshakeRequest>(body, call.version).is_ok(),
                ApiKey::SaslAuthenticate => wire::bare::message(body, call.version).is_ok(),
                $(ApiKey::$api => match read::<m::$request>(body, call.version) {
                    Ok(request) => {
                        screen::<_, <m::$request as Request>::Response>(client, needs, &call, request)
                    }
                    Err(_) => false,
                },)*
                _ => false,
            }
        };
    }
    any! {
        Fetch => FetchRequest,
        ListOffsets => ListOffsetsRequest,
        Metadata => MetadataRequest,
        OffsetCommit => OffsetCommitRequest,
        OffsetFetch => OffsetFetchRequest,
        FindCoordinator => FindCoordinatorRequest,
        JoinGroup => JoinGroupRequest,
        Heartbeat => HeartbeatRequest,
        LeaveGroup => LeaveGroupRequest,
        SyncGroup => SyncGroupRequest,
        DescribeGroups => DescribeGroupsRequest,
        ListGroups => ListGroupsRequest,
        CreateTopics => CreateTopicsRequest,
        DeleteTopics => DeleteTopicsRequest,
        DeleteRecords => DeleteRecordsRequest,
        DescribeProducers => DescribeProducersRequest,
        WriteTxnMarkers => WriteTxnMarkersRequest,
        InitProducerId => InitProducerIdRequest,
        AddPartitionsToTxn => AddPartitionsToTxnRequest,
        AddOffsetsToTxn => AddOffsetsToTxnRequest,
        EndTxn => EndTxnRequest,
        TxnOffsetCommit => TxnOffsetCommitRequest,
        DescribeTransactions => DescribeTransactionsRequest,
        ListTransactions => ListTransactionsRequest,
        OffsetForLeaderEpoch => OffsetForLeaderEpochRequest,
        DescribeAcls => DescribeAclsRequest,
        CreateAcls => CreateAclsRequest,
        DeleteAcls => DeleteAclsRequest,
        DescribeUserScramCredentials => DescribeUserScramCredentialsRequest,
        AlterUserScramCredentials => AlterUserScramCredentialsRequest,
        DescribeConfigs => DescribeConfigsRequest,
        AlterConfigs => AlterConfigsRequest,
        AlterReplicaLogDirs => AlterReplicaLogDirsRequest,
        DescribeQuorum => DescribeQuorumRequest,
        DescribeLogDirs => DescribeLogDirsRequest,
        CreatePartitions => CreatePartitionsRequest,
        DeleteGroups => DeleteGroupsRequest,
        ElectLeaders => ElectLeadersRequest,
        IncrementalAlterConfigs => IncrementalAlterConfigsRequest,
        AlterPartitionReassignments => AlterPartitionReassignmentsRequest,
        ListPartitionReassignments => ListPartitionReassignmentsRequest,
        OffsetDelete => OffsetDeleteRequest,
        DescribeClientQuotas => DescribeClientQuotasRequest,
        AlterClientQuotas => AlterClientQuotasRequest,
        ConsumerGroupHeartbeat => ConsumerGroupHeartbeatRequest,
        ConsumerGroupDescribe => ConsumerGroupDescribeRequest,
        ListConfigResources => ListConfigResourcesRequest,
        DescribeTopicPartitions => DescribeTopicPartitionsRequest,
        ShareGroupHeartbeat => ShareGroupHeartbeatRequest,
        ShareGroupDescribe => ShareGroupDescribeRequest,
        ShareFetch => ShareFetchRequest,
        ShareAcknowledge => ShareAcknowledgeRequest,
        DescribeShareGroupOffsets => DescribeShareGroupOffsetsRequest,
        AlterShareGroupOffsets => AlterShareGroupOffsetsRequest,
        DeleteShareGroupOffsets => DeleteShareGroupOffsetsRequest,
    }
}

/// Checks permissions, and writes the answer that the refused parts would get.
fn screen<R: Guarded, A: Default + Into<ResponseKind>>(
    client: &mut Client,
    needs: Needs,
    call: &Call,
    mut request: R,
) -> bool {
    let view = || {
        let topic = TopicInfo { topic_id: TOPIC_ID.to_bytes(), name: OWN.to_owned(), ..TopicInfo::default() };
        let image = MetadataImage { topics: [(TOPIC_ID, topic)].into(), ..MetadataImage::empty() };
        View { image: Arc::new(image), me: SpuId(1), advertised: Default::default(), creates_topics: true }
    };
    let answer = match guard::screen(client, needs, call.version, view, &mut request) {
        Ok(None) => return true,
        Ok(Some(change)) => {
            let mut answer: ResponseKind = A::default().into();
            change(&mut answer);
            answer
        }
        Err(refused) => refused,
    };
    encode(call, &answer).expect("every version of a request has a form for refusals");
    true
}

/// Reads the messages of a login. First byte, modulo 2: 0 one message of PLAIN, 1 two messages of SCRAM-SHA-256 with a line
/// break between them. The whole input is also read as a message of OAUTHBEARER, and as mapping rules.
pub fn login(input: &[u8]) {
    is_login(input);
    let text = String::from_utf8_lossy(input);
    for message in [&*text, &format!("n,,\x01auth=Bearer {text}\x01\x01")] {
        if let Ok(offer) = crate::sasl::bearer::Offer::parse(message) {
            assert!(!offer.token.contains('\x01'), "a token ends before the next key");
        }
    }
    let short: String = text.chars().take(200).collect();
    if let Ok(rules) = plimsoll_host::gate::MappingRules::parse(&format!("RULE:{short}")) {
        rules.apply("CN=app,O=Example");
    }
}

/// Returns whether the user gets in.
fn is_login(input: &[u8]) -> bool {
    let Some((kind, rest)) = input.split_first() else { return false };
    let Ok(text) = std::str::from_utf8(rest) else { return false };
    if kind % 2 == 0 {
        return plain(text) == Ok((USER, PASSWORD));
    }
    let (first, last) = text.split_once('\n').unwrap_or((text, ""));
    let Ok((challenge, _)) = scram::challenge(&ACCESS, Mechanism::Sha256, first, "ours") else {
        return false;
    };
    match challenge.check(&ACCESS, last) {
        Ok((user, _)) => {
            assert_eq!(user.name, USER, "there is no other user");
            true
        }
        Err(_) => false,
    }
}
