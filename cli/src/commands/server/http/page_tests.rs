//! `docs/reference/metrics.md` has every metric, and a running cluster has every metric that alerts and the dashboard use.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use plimsoll_controller::metrics::Outline;
use plimsoll_host::metrics::{Family, Kind, families};
use plimsoll_spu::{Spu, SpuSettings};

use super::super::controller::{ControllerFile, start};
use super::*;

/// A controller and a storage node in a folder of their own.
struct ServedEndpoint {
    endpoint: Endpoint,
    node: NodeHandle,
    folder: PathBuf,
    _parts: (plimsoll_controller::Controller, Spu),
}

impl ServedEndpoint {
    async fn start(host: &Host, name: &str) -> Self {
        let folder = std::env::temp_dir().join(format!("plimsoll-{name}-{}", std::process::id()));
        let (controller, spu) = (folder.join("controller"), folder.join("spu"));
        for folder in [&controller, &spu] {
            std::fs::create_dir_all(folder).expect("a folder for the test");
        }
        let file = ControllerFile {
            id: 1,
            data_dir: controller,
            bootstrap: true,
            listen: Some("127.0.0.1:0".to_owned()),
            ..ControllerFile::default()
        };
        let mut plan = file.plan().expect("good settings");
        // The test is not the program that can serve as a store.
        plan.settings.store_program = None;
        let endpoint =
            Endpoint::open(host, &[Part::Controller, Part::Spu], None, false).await.expect("nothing to open");
        let listener = plan.bind(host).await.expect("a port");
        let controller =
            start(plan, listener, host).await.map_err(|failure| failure.message).expect("a free port");
        endpoint.controller(&controller);
        let settings = SpuSettings {
            id: 1,
            data_dirs: vec![spu],
            listen: "127.0.0.1:0".to_owned(),
            controllers: vec![controller.address().to_string()],
            ..SpuSettings::default()
        };
        let disks = settings.open_disks().expect("the folder is there");
        let spu = Spu::start(host.clone(), settings, disks).await.expect("it starts");
        endpoint.spu(Some(spu.node()));
        Self { endpoint, node: spu.node().clone(), folder, _parts: (controller, spu) }
    }

    fn ask(&self, path: &str) -> Answer {
        answer(&self.endpoint.running, path, "")
    }

    async fn ready(&self, host: &Host) {
        let ready = async {
            while self.ask("/readyz").status != 200 {
                host.clock.sleep(Duration::from_millis(20)).await;
            }
        };
        let in_time = host.clock.timeout(Duration::from_secs(60), ready).await;
        assert!(in_time.is_ok(), "{}", self.ask("/readyz").text);
    }

    async fn stop(self) {
        let (controller, spu) = self._parts;
        spu.stop().await;
        controller.stop(Duration::ZERO).await;
        drop(std::fs::remove_dir_all(&self.folder));
    }
}

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn table(families: &[Family]) -> String {
    let mut text = "| metric | type | labels | |\n|---|---|---|---|\n".to_owned();
    for family in families {
        let kind = match family.kind {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
            Kind::Histogram => "histogram",
        };
        let labels: Vec<String> = family.labels.iter().map(|label| format!("`{label}`")).collect();
        let labels = if labels.is_empty() { "-".to_owned() } else { labels.join(", ") };
        text.push_str(&format!("| `{}` | {kind} | {labels} | {} |\n", family.full_name(), family.help));
    }
    text
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_of_metrics_is_exact() {
    let host = Host::real();
    let cluster = ServedEndpoint::start(&host, "metrics-page").await;
    let process = Process::new(&host.network);
    let sources: [(&str, Vec<Family>); 3] = [
        ("spu", families(&*NodeMetrics::of(&cluster.node))),
        ("controller", families(&Outline)),
        ("process", families(&process)),
    ];
    cluster.stop().await;
    let tables = sources.map(|(name, families)| (name, table(&families)));
    crate::pages::assert_tables("reference/metrics.md", "metrics", &tables);
}

/// Names of metrics in a text, without the endings that a histogram adds.
fn named(text: &str) -> BTreeSet<&str> {
    let words = text.split(|letter: char| !(letter.is_ascii_alphanumeric() || letter == '_'));
    let metrics = words.filter(|word| word.starts_with("plimsoll_") || word.starts_with("process_"));
    metrics.map(|word| word.strip_suffix("_bucket").unwrap_or(word)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn alerts_and_the_dashboard_use_only_what_a_running_cluster_has() {
    let host = Host::real();
    let cluster = ServedEndpoint::start(&host, "metrics-used").await;
    cluster.ready(&host).await;
    let scrape = cluster.ask("/metrics").text;
    cluster.stop().await;
    let mut types: BTreeMap<&str, u32> = BTreeMap::new();
    for line in scrape.lines().filter_map(|line| line.strip_prefix("# TYPE ")) {
        *types.entry(line.split(' ').next().unwrap_or_default()).or_default() += 1;
    }
    assert!(types.values().all(|times| *times == 1), "a family is there twice: {types:?}");
    let runbooks = std::fs::read_to_string(repository().join("docs/runbooks.md")).expect("the runbooks");
    for file in ["prometheus/rules.yaml", "prometheus/rules_test.yaml", "grafana/plimsoll.json"] {
        let text =
            std::fs::read_to_string(repository().join("deploy").join(file)).expect("the file is there");
        let missing: Vec<_> = named(&text).into_iter().filter(|name| !types.contains_key(name)).collect();
        assert!(missing.is_empty(), "{file} uses metrics that no server has: {missing:?}");
        for code in
            text.lines().filter_map(|line| line.split_once(" code: ")?.1.split([' ', ',', '}']).next())
        {
            assert!(runbooks.contains(&format!("\n### {code}\n")), "{file}: {code} is no health code");
        }
    }
}

#[test]
fn the_alerts_pass_the_checks_of_prometheus() {
    let check = std::process::Command::new(repository().join("deploy/prometheus/check")).output();
    let check = check.expect("the script runs");
    let said = String::from_utf8_lossy(&check.stdout);
    assert!(check.status.success(), "{said}\n{}", String::from_utf8_lossy(&check.stderr));
    // The script that counts tests looks for this line.
    said.lines().filter(|line| line.starts_with("SKIPPED")).for_each(|line| println!("{line}"));
}
