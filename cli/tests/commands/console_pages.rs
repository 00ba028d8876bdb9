//! The console's pages of records, and its figures about them, over HTTP.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::time::Duration;

use plimsoll_client::testkit::TestCluster;
use plimsoll_client::{Client, Compression, Record};
use plimsoll_host::Host;
use serde_json::json;

use crate::console::console;
use crate::process::browser::{Browser, Reply, eventually};
use crate::process::cluster::Cluster;
use crate::process::{Folder, WAIT_MAX, block_on, plimsoll};

/// Times of records begin here.
const TIME_MS: i64 = 1_700_000_000_000;

fn must(controller: &str, line: &str) -> String {
    let line = format!("{line} --controller {controller}");
    let (code, out, err) = plimsoll(&line.split(' ').collect::<Vec<_>>());
    assert_eq!(code, 0, "{line}: {out}{err}");
    out
}

/// A cluster with the topic `t`.
fn start(name: &str, flags: &[&str], settings: &str) -> (Cluster, Browser) {
    let cluster = Cluster::start_with(name, &[&["--console-listen", "127.0.0.1:0"], flags].concat());
    must(&cluster.controller, &format!("topic create t {settings}"));
    let browser = Browser::of(&cluster.server);
    browser.until("/topics", "topic-t");
    (cluster, browser)
}

async fn send(client: &Client, records: impl IntoIterator<Item = Record>) {
    let producer = client.producer("t").compression(Compression::None).linger(Duration::from_millis(200));
    let producer = producer.build().await.unwrap();
    let mut deliveries = Vec::new();
    for record in records {
        deliveries.push(producer.send(record).await.unwrap());
    }
    for delivery in deliveries {
        delivery.await.unwrap();
    }
}

fn write(cluster: &Cluster, records: impl IntoIterator<Item = Record>) {
    block_on(async {
        let client = Client::builder().controllers([&cluster.controller]).build().await.unwrap();
        send(&client, records).await;
    });
}

/// Its number is its key, and gives its time.
fn numbered(number: u32, partition: u32, value: &str) -> Record {
    let record = Record::new(value.to_owned()).key(number.to_string());
    record.partition(partition).timestamp_ms(TIME_MS + i64::from(number))
}

fn numbers(page: &Reply) -> Vec<u32> {
    let keys = page.has(200, &[]).body.split("key </span><samp>").skip(1);
    keys.map(|rest| rest.split('<').next().unwrap().parse().unwrap()).collect()
}

fn next_link(page: &Reply) -> Option<String> {
    page.body.contains("id=\"more\"").then(|| page.between("<a class=\"button\" href=\"", '"'))
}

/// The numbers on a page and on all that follow it, in their order.
fn all_numbers(browser: &Browser, first: &str) -> Vec<u32> {
    let mut all = Vec::new();
    let mut link = Some(first.to_owned());
    let clock = Host::real().clock;
    let until = clock.now() + WAIT_MAX;
    while let Some(path) = link {
        assert!(clock.now() < until, "the pages do not end: {path}");
        let page = browser.get(&path);
        all.extend(numbers(&page));
        link = next_link(&page);
    }
    all
}

#[test]
fn a_compacted_topic_has_its_records_on_one_page_and_counts_them() {
    let (cluster, browser) =
        start("pages-compacted", &[], "--cleanup-policy compact --min-compaction-lag 1h");
    let rewritten = (0..20_000).map(|round| numbered(20 + round % 5, 0, "new"));
    write(&cluster, (0..20).map(|number| numbered(number, 0, "old")).chain(rewritten));
    must(&cluster.controller, "topic alter t --min-compaction-lag 0s --max-compaction-lag 1ms");
    eventually(|| match must(&cluster.controller, "consume t --from earliest --until-end").lines().count() {
        25 => Ok(()),
        records => Err(format!("{records} records are left")),
    });
    for from in ["", "earliest"] {
        let page = browser.get(&format!("/records?topic=t&from={from}"));
        assert_eq!((numbers(&page).len(), next_link(&page)), (25, None), "from {from}");
    }
    browser.until("/topic?name=t", "<dt>Records</dt><dd>25</dd>");
}

