//! The connection to the coordinator of a group or of a transactional id.

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::FindCoordinatorRequest;
use kafka_protocol::protocol::{Request, StrBytes};

use super::client::{BACKOFF, KafkaClient};
use super::connection::{Connection, REQUEST_MAX};

/// After these codes, both libraries look for the coordinator again.
const ELSEWHERE: [Code; 3] = [Code::NotCoordinator, Code::CoordinatorNotAvailable, Code::RequestTimedOut];
/// After these, they repeat the request there.
const LATER: [Code; 4] = [
    Code::CoordinatorLoadInProgress,
    Code::ConcurrentTransactions,
    Code::UnstableOffsetCommit,
    Code::UnknownTopicOrPartition,
];

/// An answer, and its error.
pub(super) type Answered<R> = (<R as Request>::Response, Option<Code>);

/// All requests go over one connection, as in both libraries.
pub(super) struct Coordinator<'a> {
    client: &'a KafkaClient,
    search: FindCoordinatorRequest,
    connection: Option<Connection>,
}

impl<'a> Coordinator<'a> {
    pub(super) fn of_group(client: &'a KafkaClient, group: &'static str) -> Self {
        Self { client, search: FindCoordinatorRequest::default().with_key(group.into()), connection: None }
    }

    pub(super) fn of_transactions(client: &'a KafkaClient, id: StrBytes) -> Self {
        Self {
            client,
            search: FindCoordinatorRequest::default().with_key(id).with_key_type(1),
            connection: None,
        }
    }

    /// Makes one attempt. `None`, after a pause, if the request should be repeated. It may have taken effect then.
    pub(super) async fn call<R: Request>(
        &mut self,
        request: &R,
        code_of: fn(&R::Response) -> i16,
    ) -> Option<Answered<R>> {
        let answered = Box::pin(self.attempt(request, code_of)).await;
        if answered.is_none() {
            self.client.host.clock.sleep(BACKOFF).await;
        }
        answered
    }

    /// Repeats the request until it has a final answer.
    pub(super) async fn insist<R: Request>(
        &mut self,
        request: &R,
        code_of: fn(&R::Response) -> i16,
    ) -> Answered<R> {
        loop {
            if let Some(answered) = self.call(request, code_of).await {
                return answered;
            }
        }
    }

    async fn attempt<R: Request>(
        &mut self,
        request: &R,
        code_of: fn(&R::Response) -> i16,
    ) -> Option<Answered<R>> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.find().await?,
        };
        let answer = connection.call(&self.client.host, request, REQUEST_MAX).await?;
        let code = Code::try_from_code(code_of(&answer));
        if code.is_some_and(|code| ELSEWHERE.contains(&code)) {
            return None;
        }
        self.connection = Some(connection);
        code.is_none_or(|code| !LATER.contains(&code)).then_some((answer, code))
    }

    async fn find(&self) -> Option<Connection> {
        let mut any = self.client.connect_to_any(false).await?;
        let found = any.call(&self.client.host, &self.search, REQUEST_MAX / 2).await?;
        match Code::try_from_code(found.error_code) {
            None => self.client.connect(&format!("{}:{}", found.host, found.port)).await,
            Some(code) if code.is_retriable() => None,
            Some(code) => {
                let why = format!("the search for the coordinator of {} ends with {code}", self.search.key);
                self.client.told.borrow_mut().broken(self.client.host.clock.now(), why);
                None
            }
        }
    }
}

/// The first error among the codes of partitions, or 0.
pub(super) fn first_error(codes: impl IntoIterator<Item = i16>) -> i16 {
    codes.into_iter().find(|code| *code != 0).unwrap_or(0)
}
