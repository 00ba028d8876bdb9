//! A node that leads runs out of memory while producers write, and gets it back.
//!
//! One topic has two more replicas, which must take over. The other one has its only replica on that node.

use std::time::Duration;

use plimsoll_client::SpuId;
use plimsoll_history::{Trouble, Victim};
use plimsoll_host::Random;
use plimsoll_host::memory::{GroupTexts, SimulatedMemory, Texts};

use super::copies::{NEW_SPU, retry};
use super::faults::Node;
use super::features::Feature;
use super::observer::{Observer, Problem};
use super::relocations::{self, Acknowledged, NODE};
use super::witness;

/// Separates these random numbers from those that the seed itself gives.
const APART: u64 = 0x6d65_6d6f_7279_2e2e;
const LONE: &str = "memory-lone";
const TRIO: &str = "memory-trio";
const LIMIT_BYTES: u64 = 1 << 30;
/// Longest time until the followers take records: a look at the memory, 1 s of heartbeats, a handover, and the pause of
/// the producer.
const HANDOVER_MAX: Duration = Duration::from_secs(10);
/// Longest time for which the memory stays short after the handover.
const LACK_MAX: Duration = Duration::from_secs(5);
/// Longest time until the leadership is back. Leaderships return one at a time, and those of other topics may come first.
const RETURN_MAX: Duration = Duration::from_secs(120);
/// Longest time for which the request or the answer of a client that has gone may hold memory.
const IDLE_MAX: Duration = Duration::from_secs(90);
/// Records that must be acknowledged after each change of the leader.
const RECORDS: usize = 10;

/// Gives the node a memory that can run out. Call it before the node starts.
pub(super) fn prepare(observer: &Observer) {
    if observer.has(Feature::Memory) {
        observer.told.borrow_mut().machines.memories.insert(Node::Spu(NEW_SPU), SimulatedMemory::default());
        use_bytes(observer, 0);
    }
}

/// Runs the phase, if the run has it.
pub(super) async fn judge(observer: &Observer) -> Result<(), Problem> {
    if !observer.has(Feature::Memory) {
        return Ok(());
    }
    let random = Random::seeded(observer.told.borrow().seed ^ APART);
    Box::pin(relocations::create(observer, &random, LONE, 1)).await?;
    Box::pin(relocations::create(observer, &random, TRIO, 3)).await?;
    retry(observer, "prefer the node", async || {
        let nodes = vec![NODE, SpuId(1), SpuId(2)];
        match observer.client.admin().reassign(TRIO, 0, nodes, false).await? {
            None => Ok(()),
            Some(_) => Err("the replicas have another order".into()),
        }
    })
    .await?;
    observer.wait_for("the node leads", RETURN_MAX, || leads(observer, TRIO)).await?;
    let work = async |[_, trio]: &[Acknowledged; 2]| run_out_and_recover(observer, &random, trio).await;
    Box::pin(relocations::beside_writers(observer, [LONE, TRIO], work)).await?;
    observer.line("the leadership is back after the lack of memory");
    Ok(())
}

/// Checks that each part of each node returns to its idle level, which is 0. The producers are remembered for longer.
pub(super) async fn parts_return(observer: &Observer) -> Result<(), Problem> {
    let nodes = observer.told.borrow().machines.nodes.clone();
    for (node, handle) in nodes {
        for (name, part) in handle.memory().named().into_iter().filter(|(name, _)| *name != "producers") {
            let what = format!("{node:?} gives back its memory for {name}");
            observer.wait_for(&what, IDLE_MAX, || part.used() == 0).await?;
        }
    }
    Ok(())
}

async fn run_out_and_recover(
    observer: &Observer,
    random: &Random,
    trio: &Acknowledged,
) -> Result<(), Problem> {
    await_records(observer, trio).await?;
    observer.told.borrow_mut().witness.lasting.insert(Trouble::Resources);
    use_bytes(observer, LIMIT_BYTES);
    observer.wait_for("the node without memory hands over", HANDOVER_MAX, || !leads(observer, TRIO)).await?;
    await_records(observer, trio).await?;
    observer.host.clock.sleep(random.jitter(LACK_MAX)).await;
    if leads(observer, TRIO) || !leads(observer, LONE) {
        return Err("the node without memory must lead its lone partition, and not the other one".into());
    }
    witness::await_named(observer, async || vec![Victim::Partition(LONE.to_owned(), 0)]).await?;
    use_bytes(observer, 0);
    observer.told.borrow_mut().witness.lasting.remove(&Trouble::Resources);
    observer.wait_for("the leadership returns", RETURN_MAX, || leads(observer, TRIO)).await?;
    await_records(observer, trio).await?;

    let view = observer.told.borrow().truth.newest().ok_or("no controller runs")?;
    match view.state.events().after(0).filter(|event| event.kind == "spu_memory").count() {
        2 => Ok(()),
        events => Err(format!("one lack of memory and its end have made {events} events").into()),
    }
}

async fn await_records(observer: &Observer, acknowledged: &Acknowledged) -> Result<(), Problem> {
    let wanted = acknowledged.borrow().len() + RECORDS;
    observer
        .wait_for("the leader takes records", HANDOVER_MAX, || acknowledged.borrow().len() >= wanted)
        .await
}

fn leads(observer: &Observer, topic: &str) -> bool {
    observer.partition_of(topic, 0).is_ok_and(|(_, info)| info.leader == NODE.0)
}

fn use_bytes(observer: &Observer, bytes: u64) {
    let group = GroupTexts {
        name: "/plimsoll".to_owned(),
        limit: LIMIT_BYTES.to_string(),
        usage: bytes.to_string(),
        ..GroupTexts::default()
    };
    observer.told.borrow().machines.memories[&Node::Spu(NEW_SPU)]
        .set(Texts { groups: vec![group], ..Texts::default() });
}
