//! Checks the dependencies between crates, and between modules of a crate. Dependencies that are not listed
//! here are forbidden.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use plimsoll_client::testkit::TestCluster;
use plimsoll_controller::raft_runtime::MemoryIdentity;
use plimsoll_controller::raft_runtime::journal::MemoryJournal;
use plimsoll_controller::raft_runtime::metadata::{MemoryStore, RocksStore};
use plimsoll_storage::fs::faulty::FaultyDisk;
use plimsoll_storage::fs::memory::MemoryDisk;
use serde_json::Value;

/// Crates of the workspace that each crate may use. `tests` may use all of them.
const ARROWS: [(&str, &[&str]); 17] = [
    ("proto", &[]),
    ("host", &["proto"]),
    ("storage", &["proto"]),
    ("tier", &["proto", "host"]),
    ("spu", &["proto", "host", "storage", "tier"]),
    ("kafka-terms", &["proto"]),
    ("kafka", &["proto", "host", "spu", "kafka-terms"]),
    ("health", &["proto", "host"]),
    ("controller", &["proto", "host", "storage", "health"]),
    ("client", &["proto", "host"]),
    ("advice", &["proto", "host", "client", "health"]),
    ("schema", &["host"]),
    ("console", &["proto", "host", "client", "advice", "schema"]),
    (
        "cli",
        &["proto", "host", "spu", "kafka", "controller", "client", "advice", "schema", "console", "mirror"],
    ),
    ("mirror", &["proto", "host", "client", "kafka-terms"]),
    ("history", &["proto"]),
    ("chaos", &["proto", "host", "client", "advice", "history"]),
];

/// External crates that only one crate of the workspace may use.
const ONE_USER: [(&str, &str); 7] = [
    ("rocksdb", "controller"),
    ("raft", "controller"),
    ("fs2", "storage"),
    ("object_store", "tier"),
    ("backoff", "host"),
    ("hyper", "host"),
    ("hyper-util", "host"),
];

/// Modules (a directory, or a file without `.rs`) and the words that their code must not contain.
const FORBIDDEN: &[(&str, &[&str])] = &[
    (
        "spu/src/replica",
        &[
            "crate::runtime",
            "crate::session",
            "crate::peer",
            "crate::control",
            "plimsoll_host",
            "tokio::",
            "tracing::",
        ],
    ),
    (
        "spu/src/group",
        &["crate::transaction", "crate::session", "crate::peer", "crate::control", "crate::server"],
    ),
    ("spu/src/forecast", &["plimsoll_host", "tokio::", "tracing::", "crate::runtime"]),
    ("spu/src/room", &["plimsoll_host", "tokio::", "tracing::", "crate::runtime"]),
    ("spu/src/queue/window", &["plimsoll_host", "tokio::", "tracing::", "crate::runtime"]),
    ("spu/src/group/workers", &["plimsoll_host", "tokio::", "tracing::", "crate::runtime"]),
    ("mirror/src/rewrite", &["plimsoll_host", "tokio::", "tracing::", "crate::runtime"]),
    ("mirror/src/ledger", &["plimsoll_host", "tokio::", "tracing::", "crate::runtime"]),
    ("spu/src/queue", &["crate::session", "crate::peer", "crate::control", "crate::server"]),
    ("spu/src/group/assign", &["plimsoll_host", "tokio::", "tracing::", "crate::runtime"]),
    ("spu/src/group/group", &["plimsoll_host", "tokio::", "tracing::", "crate::runtime"]),
    ("spu/src/group/coordinator", &["plimsoll_host", "tokio::", "tracing::", "crate::runtime"]),
    ("spu/src/group/classic", &["plimsoll_host", "tokio::", "tracing::", "crate::runtime"]),
    ("spu/src/group/kafka_groups", &["plimsoll_host", "tokio::", "tracing::", "crate::runtime"]),
    ("spu/src/group/membership", &["plimsoll_host", "tokio::", "tracing::", "crate::runtime"]),
    ("spu/src/group/membership_log", &["plimsoll_host", "tokio::", "tracing::", "crate::runtime"]),
    ("spu/src/group/consumer", &["plimsoll_host", "tokio::", "tracing::", "crate::runtime"]),
    ("spu/src/transaction", &["crate::session", "crate::peer", "crate::control", "crate::server"]),
    ("spu/src/transaction/coordinator", &["plimsoll_host", "tokio::", "tracing::", "crate::runtime"]),
    ("spu/src/transaction/entry", &["plimsoll_host", "tokio::", "tracing::", "crate::runtime"]),
    ("spu/src/transaction/rules", &["plimsoll_host", "tokio::", "tracing::", "crate::runtime"]),
    ("spu/src/runtime", &["crate::session", "crate::control", "crate::server"]),
    ("spu/src/session", &["crate::peer", "crate::control", "crate::server"]),
    ("spu/src/peer", &["crate::session", "crate::control", "crate::server"]),
    ("spu/src/control", &["crate::session", "crate::peer", "crate::server"]),
    (
        "controller/src/cluster",
        &["crate::raft_runtime", "crate::session", "plimsoll_host", "tokio::", "tracing::"],
    ),
    (
        "controller/src/placement",
        &["crate::raft_runtime", "crate::session", "plimsoll_host", "tokio::", "tracing::"],
    ),
    (
        "controller/src/decisions",
        &["crate::raft_runtime", "crate::session", "plimsoll_host", "tokio::", "tracing::"],
    ),
    (
        "controller/src/election",
        &["crate::raft_runtime", "crate::session", "plimsoll_host", "tokio::", "tracing::"],
    ),
    ("storage/src/fs", &["crate::segment", "crate::log", "crate::recovery", "crate::volume"]),
];

