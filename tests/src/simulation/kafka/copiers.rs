//! Programs that copy [`INPUT`] to [`OUTPUT`] exactly once. They abort, stand still, crash, and take each other's ids.

use std::time::Duration;

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::TransactionalId;
use plimsoll_history::Payload;
use plimsoll_history::transactions::Event;
use plimsoll_host::Host;
use plimsoll_proto::ids::Offset;

use super::client::{BACKOFF, KafkaClient};
use super::consumers::OUTDATED;
use super::library::Library;
use super::member::{Member, Protocol};
use super::producer::Producer;
use super::transaction::Transactor;
use super::{HOSTS, INPUT, OUTPUT, OUTPUTS, partition_id};
use crate::simulation::observer::Problem;
use crate::simulation::told::Phase;
use crate::simulation::transactions::{STILL_MAX, Whim};

pub(super) const GROUP: &str = "kafka-copiers";
/// With these codes a coordinator ends a producer that another one has replaced, or whose transaction has timed out.
const FENCED: [Code; 2] = [Code::ProducerFenced, Code::InvalidProducerEpoch];

/// The reason why a transaction did not commit.
enum Setback {
    /// The program aborts and goes on. True if the producer has dropped records.
    Abort(bool),
    /// The program ends, and starts again.
    Restart(String),
    /// No fault of a run justifies this code.
    Broken(String),
}

impl Setback {
    fn of(step: &str, code: Code) -> Self {
        match code {
            Code::TransactionAbortable => Self::Abort(true),
            code if OUTDATED.contains(&code) => Self::Abort(false),
            code if FENCED.contains(&code) => Self::Restart(format!("{code} in {step}")),
            code => Self::Broken(format!("a transactional producer ends with {code} in {step}")),
        }
    }
}

/// Runs one program after the other, until the group has committed the ends.
pub(super) async fn run(client: &KafkaClient, protocol: Protocol, host_number: u64) -> Result<(), Problem> {
    loop {
        let takes_other_id = client.told.borrow().phase < Phase::Drain && client.host.random.below(6) == 0;
        let number = if takes_other_id { HOSTS - 1 - host_number } else { host_number };
        let id = TransactionalId(format!("kafka-copier-{number}").into());
        let producer = Producer::transactional(client, id.clone());
        let member = Member::new(client, GROUP, protocol, host_number);
        let ended = tokio::select! {
            biased;
            ended = Box::pin(copy(client, id.clone(), &producer, member)) => ended,
            never = producer.run() => never,
        };
        match ended {
            Ok(()) => return Ok(()),
            Err(Setback::Broken(why)) => return Err(why.into()),
            Err(Setback::Restart(why)) => client.line(format!("{} ends: {why}", id.0)),
            Err(Setback::Abort(_)) => client.line(format!("{} ends: it can't abort", id.0)),
        }
        client.host.clock.sleep(BACKOFF).await;
    }
}

async fn copy<'a>(
    client: &'a KafkaClient,
    id: TransactionalId,
    producer: &'a Producer<'a>,
    member: Member<'a>,
) -> Result<(), Setback> {
    let broken = |problem: Problem| Setback::Broken(problem.to_string());
    let transactor =
        Transactor::start(client, id, producer).await.map_err(|code| Setback::of("its start", code))?;
    let mut copier = Copier { client, producer, transactor, member };
    while !copier.member.has_group_ended().await.map_err(broken)? {
        let inputs = copier.member.poll().await.map_err(broken)?;
        if !inputs.is_empty() {
            Box::pin(copier.transact(&inputs)).await?;
        }
    }
    copier.member.leave().await;
    Ok(())
}

struct Copier<'a> {
    client: &'a KafkaClient,
    producer: &'a Producer<'a>,
    transactor: Transactor<'a>,
    member: Member<'a>,
}

impl Copier<'_> {
    fn record(&self, event: Event) {
        self.client.told.borrow_mut().kafka.transactions.push(event);
    }

    async fn transact(&mut self, inputs: &[(i32, Offset)]) -> Result<(), Setback> {
        let (number, whim) = {
            let mut told = self.client.told.borrow_mut();
            told.kafka.begun += 1;
            (
                told.kafka.begun,
                if told.phase < Phase::Drain { Whim::draw(&self.client.host) } else { Whim::Commits },
            )
        };
        let identity = self.producer.identity();
        self.client.line(format!(
            "transaction {number} of {identity:?}: {whim:?}, {} inputs from {:?}",
            inputs.len(),
            inputs[0]
        ));
        let ended = self.try_to_commit(number, whim, inputs).await;
        let Err(Setback::Abort(drops_records)) = ended else { return ended };
        self.client.line(format!("transaction {number} aborts"));
        self.transactor.abort(drops_records).await.map_err(|code| Setback::of("an abort", code))?;
        self.record(Event::Aborted(number));
        self.member.rewind();
        Ok(())
    }

    async fn try_to_commit(
        &mut self,
        number: u64,
        whim: Whim,
        inputs: &[(i32, Offset)],
    ) -> Result<(), Setback> {
        let Host { clock, random, .. } = &self.client.host;
        self.transactor.begin().await.map_err(|code| Setback::of("a begin", code))?;
        self.write(number, inputs);
        self.producer.flush().await.map_err(|code| match code {
            // librdkafka fails the records of a transaction that is over at their leader, and can abort.
            Code::InvalidTxnState => Setback::Abort(true),
            code => Setback::of("a batch", code),
        })?;
        self.producer.deliveries();
        if whim == Whim::StandsStill {
            clock.sleep(random.jitter(STILL_MAX)).await;
        }
        self.transactor
            .send_offsets(&mut self.member)
            .await
            .map_err(|code| Setback::of("its offsets", code))?;
        match whim {
            Whim::Commits | Whim::StandsStill => self.commit(number).await,
            Whim::Aborts => Err(Setback::Abort(false)),
            Whim::Crashes => Err(Setback::Restart("it crashed".to_owned())),
            Whim::CrashesInCommit => {
                clock
                    .timeout(random.jitter(Duration::from_millis(20)), self.commit(number))
                    .await
                    .unwrap_or(Ok(()))?;
                Err(Setback::Restart("it crashed in a commit".to_owned()))
            }
        }
    }

    fn write(&self, transaction: u64, inputs: &[(i32, Offset)]) {
        for &(from, offset) in inputs {
            for index in OUTPUTS {
                let value = format!("{transaction}: {from}/{offset} to {index}");
                self.record(Event::Wrote {
                    transaction,
                    partition: partition_id(OUTPUT, index),
                    payload: Payload::of(None, Some(value.as_bytes())),
                    input: Some((partition_id(INPUT, from), offset)),
                });
                self.producer.send(index, value);
            }
        }
    }

    async fn commit(&mut self, number: u64) -> Result<(), Setback> {
        self.record(Event::AskedToCommit(number));
        match self.transactor.commit().await {
            Ok(()) => self.record(Event::Committed(number)),
            // Apache Kafka 4.4 gives Java this code after a time-out, too.
            Err(Code::InvalidTxnState)
                if self.transactor.may_have_timed_out() && self.client.library == Library::Java =>
            {
                self.record(Event::Aborted(number));
                return Err(Setback::Restart("its transaction has timed out".to_owned()));
            }
            Err(code) => return Err(Setback::of("a commit", code)),
        }
        Ok(())
    }
}
