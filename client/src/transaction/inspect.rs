//! Calls of operators about transactions.

use std::collections::BTreeMap;

use plimsoll_proto::v1;

use super::{TransactionError, call};
use crate::client::Client;
use crate::connections::Connections;
use crate::group::calls;

/// The transactions of all producers. Created by [`Client::transactions`].
///
/// ```no_run
/// # async fn example(client: plimsoll_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// for transaction in client.transactions().list().await? {
///     println!("{}: {:?}", transaction.transactional_id, transaction.state());
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Transactions {
    client: Client,
    listed: calls::Coordinators,
}

impl Transactions {
    pub(super) fn new(client: Client) -> Self {
        Self { client, listed: calls::Coordinators::All }
    }

    /// Makes the lists leave out the transactions whose coordinators are down.
    #[doc(hidden)]
    pub fn served(self) -> Self {
        Self { listed: calls::Coordinators::Live, ..self }
    }

    /// Returns the latest transaction of each id that the caller may describe, sorted by id.
    ///
    /// # Errors
    /// `Repeat` when a coordinator does not answer, because the list would be incomplete.
    pub async fn list(&self) -> Result<Vec<v1::TransactionInfo>, TransactionError> {
        self.ask_all(false).await
    }

    /// As [`Transactions::list`], without the transactions that have ended.
    ///
    /// # Errors
    /// As [`Transactions::list`].
    pub async fn list_open(&self) -> Result<Vec<v1::TransactionInfo>, TransactionError> {
        self.ask_all(true).await
    }

    async fn ask_all(&self, only_open: bool) -> Result<Vec<v1::TransactionInfo>, TransactionError> {
        let asked =
            calls::call_all(&self.client, self.listed, Connections::transaction, |mut service| async move {
                let answer =
                    service.list_transactions(v1::ListTransactionsRequest { only_open }).await?.into_inner();
                Ok((answer.transactions, answer.partitions))
            });
        let found = asked.await.map_err(TransactionError::of_call)?;
        let by_id: BTreeMap<_, _> =
            found.into_iter().map(|info| (info.transactional_id.clone(), info)).collect();
        Ok(by_id.into_values().collect())
    }

    /// Returns the latest transaction of an id.
    ///
    /// # Errors
    /// `Fatal` with `UNKNOWN_TRANSACTIONAL_ID` when no producer has used the id.
    pub async fn describe(&self, id: &str) -> Result<v1::TransactionInfo, TransactionError> {
        let request = v1::DescribeTransactionRequest { transactional_id: id.to_owned() };
        let asked = call(&self.client, id, request, |mut service, request| async move {
            service.describe_transaction(request).await
        });
        asked.await.map_err(TransactionError::of_call)
    }

    /// Aborts the open transaction of an id, and fences its producer. Returns false if none is open.
    ///
    /// # Errors
    /// As [`Transactions::describe`].
    pub async fn abort(&self, id: &str) -> Result<bool, TransactionError> {
        let request = v1::AbortTransactionRequest { transactional_id: id.to_owned() };
        let asked = call(&self.client, id, request, |mut service, request| async move {
            service.abort_transaction(request).await
        });
        Ok(asked.await.map_err(TransactionError::of_call)?.aborted)
    }
}
