//! Controllers that join and leave, that have no majority, or that get a wrong token.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{bail, ensure};
use plimsoll_host::Clock;
use plimsoll_host::process;
use plimsoll_proto::ids::ControllerId;
use plimsoll_tests::{Layout, LocalCluster, Scratch, eventually, run_to_end};
use serde_json::Value;

use super::recorded::Recorded;
use super::{PATIENCE, create, json, limit, refused, started};

#[tokio::test]
async fn controllers_come_and_go_one_at_a_time() {
    let (mut cluster, client) = started(3, 1).await;
    create(&client, "t", 1, 1).await;
    let joining = cluster.start_joining_controller().expect("it starts");
    let added = eventually(limit(), "the fourth listens", || async {
        let ended = cluster.command(&["controller", "add", &joining]).await?;
        ensure!(ended.code == Some(0), "{}", ended.stderr);
        Ok(())
    });
    added.await.expect("added");
    let four = |value: Value| value["controllers"].as_array().map_or(0, Vec::len);
    assert_eq!(four(json(&cluster, &["controller", "list"]).await), 4);
    let transferred = eventually(limit(), "the fourth takes the lead", || async {
        let ended = cluster.command(&["controller", "transfer", "4"]).await?;
        ensure!(ended.code == Some(0), "{}", ended.stderr);
        Ok(())
    });
    transferred.await.expect("it answers by then");
    eventually(limit(), "the new one leads", || async {
        let leader = client.admin().cluster_status().await?.leader;
        if leader == 4 { Ok(()) } else { bail!("{leader} leads") }
    })
    .await
    .expect("it leads");
    create(&client, "led-by-the-fourth", 1, 1).await;
    // The first controller has lost its disk. It is removed, and its id is never used again.
    cluster.controller(1).kill();
    json(&cluster, &["controller", "remove", "1"]).await;
    assert_eq!(four(json(&cluster, &["controller", "list"]).await), 3);
    let again = format!("1@{}", cluster.controller_addresses()[1]);
    let ended = cluster.command(&["controller", "add", &again]).await.expect("it runs");
    assert_ne!(ended.code, Some(0), "{}", ended.stdout);
    // Each remaining controller restarts without help, and knows the members of the cluster.
    for id in 2..=4 {
        cluster.controller(id).kill();
    }
    for id in 2..=4 {
        cluster.controller(id).start().expect("starts");
    }
    create(&client, "after-a-restart", 1, 1).await;
    cluster.controller(1).start().expect("starts");
    let told = eventually(limit(), "the removed one is not believed", || async {
        let status = client.admin().cluster_status().await?;
        ensure!(status.controllers.iter().all(|c| c.controller_id != 1), "{:?}", status.controllers);
        Ok(())
    });
    told.await.expect("three");
    // The cluster still works without one of three. The leader hands over its leadership before it removes
    // itself.
    let leader = client.admin().cluster_status().await.expect("led").leader;
    // The removal is refused until the leader has heard from both others. A majority needed only one of them.
    let removed = eventually(limit(), "both others answer", || async {
        Ok(client.admin().remove_controller(ControllerId(leader)).await?)
    });
    removed.await.expect("removed");
    create(&client, "two-are-left", 1, 1).await;
}

#[tokio::test]
async fn only_nodes_and_controllers_that_know_the_tokens_join() {
    let layout = Layout { controllers: 3, spus: 1, disk_bytes: None };
    let mut cluster = LocalCluster::start_with(
        layout,
        &["--join-token", "secret", "--peer-token", "among us"],
        &["--join-token", "secret"],
    )
    .expect("a cluster starts");
    let client =
        cluster.online().await.expect("three controllers believe each other, and the node is let in");
    create(&client, "t", 1, 1).await;
    let scratch = Scratch::new().expect("a scratch folder");
    for (number, token) in [("8", Some("wrong")), ("9", None)] {
        let data = scratch.folder(number).expect("a folder").display().to_string();
        let listen = process::free_address().expect("a free port");
        let mut arguments = vec!["spu", "run", "--id", number, "--data-dir", &data, "--listen", &listen];
        let members = cluster.members();
        arguments.extend(members.iter().map(String::as_str));
        if let Some(token) = token {
            arguments.extend(["--join-token", token]);
        }
        let ended = run_to_end(&arguments, "").await.expect("it ends by itself");
        let said = format!("{}{}", ended.stdout, ended.stderr);
        assert_eq!(ended.code, Some(7), "{said}");
        assert!(said.contains("join_token") && !said.contains("secret"), "{said}");
    }
    assert_eq!(client.metadata().spus.len(), 1);
}

