//! Ways to save room and to protect records: a limit that keeps unread records, compression, `topic trim`, and protection.

#![allow(clippy::unwrap_used, reason = "a test")]

use plimsoll_client::{Client, Offset, OnFull, PartitionId, Record};
use plimsoll_host::{ChannelOptions, Host};
use plimsoll_proto::v1::{self, Reason, admin_client::AdminClient};
use serde_json::{Value, json};

use crate::process::block_on;
use crate::process::browser::{Browser, eventually};
use crate::process::cluster::Cluster;

const MIB: u64 = 1 << 20;
const SMALL: &str = "--segment-bytes 256KiB --batch-bytes-max 64KiB";

/// A cluster with its console.
struct Shop {
    cluster: Cluster,
    browser: Browser,
}

impl Shop {
    fn start(name: &str) -> Self {
        let cluster = Cluster::start_with(name, &["--console-listen", "127.0.0.1:0"]);
        let browser = Browser::of(&cluster.server);
        Self { cluster, browser }
    }

    /// Runs a command, which must end with `code` and say all of `words`.
    fn says(&self, line: &str, code: i32, words: &[&str]) -> String {
        let (found, out, err) = self.cluster.ask(&line.split(' ').collect::<Vec<_>>());
        let said = out + &err;
        assert!(found == code && words.iter().all(|word| said.contains(word)), "{line}: {found} {said}");
        said
    }

    fn must(&self, line: &str) {
        self.says(line, 0, &[]);
    }

    fn json(&self, line: &str) -> Value {
        self.cluster.json(&line.split(' ').collect::<Vec<_>>())
    }

    /// Sends records of 1000 bytes. Returns the exit code and the messages.
    fn offer(&self, arguments: &str, records: usize) -> (i32, String) {
        let arguments = format!("{arguments} --batch-bytes 16KiB");
        let lines = format!("{}\n", "x".repeat(1000)).repeat(records);
        self.cluster.produce(&arguments.split(' ').collect::<Vec<_>>(), lines.as_bytes())
    }

    fn write(&self, arguments: &str, records: usize) {
        let (code, said) = self.offer(arguments, records);
        assert_eq!(code, 0, "{said}");
    }

    /// A figure of each partition.
    fn figures(&self, topic: &str, field: &str) -> Vec<u64> {
        let described = self.json(&format!("topic describe {topic}"));
        let partitions = described["topic"]["partitions"].as_array().unwrap();
        partitions.iter().map(|partition| partition[field].as_u64().unwrap()).collect()
    }

    fn until_health(&self, wanted: impl Fn(&str) -> bool) {
        eventually(|| {
            let (_, said, _) = self.cluster.ask(&["cluster", "health"]);
            if wanted(&said) { Ok(()) } else { Err(said) }
        });
    }

    fn confirm(&self, path: &str, words: &[&str]) {
        let token = self.browser.get(path).has(200, words).token();
        self.browser.submit(path, &token).has(200, &["Done"]);
    }
}

#[test]
fn a_topic_at_its_limit_waits_for_a_dead_consumer_and_names_it() {
    let shop = Shop::start("keep-unread");
    shop.must(&format!("topic create t other --retention-bytes 2MiB --at-limit keep-unread {SMALL}"));
    shop.must("group reset billing --topic t --to earliest");
    shop.write("t", 1300);
    shop.must("group reset search --topic t --to latest");
    shop.until_health(|said| {
        said.contains("TOPIC_NEAR_LIMIT") && said.contains("group billing is furthest behind")
    });

    let (code, said) = shop.offer("t --on-full fail", 3000);
    assert!(code == 20 && said.contains("TOPIC_FULL") && said.contains("group 'billing'"), "{code} {said}");
    assert_eq!(shop.figures("t", "log_start"), [0]);
    assert!(shop.figures("t", "bytes")[0] < 2 * MIB + MIB / 4);
    shop.until_health(|said| said.contains("TOPIC_FULL") && said.contains("group billing"));
    shop.browser.until("/topic?name=t", "Unread records take").has(200, &["group billing"]);
    shop.write("other", 10);
    shop.must("group reset search --topic t --to latest");

    let end = shop.figures("t", "high_watermark")[0];
    std::thread::scope(|scope| {
        let producer = scope.spawn(|| shop.write("t", 1500));
        let read = shop.says(&format!("consume t --group billing --count {end}"), 0, &[]);
        assert_eq!(read.lines().filter(|line| line.starts_with('x')).count() as u64, end);
        producer.join().unwrap();
    });
    eventually(|| {
        Some(shop.figures("t", "bytes")[0])
            .filter(|bytes| *bytes < 2 * MIB + MIB / 2)
            .ok_or("too large".to_owned())
    });
    assert!((1..=end).contains(&shop.figures("t", "log_start")[0]));
}

