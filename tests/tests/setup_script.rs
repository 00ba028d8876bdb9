//! `scripts/setup` on machines without some tools. Before anything compiles, it must name the missing tools
//! and the commands that install them. Also the functions with which `scripts/test` counts results and skips.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a fixture outside any volume; a broken one fails the test"
)]

use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use plimsoll_tests::Scratch;

/// Tools that every machine has.
const BASICS: [&str; 13] =
    ["bash", "env", "cut", "paste", "sed", "sort", "head", "dirname", "id", "printf", "mktemp", "rm", "cat"];

fn on_path(name: &str) -> PathBuf {
    let path = std::env::var_os("PATH").unwrap();
    std::env::split_paths(&path).map(|folder| folder.join(name)).find(|file| file.exists()).unwrap()
}

/// Creates a directory with these tools, and with a fake Rust compiler of this version.
fn machine(scratch: &Scratch, rust: Option<&str>) -> PathBuf {
    let folder = scratch.folder(rust.unwrap_or("none")).unwrap();
    for name in BASICS {
        symlink(on_path(name), folder.join(name)).unwrap();
    }
    if let Some(version) = rust {
        for name in ["cargo", "rustc"] {
            let file = folder.join(name);
            std::fs::write(&file, format!("#!/bin/bash\necho rustc {version} x\n")).unwrap();
            std::fs::set_permissions(&file, PermissionsExt::from_mode(0o755)).unwrap();
        }
    }
    folder
}

fn run(script: &str, machine: &Path) -> (Output, String) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let output = Command::new(on_path("bash"))
        .arg(root.join("scripts").join(script))
        .env_clear()
        .env("PATH", machine)
        .env("HOME", machine)
        .env("TMPDIR", machine)
        .output()
        .unwrap();
    let said =
        format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    (output, said)
}

#[test]
fn what_is_missing_is_named_before_anything_compiles() {
    let scratch = Scratch::new().unwrap();
    let (bare, old, no_compiler) =
        (machine(&scratch, None), machine(&scratch, Some("1.50.0")), machine(&scratch, Some("1.999.0")));
    let cases: [(&Path, &[&str]); 3] = [
        (&bare, &["cargo is missing", "rustup"]),
        (&old, &["Rust 1.50.0 is too old"]),
        (&no_compiler, &["cc (a C compiler)", "protoc", "apt-get install build-essential protobuf-compiler"]),
    ];
    for script in ["setup", "demo", "plimsoll", "lint", "test"] {
        for (machine, words) in cases {
            let (output, said) = run(script, machine);
            assert_eq!(output.status.code(), Some(1), "{script}: {said}");
            for word in words {
                assert!(said.contains(word), "{script}: '{word}' is missing in:\n{said}");
            }
            assert!(!said.contains("Compiling"), "{said}");
        }
    }
    let (output, _) = run("test", &bare);
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    assert_eq!(printed.lines().last(), Some("0 passed, 1 failed, 0 skipped"), "{printed}");
}

/// Other libraries have similar names. They must not be mistaken for libclang.
#[test]
fn libclang_is_told_from_its_neighbours() {
    let scratch = Scratch::new().unwrap();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().join("scripts/setup");
    let function = r#"eval "$(sed -n '/^setup_has_libclang()/,/^}/p' "$1")"; setup_has_libclang "$2""#;
    for (number, (file, is_there)) in [
        (None, false),
        (Some("libclang-cpp.so.14"), false),
        (Some("libclang-cpp.so"), false),
        (Some("libclang.so"), true),
        (Some("libclang-14.so.1"), true),
        (Some("libclang.so.1"), true),
    ]
    .into_iter()
    .enumerate()
    {
        let folder = scratch.folder(&number.to_string()).unwrap();
        if let Some(file) = file {
            std::fs::write(folder.join(file), "").unwrap();
        }
        let found =
            Command::new("bash").args(["-c", function, "-"]).arg(&script).arg(&folder).status().unwrap();
        assert_eq!(found.code(), Some(i32::from(!is_there)), "{file:?}");
    }
}

/// Runs bash with the functions of `tests/suite/runner`.
fn with_runner(commands: &str, log: &Path) -> (Option<i32>, String) {
    let runner = Path::new(env!("CARGO_MANIFEST_DIR")).join("suite/runner");
    let script = format!(r#"set -uo pipefail; . "$1"; {commands}"#);
    let output = Command::new("bash").args(["-c", &script, "-"]).arg(runner).arg(log).output().unwrap();
    (output.status.code(), String::from_utf8_lossy(&output.stdout).into_owned())
}

/// The word is in two parts, so that the output of a failed test does not count as a skip.
fn skip_line(name: &str) -> String {
    format!("    {}PED {name}: no root\n", "SKIP")
}

#[test]
fn a_skip_is_allowed_only_if_the_list_names_it() {
    let scratch = Scratch::new().unwrap();
    let log = scratch.root().join("tests.log");
    let list =
        std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("suite/skips.txt")).unwrap();
    let mut entries =
        list.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(": "));
    let (listed, _reason) = entries.next().unwrap();
    for (text, status) in [
        ("test a ... ok\n".to_owned(), 0),
        (skip_line(listed), 0),
        (skip_line(listed) + &skip_line("another"), 1),
        (skip_line(&format!("{listed}-too")), 1),
    ] {
        std::fs::write(&log, text).unwrap();
        let (code, said) = with_runner(r#"skips_are_listed "$2""#, &log);
        assert_eq!((code, said.contains("does not allow")), (Some(status), status == 1), "{said}");
    }
}

#[test]
fn both_runners_are_counted_alike_and_a_crash_counts_as_a_failure() {
    let scratch = Scratch::new().unwrap();
    let log = scratch.root().join("tests.log");
    let nextest = "     Summary [ 1.0s] 7 tests run: 5 passed (1 slow), 1 failed, 1 timed out, 9 skipped\n";
    let libtest = "test result: ok. 4 passed; 0 failed; 0 ignored\ntest result: FAILED. 1 passed; 2 failed; 0 ignored\n";
    for (counter, text, counted) in [
        ("count_nextest", nextest.to_owned() + &skip_line("a"), "4 2"),
        ("count_libtest", libtest.to_owned() + &skip_line("a"), "4 2"),
        ("count_nextest", String::new(), "0 1"),
    ] {
        std::fs::write(&log, text).unwrap();
        let commands = format!(r#"passed=0 failed=0; {counter} "$2" 101; echo "$passed $failed""#);
        assert_eq!(with_runner(&commands, &log).1.trim(), counted, "{counter}");
    }
}
