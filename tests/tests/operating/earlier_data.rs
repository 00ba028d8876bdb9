//! Data directories of earlier versions must still open completely. For each format version, `tests/compat`
//! has the directories of a small cluster and a file with their expected content.
//!
//! After adding new directories, write their `expected.json` with `PLIMSOLL_WRITE_EXPECTED=1`. Let `PLIMSOLL_BINARY` name the
//! program that made them.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use plimsoll_client::{Client, Record, StartAt};
use plimsoll_host::process::{self, Certificates, ClusterPlan, ServerPlan, Servers};
use plimsoll_proto::feature::FeatureLevel;
use plimsoll_tests::Scratch;
use serde_json::{Map, Value, json};

/// Settings with which the data was created. The long retention keeps offsets until a test reads them.
const FOR_CONTROLLERS: [&str; 4] = ["--journal-bytes", "1MiB", "--disk-full-bytes", "1MiB"];
const FOR_SPUS: [&str; 4] = ["--offsets-retention", "3650d", "--byte-limit", "256MiB"];
/// The place of a store can't change, so it is named through the working directory.
const FOR_A_BUCKET: [&str; 2] = ["--object-store", "file:///proc/self/cwd/bucket"];
const ONLINE_MAX: Duration = Duration::from_secs(60);
const SETTINGS: [&str; 12] = [
    "id",
    "replicas",
    "min_in_sync",
    "retention_ms",
    "retention_bytes",
    "segment_bytes",
    "batch_bytes_max",
    "flush",
    "flush_interval_ms",
    "on_pressure",
    "min_retention_ms",
    "name",
];