#[test]
fn a_topic_that_no_group_reads_deletes_nothing_for_its_size() {
    let shop = Shop::start("keep-unread-alone");
    shop.must(&format!(
        "topic create t --partitions 2 --retention-topic-bytes 2MiB --at-limit keep-unread {SMALL}"
    ));
    shop.write("t --partition 0", 1700);
    let (code, said) = shop.offer("t --partition 1 --on-full fail", 1700);
    assert!(code == 20, "{code} {said}");
    // The coordinators answer when the topic for offsets exists.
    eventually(|| {
        let (code, said) = shop.offer("t --partition 1 --on-full fail", 1);
        (code == 20 && said.contains("no group has committed")).then_some(()).ok_or(said)
    });
    assert_eq!(shop.figures("t", "log_start"), [0, 0]);
    // Until the coordinators have answered, the limit is higher by an eighth. Each partition may pass it by one batch.
    assert!(shop.figures("t", "bytes").iter().sum::<u64>() < 2 * MIB + MIB / 4 + 2 * (16 << 10));
    block_on(async {
        let client = Client::builder().controllers([&shop.cluster.controller]).build().await.unwrap();
        let producer = client.producer("t").on_full(OnFull::Fail).build().await.unwrap();
        let error = producer.send(Record::new("one more")).await.unwrap().await.unwrap_err();
        assert_eq!((error.reason(), error.is_retryable()), (Some(Reason::TopicFull), true));
    });
    let lowered = shop.json("topic alter t --retention-topic-bytes 1MiB --dry-run");
    assert_eq!(lowered["loss"]["records"].as_u64().unwrap_or(0), 0, "{lowered:#}");
    shop.says(
        "topic alter t --at-limit delete --retention-topic-bytes 1MiB --dry-run",
        0,
        &["would delete up to"],
    );
    shop.must("topic trim t --all");
    shop.write("t", 1000);
}

#[test]
fn a_topic_that_names_its_groups_waits_only_for_them() {
    let shop = Shop::start("named-groups");
    shop.must(&format!("topic create t --retention-bytes 1MiB --wait-for-groups billing,audit {SMALL}"));
    shop.says("group list", 0, &["audit", "billing"]);
    shop.must("group reset look --topic t --to earliest");
    shop.says("topic describe t", 0, &["keep-unread", "audit,billing", "compression", "protection"]);
    assert_eq!(shop.offer("t --on-full fail", 3000).0, 20);
    let end = shop.figures("t", "high_watermark")[0];
    assert_eq!(shop.json("group describe audit")["lag"], end);
    shop.says("group delete audit", 1, &["--wait-for-groups"]);
    for group in ["audit", "billing"] {
        let read = shop.says(&format!("consume t --group {group} --from latest --until-end"), 0, &[]);
        assert_eq!(read.lines().filter(|line| line.starts_with('x')).count() as u64, end);
    }
    shop.write("t", 800);
    eventually(|| Some(()).filter(|()| shop.figures("t", "log_start")[0] > 0).ok_or("look holds".to_owned()));

    for line in ["group reset audit --to earliest", "topic alter t --wait-for-groups audit,new"] {
        shop.says(&format!("{line} --dry-run"), 0, &["then refuses its producers"]);
    }
    shop.must("topic alter t --protection on");
    shop.says("topic alter t --wait-for-groups audit", 1, &["TOPIC_PROTECTED"]);
    shop.must("topic alter t --protection off");
    shop.says("topic alter t --at-limit delete", 0, &["--at-limit keep-unread --wait-for-groups"]);
    assert_eq!(shop.json("topic describe t")["topic"]["wait_for_groups"], json!([]));
    shop.says("topic alter t --at-limit delete --wait-for-groups a", 2, &[]);
    shop.says("topic defaults set --at-limit keep-unread", 1, &["changelog"]);
}

