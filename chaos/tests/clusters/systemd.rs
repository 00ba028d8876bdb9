//! Tests that systemd accepts the units, and that they match the exit codes of the servers.

use std::path::{Path, PathBuf};
use std::process::Command;

const UNITS: [(&str, &str); 3] = [
    ("plimsoll-controller.service", "controller"),
    ("plimsoll-spu.service", "spu"),
    ("plimsoll-standalone.service", "standalone"),
];

fn unit(name: &str) -> String {
    let units = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/systemd");
    std::fs::read_to_string(units.join(name)).expect("the unit")
}

/// Returns all values of a key, in order.
fn values<'a>(unit: &'a str, key: &str) -> Vec<&'a str> {
    unit.lines().filter_map(|line| line.strip_prefix(key)?.strip_prefix('=')).collect()
}

#[test]
fn the_units_verify_without_a_complaint() {
    if Command::new("systemd-analyze").arg("--version").output().is_err() {
        println!("SKIPPED the_units_verify_without_a_complaint: systemd-analyze is not installed");
        return;
    }
    let folder = Folder::new("units");
    // `verify` checks that the program exists. Any existing program will do.
    let program = std::env::current_exe().expect("this program");
    let mut files = Vec::new();
    for (name, _) in UNITS {
        let unit = unit(name);
        assert!(unit.contains("/usr/bin/plimsoll "), "{name} runs the binary");
        let file = folder.0.join(name);
        let unit = unit.replace("/usr/bin/plimsoll ", &format!("{} ", program.display()));
        write(&file, &unit);
        files.push(file);
    }
    let output = Command::new("systemd-analyze")
        .arg("verify")
        .args(&files)
        .output()
        .expect("it was there a moment ago");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && said.trim().is_empty(), "{}: {said}", output.status);
}

/// Checks the files of the package, both unchanged and with the lines for several machines.
#[test]
fn the_units_read_files_that_the_servers_take() {
    let binary = plimsoll_host::process::find_binary().expect("cargo build -p plimsoll-cli comes first");
    let folder = Folder::new("files");
    for (name, kind) in UNITS {
        let verb = if kind == "standalone" { "" } else { " run" };
        let run = format!("{kind}{verb} --config /etc/plimsoll/{kind}.toml ");
        assert!(values(&unit(name), "ExecStart").iter().any(|command| command.contains(&run)), "{name}");
        let package = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/package");
        let text = std::fs::read_to_string(package.join(kind).with_extension("toml")).expect("the file");
        let example: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("#   ")).collect();
        let replaced =
            |line: &&str| key(line).is_none_or(|own| !example.iter().any(|other| key(other) == Some(own)));
        let several: Vec<&str> = text.lines().filter(replaced).chain(example.iter().copied()).collect();
        assert!(example.len() >= 2, "{kind}: {text}");
        for text in [&text, &several.join("\n")] {
            let file = folder.0.join(kind);
            write(&file, text);
            let output =
                Command::new(&binary).args(["config", "check", kind, "--config"]).arg(&file).output();
            let output = output.expect("the binary runs");
            assert!(output.status.success(), "{}\n{text}", String::from_utf8_lossy(&output.stderr));
        }
    }
}

/// Returns the key of a line `key = value`. `None` for other lines.
fn key(line: &str) -> Option<&str> {
    line.split_once(" = ").map(|(key, _)| key).filter(|key| !key.starts_with('#'))
}

/// The network address or the disk may appear after the service starts. The server then ends, and the unit
/// starts it again until it works.
#[test]
fn a_server_that_came_too_early_is_started_again() {
    let binary = plimsoll_host::process::find_binary().expect("cargo build -p plimsoll-cli comes first");
    let folder = Folder::new("early");
    // An address of TEST-NET-1 (RFC 5737). No machine has it.
    let address = "192.0.2.1:7001";
    let fallen = folder.0.join("a-file");
    write(&fallen, "");
    for (name, kind) in UNITS {
        let unit = unit(name);
        let restarts = |code: i32| {
            let excepted = ["RestartPreventExitStatus", "SuccessExitStatus"];
            let excepted = excepted.iter().flat_map(|key| values(&unit, key)).flat_map(str::split_whitespace);
            values(&unit, "Restart") == ["on-failure"]
                && values(&unit, "StartLimitIntervalSec") == ["0"]
                && code != 0
                && !excepted.into_iter().any(|except| except == code.to_string())
        };
        let command = match kind {
            "spu" => "spu run --id 1 --controller 127.0.0.1:9",
            "controller" => "controller run --id 1 --bootstrap --join-token=x",
            _ => "standalone --free-ports",
        };
        for (what, listen, data) in
            [("address", address, folder.0.join(kind)), ("directory", "127.0.0.1:0", fallen.clone())]
        {
            let output = Command::new(&binary)
                .args(command.split(' '))
                .args(["--listen", listen, "--data-dir"])
                .arg(&data)
                .output()
                .expect("the binary runs");
            let said = String::from_utf8_lossy(&output.stderr);
            let code = output.status.code().expect("it ends by itself");
            assert!(restarts(code), "{name} gives up after exit code {code} for a missing {what}: {said}");
            assert!(said.contains(if what == "address" { address } else { "a-file" }), "{said}");
        }
    }
}

/// `ReadWritePaths=` mounts each path again. Then a missing path stops the service from starting, and the host
/// can unmount a disk that is in use (`storage/tests/disks/namespaces.rs`).
#[test]
fn the_units_see_the_disks_as_the_host_mounted_them() {
    for (name, _) in UNITS {
        let unit = unit(name);
        assert_eq!(values(&unit, "ProtectSystem"), ["full"], "strict needs ReadWritePaths=: {name}");
        for key in ["ReadWritePaths", "BindPaths", "RequiresMountsFor"] {
            assert_eq!(values(&unit, key), [""; 0], "{name}: {key}");
        }
    }
}

/// A folder that is deleted at the end of the test, even if the test fails.
struct Folder(PathBuf);

impl Folder {
    fn new(name: &str) -> Self {
        let folder = std::env::temp_dir().join(format!("plimsoll-{name}-{}", std::process::id()));
        std::fs::create_dir_all(&folder).expect("a folder for temporary files");
        Self(folder)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        drop(std::fs::remove_dir_all(&self.0));
    }
}

#[expect(clippy::disallowed_methods, reason = "a file of the test itself")]
fn write(path: &Path, text: &str) {
    std::fs::write(path, text).expect("the folder takes a file");
}
