//! Rules for files and texts that the compiler does not check.

use std::path::{Path, PathBuf};

/// Forbidden names of files and directories, because they say nothing about the content. `common.proto` is
/// allowed: it contains types that the other messages share.
const NAMES: [&str; 5] = ["utils", "common", "helpers", "misc", "manager"];
const NAMES_ALLOWED: [&str; 1] = ["proto/proto/plimsoll/v1/common.proto"];

/// Directories that are not checked.
const SKIPPED: [&str; 3] = ["target", ".git", ".demo"];

/// Words that no file may contain, with the correct alternative. Each is written in two parts, so that the
/// check does not find this list.
fn forbidden() -> Vec<(String, &'static str)> {
    vec![
        (["/wo", "rk/"].concat(), "a path of somebody's machine"),
        (["TO", "DO"].concat(), "do it, or open an issue"),
        (["FIX", "ME"].concat(), "fix it, or open an issue"),
        (["XX", "X:"].concat(), "say what is wrong"),
        (["#[ign", "ore"].concat(), "print SKIPPED and why: scripts/test counts those"),
        (["DESIGN", ".md"].concat(), "docs/ARCHITECTURE.md is the page to point at"),
        (["FACTS", ".md"].concat(), "give the source of the fact"),
        (["STYLE", ".md"].concat(), "CONTRIBUTING.md is the page to point at"),
    ]
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("tests/ lies in the workspace").to_path_buf()
}

/// Returns the paths of all files in the workspace, relative to its root.
fn files() -> Vec<String> {
    let root = root();
    let mut found = Vec::new();
    let mut folders = vec![root.clone()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder).expect("a readable folder") {
            let path = entry.expect("a readable folder").path();
            let name = path.file_name().expect("an entry has a name").to_string_lossy().into_owned();
            if path.is_symlink() || SKIPPED.contains(&name.as_str()) {
                continue;
            }
            if path.is_dir() {
                folders.push(path);
            } else {
                let inside = path.strip_prefix(&root).expect("below the root");
                found.push(inside.to_string_lossy().into_owned());
            }
        }
    }
    found.sort();
    assert!(found.len() > 50, "the walk lost its way: {found:?}");
    found
}

/// Returns all text files. Files that are not UTF-8, for example data sets, are left out.
fn texts() -> impl Iterator<Item = (String, String)> {
    let root = root();
    files().into_iter().filter_map(move |path| {
        let text = std::fs::read_to_string(root.join(&path)).ok()?;
        Some((path, text))
    })
}

#[test]
fn names_say_what_is_inside() {
    let empty_names: Vec<_> = files()
        .into_iter()
        .filter(|path| !NAMES_ALLOWED.contains(&path.as_str()))
        .filter(|path| {
            path.split('/').any(|part| NAMES.contains(&part.split('.').next().unwrap_or_default()))
        })
        .collect();
    assert!(empty_names.is_empty(), "{empty_names:?}");
}

