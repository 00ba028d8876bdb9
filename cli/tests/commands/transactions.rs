//! `plimsoll transaction`, and the commands that read records of transactions.

#![allow(clippy::unwrap_used, reason = "a test")]

use plimsoll_client::{Client, Record};
use serde_json::json;

use crate::process::cluster::Cluster;
use crate::process::{block_on, plimsoll};

async fn client(cluster: &Cluster) -> Client {
    Client::builder().controllers([&cluster.controller]).build().await.unwrap()
}

/// Writes one transaction. `commit` is `None` for one that stays open.
fn write(cluster: &Cluster, id: &str, commit: Option<bool>) {
    block_on(async {
        let client = client(cluster).await;
        let mut producer = client.transactional_producer(id).build().await.unwrap();
        producer.send("t", Record::new(id.to_owned())).await.unwrap();
        producer.flush().await.unwrap();
        match commit {
            Some(true) => producer.commit().await.unwrap(),
            Some(false) => producer.abort().await.unwrap(),
            None => {}
        }
    });
    if commit.is_some() {
        cluster.wait(&["transaction", "describe", id], |found| found["open_ms"].is_null());
    }
}

#[test]
fn commands_show_end_and_leave_out_transactions() {
    let cluster = Cluster::start("transactions");
    let must = |line: &str| {
        let words: Vec<&str> = line.split(' ').collect();
        let (code, out, err) = if words[0] == "log" { plimsoll(&words) } else { cluster.ask(&words) };
        assert_eq!(code, 0, "{line}: {err}");
        (out, err)
    };
    must("topic create t --partitions 1");
    for (id, commit) in [("one", Some(true)), ("aborted", Some(false)), ("open", None), ("two", Some(true))] {
        write(&cluster, id, commit);
    }
    assert_eq!(must("consume t --until-end").0, "one\naborted\nopen\ntwo\n");
    assert_eq!(must("consume t --until-end --read-committed").0, "one\n");
    assert_eq!(must("consume t --until-end --read-committed --group g").0, "one\n");
    let listed = cluster.json(&["transaction", "list"])["transactions"].clone();
    assert_eq!(
        (&listed[0]["id"], &listed[0]["partitions"], &listed[1]),
        (&json!("open"), &json!(["t/0"]), &json!(null))
    );

    let copied = |name: &str, export: &str| {
        let file = cluster.folder.path(name);
        let said = must(&format!("{export} --file {file}")).1;
        must(&format!("topic create {name} --partitions 1"));
        must(&format!("topic import {name} --file {file}"));
        (must(&format!("consume {name} --until-end")).0, said)
    };
    let partition = format!("{}-0", block_on(client(&cluster)).topic_id("t").unwrap());
    let log = format!("log export {}/spu/partitions/{partition}", cluster.folder.path("data-1"));
    for (name, export, values, words) in [
        ("a", "topic export t", "one\n", "a transaction is open at offset 4"),
        ("b", &log, "one\ntwo\n", "left out 1 record of transactions"),
        ("c", &format!("{log} --undecided"), "one\nopen\ntwo\n", ""),
    ] {
        let (found, said) = copied(name, export);
        assert!(found == values && said.contains(words), "{export}: {found}{said}");
    }

    for (line, code) in
        [("abort one", 1), ("abort absent", 4), ("describe absent", 4), ("abort --hanging t/0", 1)]
    {
        assert_eq!(
            cluster.ask(&format!("transaction {line}").split(' ').collect::<Vec<_>>()).0,
            code,
            "{line}"
        );
    }
    must("transaction abort open --dry-run");
    assert_eq!(cluster.json(&["transaction", "describe", "open"])["state"], "open");
    must("transaction abort open");
    cluster.wait(&["transaction", "list"], |found| found["transactions"] == json!([]));
    assert_eq!(must("consume t --until-end --read-committed --group g").0, "two\n");
    must("group reset g --to 6");
    assert_eq!(cluster.json(&["group", "describe", "g"])["lag"], 0, "only markers follow");
}