#[test]
fn a_running_group_loses_its_offsets_only_in_a_topic_that_it_does_not_read() {
    let shop = Shop::start("left-topic");
    shop.must("topic create read left --retention-bytes 1MiB --at-limit keep-unread");
    for topic in ["read", "left"] {
        shop.must(&format!("group reset g --topic {topic} --to earliest"));
    }
    block_on(async {
        let client = Client::builder().controllers([&shop.cluster.controller]).build().await.unwrap();
        let group = client.group("g");
        let _member = group.topics(["read"]).build().await.unwrap();
        // The member joins in the background.
        while group.describe().await.unwrap().members.is_empty() {}
        let [read, left] = ["read", "left"].map(|topic| client.topic_id(topic).unwrap());
        assert_eq!(group.delete_offsets(read).await.unwrap_err().reason(), Some(Reason::GroupActive));
        shop.says("group delete g --topic left", 0, &["1 partition ", "unless a group commits"]);
        assert!(group.committed().await.unwrap().keys().all(|partition| partition.topic_id != left));
        assert_eq!(group.committed().await.unwrap().len(), 1);
    });
}

#[test]
fn an_expiry_that_releases_unread_records_is_an_event_and_spares_named_groups() {
    let cluster =
        Cluster::start_with("expiry", &["--console-listen", "127.0.0.1:0", "--offsets-retention", "3s"]);
    let shop = Shop { browser: Browser::of(&cluster.server), cluster };
    shop.must("topic create t --retention-bytes 1MiB --at-limit keep-unread");
    shop.must("topic create named --retention-bytes 1MiB --wait-for-groups g");
    for topic in ["named", "t"] {
        shop.write(topic, 10);
        shop.must(&format!("group reset g --topic {topic} --to 3"));
    }
    eventually(|| {
        let said = shop.says("events --kind offsets_expired", 0, &[]);
        if said.contains("no longer holds 7 unread records") { Ok(()) } else { Err(said) }
    });
    let left = &shop.json("group describe g")["offsets"];
    assert_eq!((left.as_array().unwrap().len(), &left[0]["topic"]), (1, &json!("named")));
    assert_eq!(left[0]["committed"], 3);
}

#[test]
fn aborted_records_after_a_commit_hold_nothing() {
    let shop = Shop::start("aborted");
    shop.must(&format!("topic create t --retention-bytes 256KiB --at-limit keep-unread {SMALL}"));
    shop.must("group reset g --topic t --to earliest");
    block_on(async {
        let client = Client::builder().controllers([&shop.cluster.controller]).build().await.unwrap();
        let mut job = client.transactional_producer("job").build().await.unwrap();
        let partition = PartitionId { topic_id: client.topic_id("t").unwrap(), index: 0 };
        for round in 0..20 {
            job.send("t", Record::new("x".repeat(40_000))).await.unwrap();
            job.flush().await.unwrap();
            job.abort().await.unwrap();
            if round == 12 {
                // A consumer repeats its commit, which now lies before the start of the log.
                client.group("g").reset([(partition, Offset::new(1).unwrap())].into()).await.unwrap();
            }
        }
    });
    shop.write("t", 10);
    let end = shop.figures("t", "high_watermark")[0];
    let start = shop.figures("t", "log_start")[0];
    let committed = shop.json("group describe g")["offsets"][0]["committed"].as_u64().unwrap();
    assert!((start.max(2)..=end - 10).contains(&committed), "{committed} of {start}..{end}");
}