#[test]
fn forbidden_words_stand_nowhere() {
    let forbidden = forbidden();
    let mut found = Vec::new();
    for (path, text) in texts() {
        for (number, line) in text.lines().enumerate() {
            for (word, instead) in &forbidden {
                if line.contains(word.as_str()) {
                    found.push(format!("{path}:{}: '{word}': {instead}", number + 1));
                }
            }
        }
    }
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn what_documents_point_at_exists() {
    let mut missing = Vec::new();
    for (path, text) in texts().filter(|(path, _)| path.ends_with(".md")) {
        let folder = root().join(&path).parent().expect("a file lies in a folder").to_path_buf();
        for target in links(&text) {
            if !folder.join(&target).exists() {
                missing.push(format!("{path} links to {target}"));
            }
        }
        for named in paths_in_code(&text) {
            if !root().join(&named).exists() && !folder.join(&named).exists() {
                missing.push(format!("{path} names {named}"));
            }
        }
    }
    assert!(missing.is_empty(), "{missing:#?}");
}

#[test]
fn each_promise_names_tests_that_exist() {
    let read = |path: &str| std::fs::read_to_string(root().join(path)).expect("a text file");
    let (contract, proofs) = (read("docs/reference/disk-full.md"), read("docs/contributing/proofs.md"));
    let sources: String = texts().filter(|(path, _)| path.ends_with(".rs")).map(|(_, text)| text).collect();
    let promises = contract.split("\n## ").find(|part| part.starts_with("Promises")).expect("the promises");
    let numbers: Vec<u8> =
        promises.lines().filter_map(|line| line.split_once(". ")?.0.parse().ok()).collect();
    assert!(!numbers.is_empty());
    for number in numbers {
        let row = proofs.lines().find(|line| line.starts_with(&format!("| {number}. ")));
        for named in row.and_then(|row| row.split('|').nth(2)).unwrap_or_default().split(',') {
            let exists = match named.trim().trim_end_matches('`').split_once(" `") {
                Some(("proof", name)) => proofs.contains(&format!("\n| `{name}` |")),
                Some(("scenario", name)) => sources.contains(&format!("\"{name}\"")),
                Some(("test", name)) => sources.contains(&format!("fn {name}(")),
                _ => false,
            };
            assert!(
                exists,
                "docs/contributing/proofs.md, promise {number}: '{named}' is no proof, scenario or test"
            );
        }
    }
}

/// Cargo does not search this folder, so it would leave such a file out without a word.
#[test]
fn each_file_of_tests_belongs_to_a_binary() {
    let read = |path: &str| std::fs::read_to_string(root().join(path)).expect("a source file");
    let manifest = read("tests/Cargo.toml");
    let modules = read("tests/tests/servers.rs") + &read("tests/tests/repository.rs");
    for path in files().iter().filter_map(|path| path.strip_prefix("tests/tests/")) {
        let name = path.split(['/', '.']).next().unwrap_or_default();
        assert!(
            modules.contains(&format!("mod {name};")) || manifest.contains(&format!("name = \"{name}\"")),
            "add `mod {name};` to tests/tests/servers.rs"
        );
    }
}

/// Returns the targets of Markdown links into the repository, without their anchors.
fn links(text: &str) -> Vec<String> {
    let targets = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    targets
        .map(|target| target.split(['#', ' ']).next().unwrap_or_default().to_owned())
        .filter(|target| !target.is_empty() && !target.contains("://") && !target.starts_with("mailto:"))
        .collect()
}

/// Returns the text in single backquotes that looks like a file of the workspace: it starts with one of the
/// workspace's directories and contains no placeholders.
fn paths_in_code(text: &str) -> Vec<String> {
    const FOLDERS: [&str; 15] = [
        "proto",
        "host",
        "storage",
        "spu",
        "controller",
        "client",
        "health",
        "advice",
        "console",
        "cli",
        "chaos",
        "tests",
        "docs",
        "deploy",
        "scripts",
    ];
    text.lines()
        .filter(|line| !line.starts_with("```") && !line.starts_with("    "))
        .flat_map(|line| line.split('`').skip(1).step_by(2))
        .map(|code| code.split_whitespace().next().unwrap_or_default())
        .filter(|code| code.contains('/') && !code.contains(['*', '<', '{', '$', '=', ':']))
        .filter(|code| code.split('/').next().is_some_and(|first| FOLDERS.contains(&first)))
        .map(|code| code.trim_end_matches(['/', ',', '.']).to_owned())
        .collect()
}

#[test]
fn the_readers_of_documents_find_what_is_there() {
    let text = "see [a](x/y.md#z), [b](https://c), `spu/src/lib.rs`, `spu/run --now`, `a/b`, `docs/*.md`";
    assert_eq!(links(text), ["x/y.md"]);
    assert_eq!(paths_in_code(text), ["spu/src/lib.rs", "spu/run"]);
}

/// Words with which no comment begins. "What came of it" hides the thing that it is about: write "Result of the append".
/// Instead of "Whether it is full" write "True if the volume is full".
const DIALECT: [&str; 8] = ["Who", "Whoever", "What", "Whatever", "Where", "Whether", "How", "That"];

/// Phrases of the same kind, and those of a diary. Pages describe today's product.
const DIARY: [&str; 6] = [
    "whoever ",
    "it is cured",
    "is mended now",
    "as it used to",
    "what measuring changed",
    "in an earlier session",
];

/// Returns the first words of each comment, with the number of its line.
fn comment_beginnings(text: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    let mut inside = false;
    for (at, line) in text.lines().enumerate() {
        let comment =
            line.trim_start().strip_prefix("//").map(|rest| rest.trim_start_matches(['/', '!']).trim());
        if let Some(words) = comment.filter(|_| !inside) {
            found.push((at + 1, words.to_owned()));
        }
        inside = comment.is_some();
    }
    found
}

#[test]
fn comments_name_the_thing_that_they_are_about() {
    // Programs of earlier versions are frozen.
    let checked = |path: &str| {
        (path.ends_with(".rs") || path.ends_with(".proto")) && !path.starts_with("tests/compat/")
    };
    let mut wrong = Vec::new();
    for (path, text) in texts().filter(|(path, _)| checked(path)) {
        for (number, words) in comment_beginnings(&text) {
            let first = words.split(|c: char| !c.is_alphabetic()).next().unwrap_or_default();
            if DIALECT.contains(&first) {
                wrong.push(format!("{path}:{number}: begins with '{first}': {words}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{} comments: {wrong:#?}", wrong.len());
}

#[test]
fn pages_are_no_diary() {
    let mut wrong = Vec::new();
    for (path, text) in texts().filter(|(path, _)| path.ends_with(".md")) {
        for (at, line) in text.lines().enumerate() {
            let line = line.to_lowercase();
            wrong.extend(
                DIARY
                    .iter()
                    .filter(|phrase| line.contains(*phrase))
                    .map(|phrase| format!("{path}:{}: '{phrase}'", at + 1)),
            );
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn only_the_first_line_of_a_comment_is_its_beginning() {
    let text = "//! Kept.\n//! What follows.\n\n/// Whether.\nfn f() {\n    // How.\n}\n";
    let found = comment_beginnings(text);
    let expected = [(1, "Kept."), (4, "Whether."), (6, "How.")].map(|(at, words)| (at, words.to_owned()));
    assert_eq!(found, expected);
}

/// People copy the folder of the chart, so it can't have a link.
#[test]
fn the_chart_has_its_own_copy_of_the_alert_rules() {
    let [source, copy] = ["deploy/prometheus/rules.yaml", "deploy/helm/plimsoll/files/rules.yaml"]
        .map(|path| root().join(path));
    let read = |path: &Path| std::fs::read(path).expect("the rules");
    assert!(
        !copy.is_symlink() && read(&source) == read(&copy),
        "copy {} to {}",
        source.display(),
        copy.display()
    );
}

#[test]
fn the_manual_names_each_alert_rule() {
    let [rules, page] = ["deploy/prometheus/rules.yaml", "docs/runbooks.md"]
        .map(|path| std::fs::read_to_string(root().join(path)).expect(path));
    let names = rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: Plimsoll"));
    let (named, missing): (Vec<_>, Vec<_>) =
        names.partition(|name| page.contains(&format!("`Plimsoll{name}`")));
    assert!(!named.is_empty() && missing.is_empty(), "docs/runbooks.md lacks {missing:?}");
}
