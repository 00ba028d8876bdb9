//! Exports that cleaning or retention overtakes.

#![allow(clippy::unwrap_used, reason = "a test")]
#![allow(clippy::disallowed_methods, reason = "files of the test")]

use std::collections::BTreeSet;
use std::io::Read as _;
use std::process::Stdio;

use plimsoll_client::{Client, Record};

use crate::process::cluster::Cluster;
use crate::process::{Running, block_on};

/// Their values are more than an export reads ahead.
const KEYS: usize = 300;
const COMPACTED: &str = "--cleanup-policy compact --min-compaction-lag 1h";
const CLEAN: &str = "topic alter t --min-compaction-lag 0s --max-compaction-lag 1ms";

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn said(cluster: &Cluster, line: &str) -> String {
    let (code, out, err) = cluster.ask(&words(line));
    assert_eq!(code, 0, "{line}: {out}{err}");
    out
}

fn write(cluster: &Cluster, records: impl IntoIterator<Item = Record>) {
    block_on(async {
        let client = Client::builder().controllers([&cluster.controller]).build().await.unwrap();
        let producer = client.producer("t").build().await.unwrap();
        for record in records {
            producer.send(record).await.unwrap().await.unwrap();
        }
    });
}

fn values(bytes: usize) -> impl Iterator<Item = Record> {
    (0..KEYS).map(move |key| Record::new(vec![b'v'; bytes]).key(key.to_string()))
}

fn filled(name: &str, settings: &str) -> Cluster {
    let cluster = Cluster::start(name);
    said(&cluster, &format!("topic create t {settings}"));
    said(&cluster, "topic create copy");
    write(&cluster, values(100_000));
    cluster
}

/// Waits until the log no longer has the record at this offset.
fn until_gone(cluster: &Cluster, offset: usize) {
    let read = format!("consume t --replica 1 --from {offset} --count 1 --until-end -f %o");
    cluster.wait(&words("topic describe t"), |_| said(cluster, &read) != offset.to_string());
}

/// An export that has written its first record, and waits for the reader of its pipe.
struct StalledExport {
    process: Running,
    bytes: Vec<u8>,
}

impl StalledExport {
    fn begin(cluster: &Cluster, line: &str) -> Self {
        let mut command = cluster.command(&words(line));
        let mut process = Running(command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap());
        let mut bytes = vec![0; 1000];
        process.0.stdout.as_mut().unwrap().read_exact(&mut bytes).unwrap();
        Self { process, bytes }
    }

    /// Reads the rest, and imports it into `copy`. Both commands must end with `code`.
    fn ends(mut self, cluster: &Cluster, code: i32, message: &str) {
        let (child, mut err) = (&mut self.process.0, String::new());
        child.stdout.take().unwrap().read_to_end(&mut self.bytes).unwrap();
        child.stderr.take().unwrap().read_to_string(&mut err).unwrap();
        assert!(child.wait().unwrap().code() == Some(code) && err.contains(message), "{err}");
        let file = cluster.folder.path("t.export");
        std::fs::write(&file, &self.bytes).unwrap();
        assert_eq!(cluster.ask(&["topic", "import", "copy", "--file", &file]).0, code);
    }
}

#[test]
fn an_export_has_the_keys_that_are_replaced_meanwhile() {
    let cluster = filled("export-replaced", COMPACTED);
    let export = StalledExport::begin(&cluster, "topic export t");
    write(&cluster, values(1));
    said(&cluster, CLEAN);
    until_gone(&cluster, KEYS - 1);
    export.ends(&cluster, 0, "exported");
    let keys = said(&cluster, "consume copy --until-end -f %k\\n");
    assert_eq!(keys.lines().collect::<BTreeSet<_>>().len(), KEYS);
}

#[test]
fn an_export_fails_if_a_tombstone_expires_before_it_is_read() {
    let cluster = filled("export-tombstone", &format!("{COMPACTED} --delete-retention 0s"));
    write(&cluster, [Record::tombstone("0")]);
    let export = StalledExport::begin(&cluster, "topic export t");
    said(&cluster, CLEAN);
    until_gone(&cluster, KEYS);
    export.ends(&cluster, 1, "a deletion may be missing");
    StalledExport::begin(&cluster, "topic export t").ends(&cluster, 0, "exported 299 records");
}

#[test]
fn an_export_fails_if_retention_overtakes_it_unless_that_is_allowed() {
    let cluster = filled("export-trimmed", "--retention 1h");
    let strict = StalledExport::begin(&cluster, "topic export t");
    let lenient = StalledExport::begin(&cluster, "topic export t --allow-trimmed");
    said(&cluster, "topic alter t --retention 1s");
    until_gone(&cluster, KEYS - 1);
    strict.ends(&cluster, 1, "the export is incomplete");
    lenient.ends(&cluster, 0, "were trimmed before they were read");
}
