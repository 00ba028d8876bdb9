//! The tables of keys match the settings and `docs/reference/configuration.md`.

use std::collections::BTreeSet;

use plimsoll_spu::SpuSettings;
use serde::Serialize;

use super::super::controller::ControllerFile;
use super::super::standalone::StandaloneFile;
use super::*;

/// Settings that apply if nothing is given.
fn defaults<T: Default + Serialize>() -> serde_json::Map<String, serde_json::Value> {
    let json = serde_json::to_value(T::default()).expect("settings are data");
    json.as_object().expect("settings are a table").clone()
}

fn shown(key: &Key, default: &serde_json::Value) -> String {
    let nothing = default.is_null()
        || default.as_str() == Some("")
        || default.as_array().is_some_and(Vec::is_empty)
        || (default == 0 && key.minimum.contains("required"));
    match (key.absent, nothing) {
        ("", true) => "-".to_owned(),
        ("", false) if key.kind == Kind::Percent => format!("{default} %"),
        ("", false) => format!("`{default}`"),
        (absent, _) => absent.to_owned(),
    }
}

/// Keys whose rows are in `shown_before` are only named below the table.
fn table<T: Keys + Default + Serialize>(shown_before: &mut BTreeSet<String>) -> String {
    let defaults = defaults::<T>();
    let mut text = "| key | default | minimum | |\n|---|---|---|---|\n".to_owned();
    let mut repeated = Vec::new();
    for key in &T::keys() {
        let default = shown(key, &defaults[key.name]);
        let flag = key.flag.map(|flag| format!(" (`--{flag}`)")).unwrap_or_default();
        let minimum = if key.minimum.is_empty() { "-" } else { key.minimum };
        let row = format!("| `{}`{flag} | {default} | {minimum} | {} |\n", key.name, key.about);
        if shown_before.insert(row.clone()) {
            text.push_str(&row);
        } else {
            repeated.push(format!("`{}`", key.name));
        }
    }
    if repeated.is_empty() {
        text
    } else {
        format!("{text}\nFurther keys, as above: {}.\n", repeated.join(", "))
    }
}

fn names<T: Keys + Default + Serialize>() {
    let fields: BTreeSet<String> = defaults::<T>().keys().cloned().collect();
    let keys: BTreeSet<String> = T::keys().into_iter().map(|key| key.name.to_owned()).collect();
    assert_eq!(keys, fields, "each setting has a key, a flag and a variable");
}

#[test]
fn each_setting_is_a_key_a_flag_and_a_variable() {
    names::<SpuSettings>();
    names::<ControllerFile>();
    names::<StandaloneFile>();
}

#[test]
fn the_configuration_page_is_exact() {
    let shown = &mut BTreeSet::new();
    let tables = [
        ("spu", table::<SpuSettings>(shown)),
        ("controller", table::<ControllerFile>(shown)),
        ("standalone", table::<StandaloneFile>(shown)),
    ];
    crate::pages::assert_tables("reference/configuration.md", "keys", &tables);
}

#[derive(clap::Parser)]
struct Flags {
    #[command(flatten)]
    keys: KeyArgs<SpuSettings>,
}

fn parse(arguments: &[&str]) -> Result<SpuSettings, String> {
    let flags = <Flags as clap::Parser>::try_parse_from([&["spu"], arguments].concat());
    let keys = flags.map_err(|error| error.to_string())?.keys;
    keys.read().and_then(|given| given.settings()).map_err(|failure| failure.message)
}

#[test]
fn flags_become_settings() {
    let settings = parse(&[
        "--id=3",
        "--data-dir=/a,/b",
        "--data-dir=/c",
        "--controller=1@a:1",
        "--reclaim-percent=30",
        "--reserve=4MiB",
        "--heartbeat-interval=250ms",
    ])
    .expect("known flags");
    assert_eq!(settings.id, 3);
    assert_eq!(settings.data_dirs, ["/a", "/b", "/c"].map(PathBuf::from));
    assert_eq!(settings.reclaim_percent, 30);
    assert_eq!(settings.reserve, Some(ByteSize(4 << 20)));
    assert_eq!(settings.heartbeat_interval, Span(std::time::Duration::from_millis(250)));
    for wrong in ["--reserve=much", "--heartbeat-interval=5", "--id=x", "--frobnication"] {
        assert!(parse(&[wrong]).is_err(), "{wrong}");
    }
}

#[test]
fn the_creation_of_topics_is_a_switch_that_also_takes_false() {
    for (flag, expected) in [("--auto-create-topics", true), ("--auto-create-topics=false", false)] {
        assert_eq!(parse(&[flag, "--id=3"]).expect(flag).auto_create_topics, expected);
    }
}

#[test]
fn a_comma_in_the_name_of_a_folder_is_part_of_it() {
    for (text, from_variable, expected) in [
        ("/srv/a,b/c", false, &["/srv/a,b/c"][..]),
        ("/srv/a,b/c", true, &["/srv/a,b/c"]),
        ("/srv/a,b,/srv/c", false, &["/srv/a,b", "/srv/c"]),
        ("/srv/a,/srv/b", true, &["/srv/a", "/srv/b"]),
        ("a,b", false, &["a,b"]),
        ("a,b", true, &["a", "b"]),
        ("", false, &[""]),
    ] {
        assert_eq!(folders(text, from_variable), expected, "{text}");
    }
    let settings = parse(&["--id=3", "--data-dir=/srv/a,b/c", "--controller=1@a:1,2@b:1"]);
    let settings = settings.expect("known flags");
    assert_eq!(settings.data_dirs, [PathBuf::from("/srv/a,b/c")]);
    assert_eq!(settings.controllers, ["1@a:1", "2@b:1"]);
}
