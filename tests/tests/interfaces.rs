//! Programs depend on existing interfaces: services, commands, configuration keys, and fields of JSON.
//! `tests/compat` lists them. A name may disappear only if the changelog names it under "Removed".
//!
//! `PLIMSOLL_WRITE_EXPECTED=1` adds new items to the lists.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use plimsoll_client::{Record, StartAt};
use plimsoll_host::Host;
use plimsoll_proto::v1::FILE_DESCRIPTOR_SET;
use plimsoll_tests::{Layout, LocalCluster, run_to_end};
use prost::Message as _;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorSet, ServiceDescriptorProto};
use serde_json::Value;

type Lines = BTreeSet<String>;

const LIMIT: Duration = Duration::from_secs(30);
const CHANGELOG: &str = include_str!("../../CHANGELOG.md");

fn path(list: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("compat").join(list)
}

fn known(list: &str) -> Lines {
    std::fs::read_to_string(path(list)).unwrap_or_default().lines().map(str::to_owned).collect()
}

/// Checks that the list and the found items are equal.
fn same(list: &str, found: &Lines) {
    none_gone(list, found);
    let new: Vec<_> = found.difference(&known(list)).cloned().collect();
    assert!(new.is_empty(), "PLIMSOLL_WRITE_EXPECTED=1 adds these to tests/compat/{list}: {new:#?}");
}

fn none_gone(list: &str, found: &Lines) {
    let known = known(list);
    let gone: Vec<_> = known.difference(found).filter(|line| !is_named_as_removed(CHANGELOG, line)).collect();
    assert!(
        !known.is_empty() && gone.is_empty(),
        "programs use these, and CHANGELOG.md does not name them under \"Removed\": {gone:#?}"
    );
    if std::env::var_os("PLIMSOLL_WRITE_EXPECTED").is_some() {
        write(&path(list), &known | found);
    }
}

/// True if a section "Removed" has the whole line in backticks.
fn is_named_as_removed(changelog: &str, line: &str) -> bool {
    let mut sections = changelog.split("\n#").filter(|section| section.starts_with("## Removed\n"));
    sections.any(|section| section.contains(&format!("`{line}`")))
}

#[test]
fn only_a_whole_name_under_the_heading_removed_may_go() {
    let changelog = "# Log\n## 2\n### Removed\n- `old key`\n### New\n- `new`\n## 1\n- `first`\n";
    assert!(is_named_as_removed(changelog, "old key"));
    for line in ["old", "new", "first"] {
        assert!(!is_named_as_removed(changelog, line), "{line}");
    }
}

#[expect(clippy::disallowed_methods, reason = "a file of the test itself")]
fn write(path: &Path, lines: Lines) {
    let text: String = lines.into_iter().map(|line| line + "\n").collect();
    std::fs::write(path, text).expect("the list is written");
}

#[test]
fn messages_and_services_keep_their_names_numbers_and_types() {
    let files = FileDescriptorSet::decode(FILE_DESCRIPTOR_SET).expect("descriptors").file;
    let mut found = Lines::new();
    for file in files.iter().filter(|file| file.package().starts_with("plimsoll.")) {
        file.message_type.iter().for_each(|message| fields(file.package(), message, &mut found));
        file.enum_type.iter().for_each(|set| values(file.package(), set, &mut found));
        file.service.iter().for_each(|service| methods(file.package(), service, &mut found));
    }
    same("grpc", &found);
}

fn fields(within: &str, message: &DescriptorProto, found: &mut Lines) {
    let name = format!("{within}.{}", message.name());
    for field in &message.field {
        let kind = match field.r#type() {
            Type::Message | Type::Enum => field.type_name().trim_start_matches('.').to_owned(),
            plain => plain.as_str_name().trim_start_matches("TYPE_").to_lowercase(),
        };
        let many = if field.label() == Label::Repeated { "repeated " } else { "" };
        found.insert(format!("{name}.{} = {} {many}{kind}", field.name(), field.number()));
    }
    message.nested_type.iter().for_each(|inner| fields(&name, inner, found));
    message.enum_type.iter().for_each(|set| values(&name, set, found));
}

fn values(within: &str, set: &EnumDescriptorProto, found: &mut Lines) {
    let values = set.value.iter();
    found
        .extend(values.map(|value| format!("{within}.{}.{} = {}", set.name(), value.name(), value.number())));
}

fn methods(within: &str, service: &ServiceDescriptorProto, found: &mut Lines) {
    for method in &service.method {
        let stream = |is: bool| if is { "stream " } else { "" };
        found.insert(format!(
            "{within}.{}.{}({}{}) returns {}{}",
            service.name(),
            method.name(),
            stream(method.client_streaming()),
            method.input_type().trim_start_matches('.'),
            stream(method.server_streaming()),
            method.output_type().trim_start_matches('.'),
        ));
    }
}

#[tokio::test]
async fn commands_keep_their_flags_values_and_variables() {
    let mut found = Lines::new();
    let mut open = vec![Vec::<String>::new()];
    while let Some(words) = open.pop() {
        let arguments: Vec<&str> = words.iter().map(String::as_str).chain(["--help"]).collect();
        let help = run_to_end(&arguments, "").await.expect("it runs").stdout;
        let command =
            ["plimsoll"].into_iter().chain(words.iter().map(String::as_str)).collect::<Vec<_>>().join(" ");
        found.insert(command.clone());
        found.extend(of_help(&help).into_iter().map(|what| format!("{command} {what}")));
        open.extend(inner(&help).map(|word| words.iter().cloned().chain([word.to_owned()]).collect()));
    }
    same("commands", &found);
}

