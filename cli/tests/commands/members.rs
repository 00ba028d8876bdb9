//! Controllers and storage nodes that come and go, as an operator types it: nothing false is said of any of them.

#![allow(clippy::unwrap_used, reason = "a test")]

use plimsoll_host::process::{Role, Server, numbered};

use crate::process::cluster::Cluster;
use crate::process::{Folder, WAIT_MAX, block_on, free_addresses, terminate};

/// The addresses of three controllers. The test starts and stops the servers.
struct Addresses([String; 3]);

impl Cluster<Addresses> {
    fn start_controller(&self, id: u32, how: &str) -> Server {
        let members = numbered(self.server.0.iter().take(id.try_into().unwrap()));
        self.start_controller_among(id, &members, how)
    }

    fn start_controller_among(&self, id: u32, members: &[String], how: &str) -> Server {
        let listen = &self.server.0[usize::try_from(id).unwrap() - 1];
        self.folder.member(members, (Role::Controller, id), listen, &[how])
    }

    fn start_spu(&self, id: u32) -> Server {
        let [listen] = free_addresses();
        let more = ["--byte-limit", "64MiB"];
        self.folder.member(&self.server.0[..1], (Role::Spu, id), &listen, &more)
    }
}

#[test]
fn members_come_and_go_without_a_false_word() {
    let addresses = free_addresses();
    let cluster = Cluster {
        folder: Folder::new("members"),
        controller: addresses.join(","),
        server: Addresses(addresses),
    };
    let _first = cluster.start_controller(1, "--bootstrap");
    let (_stays, mut leaves) = (cluster.start_spu(1), cluster.start_spu(2));
    cluster.wait_for("cluster health", 0, "OK");

    // One that was added a moment ago can lead.
    let _second = cluster.start_controller(2, "--join");
    let add = |id: usize| format!("controller add {id}@{}", cluster.server.0[id - 1]);
    cluster.wait_for(&add(2), 0, "added controller 2");
    let led = cluster.succeeds("controller transfer 2").0;
    assert!(led["undo"].as_str().unwrap().starts_with("plimsoll controller transfer 1"), "{led:#}");
    let third = cluster.start_controller(3, "--join");
    cluster.wait_for(&add(3), 0, "added controller 3");
    // Typed twice, it has no undo: that would remove a controller which worked before.
    let again = cluster.succeeds(&add(3)).0;
    assert!(again["undo"].is_null() && again.to_string().contains("a member already"), "{again:#}");
    let again = cluster.succeeds("controller transfer 2").0;
    assert!(again["undo"].is_null() && again.to_string().contains("as leader, as before"), "{again:#}");

    // A node that was emptied may stop, and be forgotten.
    assert_eq!(cluster.run("topic create t --partitions 2 --replicas 1").0, 0);
    let (code, _, err) = cluster.run("spu remove 2");
    assert!(code == 1 && err.contains("plimsoll spu drain 2"), "{err}");
    assert_eq!(cluster.run("spu drain 2").0, 0);
    cluster.wait_for("spu describe 2", 0, "leads 0 of 0 replicas");
    let (code, _, err) = cluster.run("spu remove 2 --dry-run");
    assert!(code == 1 && err.contains("stop its process first"), "{err}");
    terminate(&mut leaves);
    cluster.wait_for("spu list", 0, "offline");
    let (code, out, err) = cluster.run("cluster health");
    assert!(code == 0 && out.contains("has no replicas left"), "{out}{err}");
    assert!(!cluster.run("cluster metrics").1.contains("SPU_OFFLINE"), "nor is there an alert");
    assert_eq!(cluster.run("spu remove 2 --dry-run").0, 0);
    let (code, out, err) = cluster.run("spu remove 2");
    assert!(code == 0 && out.contains("removed storage node 2"), "{out}{err}");
    let spus = cluster.succeeds("spu list").0;
    assert_eq!(spus["spus"].as_array().unwrap().len(), 1, "{spus:#}");
    assert_eq!(cluster.run("spu remove 2").0, 4);
    let (code, out, _) = cluster.run("cluster health");
    assert!(code == 0 && out.contains("nothing is wrong"), "{out}");

    // A controller that comes back without its data does not start: the others know that it has voted.
    drop(third);
    std::fs::remove_dir_all(cluster.folder.path("controller-3")).unwrap();
    let mut forgetful = cluster.start_controller(3, "--join");
    let ended = block_on(forgetful.ended_within(WAIT_MAX)).unwrap().unwrap();
    assert!(!ended.success(), "{ended}");
    let log = forgetful.last_lines(15);
    assert!(log.contains("plimsoll controller add ID@HOST:PORT --replaces 3"), "{log}");

    // When it can't ask them it starts, takes no part and says so; it is not merely down.
    let [first, second] = free_addresses();
    let cut_off = numbered([&first, &second, &cluster.server.0[2]]);
    let _forgetful = cluster.start_controller_among(3, &cut_off, "--join");
    let health = cluster.wait_for("cluster health", 10, "takes no part");
    assert!(health.contains("the data directory is an older copy or was replaced"), "{health}");
    assert!(health.contains("plimsoll controller remove 3 --dry-run"), "{health}");
    assert!(cluster.run("controller list").1.contains("failed"));
}