/// Copies all files below `from`.
pub(super) fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("made");
    for entry in std::fs::read_dir(from).expect("a folder") {
        let (path, name) = entry.map(|entry| (entry.path(), entry.file_name())).expect("an entry");
        if path.is_dir() {
            copy(&path, &to.join(name));
        } else {
            std::fs::copy(&path, to.join(name)).expect("copied");
        }
    }
}

/// Starts the first controller, and checks that it ends by itself with this message.
async fn refuses_to_start(cluster: &mut LocalCluster, words: &str) {
    cluster.controller(1).start().expect("starts");
    let clock = Clock::real();
    let ends = limit();
    while cluster.controller(1).ended().expect("it can be waited for").is_none() {
        assert!(clock.now() < ends, "it does not end: {}", cluster.logs());
        clock.sleep(Duration::from_millis(20)).await;
    }
    let log = cluster.controller(1).last_lines(3);
    assert!(log.contains(words), "'{words}' is missing in:\n{log}");
}

mod long {
    use super::*;

    #[tokio::test]
    async fn five_controllers_go_on_without_two_and_stop_without_three() {
        let (mut cluster, client) = started(5, 1).await;
        create(&client, "of-five", 1, 1).await;
        // Stops the leader and one follower.
        let leader =
            u32::try_from(client.admin().cluster_status().await.expect("led").leader).expect("an id");
        let followers: Vec<u32> = (1..=5).filter(|id| *id != leader).collect();
        cluster.controller(leader).kill();
        cluster.controller(followers[0]).kill();
        create(&client, "of-three", 1, 1).await;
        let of_three = Recorded::of(&client, "of-three").await;
        of_three.produce(0, 10).await;
        cluster.controller(followers[1]).kill();
        let stopped = eventually(limit(), "two of five decide nothing", || async {
            let ended = cluster.command(&["topic", "create", "of-two", "--timeout", "3s"]).await?;
            ensure!(ended.code == Some(3) && ended.stderr.contains("NO_QUORUM"), "{ended:?}");
            Ok(())
        });
        stopped.await.expect("refused");
        // These controllers missed the creation of a topic, and must learn about it.
        for id in [leader, followers[0]] {
            cluster.controller(id).start().expect("starts");
        }
        create(&client, "of-four", 1, 1).await;
        let known = eventually(limit(), "everybody has applied the same", || async {
            let controllers = client.admin().cluster_status().await?.controllers;
            let applied: Vec<u64> =
                controllers.iter().filter(|c| c.reachable).map(|c| c.applied_index).collect();
            ensure!(
                applied.len() == 4 && applied.iter().all(|index| *index == applied[0]),
                "{controllers:?}"
            );
            Ok(())
        });
        known.await.expect("four agree");
        let topics = client.admin().list_topics().await.expect("listed");
        let mut names: Vec<&str> = topics.iter().map(|topic| topic.name.as_str()).collect();
        // The topic that two controllers could not create may exist nevertheless. A leader that had not yet
        // noticed its lost majority may have written the entry, and could not know the outcome.
        names.retain(|name| name.starts_with("of-") && *name != "of-two");
        names.sort_unstable();
        assert_eq!(names, ["of-five", "of-four", "of-three"]);
        of_three.produce(10, 10).await;
        assert_eq!(of_three.consume().await, (0..20).collect::<Vec<_>>());
        of_three.judge().await;
    }

