//! Compares dry runs, advice and lags with what then happens.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_client::testkit::TestCluster;
use plimsoll_client::{Compression, Record, Verdict};
use plimsoll_host::{Host, Random};
use serde_json::Value;

use crate::console::console;
use crate::process::browser::eventually;
use crate::process::{Folder, block_on, plimsoll};

const MIB: u64 = 1 << 20;

struct World(TestCluster);

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_else(|| panic!("{value} is no number"))
}

impl World {
    async fn start(nodes: u64, flags: &[&str]) -> Self {
        let builder =
            TestCluster::builder().no_rebalance().binary(env!("CARGO_BIN_EXE_plimsoll")).controllers(1);
        let builder = builder.spus(nodes.try_into().unwrap()).byte_limit(128 * MIB);
        Self(flags.iter().fold(builder, |builder, flag| builder.spu_flag(*flag)).start().await.unwrap())
    }

    fn json(&self, line: &str) -> Value {
        let line = line.trim_start_matches("plimsoll ").split(" --controller").next().unwrap();
        let line = format!("{line} -o json --controller {}", self.0.controller_addresses()[0]);
        let (_, out, err) = plimsoll(&line.split_whitespace().collect::<Vec<_>>());
        let answer: Value = serde_json::from_str(&out).unwrap_or_else(|_| panic!("{line}: {out}{err}"));
        assert!(answer["error"].is_null(), "{line}: {answer}");
        answer
    }

    fn until(&self, line: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        eventually(|| match self.json(line) {
            answer if wanted(&answer) => Ok(answer),
            answer => Err(format!("{line}: {answer}")),
        })
    }

    /// Writes about 24 MiB to the topic `t`, in runs of very different records.
    async fn fill(&self, partitions: u64, random: &Random) {
        let producer = self.0.client().producer("t").compression(Compression::None).build().await.unwrap();
        let mut left = 24 * MIB;
        while left > 0 {
            let (size, count) =
                [(10, 500), (2000, 100), (100_000, 8)][usize::try_from(random.below(3)).unwrap()];
            let partition = random.below(partitions).min(random.below(partitions)).try_into().unwrap();
            for _ in 0..count {
                drop(producer.send(Record::new(vec![7; size]).partition(partition)).await.unwrap());
            }
            producer.flush().await;
            left = left.saturating_sub((size * count) as u64);
        }
    }

    fn volume(&self) -> Value {
        self.json("disk --spu 1")["volumes"][0].take()
    }

    /// Leaves node 1 so little room that it reclaims.
    fn press(&mut self) {
        let taken = |volume: &Value| number(&volume["capacity_bytes"]) - number(&volume["free_bytes"]);
        let mut limit = taken(&self.volume()) * 4 / 3;
        while self.volume()["level"] == "normal" {
            limit -= limit / 20;
            self.0.set_byte_limit(1, limit).unwrap();
            self.until("disk --spu 1", |disk| disk["volumes"][0]["capacity_bytes"] == limit);
        }
    }

    /// Makes a change, and requires that its dry run has neither understated the loss nor doubled it.
    fn compare(&self, change: &str) {
        let unread = || {
            ["slow", "fast"].map(|group| {
                (group, number(&self.json(&format!("group describe {group}"))["deleted_unread"]))
            })
        };
        let sizes = |topic: &Value| (number(&topic["topic"]["records"]), number(&topic["topic"]["bytes"]));
        let (unread_before, (records, bytes)) =
            (BTreeMap::from(unread()), sizes(&self.json("topic describe t")));
        let said = self.json(&format!("{change} --dry-run"))["loss"].take();
        println!("{change}: {said}");
        self.json(change);
        let topic = self
            .until("topic describe t", |topic| bytes - sizes(topic).1 + MIB >= number(&said["bytes"]) / 2);
        // Nothing tells that the deletions have ended, so this waits until the topic stands still.
        let clock = Host::real().clock;
        let (mut last, mut changed_at) = (sizes(&topic), clock.now());
        while clock.now() < changed_at + Duration::from_secs(2) {
            block_on(async { clock.sleep(Duration::from_millis(500)).await });
            let now = sizes(&self.json("topic describe t"));
            (changed_at, last) = (if now == last { changed_at } else { clock.now() }, now);
        }
        println!("{} records have gone", records - last.0);
        assert!(records - last.0 <= number(&said["records"]));
        for (group, lost) in unread() {
            assert!(
                lost - unread_before[group] <= said["unread_by_group"][group].as_u64().unwrap_or(0),
                "{group} has lost {lost}"
            );
        }
    }

    /// Takes one of the remedies for node 1, and requires at least half of the room that it promises.
    fn take_advice(&self, random: &Random) {
        let plan = self.json("disk plan --spu 1")["volumes"][0].take();
        let remedies = plan["remedies"].as_array().unwrap();
        let count = remedies.len() as u64;
        let remedy = &remedies[usize::try_from(random.below(count).min(random.below(count))).unwrap()];
        println!("{remedy}");
        let command = remedy["command"].as_str().unwrap().split(" --controller").next().unwrap();
        if command.contains("topic alter") {
            self.compare(command)
        } else {
            drop(self.json(command))
        }
        let wanted = number(&plan["free_bytes"]) + number(&remedy["frees_bytes"]) / 2;
        self.until("disk --spu 1", |disk| number(&disk["volumes"][0]["free_bytes"]) >= wanted);
    }
}

