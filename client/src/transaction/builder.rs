//! Settings of a transactional producer, and its start.

use std::time::Duration;

use plimsoll_proto::batch::Compression;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1;

use super::{TransactionError, TransactionalProducer, call};
use crate::client::Client;
use crate::producer::{Producer, SharedTransaction};

/// Settings of a [`TransactionalProducer`]. Created by [`Client::transactional_producer`].
///
/// ```no_run
/// use std::time::Duration;
///
/// # async fn example(client: plimsoll_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// let producer = client.transactional_producer("billing-1").timeout(Duration::from_secs(10)).build().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "nothing happens before build()"]
pub struct TransactionalProducerBuilder {
    pub(super) client: Client,
    pub(super) id: String,
    timeout: Duration,
    compression: Compression,
}

impl TransactionalProducerBuilder {
    pub(super) fn new(client: Client, id: String) -> Self {
        Self { client, id, timeout: Duration::from_secs(60), compression: Compression::None }
    }

    /// Sets the time after which the cluster aborts an open transaction. If the program dies, readers of committed records
    /// wait this long, or until it starts again. Default 60 s, at most 24 h.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sets the compression of batches. Default none.
    pub fn compression(mut self, compression: Compression) -> Self {
        self.compression = compression;
        self
    }

    /// Takes the id. This aborts the open transaction of an earlier producer with the same id, and fences that producer.
    ///
    /// # Errors
    /// `Repeat`: no coordinator answered. `Fatal`: the id or the time-out is invalid, or a permission is missing.
    pub async fn build(self) -> Result<TransactionalProducer, TransactionError> {
        let producer = self.take_id(None).await?;
        TransactionalProducer::new(self, producer)
    }

    /// With `current`, it fails if another producer has the id.
    pub(super) async fn take_id(
        &self,
        current: Option<v1::TransactionProducer>,
    ) -> Result<Option<v1::TransactionProducer>, TransactionError> {
        let request = v1::InitTransactionsRequest {
            transactional_id: self.id.clone(),
            timeout_ms: saturate::<u32>(self.timeout.as_millis()),
            current,
        };
        let taken = call(&self.client, &self.id, request, |mut service, request| async move {
            service.init_transactions(request).await
        });
        Ok(taken.await.map_err(TransactionError::of_call)?.producer)
    }

    /// Starts the producer of one topic. A record that takes longer than the transaction is of no use.
    pub(super) async fn producer(
        &self,
        topic: &str,
        transaction: SharedTransaction,
    ) -> Result<Producer, TransactionError> {
        let settings = self.client.producer(topic).compression(self.compression).deadline(self.timeout);
        settings
            .in_transaction(transaction)
            .build()
            .await
            .map_err(|error| TransactionError::of_record(&error))
    }
}