/// Returns the subcommands that a help text lists.
fn inner(help: &str) -> impl Iterator<Item = &str> {
    let listed = help.lines().skip_while(|line| !["Commands:", "Start here:"].contains(line));
    // Continued descriptions are indented further. They have no command at this position.
    let words = listed
        .take_while(|line| !["Arguments:", "Options:"].contains(line))
        .filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    words.filter(|word| !word.is_empty() && *word != "help")
}

/// Returns the flags of a help text, their values if these are fixed words, and their environment variables.
fn of_help(help: &str) -> Vec<String> {
    let (mut found, mut flag) = (Vec::new(), String::new());
    for line in help.lines().map(str::trim).skip_while(|line| *line != "Options:") {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[..] {
            ["-", value, ..] if !flag.is_empty() => {
                found.push(format!("{flag} {}", value.trim_end_matches(':')))
            }
            [short, long, ..] if short.ends_with(',') && long.starts_with("--") => {
                found.push(short.trim_end_matches(',').to_owned());
                flag = long.to_owned();
                found.push(flag.clone());
            }
            [long, ..] if long.starts_with("--") && line.len() > 2 => {
                flag = long.to_owned();
                found.push(flag.clone());
            }
            _ => {}
        }
    }
    let text = help.split_whitespace().collect::<Vec<_>>().join(" ");
    let variables = text.split("[env: ").skip(1).filter_map(|after| after.split(['=', ']']).next());
    found.extend(variables.map(|name| format!("${name}")));
    found
}

#[tokio::test]
async fn configurations_keep_their_keys() {
    let mut found = Lines::new();
    for subject in ["controller", "spu", "standalone", "client"] {
        let ended = run_to_end(&["config", "view", subject, "-o", "json"], "").await.expect("it runs");
        let shown: Value = serde_json::from_str(&ended.stdout).expect("JSON");
        let values = shown["values"].as_array().expect("values").iter();
        found.extend(values.map(|value| format!("{subject} {}", value["key"].as_str().expect("a key"))));
    }
    same("configuration", &found);
}

/// Commands whose JSON scripts read. The cluster has a topic `hello` and a group `readers`.
const ASKED: [&str; 24] = [
    "acl list",
    "alert list",
    "cluster health",
    "cluster status",
    "cluster upgrade --check",
    "controller list",
    "disk",
    "disk plan",
    "events",
    "group describe readers",
    "group list",
    "maintenance add --all --for 1h",
    "partition elect hello/0 --dry-run",
    "partition list",
    "retention show",
    "spu cordon 1 --dry-run",
    "spu describe 1",
    "spu list",
    "topic alter hello --retention 1d --dry-run",
    "topic create other --dry-run",
    "topic delete hello --dry-run",
    "topic describe hello",
    "topic list",
    "user list",
];

#[tokio::test]
async fn documents_keep_their_fields() {
    let mut cluster =
        LocalCluster::start(Layout { controllers: 1, spus: 1, disk_bytes: None }).expect("a cluster starts");
    let client = cluster.online().await.expect("online");
    let created = cluster.command(&["topic", "create", "hello"]).await.expect("it runs");
    assert_eq!(created.code, Some(0), "{}", created.stderr);
    let producer = client.producer("hello").build().await.expect("a producer");
    producer.send(Record::new("a record")).await.expect("taken").await.expect("acknowledged");
    let reader = client.group("readers").topics(["hello"]).start(StartAt::Earliest).build().await;
    let mut reader = reader.expect("a member");
    reader.next().await.expect("a record").expect("a record");
    reader.close().await.expect("it leaves");
    // Only a group that is behind is listed with the disks.
    producer.send(Record::new("an unread record")).await.expect("taken").await.expect("acknowledged");
    // Only a disk that fills has next steps.
    let drill = cluster
        .command(&["disk", "drill", "--spu", "1", "--level", "reclaim", "--ttl", "10min"])
        .await
        .expect("it runs");
    assert_eq!(drill.code, Some(0), "{}", drill.stderr);

    // Some fields appear only after some seconds.
    let clock = Host::real().clock;
    let until = clock.now() + LIMIT;
    loop {
        let found = documents(&cluster).await;
        if known("json").is_subset(&found) || clock.now() > until {
            // There may be more fields, depending on the disks of the cluster.
            return none_gone("json", &found);
        }
    }
}

async fn documents(cluster: &LocalCluster) -> Lines {
    let mut found = Lines::new();
    for asked in ASKED {
        let words: Vec<&str> = asked.split(' ').chain(["-o", "json"]).collect();
        let ended = cluster.command(&words).await.expect("it runs");
        let document = serde_json::from_str(&ended.stdout);
        let document =
            document.unwrap_or_else(|error| panic!("{asked}: {error}: {}{}", ended.stdout, ended.stderr));
        paths(asked, &document, &mut found);
    }
    found
}

fn paths(at: &str, value: &Value, found: &mut Lines) {
    match value {
        Value::Object(fields) => fields.iter().for_each(|(name, field)| {
            let path = format!("{at} .{name}");
            found.insert(path.clone());
            paths(&path, field, found);
        }),
        Value::Array(items) => items.iter().for_each(|item| paths(&format!("{at} []"), item, found)),
        _ => {}
    }
}
