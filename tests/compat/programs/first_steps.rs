//! Creates a topic, writes three records and reads them back.
//!
//! ```sh
//! plimsoll cluster start --local
//! cargo run -p plimsoll-client --example first_steps
//! ```

use std::error::Error;
use std::time::Duration;

use plimsoll_client::{Client, Reason, Record, StartAt, TopicSettings};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let read = run(vec!["127.0.0.1:7001".to_owned()]).await?;
    println!("{read} records");
    Ok(())
}

pub(crate) async fn run(controllers: Vec<String>) -> Result<usize, Box<dyn Error>> {
    let client = Client::builder().controllers(controllers).build().await?;

    // As many replicas as there are storage nodes, at most 3, unless `replicas` says otherwise.
    let week = Duration::from_secs(7 * 24 * 3600);
    let config = TopicSettings::new().partitions(3).retention(Some(week)).build();
    match client.admin().create_topic("greetings", config).await {
        Ok(_) => {}
        // Created by an earlier run.
        Err(error) if error.reason() == Some(Reason::TopicExists) => {}
        Err(error) => return Err(error.into()),
    }

    let producer = client.producer("greetings").build().await?;
    for name in ["Ada", "Edsger", "Grace"] {
        let delivery = producer.send(Record::new(format!("hello {name}")).key(name)).await?;
        let delivered = delivery.await?;
        println!("{name} is in partition {}", delivered.partition);
    }
    producer.close().await;

    let mut consumer = client.consumer("greetings").start(StartAt::Earliest).until_end().build().await?;
    let mut read = 0;
    while let Some(record) = consumer.next().await {
        let value = record?.value.unwrap_or_default();
        println!("{}", String::from_utf8_lossy(&value));
        read += 1;
    }
    Ok(read)
}