    #[tokio::test]
    async fn without_a_majority_the_status_says_so_and_shows_what_is_known() {
        let (mut cluster, client) = started(3, 1).await;
        create(&client, "t", 1, 1).await;
        // One of three controllers is down. Nothing is lost yet, and the health command reports it.
        cluster.controller(1).kill();
        let degraded = eventually(limit(), "a controller is missed", || async {
            let ended = cluster.command(&["cluster", "health"]).await?;
            ensure!(ended.code == Some(10) && ended.stdout.contains("CONTROLLER_DOWN"), "{ended:?}");
            Ok(())
        });
        degraded.await.expect("degraded");
        cluster.controller(2).kill();
        let ended = eventually(limit(), "no quorum", || async {
            let ended = cluster.command(&["cluster", "status", "--timeout", "4s", "-o", "json"]).await?;
            ensure!(ended.code != Some(0), "{}", ended.stdout);
            Ok(ended)
        })
        .await
        .expect("it ends");
        refused(&ended, 3, "NO_QUORUM");
        let shown: Value = serde_json::from_str(&ended.stdout).expect("JSON");
        assert_eq!((shown["stale"].as_bool(), shown["answered_by"].as_u64()), (Some(true), Some(3)));
        assert_eq!(shown["topics"], 1);
        let ended = cluster.command(&["cluster", "health"]).await.expect("it ends");
        assert_eq!(ended.code, Some(11), "{}", ended.stderr);
        assert!(
            ended.stdout.starts_with("CRITICAL") && ended.stdout.contains("CONTROLLER_NO_QUORUM"),
            "{}",
            ended.stdout
        );
        // Without a leader, no command waits for its whole timeout. Commands that show metadata print the last
        // known state, with a note that it may be old.
        let clock = Clock::real();
        let commands = [
            (&["topic", "list"][..], "t "),
            (&["topic", "describe", "t"], "topic t "),
            (&["partition", "list"], "t/0"),
            (&["retention", "show"], "t "),
            (&["topic", "create", "u"], ""),
            (&["topic", "delete", "t"], ""),
            (&["topic", "alter", "t", "--retention", "1h"], ""),
            (&["topic", "add-partitions", "t", "--to", "2"], ""),
            (&["retention", "set", "t", "--for", "1h"], ""),
            (&["spu", "cordon", "1"], ""),
            (&["controller", "list"], ""),
            (&["partition", "elect", "t/0"], ""),
            (&["events"], ""),
        ];
        let began = clock.now();
        let ask = async |(arguments, shows)| {
            let arguments: &[&str] = arguments;
            let ended =
                cluster.command(&[arguments, &["--timeout", "10min"]].concat()).await.expect("it ends");
            (arguments, shows, ended)
        };
        let all = futures::future::join_all(commands.into_iter().map(ask)).await;
        let took = clock.now().saturating_sub(began);
        assert!(took < Duration::from_secs(120), "{took:?}");
        for (arguments, shows, ended) in all {
            let shows: &str = shows;
            refused(&ended, 3, "NO_QUORUM");
            assert!(ended.stdout.contains(shows), "{arguments:?}: {}", ended.stdout);
            assert_eq!(
                shows.is_empty(),
                !ended.stderr.contains("may be old"),
                "{arguments:?}: {}",
                ended.stderr
            );
        }
        for id in 1..=2 {
            cluster.controller(id).start().expect("starts");
        }
        create(&client, "again", 1, 1).await;
        // A command that waits for a node which does not come back ends with the exit code for a timeout.
        cluster.spu(1).kill();
        let ended =
            cluster.command(&["consume", "t", "--until-end", "--timeout", "2s"]).await.expect("it ends");
        assert_eq!(ended.code, Some(124), "{}", ended.stderr);
        // All controllers stop at the same time. The leader finds no other controller for a handover, and must
        // not wait for one.
        let began = clock.now();
        for id in 1..=3 {
            cluster.controller(id).terminate();
        }
        for id in 1..=3 {
            while cluster.controller(id).ended().expect("it can be waited for").is_none() {
                assert!(clock.now() < began + PATIENCE, "controller {id} does not end: {}", cluster.logs());
                clock.sleep(Duration::from_millis(20)).await;
            }
        }
        let took = clock.now().saturating_sub(began);
        assert!(took < Duration::from_secs(4), "{took:?}");
    }