#[test]
fn cleaning_leaves_unread_records_to_their_group() {
    let shop = Shop::start("clean-unread");
    let settings =
        format!("--cleanup-policy compact,delete --retention-bytes 8MiB --max-compaction-lag 1s {SMALL}");
    shop.must(&format!("topic create t {settings} --wait-for-groups g"));
    shop.write("t --key same", 1000);
    let cleaning = || shop.json("topic describe t")["topic"]["partitions"][0]["cleaning"].to_string();
    eventually(|| Some(cleaning()).filter(|said| said.contains("unread")).ok_or_else(cleaning));
    let read = shop.says("consume t --group g --until-end", 0, &["undo: plimsoll group reset g"]);
    assert_eq!(read.lines().filter(|line| line.ends_with('x')).count(), 1000);
    eventually(|| Some(shop.figures("t", "bytes")[0]).filter(|bytes| *bytes < MIB / 2).ok_or_else(cleaning));
}

#[test]
fn trim_deletes_what_it_says_and_names_the_groups_that_lose_records() {
    let shop = Shop::start("trim");
    shop.must("topic create t --partitions 2");
    shop.write("t --partition 0", 100);
    shop.write("t --partition 1", 50);
    shop.says("topic trim t --read", 0, &["no group reads it"]);
    shop.must("group reset slow --topic t --to 10");
    shop.must("group reset quick --topic t --to latest");

    let said = shop.says("topic trim t --all --dry-run", 0, &["150 of its 150 records", "slow"]);
    assert!(!said.contains("quick"), "{said}");
    shop.says("topic trim t --before 20", 1, &["name a partition"]);
    shop.says("topic trim t --before 101 --partition 0", 1, &["beyond the end"]);
    shop.says("topic trim t --before 1h", 0, &["nothing"]);
    assert_eq!(shop.figures("t", "log_start"), [0, 0]);

    shop.must("topic trim t --read");
    assert_eq!(shop.figures("t", "log_start"), [10, 10]);
    let trimmed = shop.json("topic trim t --before 30 --partition 0");
    assert_eq!(trimmed["loss"]["unread_by_group"], json!({"slow": 20}), "{trimmed:#}");
    shop.confirm("/change/trim?topic=t&before=20&partition=1", &["slow"]);
    assert_eq!(shop.figures("t", "log_start"), [30, 20]);
    shop.says("events", 0, &["records_deleted"]);

    shop.must("topic create keyed --cleanup-policy compact");
    shop.must("disk drill --spu 1 --level read-only --ttl 10min");
    eventually(|| {
        Some(shop.offer("t --on-full fail", 1)).filter(|(code, _)| *code == 20).ok_or("not full".to_owned())
    });
    shop.must("topic trim t --before 0s");
    assert_eq!(shop.figures("t", "log_start"), shop.figures("t", "high_watermark"));

    shop.says("topic trim keyed --all --dry-run", 1, &["compact,delete"]);
    shop.says("topic trim __offsets --all", 1, &[]);
}

#[test]
fn a_group_shifts_within_the_log() {
    let shop = Shop::start("shift");
    shop.must("topic create t --partitions 2");
    shop.write("t --partition 0", 100);
    shop.must("group reset g --topic t --partition 0 --to 50");
    let committed = || shop.json("group describe g")["offsets"][0]["committed"].as_u64().unwrap();
    for (by, expected) in [(7, 57), (-17, 40), (-99, 0), (999, 100)] {
        shop.must(&format!("group reset g --shift-by {by}"));
        assert_eq!(committed(), expected, "{by}");
    }
    shop.confirm("/change/reset?group=g&shift_by=-1", &[]);
    assert_eq!(committed(), 99);
    shop.says("group reset g --topic t --partition 1 --shift-by 1", 1, &["none to shift"]);
    shop.says("group reset g --shift-by 1 --to latest", 2, &[]);
}

