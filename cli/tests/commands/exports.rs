//! `plimsoll topic export`, `plimsoll log export` and `plimsoll topic import`.

#![allow(clippy::unwrap_used, reason = "a test")]
#![allow(clippy::disallowed_methods, reason = "files of the test")]

use std::io::Write as _;
use std::process::Stdio;

use bytes::Bytes;
use plimsoll_client::{Client, ConsumedRecord, LeaderEpoch, Offset, StartAt};
use plimsoll_proto::batch::{BatchBuilder, Compression, NewRecord, stamp};

use crate::process::cluster::Cluster;
use crate::process::terminal::Terminal;
use crate::process::{block_on, plimsoll};

const BINARY: &[u8] = b"\x08\x96\x01\xff\n";

/// Records with everything that text would change, ordered by partition. They fill several blocks of an export.
fn records() -> Vec<ConsumedRecord> {
    let part = |bytes: &[u8]| Some(Bytes::copy_from_slice(bytes));
    let headers =
        vec![(Bytes::from_static(b"\xfe"), None), (Bytes::new(), part(b"")), (Bytes::new(), part(BINARY))];
    let record = |(partition, offset, key, value, headers, timestamp_ms)| ConsumedRecord {
        partition,
        offset: Offset::new(offset).unwrap(),
        key,
        value,
        headers,
        timestamp_ms,
        leader_epoch: LeaderEpoch(0),
    };
    let records = [
        (0, 0, None, None, Vec::new(), i64::MIN),
        (0, 1, part(b""), part(b""), headers, 1_357_034_400_000),
        (0, 2, part(BINARY), part(&[0xff; 300_000]), Vec::new(), -1),
        (2, 0, part(BINARY), part(BINARY), Vec::new(), 0),
    ];
    records.map(record).to_vec()
}

async fn client(cluster: &Cluster) -> Client {
    Client::builder().controllers([&cluster.controller]).build().await.unwrap()
}

fn read(cluster: &Cluster, topic: &str) -> Vec<ConsumedRecord> {
    block_on(async {
        let consumer = client(cluster).await.consumer(topic).start(StartAt::Earliest).until_end();
        let (mut consumer, mut records) = (consumer.build().await.unwrap(), Vec::new());
        while let Some(record) = consumer.next().await {
            records.push(ConsumedRecord { leader_epoch: LeaderEpoch(0), ..record.unwrap() });
        }
        records.sort_by_key(|record| record.partition);
        records
    })
}

/// Runs a command, and checks its exit code and that it prints these words.
fn ends(cluster: &Cluster, arguments: &[&str], expected: i32, words: &str) {
    let (code, out, err) = cluster.ask(arguments);
    assert!(code == expected && format!("{out}{err}").contains(words), "{arguments:?}: {code}: {out}{err}");
}

/// A cluster with the records in topic `t`, the empty topics `a` and `b`, and the path of an export of `t`.
fn exported(name: &str) -> (Cluster, String) {
    let cluster = Cluster::start(name);
    ends(&cluster, &["topic", "create", "t", "a", "b", "--partitions", "3"], 0, "");
    block_on(async {
        let producer = client(&cluster).await.producer("t").build().await.unwrap();
        for record in records() {
            producer.send_copy(&record).await.unwrap().await.unwrap();
        }
    });
    let file = cluster.folder.path("t.export");
    ends(&cluster, &["topic", "export", "t", "--file", &file], 0, "exported 4 records");
    (cluster, file)
}

#[test]
fn records_come_back_byte_for_byte_through_a_file_or_a_pipe() {
    let (cluster, file) = exported("export");
    ends(&cluster, &["topic", "import", "a", "--file", &file, "--dry-run"], 0, "would import 4 records");
    ends(&cluster, &["topic", "import", "a", "--file", &file], 0, "imported 4 records");
    assert!(read(&cluster, "a") == records());

    let mut export = cluster.command(&["topic", "export", "t"]).stdout(Stdio::piped()).spawn().unwrap();
    let import =
        cluster.command(&["topic", "import", "b"]).stdin(export.stdout.take().unwrap()).output().unwrap();
    assert!(export.wait().unwrap().success() && import.status.success(), "{import:?}");
    assert!(read(&cluster, "b") == records());

    ends(&cluster, &["topic", "export", "t", "--file", &file], 1, "already exists");
}

#[test]
fn json_has_every_byte_and_produce_reads_it_back() {
    let (cluster, _) = exported("json-bytes");
    let printed = |partition| {
        let (code, out, err) =
            cluster.ask(&["consume", "t", "--partition", partition, "--until-end", "-f", "json"]);
        assert!(code == 0 && !out.contains('\u{fffd}'), "{err}");
        out
    };
    let headers =
        r#""key":"","value":"","headers":[[{"base64":"/g=="},null],["",""],["",{"base64":"CJYB/wo="}]]"#;
    assert!(printed("0").contains(headers));
    let (code, said) = cluster.produce(&["a", "--format", "json"], printed("2").as_bytes());
    assert_eq!(code, 0, "{said}");
    assert_eq!(read(&cluster, "a"), records()[3..]);
}

