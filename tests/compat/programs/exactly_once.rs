//! Reads a topic, turns each record into capitals, and writes it to another topic exactly once. Kill the program and start it
//! again, or start several with different ids: no record is missing or doubled.
//!
//! ```sh
//! plimsoll topic create flights && plimsoll topic create capitals
//! cargo run -p plimsoll-client --example exactly_once -- capitals-1 flights capitals 127.0.0.1:7001
//! plimsoll consume capitals --read-committed
//! ```

use std::error::Error;

use futures::FutureExt as _;
use plimsoll_client::{
    Client, GroupConsumer, GroupRecord, Record, TransactionError, TransactionErrorKind, TransactionalProducer,
};

/// Most records in one transaction.
const RECORDS_MAX: usize = 100;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [id, from, to, controllers @ ..] = &arguments[..] else {
        return Err("usage: exactly_once ID FROM TO CONTROLLER...".into());
    };
    run(controllers.to_vec(), id, from, to, usize::MAX).await
}

/// Copies records until `count` are committed.
pub(crate) async fn run(
    controllers: Vec<String>,
    id: &str,
    from: &str,
    to: &str,
    mut count: usize,
) -> Result<(), Box<dyn Error>> {
    let client = Client::builder().controllers(controllers).build().await?;
    // This aborts the transaction that an earlier run with this id has left open.
    let mut producer = client.transactional_producer(id).build().await?;
    // Only the transactions commit the offsets of this member.
    let mut member =
        client.group("capitals").topics([from]).auto_commit(None).read_committed().build().await?;
    while count > 0 {
        // Wait for one record, and take those that are there already.
        let mut records = vec![member.next().await.ok_or("the member has ended")??];
        while records.len() < RECORDS_MAX.min(count)
            && let Some(Some(record)) = member.next().now_or_never()
        {
            records.push(record?);
        }
        match copy(&records, to, &mut producer, &mut member).await {
            Ok(()) => count -= records.len(),
            // A disk was full for too long, or a partition has gone to another member. The group reads the records again.
            Err(error) if error.kind() == TransactionErrorKind::Abort && error.is_retryable() => {
                eprintln!("aborted: {error}");
                producer.abort_with(&mut member).await?;
            }
            // It is always safe to end here. The next run continues behind the last commit.
            Err(error) => return Err(error.into()),
        }
    }
    Ok(member.close().await?)
}

/// Writes the outputs and commits the inputs in one transaction.
async fn copy(
    records: &[GroupRecord],
    to: &str,
    producer: &mut TransactionalProducer,
    member: &mut GroupConsumer,
) -> Result<(), TransactionError> {
    for GroupRecord { record, .. } in records {
        let capitals = record.value.as_deref().unwrap_or_default().to_ascii_uppercase();
        producer.send(to, Record::new(capitals)).await?;
    }
    producer.commit_with(member).await
}
