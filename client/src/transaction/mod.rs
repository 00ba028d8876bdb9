//! Transactions: records in several partitions, and the offsets of a group, that all count or none.

mod builder;
mod error;
mod inspect;
mod producer;

use std::future::Future;

use tonic::{Response, Status};

pub use self::builder::TransactionalProducerBuilder;
pub use self::error::{TransactionError, TransactionErrorKind};
pub use self::inspect::Transactions;
pub use self::producer::TransactionalProducer;
use crate::client::Client;
use crate::connections::Connections;
use crate::group::{GroupError, calls};
use crate::services::TransactionService;

impl Client {
    /// Returns the settings of a producer that writes in transactions. Choose an id that stays the same when the program
    /// starts again, and that no other running program uses.
    pub fn transactional_producer(&self, id: impl Into<String>) -> TransactionalProducerBuilder {
        TransactionalProducerBuilder::new(self.clone(), id.into())
    }

    /// Returns the calls with which operators list, describe and abort transactions.
    pub fn transactions(&self) -> Transactions {
        Transactions::new(self.clone())
    }
}

/// Sends a request to the coordinator of a transactional id or a group, and repeats it as a call about a group.
pub(crate) async fn call<R, T, A>(
    client: &Client,
    name: &str,
    request: R,
    ask: impl Fn(TransactionService, R) -> A,
) -> Result<T, GroupError>
where
    R: Clone,
    A: Future<Output = Result<Response<T>, Status>>,
{
    calls::call_service(client, name, Connections::transaction, move |service| ask(service, request.clone()))
        .await
}
