//! Operators that change the cluster during the faults. Their requests may be refused or take effect late. At
//! the end, everything is as it was at the beginning.

use std::collections::VecDeque;
use std::time::Duration;

use plimsoll_client::AdminError;
use plimsoll_proto::ids::SpuId;
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::SpuDuty;

use super::faults::{EVERYWHERE, Fault, Node};
use super::observer::{COMPARED, Observer, PARTITIONS, Problem, TOPIC};
use super::told::Phase;

/// Longest time that an operator waits for an answer.
const PATIENCE: Duration = Duration::from_secs(3);
/// Pause before a retry.
const AGAIN: Duration = Duration::from_millis(250);
/// Longest time to restore the original state after the faults. A node that was away several times must wait
/// before it gets replicas again.
const RESTORE_MAX: Duration = Duration::from_secs(100);

/// The requests that the faults of the plan ask operators for.
#[derive(Default)]
pub(super) struct Orders {
    /// The requests that are still to be sent, in order.
    pub(super) asked: VecDeque<Fault>,
    /// True while an operator waits for an answer.
    operating: bool,
    /// True if the second topic should be deleted.
    pub(super) delete_topic: bool,
}

/// Sends the requests that the faults ask for, each once. A request may fail. Never returns.
pub(super) async fn operate(observer: &Observer) {
    if !observer.told.borrow().plan.operated {
        return std::future::pending().await;
    }
    loop {
        let next = {
            let mut told = observer.told.borrow_mut();
            let next = told.orders.asked.pop_front();
            told.orders.operating = next.is_some();
            next
        };
        match next {
            Some(deed) => {
                let outcome = deed_done(observer, deed).await;
                observer.line(format!("operator {deed:?}: {outcome:?}"));
            }
            None => {
                release(observer).await;
                observer.host.clock.sleep(Duration::from_millis(20)).await;
            }
        }
    }
}

/// In runs with relief, the controllers may move the partitions that the operators have placed.
async fn release(observer: &Observer) {
    if !observer.told.borrow().plan.relieved || observer.told.borrow().phase != Phase::Safety {
        return;
    }
    let image = observer.client.metadata();
    for topic in COMPARED.iter().filter_map(|name| image.topic_by_name(name)) {
        if let Some(placed) = topic.partitions.iter().find(|partition| partition.is_placed_by_hand) {
            drop(observer.client.admin().timeout(AGAIN).moves().release(&topic.name, placed.index).await);
        }
    }
}

/// Restores the original state after the faults: every node serves, and every partition has its replicas on
/// all nodes.
pub(super) async fn restore(observer: &Observer) -> Result<(), Problem> {
    if !observer.told.borrow().plan.operated {
        return Ok(());
    }
    observer.told.borrow_mut().orders.asked.clear();
    let until = observer.host.clock.now() + RESTORE_MAX;
    while observer.told.borrow().orders.operating {
        observer.host.clock.sleep(AGAIN).await;
    }
    let serve = Node::SPUS.map(Fault::Serve);
    let everywhere = (0..PARTITIONS).map(|partition| Fault::Reassign { partition, to: EVERYWHERE });
    let deeds: Vec<Fault> = serve.into_iter().chain(everywhere).collect();
    loop {
        let mut open = None;
        for deed in &deeds {
            if let Err(error) = deed_done(observer, *deed).await {
                open = Some(format!("{deed:?} is not possible after the faults: {error}"));
            }
        }
        match open {
            None if observer.client.wait_metadata(AGAIN, is_restored).await => break,
            None => {}
            Some(why) if observer.host.clock.now() > until => return Err(why.into()),
            Some(_) => observer.host.clock.sleep(AGAIN).await,
        }
        if observer.host.clock.now() > until {
            return Err("a move does not end after the faults".into());
        }
    }
    observer.line("every partition is where it was");
    Ok(())
}

fn is_restored(image: &MetadataImage) -> bool {
    COMPARED.iter().filter_map(|name| image.topic_by_name(name)).all(|topic| {
        topic.partitions.iter().all(|partition| {
            let places: Vec<u32> = partition.replicas.iter().map(|replica| replica.spu_id).collect();
            partition.reassignment.is_none() && places == EVERYWHERE
        })
    })
}

async fn deed_done(observer: &Observer, deed: Fault) -> Result<(), AdminError> {
    let admin = observer.client.admin().timeout(PATIENCE);
    match deed {
        Fault::Reassign { partition, to } => {
            let to: Vec<SpuId> = to.iter().copied().map(SpuId).collect();
            for topic in COMPARED.into_iter().filter(|topic| *topic != TOPIC) {
                let alike = (partition..).step_by(PARTITIONS as usize);
                for index in alike.take_while(|index| observer.partition_of(topic, *index).is_ok()) {
                    admin.reassign(topic, index, to.clone(), false).await?;
                }
            }
            admin.reassign(TOPIC, partition, to, false).await.map(drop)
        }
        Fault::Drain(Node::Spu(n)) => {
            admin.set_spu_duty(SpuId(n.into()), SpuDuty::Draining, false).await.map(drop)
        }
        Fault::Serve(Node::Spu(n)) => {
            admin.set_spu_duty(SpuId(n.into()), SpuDuty::Serving, false).await.map(drop)
        }
        Fault::Relieve => admin.relieve(false).await.map(drop),
        Fault::CallOffRelief => admin.cancel_relief().await.map(drop),
        _ => Ok(()),
    }
}
