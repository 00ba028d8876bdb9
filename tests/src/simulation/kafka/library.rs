//! The client libraries whose behaviour the simulation copies.

use kafka_protocol::messages::ApiKey;

/// A library of Kafka clients. The modules that use this type say where the two differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Library {
    /// Apache Kafka 4. Its transactions add their partitions implicitly, and each has a new epoch (KIP-890).
    Java,
    /// librdkafka 2. Its transactions add their partitions with a request, and keep their epoch.
    Librdkafka,
}

/// Each request with its version for Java and for librdkafka.
const VERSIONS: [(ApiKey, i16, i16); 16] = [
    (ApiKey::Metadata, 13, 12),
    (ApiKey::Produce, 12, 10),
    (ApiKey::Fetch, 17, 16),
    (ApiKey::FindCoordinator, 3, 2),
    (ApiKey::InitProducerId, 5, 4),
    (ApiKey::AddPartitionsToTxn, 3, 0),
    (ApiKey::AddOffsetsToTxn, 3, 0),
    (ApiKey::TxnOffsetCommit, 5, 3),
    (ApiKey::EndTxn, 5, 1),
    (ApiKey::JoinGroup, 9, 5),
    (ApiKey::SyncGroup, 5, 3),
    (ApiKey::Heartbeat, 4, 3),
    (ApiKey::LeaveGroup, 2, 1),
    (ApiKey::ConsumerGroupHeartbeat, 1, 1),
    (ApiKey::OffsetCommit, 9, 9),
    (ApiKey::OffsetFetch, 7, 7),
];

impl Library {
    /// The version in which the library sends the request with this key.
    pub(super) fn version(self, key: i16) -> i16 {
        let row = VERSIONS.into_iter().find(|(api, ..)| *api as i16 == key);
        let (_, of_java, of_librdkafka) = row.expect("the table has each request that the clients send");
        match self {
            Self::Java => of_java,
            Self::Librdkafka => of_librdkafka,
        }
    }
}