#[test]
fn pages_keep_the_order_of_time_across_partitions() {
    let (cluster, browser) = start("pages-order", &[], "--partitions 64");
    // One search covers only a part of the busy partition, but all of the quiet one.
    let record = |number| match number % 1000 {
        0 => numbered(number, 0, "needle"),
        500 => numbered(number, 1, "needle"),
        _ => numbered(number, 0, "hay"),
    };
    write(&cluster, (0..8000).map(record));
    let mut needles: Vec<u32> = (0..8000).step_by(500).collect();
    assert!(next_link(&browser.get("/records?topic=t&value=needle")).is_some());
    assert_eq!(all_numbers(&browser, "/records?topic=t&value=needle&from=earliest"), needles);
    needles.reverse();
    assert_eq!(all_numbers(&browser, "/records?topic=t&value=needle"), needles);

    write(&cluster, (8000..8100).map(|number| numbered(number, number % 8, "last")));
    assert_eq!(numbers(&browser.get("/records?topic=t&from=-10")), Vec::from_iter((8090..8100).rev()));
}

#[test]
fn a_live_view_drops_trimmed_records() {
    let (cluster, browser) = start("pages-live", &[], "--partitions 2");
    write(&cluster, (0..6).map(|number| numbered(number, number % 2, "x")));
    let live = "/records?topic=t&live=1";
    assert_eq!(numbers(&browser.get(live)), [5, 4, 3, 2, 1, 0]);
    must(&cluster.controller, "topic trim t --partition 0 --before 2");
    assert_eq!(numbers(&browser.until(live, "4 records")), [5, 4, 3, 1]);
}

#[test]
fn a_long_header_is_marked_in_the_list_and_whole_on_its_own_page() {
    let (cluster, browser) = start("pages-header", &[], "--partitions 1");
    write(&cluster, [numbered(0, 0, "x").header("trace", "a".repeat(1100) + "END")]);
    browser.get("/records?topic=t").has(200, &["Shortened: the first 256 bytes of 1"]);
    browser.get("/record?topic=t&partition=0&offset=0").has(200, &["aEND"]);
}

#[test]
fn pages_reach_the_records_in_the_object_store() {
    let store = Folder::new("pages-store");
    let flag = format!("--object-store=file://{}", store.0.display());
    let settings = "--remote-storage --local-retention-bytes 1MiB --segment-bytes 1MiB";
    let (cluster, browser) = start("pages-remote", &[&flag], settings);
    write(&cluster, (0..300).map(|number| numbered(number, 0, &"x".repeat(20_000))));
    cluster.wait(&["topic", "describe", "t"], |described| {
        described["topic"]["partitions"][0]["remote"]["local_start"].as_u64() > Some(100)
    });
    assert_eq!(all_numbers(&browser, "/records?topic=t&from=earliest"), Vec::from_iter(0..300));
    assert_eq!(all_numbers(&browser, "/records?topic=t"), Vec::from_iter((0..300).rev()));
    assert_eq!(numbers(&browser.get(&format!("/records?topic=t&from=@{}", TIME_MS + 7)))[0], 7);
    let value = browser.get("/download?topic=t&partition=0&offset=3&part=value");
    assert_eq!(value.has(200, &[]).body, "x".repeat(20_000));
    browser.until("/topic?name=t", "at most 300").has(200, &["In the object store"]);
}

/// Starts a registry with the Avro schema 1, and returns its address.
fn registry() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let schema = json!({"type": "record", "name": "Order", "fields": [{"name": "item", "type": "string"}]});
    let found = format!("200 OK\r\nConnection: close\r\n\r\n{}", json!({"schema": schema.to_string()}));
    let serve = async move {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let is_known = head.first().is_some_and(|line| line.contains("/schemas/ids/1"));
            let answer = if is_known { &found } else { "404 Not Found\r\nConnection: close\r\n\r\n" };
            drop(write!(stream, "HTTP/1.1 {answer}"));
        }
    };
    Host::real().tasks.spawn_thread("registry", move || Box::pin(serve));
    url
}