    #[tokio::test]
    async fn a_controller_that_forgot_its_votes_gives_none_and_another_takes_its_place() {
        let (mut cluster, client) = started(3, 1).await;
        create(&client, "a", 1, 1).await;
        let data = cluster.scratch().folder("controller-1").expect("there");
        let old = data.with_extension("old");
        cluster.controller(1).kill();
        copy(&data, &old);
        cluster.controller(1).start().expect("starts");
        // With the second controller down, the first one must acknowledge this topic.
        cluster.controller(2).kill();
        create(&client, "b", 1, 1).await;
        cluster.controller(2).start().expect("starts");
        create(&client, "c", 1, 1).await;

        cluster.controller(1).kill();
        std::fs::remove_dir_all(&data).expect("removed");
        copy(&old, &data);
        refuses_to_start(&mut cluster, "the journal is an older copy").await;
        // The directory is empty, and the controller is started with its first command, which contains
        // --bootstrap.
        std::fs::remove_dir_all(&data).expect("removed");
        refuses_to_start(&mut cluster, "could vote twice").await;
        assert_eq!(std::fs::read_dir(&data).expect("a folder").count(), 0, "no journal was made");
        // The other controllers still know this after a restart.
        for id in [2, 3] {
            cluster.controller(id).kill();
            cluster.controller(id).start().expect("starts");
        }
        create(&client, "d", 1, 1).await;
        refuses_to_start(&mut cluster, "could vote twice").await;

        let joining = cluster.start_joining_controller().expect("it starts");
        let replaced = eventually(limit(), "the fourth is in its place", || async {
            let ended = cluster.command(&["controller", "add", &joining, "--replaces", "1"]).await?;
            ensure!(ended.code == Some(0), "{}", ended.stderr);
            Ok(())
        });
        replaced.await.unwrap_or_else(|error| panic!("{error:#}\n{}", cluster.logs()));
        let listed = json(&cluster, &["controller", "list"]).await;
        let members: Vec<_> =
            listed["controllers"].as_array().into_iter().flatten().map(|c| c["id"].as_u64()).collect();
        assert_eq!(members, [Some(2), Some(3), Some(4)]);
        // The cluster works again without one of three.
        cluster.controller(2).kill();
        create(&client, "e", 1, 1).await;
        let topics = client.admin().list_topics().await.expect("listed");
        let names: BTreeSet<&str> =
            topics.iter().map(|topic| topic.name.as_str()).filter(|name| name.len() == 1).collect();
        assert_eq!(names, BTreeSet::from(["a", "b", "c", "d", "e"]));
    }

    /// Clients and nodes that are running must find the new controllers without a new configuration.
    #[tokio::test]
    async fn clients_and_nodes_go_on_when_every_controller_was_replaced() {
        let (mut cluster, client) = started(3, 2).await;
        create(&client, "t", 2, 2).await;
        let t = Recorded::of(&client, "t").await;
        t.produce(0, 100).await;
        for old in 1..=3 {
            cluster.controller(old).kill();
            let joining = cluster.start_joining_controller().expect("it starts");
            let replaced = eventually(limit(), "the new one is in its place", || async {
                let add = ["controller", "add", &joining, "--replaces", &old.to_string()];
                let ended = cluster.command(&add).await?;
                ensure!(ended.code == Some(0), "{}", ended.stderr);
                Ok(())
            });
            replaced.await.unwrap_or_else(|error| panic!("{error:#}\n{}", cluster.logs()));
        }
        create(&client, "u", 1, 1).await;
        t.produce(100, 100).await;
        // The flags of this node still name the old controllers.
        cluster.spu(1).kill();
        cluster.spu(1).start().expect("starts");
        let whole = client.wait_metadata(PATIENCE, |image| {
            let topic = image.topic_by_name("t");
            topic.is_some_and(|topic| topic.partitions.iter().all(|partition| partition.in_sync.len() == 2))
        });
        assert!(whole.await, "{}", cluster.logs());
        assert_eq!(t.consume().await, (0..200).collect::<Vec<u32>>());
        t.judge().await;
    }
}
