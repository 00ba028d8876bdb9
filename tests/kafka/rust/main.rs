//! The Rust client `confluent-kafka` behind lines of JSON: one command a line on standard input, one answer a line on
//! standard output. `with_rust.py` starts this program.

mod admin;

use std::collections::HashMap;
use std::error::Error;
use std::io::{BufRead as _, Write as _};
use std::time::{Duration, Instant};

use confluent_kafka::common::TopicPartition;
use confluent_kafka::common::header::{Header as _, Headers as _, RecordHeader, RecordHeaders};
use confluent_kafka::common::serialization::{ByteArrayDeserializer, ByteArraySerializer};
use confluent_kafka::consumer::{Consumer as _, ConsumerConfig, ConsumerRecord, KafkaConsumer};
use confluent_kafka::producer::{
    KafkaProducer, Producer, ProducerConfig, ProducerRecord, ProducerRecordOptionsBuilder,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

type Outcome<T> = Result<T, Box<dyn Error>>;
type Reader = KafkaConsumer<Vec<u8>, Vec<u8>>;

const WAIT: Duration = Duration::from_secs(60);
/// Time in which a consumer at the end of a partition must receive nothing.
const QUIET: Duration = Duration::from_secs(2);

#[derive(Serialize, Deserialize)]
struct Record {
    value: Option<Vec<u8>>,
    key: Option<Vec<u8>>,
    headers: Vec<(String, Option<Vec<u8>>)>,
    timestamp_ms: Option<i64>,
}

#[derive(Deserialize)]
#[serde(tag = "do", rename_all = "snake_case")]
enum Command {
    Produce {
        topic: String,
        records: Vec<Record>,
        settings: HashMap<String, String>,
    },
    /// Reads partition 0 from an offset, or from a time.
    Read {
        topic: String,
        count: usize,
        start: Start,
    },
    /// Prints the values of these topics, and never answers.
    Print {
        topics: Vec<String>,
        settings: HashMap<String, String>,
    },
    Join {
        topic: String,
        group: String,
    },
    Poll {
        ms: u64,
    },
    Commit,
    Admin(admin::Command),
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Start {
    Earliest,
    Latest,
    TimeMs(i64),
}

#[tokio::main]
async fn main() -> Outcome<()> {
    let servers = std::env::args().nth(1).ok_or("usage: kafka-client SERVERS")?;
    let mut member = None;
    for line in std::io::stdin().lock().lines() {
        let answer = match serde_json::from_str(&line?) {
            Ok(command) => run(&servers, &mut member, command).await,
            Err(error) => Err(error.into()),
        };
        let answer = answer.unwrap_or_else(|error| json!({ "error": told(&*error) }));
        println!("{answer}");
        std::io::stdout().flush()?;
    }
    if let Some(mut member) = member {
        member.close().await?;
    }
    Ok(())
}

/// The message of an error with those of its causes.
fn told(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        text = format!("{text}: {next}");
        cause = next.source();
    }
    text
}

async fn run(servers: &str, member: &mut Option<Reader>, command: Command) -> Outcome<Value> {
    match command {
        Command::Produce { topic, records, settings } => produce(servers, &topic, records, settings).await,
        Command::Read { topic, count, start } => read(servers, topic, count, start).await,
        Command::Print { topics, settings } => {
            let settings: Vec<_> = settings.iter().map(|(name, value)| (&**name, &**value)).collect();
            let mut consumer = consumer(servers, &settings)?;
            consumer.assign(topics.into_iter().map(|topic| TopicPartition::new(topic, 0)).collect()).await?;
            loop {
                for record in consumer.poll(Duration::from_millis(500)).await?.into_iter().map(record_of) {
                    println!("{}", String::from_utf8_lossy(&record.value.unwrap_or_default()));
                }
            }
        }
        Command::Join { topic, group } => {
            let mut consumer = consumer(servers, &[("group.id", &group)])?;
            consumer.subscribe_with_topics(vec![topic]).await?;
            *member = Some(consumer);
            Ok(Value::Null)
        }
        Command::Poll { ms } => {
            let member = member.as_mut().ok_or("no member")?;
            let found = member.poll(Duration::from_millis(ms)).await?;
            let records: Vec<Record> = found.into_iter().map(record_of).collect();
            let assigned: Vec<i32> = member.assignment().iter().map(TopicPartition::partition).collect();
            Ok(json!({ "records": records, "assigned": assigned }))
        }
        Command::Commit => {
            member.as_mut().ok_or("no member")?.commit_sync().await?;
            Ok(Value::Null)
        }
        Command::Admin(command) => admin::run(servers, command).await,
    }
}

fn settings_of(servers: &str, others: &[(&str, &str)]) -> HashMap<String, String> {
    let all = [("bootstrap.servers", servers)].into_iter().chain(others.iter().copied());
    all.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

async fn produce(
    servers: &str,
    topic: &str,
    records: Vec<Record>,
    settings: HashMap<String, String>,
) -> Outcome<Value> {
    let mut all = settings_of(servers, &[("linger.ms", "5")]);
    all.extend(settings);
    let serializers = (ByteArraySerializer::new(), ByteArraySerializer::new());
    let producer: KafkaProducer<Vec<u8>, Vec<u8>> =
        KafkaProducer::new(ProducerConfig::new(&all)?, serializers.0, serializers.1)?;
    let mut sent = Vec::new();
    for record in records {
        let headers = record.headers.into_iter().map(|(name, value)| RecordHeader::new(name, value));
        let options = ProducerRecordOptionsBuilder::new()
            .set_topic(topic.to_owned())
            .set_partition(Some(0))
            .set_timestamp(record.timestamp_ms)
            .set_key(record.key)
            .set_value(record.value)
            .set_headers(Some(RecordHeaders::with_header_iter(headers)))
            .build()?;
        sent.push(Producer::send(&producer, ProducerRecord::with_options(options)?).await?);
    }
    for one in sent {
        one.get_with_timeout(WAIT).await?;
    }
    Producer::close(&producer).await?;
    Ok(Value::Null)
}

fn consumer(servers: &str, settings: &[(&str, &str)]) -> Outcome<Reader> {
    let mut all = settings_of(servers, settings);
    // The client has only the new protocol, and wants to be told so.
    let always =
        [("group.protocol", "consumer"), ("auto.offset.reset", "earliest"), ("enable.auto.commit", "false")];
    all.extend(settings_of(servers, &always));
    let deserializers = (ByteArrayDeserializer::new(), ByteArrayDeserializer::new());
    Ok(KafkaConsumer::new(ConsumerConfig::new(&all)?, deserializers.0, deserializers.1)?)
}

async fn read(servers: &str, topic: String, count: usize, start: Start) -> Outcome<Value> {
    let mut consumer = consumer(servers, &[])?;
    let partition = TopicPartition::new(topic, 0);
    consumer.assign(vec![partition.clone()]).await?;
    match start {
        Start::Earliest => consumer.seek_to_beginning(&[partition]).await?,
        Start::Latest => consumer.seek_to_end(&[partition]).await?,
        Start::TimeMs(time) => {
            let found = consumer.offsets_for_times(HashMap::from([(partition.clone(), time)])).await?;
            let at = found.get(&partition).and_then(Option::as_ref).ok_or("no record is that new")?;
            consumer.seek_with_offset(partition, at.offset()).await?;
        }
    }
    let ends = Instant::now() + if count == 0 { QUIET } else { WAIT };
    let mut records: Vec<Record> = Vec::new();
    while Instant::now() < ends && (count == 0 || records.len() < count) {
        records.extend(consumer.poll(Duration::from_millis(500)).await?.into_iter().map(record_of));
    }
    consumer.close().await?;
    Ok(json!({ "records": records }))
}

fn record_of(record: ConsumerRecord<Vec<u8>, Vec<u8>>) -> Record {
    let headers = record.headers().iter();
    Record {
        value: record.value().cloned(),
        key: record.key().cloned(),
        headers: headers
            .map(|header| (header.key().to_owned(), header.value().map(<[u8]>::to_vec)))
            .collect(),
        timestamp_ms: Some(record.timestamp()),
    }
}