#[test]
fn records_with_a_schema_are_shown_and_searched_as_json_and_downloaded_as_they_are() {
    let (cluster, plain) = start("pages-schemas", &[], "--partitions 1");
    let values = ["\0\0\0\0\x01\x08rope", "\0\0\0\0\x01\x08<b>!", "\0\0\0\0\x07unknown"];
    write(&cluster, (0..).zip(values).map(|(number, value)| numbered(number, 0, value)));
    let (_server, browser) =
        console(&cluster.folder, &["--controller", &cluster.controller, "--schema-registry", &registry()]);
    let page = browser.get("/records?topic=t&from=earliest");
    page.has(200, &["&quot;item&quot;: &quot;rope&quot;", "&lt;b&gt;!", "Not decoded", "3 records"]);
    let copied = "/records?topic=t&value=%22item%22:+%22rope%22";
    assert_eq!(numbers(&browser.get(copied)), [0]);
    assert_eq!(numbers(&plain.get(copied)), [0; 0]);
    let record = "topic=t&partition=0&offset=0&part=value";
    browser.get(&format!("/record?{record}")).has(200, &["&quot;item&quot;"]);
    assert_eq!(browser.get(&format!("/download?{record}")).has(200, &[]).body, values[0]);
}

async fn cluster_of(nodes: u32) -> TestCluster {
    let builder = TestCluster::builder().no_rebalance().binary(env!("CARGO_BIN_EXE_plimsoll"));
    builder.controllers(1).spus(nodes).byte_limit(128 << 20).start().await.unwrap()
}

/// Three nodes with 300 records in three partitions, and the leader of the first.
async fn three_nodes(replicas: u32) -> (TestCluster, u32) {
    let cluster = cluster_of(3).await;
    let create = format!("topic create t --partitions 3 --replicas {replicas}");
    must(&cluster.controller_addresses()[0], &create);
    send(cluster.client(), (0..300).map(|number| numbered(number, number % 3, "x"))).await;
    let leader = cluster.client().metadata().topic_by_name("t").unwrap().partitions[0].leader;
    (cluster, leader)
}

/// Checks that these pages and those that follow have each of the 300 records once.
#[track_caller]
fn check_all_are_shown(browser: &Browser, pages: &[Reply]) {
    let mut seen: Vec<u32> = pages.iter().flat_map(numbers).collect();
    seen.extend(all_numbers(browser, &next_link(pages.last().unwrap()).unwrap()));
    seen.sort_unstable();
    assert_eq!(seen, Vec::from_iter(0..300));
}

#[tokio::test(flavor = "multi_thread")]
async fn paging_loses_and_repeats_no_record_while_a_leader_fails() {
    let (mut cluster, leader) = three_nodes(3).await;
    let folder = Folder::new("pages-leader");
    let (_server, browser) = console(&folder, &["--controller", &cluster.controller_addresses()[0]]);
    let firsts =
        ["", "earliest"].map(|from| browser.until(&format!("/records?topic=t&from={from}"), "50 records"));
    cluster.spu(leader).kill();
    for first in firsts {
        check_all_are_shown(&browser, &[first]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_page_tries_a_partition_that_was_down_again() {
    let (mut cluster, leader) = three_nodes(1).await;
    let folder = Folder::new("pages-down");
    let (_server, browser) = console(&folder, &["--controller", &cluster.controller_addresses()[0]]);
    let first = browser.until("/records?topic=t", "50 records");
    cluster.spu(leader).kill();
    let second = browser.get(&next_link(&first).unwrap());
    second.has(200, &["did not answer in time, and are left out: 0"]);
    let begun_meanwhile = ["", "earliest"].map(|from| browser.get(&format!("/records?topic=t&from={from}")));
    cluster.spu(leader).start().unwrap();
    check_all_are_shown(&browser, &[first, second]);
    for page in begun_meanwhile {
        check_all_are_shown(&browser, &[page]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_restart_a_group_is_not_behind_by_the_first_record_of_its_batch() {
    let mut cluster = cluster_of(1).await;
    let controller = cluster.controller_addresses().remove(0);
    must(&controller, "topic create t");
    let now_ms = i64::try_from(Host::real().clock.wall_ms()).unwrap();
    let aged = |minutes: i64| Record::new("x").timestamp_ms(now_ms - minutes * 60_000);
    send(cluster.client(), [aged(49), aged(10)]).await;
    must(&controller, "group reset g --topic t --to 1");
    assert!(cluster.spu(1).stop(WAIT_MAX).await);
    cluster.spu(1).start().unwrap();
    let folder = Folder::new("pages-behind");
    let (_server, browser) = console(&folder, &["--controller", &controller]);
    browser.until("/groups", "<td>10 min");
}