#[test]
fn an_import_that_cannot_be_complete_says_so_and_a_file_then_changes_nothing() {
    let (cluster, file) = exported("import-refused");
    let whole = std::fs::read(&file).unwrap();
    let (cut, mut damaged) = (&whole[..whole.len() - 17], whole.clone());
    damaged[whole.len() - 20] ^= 1;
    let bad = cluster.folder.path("bad.export");
    for (bytes, words) in
        [(cut, "is cut off"), (&damaged, "is damaged at byte"), (b"text\n", "is not an export")]
    {
        std::fs::write(&bad, bytes).unwrap();
        ends(&cluster, &["topic", "import", "a", "--file", &bad], 1, words);
    }
    assert!(read(&cluster, "a").is_empty());

    ends(&cluster, &["topic", "import", "small", "--file", &file], 4, "topic create small --partitions 3");
    ends(&cluster, &["topic", "create", "small", "--batch-bytes-max", "64KiB"], 0, "");
    ends(&cluster, &["topic", "import", "small", "--file", &file], 4, "add-partitions small --to 3");
    ends(
        &cluster,
        &["topic", "import", "small", "--file", &file, "--partition", "0"],
        1,
        "--batch-bytes-max 1MiB",
    );
    assert!(read(&cluster, "small").is_empty());

    // A pipe is read only once, so its records are in the topic when it turns out to be cut off.
    let pipe = cluster.folder.path("pipe");
    assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let mut import = Terminal::run(cluster.command(&["topic", "import", "b", "--file", &pipe]), (200, 24));
    let mut writer = std::fs::OpenOptions::new().write(true).open(&pipe).unwrap();
    writer.write_all(cut).unwrap();
    import.wait("progress", |screen| screen.has(&["records sent"]));
    drop(writer);
    assert_eq!(import.ended().0, Some(1));
    assert!(import.screen.has(&["is cut off", "imported 4 records"]), "{}", import.screen.text());

    let mut export = Terminal::run(cluster.command(&["topic", "export", "t"]), (200, 24));
    assert_eq!(export.ended().0, Some(2), "{}", export.screen.text());
}

#[test]
fn an_import_changes_no_timestamp_unasked() {
    let (cluster, file) = exported("import-times");
    let import = |topic| vec!["topic", "import", topic, "--file", &file];
    ends(&cluster, &["topic", "alter", "a", "--timestamps", "append"], 0, "");
    ends(&cluster, &["topic", "alter", "b", "--timestamp-before-max", "1h"], 0, "");
    ends(&cluster, &import("a"), 1, "topic alter a --timestamps create");
    ends(&cluster, &import("b"), 1, "nothing was imported");
    assert!(read(&cluster, "a").is_empty() && read(&cluster, "b").is_empty());

    // An export has the times of the appends, and they survive the next import.
    ends(&cluster, &[import("a"), vec!["--new-timestamps"]].concat(), 0, "imported 4 records");
    let appended = read(&cluster, "a");
    assert!(appended.iter().all(|record| record.timestamp_ms > 1_700_000_000_000));
    let again = cluster.folder.path("a.export");
    ends(&cluster, &["topic", "export", "a", "--file", &again], 0, "");
    ends(&cluster, &["topic", "import", "b", "--file", &again], 0, "");
    assert!(read(&cluster, "b") == appended);
}

#[test]
fn records_that_were_set_aside_go_back_into_their_partition() {
    let cluster = Cluster::start("export-log");
    ends(&cluster, &["topic", "create", "t", "--partitions", "3"], 0, "");
    let batch = |offset| {
        let mut builder = BatchBuilder::new(Compression::Zstd);
        builder.push(&NewRecord { value: Some(BINARY), timestamp_ms: 7, ..NewRecord::default() }).unwrap();
        let mut batch = builder.build().unwrap();
        stamp(&mut batch, Offset::new(offset).unwrap(), LeaderEpoch(4)).unwrap();
        batch.to_vec()
    };
    let directory = cluster.folder.path(&format!("{}-2.5-7.epoch-4", "ab".repeat(16)));
    std::fs::create_dir(&directory).unwrap();
    let export = |name: &str, bytes: &[u8]| {
        std::fs::write(format!("{directory}/{:020}.log", 5), bytes).unwrap();
        plimsoll(&["log", "export", &directory, "--file", &cluster.folder.path(name)])
    };
    let whole = [batch(5), batch(6)].concat();
    assert_eq!(export("whole", &whole).0, 0);
    ends(
        &cluster,
        &["topic", "import", "t", "--file", &cluster.folder.path("whole")],
        0,
        "imported 2 records",
    );
    let back: Vec<_> =
        read(&cluster, "t").into_iter().map(|at| (at.partition, at.value, at.timestamp_ms)).collect();
    assert_eq!(back, vec![(2, Some(Bytes::from_static(BINARY)), 7); 2]);

    let mut damaged = whole.clone();
    damaged[65] ^= 1;
    for (name, bytes, missing) in
        [("damaged", damaged, "offsets 5 to 6"), ("cut", batch(5), "offsets 6 to 7")]
    {
        let (code, out, err) = export(name, &bytes);
        assert!(code == 1 && out.contains("exported 1 record") && err.contains(missing), "{out}{err}");
    }
}