#[test]
fn a_protected_topic_loses_no_record_until_a_step_of_its_own_lifts_the_protection() {
    let shop = Shop::start("protection");
    shop.must(&format!("topic create t --protection on --on-pressure trim --min-retention 0s {SMALL}"));
    shop.write("t", 3000);
    for line in [
        "topic delete t",
        "topic trim t --all",
        "topic alter t --retention 1s",
        "retention set t --bytes 1MiB",
        "topic alter t --cleanup-policy compact",
        "topic alter t --protection off --retention 1s",
    ] {
        shop.says(line, 1, &["TOPIC_PROTECTED"]);
        shop.says(&format!("{line} --dry-run"), 1, &["TOPIC_PROTECTED"]);
    }
    for change in ["delete?topic=t", "trim?topic=t&before=all", "limit?topic=t&retention=1s"] {
        let page = shop.browser.get(&format!("/change/{change}"));
        assert!(page.body.contains("is protected") && !page.body.contains("id=\"confirm\""), "{change}");
    }
    assert!(!shop.browser.get("/topic?name=t").has(200, &["Protected topic"]).body.contains("Delete"));
    let reclaimed = || shop.cluster.ask(&["disk", "reclaim", "--spu", "1", "--target-free", "256MiB"]);
    reclaimed();
    assert_eq!(shop.json("disk plan")["volumes"][0]["remedies"], json!([]));
    shop.must("topic alter t --min-retention 1s");
    assert_eq!(shop.figures("t", "log_start"), [0]);

    shop.must("topic alter t --protection off");
    shop.says("events", 0, &["protect"]);
    eventually(|| {
        let said = reclaimed();
        if shop.figures("t", "log_start")[0] > 0 { Ok(()) } else { Err(format!("{said:?}")) }
    });
    shop.must("topic delete t");
}

#[test]
fn the_plan_of_a_disk_foretells_what_compression_saves() {
    let shop = Shop::start("compression");
    shop.must("topic create plain");
    shop.must("topic create packed --compression gzip");
    let event = |n: u64| format!("{{\"order\":{},\"state\":\"paid\",\"shop\":\"web-{}\"}}\n", n * n, n % 7);
    let lines: String = (0..60_000).map(event).collect();
    for topic in ["plain", "packed"] {
        assert_eq!(shop.cluster.produce(&[topic, "--batch-bytes", "16KiB"], lines.as_bytes()).0, 0);
        assert!(
            shop.cluster.ask(&["consume", topic, "--from", "earliest", "--until-end"]).1 == lines,
            "{topic}"
        );
    }
    let [plain, packed] = ["plain", "packed"].map(|topic| shop.figures(topic, "bytes")[0]);
    assert!(packed < plain / 3, "{packed} of {plain}");

    let plan = shop.json("disk plan");
    let savings = plan["volumes"][0]["savings"].as_array().unwrap();
    assert_eq!(savings.iter().map(|saving| &saving["topic"]).collect::<Vec<_>>(), ["plain"], "{plan:#}");
    let foretold = savings[0]["compressed_bytes"].as_u64().unwrap();
    assert!(foretold.abs_diff(packed) < packed / 3, "{foretold}, really {packed}");
    shop.says("disk plan", 0, &["plimsoll topic alter plain --compression gzip", "must know the codec"]);
    let disks = shop.json("disk");
    let volume = disks["volumes"][0]["volume_id"].as_str().unwrap();
    shop.browser.until(&format!("/volume?spu=1&id={volume}"), "id=\"saving-plain\"");
}

#[test]
fn a_compression_type_that_only_the_kafka_settings_have_acts() {
    let cluster = Cluster::start("compression-given");
    block_on(async {
        let channel = Host::real().network.channel(&cluster.controller, &ChannelOptions::default()).unwrap();
        let request = v1::CreateTopicRequest {
            name: "t".to_owned(),
            config: Some(v1::TopicConfig { partitions: 1, replicas: 1, ..Default::default() }),
            kafka_settings: [("compression.type".to_owned(), "lz4".to_owned())].into(),
            ..Default::default()
        };
        AdminClient::new(channel).create_topic(request).await.unwrap();
    });
    assert_eq!(cluster.json(&["topic", "describe", "t"])["topic"]["compression"], "lz4");
}
