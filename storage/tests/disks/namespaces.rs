//! Data directories in mount namespaces. systemd and container runtimes create a new namespace for each start
//! of a service.

#![allow(clippy::unwrap_used, reason = "a test stops where something is not as it must be")]

use std::path::Path;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use plimsoll_storage::fs::real::RealDisk;
use plimsoll_storage::fs::{Disk, DiskError, FailureCause};
use rustix::mount::{MountPropagationFlags, mount_change};
use rustix::thread::{UnshareFlags, unshare_unsafe};

use crate::rig::life::Life;
use crate::rig::{Rig, run, text};

const EXT4: [&str; 2] = ["mkfs.ext4", "-qF"];

/// Runs `work` on a thread with its own mount namespace. `propagation` sets the relation of its mounts to the
/// old ones. Programs that the thread starts are in the same namespace.
fn in_new_namespace<T: Send>(propagation: MountPropagationFlags, work: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| {
        let worker = scope.spawn(move || {
            // SAFETY: file descriptors stay shared; only mounts, working directory and umask become this thread's own.
            unsafe { unshare_unsafe(UnshareFlags::NEWNS) }.unwrap();
            mount_change("/", propagation | MountPropagationFlags::REC).unwrap();
            work()
        });
        worker.join().unwrap()
    })
}

#[test]
fn a_killed_node_loses_no_page_cache_by_starting_in_a_new_namespace() {
    let mut cases = 0;
    for (name, made) in [
        ("ext4", Rig::image(64, &EXT4, "loop")),
        ("xfs", Rig::image(300, &["mkfs.xfs", "-q"], "loop")),
        ("btrfs", Rig::image(128, &["mkfs.btrfs", "-q"], "loop")),
        ("tmpfs", Rig::tmpfs(64)),
    ] {
        let mut rig = match made {
            Ok(rig) => rig,
            Err(reason) => {
                println!("SKIPPED namespaces-{name}: {reason}");
                continue;
            }
        };
        let mut life = Life::begin(&rig.path());
        life.produce(0, 1000).unwrap();
        let mut life = in_new_namespace(MountPropagationFlags::DOWNSTREAM, || life.again(false, || {}));
        assert!(!life.opened.clean && !life.opened.page_cache_lost, "{name}: {:?}", life.opened);
        life.check(name);
        if name != "tmpfs" {
            // This looks like a device that went away and came back, so it counts as a loss.
            let life = life.again(false, || rig.remount().unwrap());
            assert!(life.opened.page_cache_lost, "{name}, mounted again: {:?}", life.opened);
        }
        cases += 1;
    }
    println!("CASES namespaces cases={cases}");
}

/// Gives orders to the host while a service runs.
struct Host {
    orders: SyncSender<&'static str>,
    done: Receiver<Result<(), String>>,
}

impl Host {
    fn does(&self, order: &'static str) -> Result<(), String> {
        self.orders.send(order).unwrap();
        self.done.recv().unwrap()
    }
}

/// A machine with one disk. `service` runs in a namespace like those of systemd. Returns false if no such
/// machine can be set up.
fn on_a_host(service: impl FnOnce(&Path, Host) + Send) -> bool {
    if !rustix::process::geteuid().is_root() {
        return false;
    }
    in_new_namespace(MountPropagationFlags::PRIVATE, || {
        // systemd leaves the mounts of a host in this state.
        mount_change("/", MountPropagationFlags::SHARED | MountPropagationFlags::REC).unwrap();
        let Ok(mut rig) = Rig::image(32, &EXT4, "loop") else { return false };
        let disk = rig.path();
        run("mkdir", &[text(&disk.join("data"))]).unwrap();
        let (orders, ordered) = sync_channel(0);
        let (tell, done) = sync_channel(0);
        std::thread::scope(|scope| {
            // A thread starts in the namespace of the thread that created it.
            scope.spawn(|| {
                let host = Host { orders, done };
                in_new_namespace(MountPropagationFlags::DOWNSTREAM, || service(&disk, host));
            });
            for order in ordered {
                let result = match order {
                    "umount" => run("umount", &[text(&disk)]).map(drop),
                    _ => rig.mount_again(),
                };
                tell.send(result).unwrap();
            }
        });
        true
    })
}

/// `ReadWritePaths=/srv/disk/data`: in the service, the directory is a mount of its own.
#[test]
fn a_disk_that_the_host_unmounts_is_gone_also_for_a_service_that_holds_it() {
    let ran = on_a_host(|disk, host| {
        let data = disk.join("data");
        run("mount", &["--bind", text(&data), text(&data)]).unwrap();
        let door = RealDisk::open(&data).unwrap();
        door.space().unwrap();
        host.does("umount").unwrap();
        let gone = door.space().unwrap_err();
        assert!(matches!(gone, DiskError::VolumeFailed { cause: FailureCause::Vanished, .. }), "{gone:?}");
        host.does("mount").unwrap();
        door.space().unwrap();
    });
    if !ran {
        println!("SKIPPED unmounted-on-the-host: mounting needs root");
    }
}

/// The shipped units do this: the service sees the disk as the host has mounted it.
#[test]
fn a_disk_that_a_service_uses_as_it_is_mounted_can_not_be_unmounted() {
    let ran = on_a_host(|disk, host| {
        let door = RealDisk::open(&disk.join("data")).unwrap();
        let refused = host.does("umount").unwrap_err();
        assert!(refused.contains("busy"), "{refused}");
        door.space().unwrap();
    });
    if !ran {
        println!("SKIPPED busy-on-the-host: mounting needs root");
    }
}
