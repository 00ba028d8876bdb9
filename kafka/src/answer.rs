//! Finds the part of the listener that answers a request.

use std::future::{Future, ready};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use kafka_protocol::messages::{ApiKey, ResponseKind};
use plimsoll_proto::quota::Direction;
use plimsoll_spu::runtime::Allowance;

use crate::access::{acls, credentials};
use crate::actor::acting_for;
use crate::admin::{cluster, configs, disks, moves, partitions, producers, quotas, topic_pages, topics};
use crate::broker::Broker;
use crate::client::Client;
use crate::groups::{consumers, coordinator, listing, members, offsets};
use crate::guard::{self, Change, View};
use crate::metadata;
use crate::queues;
use crate::records;
use crate::records::produce::Sender;
use crate::throttle;
use crate::topic_ids::add_names;
use crate::transactions;
use crate::wire::{self, Broken, Call, read};

/// The answer to a request.
pub(crate) struct Answer {
    /// `None` if the client expects no answer.
    pub(crate) response: Option<ResponseKind>,
}

impl<R: Into<ResponseKind>> From<R> for Answer {
    fn from(response: R) -> Self {
        Self { response: Some(response.into()) }
    }
}

/// A request that was begun. It goes on when it is polled.
pub(crate) struct Due(BoxFuture<'static, Result<Answer, Broken>>);

impl Due {
    /// An answer that needs no work.
    pub(crate) fn ready(response: impl Into<ResponseKind>) -> Self {
        let answer = Answer::from(response);
        Self::later(async move { answer })
    }

    /// An answer that comes later.
    pub(crate) fn later(answer: impl Future<Output = Answer> + Send + 'static) -> Self {
        // An async block around the future would double its size.
        Self::perhaps(answer.map(Ok))
    }

    /// An answer that comes later, or closes the connection.
    pub(crate) fn perhaps(answer: impl Future<Output = Result<Answer, Broken>> + Send + 'static) -> Self {
        Self(Box::pin(answer))
    }

    /// Changes the answer when it is there.
    fn then(self, change: Option<Change>) -> Self {
        let Some(change) = change else { return self };
        Self::perhaps(async move {
            let mut answer = self.await?;
            // A client that wants no answer learns of a refusal only by the end of the connection.
            let refused = || Broken::Unanswered("the user may not write to the topic".to_owned());
            change(answer.response.as_mut().ok_or_else(refused)?);
            Ok(answer)
        })
    }
}

impl Future for Due {
    type Output = Result<Answer, Broken>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.as_mut().poll(cx)
    }
}