async fn run(seed: u64) {
    println!("repeat this with PLIMSOLL_SEED={seed}");
    let (random, store) = (Random::seeded(seed), Folder::new(&format!("predictions-{seed}")));
    let (nodes, partitions, is_tiered) = (1 + random.below(3), 1 + random.below(3), seed % 4 == 3);
    let mut world = World::start(nodes, &[&format!("--object-store=file://{}", store.0.display())]).await;
    let remote = if is_tiered { "--remote-storage --local-retention-bytes 2MiB" } else { "" };
    world.json(&format!(
        "topic create t --partitions {partitions} --segment-bytes {}MiB {remote}",
        1 + random.below(3)
    ));
    world.json("group reset slow --topic t --to earliest");
    world.fill(partitions, &random).await;
    world.json(&format!("group reset slow --topic t --to {}", random.below(2) * random.below(8000)));
    world.json("group reset fast --topic t --to latest");
    if is_tiered {
        world.until("topic describe t", |topic| {
            topic["topic"]["partitions"][0]["remote"]["local_start"].as_u64() > Some(0)
        });
    }
    match random.below(2) {
        0 => world
            .compare(&format!("topic alter t --retention-topic-bytes {}KiB", 16_000 + random.below(6000))),
        _ => world.compare(&format!(
            "topic alter t --retention-bytes {}KiB",
            (18_000 + random.below(4000)) / partitions
        )),
    }
    if is_tiered {
        return world.compare("topic alter t --retention 1s");
    }
    world.press();
    if seed % 4 == 2 {
        world.compare("topic alter t --on-pressure trim");
        world.compare("topic alter t --on-pressure trim-past-groups");
    }
    world.take_advice(&random);
}

#[tokio::test(flavor = "multi_thread")]
async fn dry_runs_and_advice_come_true() {
    run(std::env::var("PLIMSOLL_SEED").map_or(2, |seed| seed.parse().unwrap())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_does_not_make_unread_records_young() {
    let mut world = World::start(1, &[]).await;
    world.json("topic create t --retention 2h");
    world.json("group reset slow --topic t --to earliest");
    let producer = world.0.client().producer("t").build().await.unwrap();
    let written_ms = i64::try_from(Host::real().clock.wall_ms()).unwrap() - 3_600_000;
    producer.send(Record::new("old").timestamp_ms(written_ms)).await.unwrap().await.unwrap();
    producer.send(Record::new("new")).await.unwrap().await.unwrap();
    assert!(world.0.spu(1).stop(Duration::from_secs(60)).await);
    world.0.spu(1).start().unwrap();
    world.until("disk", |disk| disk["groups"][0]["expires_in_ms"].as_u64().is_some_and(|ms| ms <= 3_600_000));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_that_is_down_is_named_and_fails_no_listing() {
    let (mut world, folder) = (World::start(3, &[]).await, Folder::new("partition-down"));
    world.json("topic create t --partitions 3 --replicas 1");
    world.json("group reset g --topic t --to earliest");
    world.0.spu(3).kill();
    world.until("cluster health", |health| health.to_string().contains("waits for its replica on node 3"));
    assert_eq!(world.json("partition list t --broken")["partitions"].as_array().unwrap().len(), 1);
    assert_eq!(world.json("group describe g")["partitions_unknown"], 1);
    assert_eq!(world.json("topic alter t --retention 1h --dry-run")["loss"]["partitions_unknown"], 1);
    let (_console, browser) = console(&folder, &["--controller", &world.0.controller_addresses()[0]]);
    for (path, words) in
        [("/topics", "1 down"), ("/topic?name=t", ">unknown<"), ("/group?name=g", "no answer")]
    {
        browser.until(path, words).has(200, &[]);
    }

    [1, 2].into_iter().for_each(|id| world.0.spu(id).kill());
    browser.until("/groups", "are not listed").has(200, &[]);
    assert!(world.json("group list")["missing"].is_string());
    world.json("transaction list");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_and_the_console_count_the_jobs_of_a_queue() {
    let world = World::start(1, &[]).await;
    let folder = Folder::new("queue-counts");
    world.json("topic create t");
    world.json("group defaults set share.auto.offset.reset=earliest");
    let client = world.0.client();
    client.producer("t").build().await.unwrap().send(Record::new("job")).await.unwrap().await.unwrap();
    let worker = client.group("g").worker(["t"]).await.unwrap();
    for verdict in [Verdict::Release, Verdict::Reject] {
        worker.settle(&worker.take(1, Duration::from_secs(30)).await.unwrap(), verdict).await.unwrap();
    }
    let jobs = &world.json("group describe g")["jobs"];
    assert_eq!(
        ["accepted", "redelivered", "rejected", "dropped"].map(|name| number(&jobs[name])),
        [0, 1, 1, 1]
    );
    let (_console, browser) = console(&folder, &["--controller", &world.0.controller_addresses()[0]]);
    browser.until("/group?name=g", "Dropped without a letter</dt><dd>1</dd>").has(200, &["Delivered again"]);
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn dry_runs_and_advice_hold_on_many_clusters() {
        for seed in 3..8 {
            run(seed).await;
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn dry_runs_and_advice_hold_on_many_clusters_second_half() {
        for seed in 8..13 {
            run(seed).await;
        }
    }
}
