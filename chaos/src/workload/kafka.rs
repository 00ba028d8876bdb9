//! Kafka clients as producers. Each one is a separate process that prints a line for every record.

use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Context as _;
use plimsoll_client::Client;
use plimsoll_history::{Answer, Event, Payload, Promise};
use plimsoll_host::Host;
use plimsoll_host::process::Certificates;
use plimsoll_proto::ids::Offset;
use plimsoll_proto::locks::IgnorePoison as _;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, ChildStdout, Command};

use super::{Ack, Evidence, Load, LoadSpec, State, value_of};
use crate::rig::Missing;

/// The program of these processes. Its first lines describe the output.
const WRITER: &str = include_str!("../../../tests/kafka/writer.py");
/// Variable with the path of a Python that has both libraries.
const PYTHON: &str = "PLIMSOLL_KAFKA_PYTHON";

/// A library that speaks Kafka's protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Library {
    /// The C library that many other clients use.
    Librdkafka,
    /// The library in pure Python.
    KafkaPython,
}

impl Library {
    fn name(self) -> &'static str {
        match self {
            Self::Librdkafka => "librdkafka",
            Self::KafkaPython => "kafka-python",
        }
    }
}

/// A line of the output.
#[derive(Debug, PartialEq, Eq)]
enum Told<'a> {
    Sent { partition: u32, number: u64 },
    Acked { partition: u32, number: u64, offset: Offset },
    Failed { partition: u32, number: u64, why: &'a str },
}

impl<'a> Told<'a> {
    fn read(line: &'a str) -> Option<Self> {
        let mut words = line.splitn(4, ' ');
        let (what, partition, number) = (words.next()?, words.next()?, words.next()?);
        let (partition, number) = (partition.parse().ok()?, number.parse().ok()?);
        match what {
            "sent" => Some(Self::Sent { partition, number }),
            "acked" => {
                let offset = Offset::new(words.next()?.parse().ok()?).ok()?;
                Some(Self::Acked { partition, number, offset })
            }
            "failed" => Some(Self::Failed { partition, number, why: words.next().unwrap_or_default() }),
            _ => None,
        }
    }
}

impl Load {
    /// Starts an idempotent Kafka client with `acks=all` and the settings in `spec`. An encrypted cluster needs
    /// certificates. No other producer may
    /// write to its partitions, because the order of their events would be unknown. The library logs its connections to `log`.
    ///
    /// # Errors
    /// [`Missing`] if there is no Python with the libraries. An error if the topic or the program does not
    /// exist.
    pub fn kafka(
        host: &Host,
        client: &Client,
        evidence: &Arc<Evidence>,
        spec: LoadSpec,
        library: Library,
        certificates: Option<&Certificates>,
        log: std::fs::File,
    ) -> anyhow::Result<Self> {
        let python = python()?;
        let topic_id = client.topic_id(&spec.topic).context("a topic that a Kafka client writes to")?;
        let partitions: Vec<String> = spec.partitions.iter().map(u32::to_string).collect();
        let numbers = [spec.id, spec.rate_per_s.into(), u64::try_from(spec.record_bytes)?];
        let mut process = Command::new(python)
            .args(["-c", WRITER, library.name(), &servers(client), &spec.topic, &partitions.join(",")])
            .args(numbers.map(|number| number.to_string()))
            .envs(certificates.into_iter().flat_map(Certificates::variables))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("start {}", library.name()))?;
        let output = process.stdout.take().context("the output of a process that was started with a pipe")?;
        let state = Arc::new(State::new(host, &spec, topic_id, evidence));
        let task = host.tasks.spawn("kafka-load", Arc::clone(&state).listen(spec.clone(), process, output));
        Ok(Self { spec, state, _tasks: vec![task] })
    }
}

/// The Python that has the Kafka clients.
pub(crate) fn python() -> anyhow::Result<std::ffi::OsString> {
    let missing =
        || Missing::because(format!("{PYTHON} names no Python with Kafka clients; scripts/chaos makes one"));
    std::env::var_os(PYTHON).ok_or_else(missing)
}

/// Returns the command of `tests/kafka/reader.py`, without its topic and its number of records.
///
/// # Errors
/// [`Missing`] if there is no Python with the libraries.
pub fn kafka_reader(client: &Client, certificates: Option<&Certificates>) -> anyhow::Result<Command> {
    let mut command = Command::new(python()?);
    command.args(["-c", include_str!("../../../tests/kafka/reader.py"), &servers(client)]);
    command.envs(certificates.into_iter().flat_map(Certificates::variables)).kill_on_drop(true);
    Ok(command)
}

/// Addresses of all nodes for Kafka clients.
pub(crate) fn servers(client: &Client) -> String {
    let image = client.metadata();
    let addresses = image.spus.values().map(|info| info.kafka_address.as_str());
    addresses.collect::<Vec<_>>().join(",")
}

impl State {
    /// Reads the output of a process until it ends.
    async fn listen(self: Arc<Self>, spec: LoadSpec, mut process: Child, output: ChildStdout) {
        const LOOK_UP: Duration = Duration::from_millis(50);
        let mut lines = BufReader::new(output).lines();
        loop {
            match self.host.clock.timeout(LOOK_UP, lines.next_line()).await {
                Err(_) => {}
                Ok(Ok(Some(line))) => self.take(&spec, &line),
                Ok(Ok(None) | Err(_)) => break,
            }
            if self.stop.load(Ordering::Acquire) {
                // This tells the process to send no more records, wait for answers and end.
                drop(process.stdin.take());
            }
        }
        match process.wait().await {
            Ok(status) if status.success() => {}
            ended => self.failed(&format!("the Kafka client ended with {ended:?}")),
        }
        self.finished.store(true, Ordering::Release);
    }

    fn take(&self, spec: &LoadSpec, line: &str) {
        let payload_of = |number| Payload::of(None, Some(&value_of(spec.id, number, spec.record_bytes)));
        let answered = |partition, number, answer| {
            let (partition, payload) = (self.partition(partition), payload_of(number));
            self.evidence.record(Event::Answered { partition, payload, answer });
        };
        match Told::read(line) {
            Some(Told::Sent { partition, number }) => {
                self.sent.fetch_add(1, Ordering::Relaxed);
                let (partition, payload) = (self.partition(partition), payload_of(number));
                self.evidence.record(Event::Sent { producer: spec.id, partition, payload });
            }
            Some(Told::Acked { partition, number, offset }) => {
                self.acked.fetch_add(1, Ordering::Relaxed);
                answered(partition, number, Answer::Acked { offset, promise: Promise::Replicated });
                // A Kafka client does not know which node answered.
                let ack = Ack { at: self.host.clock.now(), partition, spu: 0 };
                self.log.lock().ignore_poison().acks.push(ack);
            }
            Some(Told::Failed { partition, number, why }) => {
                answered(partition, number, Answer::Unknown);
                self.failed(why);
            }
            None => self.failed(&format!("the Kafka client says {line:?}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_read_back() {
        let offset = Offset::new(7).expect("an offset");
        for (line, told) in [
            ("sent 2 10", Some(Told::Sent { partition: 2, number: 10 })),
            ("acked 2 10 7", Some(Told::Acked { partition: 2, number: 10, offset })),
            (
                "failed 2 10 it took too long",
                Some(Told::Failed { partition: 2, number: 10, why: "it took too long" }),
            ),
            ("acked 2 10", None),
            ("sent 2", None),
            ("lost 2 10 7", None),
            ("", None),
        ] {
            assert_eq!(Told::read(line), told, "{line:?}");
        }
    }
}