fn run(command: &mut Command) -> Vec<u8> {
    let output = command.output().expect("it runs");
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

/// Three controllers and three nodes on the unpacked directories, with TLS. Clients are the user `admin`.
struct Cluster {
    servers: Servers,
    certificates: Certificates,
    // The last field, so that processes are gone before their folders.
    _scratch: Scratch,
}

impl Cluster {
    fn start(archive: &Path) -> Self {
        let scratch = Scratch::new().expect("a folder");
        let (root, binary) = (scratch.root(), process::find_binary().expect("the program"));
        run(Command::new("tar").arg("-xJf").arg(archive).arg("-C").arg(root));
        let certs = root.join("certs");
        let certificates = Certificates::make(&binary, &certs, &[]).expect("certificates");
        run(Command::new(&binary).args(["certs", "client", "admin", "--dir"]).arg(&certs));
        let client = certificates.client();
        for (from, to) in [("admin.pem", client.cert), ("admin-key.pem", client.key)] {
            run(Command::new("mv").arg(certs.join(from)).arg(to.expect("a client has a certificate")));
        }

        let bucket = FOR_A_BUCKET.into_iter().filter(|_| root.join("bucket").is_dir());
        let wrapper = vec!["env".into(), "-C".into(), root.into()];
        let mut spus =
            ServerPlan { wrapper, ..ServerPlan::with(FOR_SPUS.into_iter().chain(bucket)) }.times(3);
        let volumes = ["spu-3", "spu-3-drained"].map(|name| root.join(name));
        spus[2].data_dirs = volumes.into_iter().filter(|path| path.is_dir()).collect();
        let plan = ClusterPlan::new(&binary, root, ServerPlan::with(FOR_CONTROLLERS).times(3), spus);
        let servers = ClusterPlan { certificates: Some(certificates.clone()), ..plan }.start();
        Self { servers: servers.expect("the servers start"), certificates, _scratch: scratch }
    }

    fn ask(&self, arguments: &[&str]) -> Value {
        let template = self.servers.template();
        let mut command = Command::new(&template.binary);
        command.args(arguments).args(["-o", "json", "--controller", &template.controllers.join(",")]);
        serde_json::from_slice(&run(command.envs(self.certificates.variables()))).expect("JSON")
    }
}

/// Opens the data of a version whose cluster was at this feature level.
async fn opens_whole_and_goes_on(version: &str, level: u32) {
    let folder: PathBuf = [env!("CARGO_MANIFEST_DIR"), "compat", version].iter().collect();
    let mut cluster = Cluster::start(&folder.join("data.tar.xz"));
    let client = Client::builder().build_for(&mut cluster.servers, ONLINE_MAX).await;
    let client = client.expect("every node is online");
    let file = folder.join("expected.json");
    let expected = std::fs::read_to_string(&file).expect("expected.json");
    let expected: Value = serde_json::from_str(&expected).expect("JSON");
    let found = state(&cluster, &client, &expected).await;
    if std::env::var_os("PLIMSOLL_WRITE_EXPECTED").is_some() {
        return write(&file, &format!("{found:#}\n"));
    }
    assert_eq!(found, expected);

    let events = cluster.ask(&["events", "--kind", "feature_level_raised"]);
    let raised = events["events"].as_array().expect("events").len();
    assert_eq!(raised, usize::from(level < FeatureLevel::OLDEST.to_wire()), "{events}");
    let finalized = cluster.ask(&["cluster", "finalize"]);
    assert_eq!(finalized["feature_level_before"], FeatureLevel::OLDEST.to_wire());

    let end = found["topics"]["orders"]["partitions"]["1"]["end"].as_u64();
    let producer = client.producer("orders").build().await.expect("a producer");
    let delivery = producer.send(Record::new("one more").partition(1)).await.expect("taken");
    let offset = delivery.await.expect("acknowledged").offset.expect("with its offset");
    assert_eq!(Some(offset.get()), end, "the log goes on where it ended");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_of_version_0_1_opens_whole_and_goes_on() {
    opens_whole_and_goes_on("0.1", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_of_version_0_2_opens_whole_and_goes_on() {
    opens_whole_and_goes_on("0.2", 14).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_of_version_0_3_opens_whole_and_goes_on() {
    opens_whole_and_goes_on("0.3", 15).await;
}

/// Returns the topics, records, groups and duties as users see them.
async fn state(cluster: &Cluster, client: &Client, expected: &Value) -> Value {
    let listed = cluster.ask(&["topic", "list"]);
    let mut topics = Map::new();
    for topic in listed["topics"].as_array().expect("topics") {
        let name = topic["name"].as_str().expect("a name");
        if !name.starts_with("__") {
            let settings: Map<_, _> =
                SETTINGS.map(|key| (key.to_owned(), topic[key].clone())).into_iter().collect();
            // Under a size limit, each replica deletes its own segments. The leader may have more than all of them have.
            let from = |index: u32| {
                let start = expected["topics"][name]["partitions"][index.to_string()]["start"].as_u64();
                start.filter(|_| !topic["retention_bytes"].is_null()).unwrap_or(0)
            };
            topics.insert(
                name.to_owned(),
                json!({ "settings": settings, "partitions": partitions(client, name, from).await }),
            );
        }
    }
    let mut groups = Map::new();
    for group in cluster.ask(&["group", "list"])["groups"].as_array().expect("groups") {
        let name = group["group"].as_str().expect("a name");
        let described = cluster.ask(&["group", "describe", name]);
        let offsets = described["offsets"].as_array().expect("offsets").iter();
        let offsets: Map<_, _> = offsets
            .filter(|at| !at["committed"].is_null())
            .map(|at| {
                (
                    format!("{}/{}", at["topic"].as_str().unwrap_or("?"), at["partition"]),
                    at["committed"].clone(),
                )
            })
            .collect();
        groups.insert(name.to_owned(), offsets.into());
    }
    let spus = cluster.ask(&["spu", "list"]);
    let duties: Vec<_> =
        spus["spus"].as_array().expect("nodes").iter().map(|spu| spu["duty"].clone()).collect();
    json!({ "topics": topics, "groups": groups, "duties": duties })
}

/// Returns for each partition the number of records, the first and the last offset, and a checksum of all
/// content.
async fn partitions(client: &Client, topic: &str, from: impl Fn(u32) -> u64) -> Value {
    struct Found {
        records: u64,
        start: u64,
        end: u64,
        checksum: u32,
    }
    let count = client.metadata().topic_by_name(topic).map_or(0, |topic| topic.partitions.len());
    let mut found: Vec<Found> =
        (0..count).map(|_| Found { records: 0, start: 0, end: 0, checksum: 0 }).collect();
    let reading = client.consumer(topic).start(StartAt::Earliest).until_end().build().await;
    let mut reading = reading.expect("a consumer");
    while let Some(record) = reading.next().await {
        let record = record.expect("a record");
        let found = &mut found[usize::try_from(record.partition).expect("small")];
        let offset = record.offset.get();
        if offset < from(record.partition) {
            continue;
        }
        if found.records == 0 {
            found.start = offset;
        }
        (found.records, found.end) = (found.records + 1, offset + 1);
        let text = format!(
            "{offset} {} {:?} {:?} {:?}",
            record.timestamp_ms, record.key, record.value, record.headers
        );
        found.checksum = crc32c::crc32c_append(found.checksum, text.as_bytes());
    }
    let shown = (0..).zip(found).map(|(index, found): (u32, _)| {
        let Found { records, start, end, checksum } = found;
        (index.to_string(), json!({ "records": records, "start": start, "end": end, "checksum": checksum }))
    });
    shown.collect::<Map<_, _>>().into()
}

#[expect(clippy::disallowed_methods, reason = "a file of the test itself")]
fn write(path: &Path, text: &str) {
    std::fs::write(path, text).expect("expected.json is written");
}