/// Folders, and their modules from the bottom up. A module may use only those before it.
const LAYERS: &[(&str, &[&str])] = &[
    (
        "spu/src/runtime",
        &[
            "convert", "refusal", "request", "meter", "shared", "messages", "worker", "handle", "metrics",
            "node",
        ],
    ),
    (
        "spu/src/runtime/worker",
        &[
            "logs",
            "accounts",
            "backup",
            "shortened",
            "records",
            "repair",
            "replication",
            "disk",
            "topic_limits",
            "reconcile",
            "publish",
            "busy_poll",
            "jobs",
            "postponed",
            "inbox",
            "start",
        ],
    ),
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("tests/ lies in the workspace").to_path_buf()
}

fn cargo(arguments: &[&str]) -> String {
    let cargo = std::env::var("CARGO").unwrap_or_else(|_| "cargo".to_owned());
    let output = Command::new(cargo).args(arguments).current_dir(root()).output().expect("cargo runs");
    assert!(output.status.success(), "cargo {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("cargo writes UTF-8")
}

fn metadata() -> Value {
    let text = cargo(&["metadata", "--format-version", "1", "--no-deps", "--offline"]);
    serde_json::from_str(&text).expect("cargo writes JSON")
}

fn text<'a>(value: &'a Value, key: &str) -> &'a str {
    value[key].as_str().unwrap_or_else(|| panic!("cargo metadata has {key}"))
}

/// Returns the packages of the workspace without their common prefix, and all their dependencies of every
/// kind.
fn packages() -> BTreeMap<String, Vec<Value>> {
    let metadata = metadata();
    let packages = metadata["packages"].as_array().expect("packages");
    packages
        .iter()
        .map(|package| {
            let dependencies = package["dependencies"].as_array().expect("dependencies").clone();
            (short(text(package, "name")).to_owned(), dependencies)
        })
        .collect()
}

fn short(name: &str) -> &str {
    name.strip_prefix("plimsoll-").unwrap_or(name)
}

#[test]
fn crates_depend_only_along_the_arrows() {
    let arrows: BTreeMap<_, _> = ARROWS.into_iter().collect();
    let packages = packages();
    for (package, dependencies) in &packages {
        let Some(allowed) = arrows.get(package.as_str()) else {
            assert_eq!(package, "tests", "a new crate needs its arrows here");
            continue;
        };
        for dependency in dependencies {
            let name = text(dependency, "name");
            if name.starts_with("plimsoll-") {
                assert!(allowed.contains(&short(name)), "{package} may not depend on {name}");
            }
        }
    }
    for package in arrows.keys() {
        assert!(packages.contains_key(*package), "{package} is gone, its arrows are not");
    }
}

#[test]
fn some_external_crates_have_one_user() {
    for (package, dependencies) in packages() {
        for dependency in dependencies {
            let name = text(&dependency, "name");
            if let Some((_, user)) = ONE_USER.iter().find(|(crate_name, _)| *crate_name == name) {
                assert_eq!(package, *user, "only {user} may use {name}");
            }
        }
    }
}

/// The libraries have these types in every build, so that tests compile no library again. The linker keeps a function only
/// if the program can call it.
#[test]
fn the_binary_cannot_reach_anything_in_memory() {
    let program = symbols_of(&plimsoll_host::process::find_binary().expect("the program is built"));
    assert!(program.contains(&in_symbols::<RocksStore>()), "the program has no symbols");
    for name in [
        in_symbols::<MemoryDisk>(),
        in_symbols::<FaultyDisk>(),
        in_symbols::<MemoryIdentity>(),
        in_symbols::<MemoryJournal>(),
        in_symbols::<MemoryStore>(),
        in_symbols::<TestCluster>(),
    ] {
        assert!(!program.contains(&name), "the program can reach {name}");
    }
    let simulation = symbols_of(Path::new(env!("CARGO_BIN_EXE_simulate")));
    assert!(simulation.contains(&in_symbols::<MemoryDisk>()), "the symbols do not show the use of a type");
}

