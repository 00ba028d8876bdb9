//! `cluster finalize`, and what the other commands say about the feature level.

#![allow(clippy::unwrap_used, reason = "a test")]

use plimsoll_host::Host;
use plimsoll_host::process::Role;

use crate::process::{Folder, WAIT_MAX, free_addresses, plimsoll, terminate};

#[test]
fn the_level_rises_when_an_admin_asks_and_every_server_agrees() {
    let (folder, [controller, first, second]) = (Folder::new("feature-level"), free_addresses());
    let controllers = [controller.clone()];
    let start_controller = || {
        folder.member(
            &controllers,
            (Role::Controller, 1),
            &controller,
            &["--bootstrap", "--feature-level", "15"],
        )
    };
    let start_spu =
        |id, listen| folder.member(&controllers, (Role::Spu, id), listen, &["--byte-limit", "64MiB"]);
    let ask = |line: &str| {
        let (code, out, err) =
            plimsoll(&format!("{line} --controller {controller}").split(' ').collect::<Vec<_>>());
        (code, out + &err)
    };
    let wait = |line: &str, code: i32, words: &str| {
        let clock = Host::real().clock;
        let until = clock.now() + WAIT_MAX;
        loop {
            let (found, said) = ask(line);
            if found == code && said.contains(words) {
                return said;
            }
            assert!(clock.now() < until, "{line}: {found} {said}");
        }
    };
    let (mut leading, _stays, mut leaves) = (start_controller(), start_spu(1, &first), start_spu(2, &second));
    wait("spu describe 1", 0, "online");
    wait("spu describe 2", 0, "online");
    let newest = plimsoll_proto::feature::FeatureLevel::NEWEST;
    let said = wait("cluster upgrade --check", 0, &format!("level {newest} is available"));
    assert!(said.contains("plimsoll cluster finalize"), "{said}");
    assert!(ask("doctor").1.contains(&format!("level {newest} is available")));

    // A node that is away may return with an older build.
    terminate(&mut leaves);
    wait("cluster finalize --dry-run", 1, "storage node 2 does not answer");
    assert_eq!(ask("cluster finalize").0, 1);
    let _returned = start_spu(2, &second);
    wait("cluster finalize --dry-run", 0, &format!("would raise the feature level from 15 to {newest}"));
    assert!(ask("cluster upgrade --check").1.contains("at feature level 15"));
    wait("cluster finalize", 0, &format!("raised the feature level from 15 to {newest}"));

    // The flag applies only to a new cluster.
    terminate(&mut leading);
    let _leading = start_controller();
    wait("cluster finalize", 0, &format!("at feature level {newest} already"));
    assert!(!ask("cluster upgrade --check").1.contains("feature level"));
    assert!(ask("events").1.contains("feature_level_raised"));
}

#[test]
fn a_new_cluster_is_refused_a_level_that_the_release_does_not_run_at() {
    let folder = Folder::new("low-level");
    let [controller] = free_addresses();
    let clock = Host::real().clock;
    for level in ["14", "17"] {
        let flags = ["--bootstrap", "--feature-level", level];
        let mut server =
            folder.member(std::slice::from_ref(&controller), (Role::Controller, 1), &controller, &flags);
        let until = clock.now() + WAIT_MAX;
        let ended = loop {
            if let Some(status) = server.ended().unwrap() {
                break status;
            }
            assert!(clock.now() < until, "it runs at level {level}");
        };
        assert_eq!(ended.code(), Some(7));
        assert!(server.last_lines(5).contains("feature_level must be 15 or 16"));
    }
}
