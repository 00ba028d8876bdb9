//! Runs the commands of the tutorials without changes, and compares their output with the pages.

use std::path::Path;
use std::process::{Command, Stdio};

use crate::process::{Folder, WAIT_MAX, free_addresses};

/// The script prints this line after each command.
const END: &str = "-- end of command --\n";

/// A command of a page, and the lines that the page shows below it.
struct Step<'a> {
    command: &'a str,
    shown: Vec<&'a str>,
}

fn steps(page: &str) -> Vec<Step<'_>> {
    let blocks = page.split("```console\n").skip(1).filter_map(|rest| rest.split("```").next());
    let mut steps: Vec<Step<'_>> = Vec::new();
    for line in blocks.flat_map(str::lines) {
        match line.strip_prefix("$ ") {
            Some(command) => steps.push(Step { command, shown: Vec::new() }),
            None => steps.last_mut().expect("a block begins with a command").shown.push(line),
        }
    }
    steps
}

/// True if the line is the shown one. There `...` stands for any text.
fn is_shown_as(line: &str, shown: &str) -> bool {
    let Some((begin, more)) = shown.split_once("...") else { return line == shown };
    let Some(rest) = line.strip_prefix(begin) else { return false };
    (0..=rest.len()).any(|at| rest.get(at..).is_some_and(|end| is_shown_as(end, more)))
}

fn run(name: &str) {
    let page = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(name));
    let page = page.expect("the page is there");
    let steps = steps(&page);
    assert!(steps.len() > 10, "{name} has {} commands", steps.len());
    let commands: String =
        steps.iter().map(|step| format!("{}\nprintf %s '{END}'\n", step.command)).collect();
    let script = format!("exec 2>&1\ntrap 'kill -9 $(jobs -p) 2>/dev/null' EXIT\n{commands}");

    let folder = Folder::new(name);
    let programs = Path::new(env!("CARGO_BIN_EXE_plimsoll")).parent().expect("a folder");
    let mut shell = Command::new("timeout");
    shell.arg((2 * WAIT_MAX).as_secs().to_string()).args(["bash", "-c", &script]);
    shell.current_dir(&folder.0).stdin(Stdio::null()).env_clear().env("HOME", &folder.0);
    shell.env("PATH", format!("{}:/usr/bin:/bin", programs.display()));
    // Other tests run at the same time, so the default ports may be taken.
    let addresses: [String; 5] = free_addresses();
    let ports = ["LISTEN", "SPU_LISTEN", "KAFKA_LISTEN", "HTTP_LISTEN", "CONSOLE_LISTEN"];
    shell.envs(ports.map(|port| format!("PLIMSOLL_{port}")).into_iter().zip(&addresses));
    let output = shell.env("PLIMSOLL_CONTROLLER", &addresses[0]).output().expect("bash runs");

    let printed = String::from_utf8_lossy(&output.stdout);
    assert_eq!(printed.matches(END).count(), steps.len(), "{printed}");
    for (step, output) in steps.iter().zip(printed.split(END)) {
        let mut lines = output.lines();
        for shown in step.shown.iter().filter(|shown| **shown != "...") {
            assert!(
                lines.any(|line| is_shown_as(line, shown)),
                "$ {}\nlacks: {shown}\n{printed}",
                step.command
            );
        }
    }
    assert!(folder.0.read_dir().expect("the folder is there").next().is_none(), "{name} leaves files behind");
}

#[test]
fn the_first_ten_minutes_go_as_they_are_written() {
    run("start/first-steps.md");
}

#[test]
fn the_disk_fills_and_recovers_as_it_is_written() {
    run("start/first-full-disk.md");
}