fn symbols_of(program: &Path) -> String {
    let listed = Command::new("nm").arg("--no-sort").arg(program).output().expect("nm comes with the linker");
    String::from_utf8(listed.stdout).expect("symbols are ASCII")
}

/// The name of a type as it stands in the symbols of its trait methods, and of generic code for it.
fn in_symbols<T>() -> String {
    std::any::type_name::<T>().replace("::", "..")
}

/// Cargo compiles a crate again if it, or any crate below it, gets another feature.
#[test]
fn the_tests_compile_no_library_of_the_program_again() {
    let features = |selection: &str| -> BTreeSet<String> {
        let arguments = format!("tree {selection},no-proc-macro -f {{p}}:{{f}} --prefix none --offline");
        let tree = cargo(&arguments.split(' ').collect::<Vec<_>>());
        tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
    };
    let of_program = features("-p plimsoll-cli -e normal");
    let of_tests = features("--workspace -e normal,dev");
    assert!(of_program.iter().any(|line| line.starts_with("plimsoll-storage")), "{of_program:?}");
    let again: Vec<_> = of_program.difference(&of_tests).collect();
    assert!(
        again.is_empty(),
        "the tests give these further features; add them in cli/Cargo.toml: {again:#?}"
    );
}

#[test]
fn the_sdk_needs_no_part_of_the_servers() {
    let arguments = "tree -p plimsoll-client -e normal,build -f {p}:{f} --prefix none --offline";
    let tree = cargo(&arguments.split(' ').collect::<Vec<_>>());
    assert!(tree.lines().any(|line| line.starts_with("tokio ") && line.contains("net")), "{tree}");
    for part in ["prost-build ", "axum ", "toml ", "tracing-subscriber ", "prometheus-client ", "test-util"] {
        assert!(!tree.contains(part), "the SDK needs {part}");
    }
}

#[test]
fn shared_code_of_the_cli_uses_no_command() {
    let shared = root().join("cli/src");
    for file in files_of(&shared).iter().filter(|file| file.parent() == Some(&shared)) {
        let source = std::fs::read_to_string(file).expect("a source file");
        assert!(
            file.ends_with("lib.rs") || !source.contains("commands::"),
            "{} uses a command",
            file.display()
        );
    }
}

#[test]
fn modules_use_nothing_that_is_forbidden_to_them() {
    for (module, forbidden) in FORBIDDEN {
        let files = files_of(&root().join(module));
        assert!(!files.is_empty(), "{module} is gone, its rule is not");
        for file in files {
            for (number, code) in code_of(&file).lines().enumerate() {
                let found: BTreeSet<_> = forbidden.iter().filter(|word| code.contains(**word)).collect();
                assert!(found.is_empty(), "{}:{} uses {found:?}", file.display(), number + 1);
            }
        }
    }
}

#[test]
fn modules_use_only_the_layers_below_them() {
    for (folder, layers) in LAYERS {
        let name = folder.rsplit('/').next().expect("a name");
        for (at, layer) in layers.iter().enumerate() {
            let module = root().join(folder).join(layer);
            let files = files_of(&module);
            assert!(!files.is_empty(), "{folder}/{layer} is gone, its rule is not");
            for file in files {
                let is_top = file == module.with_extension("rs") || file == module.join("mod.rs");
                let (code, parent) = (code_of(&file), if is_top { "super" } else { "super::super" });
                for above in &layers[at + 1..] {
                    let mut paths = [name, parent]
                        .into_iter()
                        .flat_map(|from| ["::", ";"].map(|end| format!("{from}::{above}{end}")));
                    assert!(!paths.any(|path| code.contains(&path)), "{} uses {above}", file.display());
                }
            }
        }
    }
}

/// The text of a source file without its comments and tests.
fn code_of(file: &Path) -> String {
    let is_test = |part: &std::ffi::OsStr| {
        ["tests", "tests.rs", "testing.rs"].iter().any(|end| part.to_string_lossy().ends_with(end))
    };
    if file.strip_prefix(root()).expect("a file of the workspace").iter().any(is_test) {
        return String::new();
    }
    let source = std::fs::read_to_string(file).expect("a source file");
    let source = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    source.lines().map(|line| line.split("//").next().unwrap_or_default()).collect::<Vec<_>>().join("\n")
}

fn files_of(module: &Path) -> Vec<PathBuf> {
    let Ok(entries) = std::fs::read_dir(module) else {
        let file = module.with_extension("rs");
        return if file.exists() { vec![file] } else { Vec::new() };
    };
    entries
        .map(|entry| entry.expect("a readable directory").path())
        .flat_map(|path| match (path.is_dir(), path.extension().is_some_and(|e| e == "rs")) {
            (true, _) => files_of(&path),
            (false, true) => vec![path],
            (false, false) => Vec::new(),
        })
        .collect()
}