/// Begins the part of a request that the client may do.
pub(crate) async fn begin(
    broker: &Arc<Broker>,
    client: &mut Client,
    call: &Call,
    mut body: Bytes,
) -> Result<Due, Broken> {
    client.seat.before_request(call.api).await;
    let needs = client.enter(call)?;
    let connection = client.connection;
    let (version, body, broker) = (call.version, &mut body, broker.clone());
    /// Reads the request now, and answers it when its turn comes.
    macro_rules! later {
        (|$broker:ident, $request:ident| $answer:expr) => {
            later!(@ read(body, version)?, |$broker, $request| $answer)
        };
        (with ids |$broker:ident, $request:ident| $answer:expr) => {
            later!(@ add_names(&broker.image(), read(body, version)?), |$broker, $request| $answer)
        };
        (@ $read:expr, |$broker:ident, $request:ident| $answer:expr) => {{
            let mut $request = $read;
            match guard::screen(client, needs, version, || View::of(&broker), &mut $request) {
                Err(refused) => Due::ready(refused),
                Ok(change) => Due::later(acting_for(client.actor(), async move {
                    let $broker = &*broker;
                    $answer.await.into()
                }))
                .then(change),
            }
        }};
    }
    Ok(match call.api {
        ApiKey::Produce => {
            let bytes = body.len();
            let mut request = add_names(&broker.image(), wire::produce(body, version)?);
            match guard::screen(client, needs, version, || View::of(&broker), &mut request) {
                Err(refused) => Due::ready(refused),
                Ok(change) => {
                    let debt =
                        client.throttle.produce(&broker, &client.permit.caller, &call.client, bytes).await;
                    let sender = Sender {
                        sequences: client.sequences.clone(),
                        name: client.name(&call.client),
                        seat: client.seat.clone(),
                    };
                    let begun = records::produce::begin(broker.clone(), sender, request, version);
                    throttle::tell(&broker, begun.await.then(change), debt)
                }
            }
        }
        ApiKey::Fetch => {
            let allowance =
                Allowance::of(&broker.node, Direction::Fetch, &client.permit.caller, &call.client);
            let (session, allowed) = client.fetch_session();
            later!(with ids |broker, request| throttle::fetch(broker, allowance, request, |request| {
                session.answer(broker, allowed, request, version)
            }))
        }
        ApiKey::ListOffsets => later!(|broker, request| records::ends::answer(broker, request, version)),
        ApiKey::DeleteRecords => later!(|broker, request| records::deletes::answer(broker, request)),
        ApiKey::DescribeProducers => later!(|broker, request| records::open::describe(broker, request)),
        ApiKey::WriteTxnMarkers => later!(|broker, request| records::open::abort(broker, request)),
        ApiKey::Metadata => {
            let sight = client.sight();
            later!(|broker, request| metadata::answer(broker, request, version, sight))
        }
        ApiKey::DescribeTopicPartitions => {
            let sight = client.sight();
            later!(|broker, request| ready(topic_pages::describe(broker, &sight, request)))
        }
        ApiKey::ListConfigResources => {
            let sight = client.sight();
            later!(|broker, request| ready(configs::list(&broker.image(), &sight, &request, version)))
        }
        ApiKey::ApiVersions => Due::ready(cluster::versions(&broker, body, version)?),
        ApiKey::SaslHandshake => {
            let request = read(body, version)?;
            Due::ready(client.handshake(&broker, &request, version)?)
        }
        ApiKey::SaslAuthenticate => {
            let message = wire::bare::message(body, version)?;
            Due::later(ready(client.authenticate(&broker, &message).await))
        }
        ApiKey::DescribeAcls => {
            let scope = client.scope();
            later!(|broker, request| ready(acls::describe(&broker.image().access, &scope, &request)))
        }
        ApiKey::CreateAcls => {
            let permit = client.permit.clone();
            later!(|broker, request| acls::create(broker, &permit, request))
        }
        ApiKey::DeleteAcls => {
            let permit = client.permit.clone();
            later!(|broker, request| acls::delete(broker, &permit, request))
        }
        ApiKey::DescribeUserScramCredentials => {
            later!(|broker, request| ready(credentials::describe(&broker.image().access, &request)))
        }
        ApiKey::AlterUserScramCredentials => {
            let permit = client.permit.clone();
            later!(|broker, request| credentials::alter(broker, &permit, request))
        }
        ApiKey::FindCoordinator => later!(|broker, request| coordinator::answer(broker, request, version)),
        ApiKey::JoinGroup => {
            let caller = members::Caller { client: call.client.clone(), host: client.address.clone() };
            later!(|broker, request| members::join(broker, caller, request, version))
        }
        ApiKey::ConsumerGroupHeartbeat => {
            let caller = members::Caller { client: call.client.clone(), host: client.address.clone() };
            let scope = client.scope();
            later!(|broker, request| consumers::heartbeat(broker, caller, scope, request, version))
        }
        ApiKey::ConsumerGroupDescribe => {
            let scope = client.scope();
            later!(|broker, request| listing::describe_consumers(broker, &scope, request))
        }
        ApiKey::ShareGroupHeartbeat => {
            let caller = members::Caller { client: call.client.clone(), host: client.address.clone() };
            later!(|broker, request| queues::members::heartbeat(broker, caller, request))
        }
        ApiKey::ShareGroupDescribe => {
            let scope = client.scope();
            later!(|broker, request| queues::members::describe(broker, &scope, request))
        }
        ApiKey::ShareFetch => {
            let allowance =
                Allowance::of(&broker.node, Direction::Fetch, &client.permit.caller, &call.client);
            let sight = client.sight();
            later!(|broker, request| queues::records::fetch(broker, &sight, connection, allowance, request))
        }
        ApiKey::ShareAcknowledge => {
            let sight = client.sight();
            later!(|broker, request| queues::records::acknowledge(broker, &sight, request, version))
        }
        ApiKey::DescribeShareGroupOffsets => {
            let sight = client.sight();
            later!(|broker, request| queues::offsets::describe(broker, &sight, request, version))
        }
        ApiKey::AlterShareGroupOffsets => {
            let sight = client.sight();
            later!(|broker, request| queues::offsets::alter(broker, &sight, request))
        }
        ApiKey::DeleteShareGroupOffsets => {
            let sight = client.sight();
            later!(|broker, request| queues::offsets::delete(broker, &sight, request))
        }
        ApiKey::SyncGroup => later!(|broker, request| members::sync(broker, request, version)),
        ApiKey::Heartbeat => later!(|broker, request| members::heartbeat(broker, request)),
        ApiKey::LeaveGroup => later!(|broker, request| members::leave(broker, request, version)),
        ApiKey::OffsetCommit => later!(with ids |broker, request| offsets::commit(broker, request, version)),
        ApiKey::OffsetFetch => later!(with ids |broker, request| offsets::fetch(broker, request, version)),
        ApiKey::OffsetDelete => later!(|broker, request| offsets::delete(broker, request)),
        ApiKey::ListGroups => later!(|broker, request| listing::list(broker, request, version)),
        ApiKey::DescribeGroups => {
            let scope = client.scope();
            later!(|broker, request| listing::describe(broker, &scope, request, version))
        }
        ApiKey::DeleteGroups => later!(|broker, request| listing::delete(broker, request)),
        ApiKey::CreateTopics => later!(|broker, request| topics::create(broker, request, version)),
        ApiKey::DeleteTopics => later!(|broker, request| topics::delete(broker, request, version)),
        ApiKey::CreatePartitions => later!(|broker, request| partitions::create(broker, request)),
        ApiKey::DescribeConfigs => {
            let sight = client.sight();
            later!(|broker, request| configs::describe(broker, &sight, request, version))
        }
        ApiKey::AlterConfigs => {
            let sight = client.sight();
            later!(|broker, request| configs::alter(broker, &sight, request))
        }
        ApiKey::IncrementalAlterConfigs => {
            let sight = client.sight();
            later!(|broker, request| configs::alter_some(broker, &sight, request))
        }
        ApiKey::DescribeCluster => {
            Due::ready(cluster::describe(&broker, &read(body, version)?, &client.sight()))
        }
        ApiKey::DescribeQuorum => later!(|broker, request| cluster::quorum(broker, request, version)),
        ApiKey::DescribeLogDirs => later!(|broker, request| disks::describe(broker, request, version)),
        ApiKey::AlterReplicaLogDirs => later!(|broker, request| disks::alter(broker, request)),
        ApiKey::ElectLeaders => later!(|broker, request| moves::elect(broker, request)),
        ApiKey::AlterPartitionReassignments => later!(|broker, request| moves::alter(broker, request)),
        ApiKey::ListPartitionReassignments => {
            later!(|broker, request| ready(moves::list(&broker.image(), &request)))
        }
        ApiKey::InitProducerId => later!(|broker, request| producers::init(broker, request, version)),
        ApiKey::AddPartitionsToTxn => {
            later!(|broker, request| transactions::producer::add_partitions(
                broker, request, version, connection
            ))
        }
        ApiKey::AddOffsetsToTxn => {
            later!(|broker, request| transactions::producer::add_offsets(
                broker, request, version, connection
            ))
        }
        ApiKey::EndTxn => {
            later!(|broker, request| transactions::producer::end(broker, request, version, connection))
        }
        ApiKey::TxnOffsetCommit => {
            later!(with ids |broker, request| transactions::offsets::commit(broker, request, version))
        }
        ApiKey::DescribeTransactions => {
            later!(|broker, request| transactions::listing::describe(broker, request))
        }
        ApiKey::ListTransactions => later!(|broker, request| transactions::listing::list(broker, request)),
        ApiKey::DescribeClientQuotas => {
            later!(|broker, request| ready(quotas::describe(&broker.image(), &request)))
        }
        ApiKey::AlterClientQuotas => later!(|broker, request| quotas::alter(broker, request)),
        ApiKey::OffsetForLeaderEpoch => later!(|broker, request| records::epochs::answer(broker, request)),
        other => return Err(Broken::NotOffered { api: other as i16, version }),
    })
}
