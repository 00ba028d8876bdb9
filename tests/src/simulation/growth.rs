//! An operator adds nodes and volumes to the running cluster, and removes volumes.

use std::time::Duration;

use plimsoll_client::{SpuId, SpuState};
use plimsoll_storage::fs::memory::{MemoryDisk, MemoryDiskSettings};

use super::faults::{Fault, Node};
use super::observer::{Observer, Problem};
use super::servers::disk_bytes;

/// Longest time until a node is online. It may be held back because it came back too often.
const ONLINE_MAX: Duration = Duration::from_secs(150);

/// Starts a node with one empty disk, and waits until it is online.
pub(super) async fn add_node(observer: &Observer, node: u8) -> Result<(), Problem> {
    observer.told.borrow_mut().wanted.node = Some(node);
    await_online(observer, node, 1).await
}

/// Restarts each of these nodes with a second, empty disk.
pub(super) async fn add_volumes(observer: &Observer, nodes: &[u8]) -> Result<(), Problem> {
    for number in nodes {
        let node = Node::Spu(*number);
        {
            let mut told = observer.told.borrow_mut();
            told.machines.second_disks.insert(node, MemoryDisk::new(MemoryDiskSettings::plain(disk_bytes())));
            told.wanted.restarts += 1;
            told.wanted.faults.extend([Fault::Kill(node), Fault::Start(node)]);
        }
        await_online(observer, *number, 2).await?;
    }
    Ok(())
}

/// Restarts the node without its second disk.
pub(super) async fn remove_volume(observer: &Observer, number: u8) -> Result<(), Problem> {
    let node = Node::Spu(number);
    {
        let mut told = observer.told.borrow_mut();
        told.machines.second_disks.remove(&node);
        told.wanted.restarts += 1;
        told.wanted.faults.extend([Fault::Kill(node), Fault::Start(node)]);
    }
    await_online(observer, number, 1).await
}

async fn await_online(observer: &Observer, node: u8, volumes: usize) -> Result<(), Problem> {
    let is_online = || {
        let image = observer.client.metadata();
        image
            .spus
            .get(&SpuId(node.into()))
            .is_some_and(|it| it.state() == SpuState::Online && it.volumes.len() == volumes)
    };
    observer.wait_for(&format!("s{node} is online with {volumes} volumes"), ONLINE_MAX, is_online).await
}
