//! First mistakes of new users, and their first question: which topic fills the disk.

use std::io::Write as _;
use std::net::TcpListener;
use std::time::Duration;

use plimsoll_host::{Host, Tasks};
use serde_json::Value;

use crate::process::cluster::Cluster;
use crate::process::{plimsoll, terminate};

#[test]
fn a_wrong_controller_is_said_to_be_one_at_once() {
    let mut cluster = Cluster::start("mistaken");
    let spus = cluster.json(&["spu", "list"]);
    let node = spus["spus"][0]["address"].as_str().expect("an address").to_owned();
    let url = format!("http://{}", cluster.controller);
    for (given, words) in [
        (url.as_str(), &["is a URL", &cluster.controller][..]),
        ("::1:9", &["write [::1]:9"]),
        ("localhost", &["has no port"]),
        (node.as_str(), &["a storage node listens there, not a controller", &node]),
    ] {
        for command in [&["topic", "list"][..], &["consume", "t"]] {
            let clock = Host::real().clock;
            let began = clock.now();
            let (code, out, err) = plimsoll(&[command, &["--controller", given]].concat());
            let took = clock.now() - began;
            assert_eq!((code, out.as_str()), (2, ""), "{given}: {err}");
            words.iter().for_each(|word| assert!(err.contains(word), "{given} lacks {word}: {err}"));
            // It took ten.
            assert!(took < Duration::from_secs(5), "{given} took {took:?}");
        }
    }
    // Another server breaks each connection; nobody waits ten seconds for it to become a controller.
    let other = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = other.local_addr().expect("bound").to_string();
    let answer = async move {
        for connection in other.incoming() {
            drop(connection.and_then(|mut to| to.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n")));
        }
    };
    // It ends with the test.
    drop(Tasks::threads().spawn_thread("another server", move || Box::pin(answer)));
    let clock = Host::real().clock;
    let began = clock.now();
    let (code, _, err) = plimsoll(&["topic", "list", "--controller", &address]);
    assert!(code == 3 && err.contains(&address), "{err}");
    assert!(clock.now() - began < Duration::from_secs(8), "{err}");
    terminate(&mut cluster.server);
}

#[test]
fn names_lead_to_topics_and_topics_to_their_sizes() {
    let mut cluster = Cluster::start("sizes");
    let said = |arguments: &[&str], expected: i32, words: &[&str]| {
        let (code, out, err) = cluster.ask(arguments);
        assert_eq!(code, expected, "{arguments:?}: {out}{err}");
        let text = out + &err;
        words.iter().for_each(|word| assert!(text.contains(word), "{arguments:?} lacks {word}: {text}"));
        text
    };
    said(
        &["topic", "create", "hello", "small", "--partitions", "2"],
        0,
        &["topics hello small", "delete hello small"],
    );
    said(&["topic", "create", "new", "small"], 1, &["TOPIC_EXISTS", "small"]);
    said(&["topic", "describe", "new"], 4, &[]);
    assert_eq!(
        cluster.produce(&["hello", "--partition", "1"], &[vec![b'x'; 400_000], b"\ny\n".to_vec()].concat()).0,
        0
    );

    // Which topic is it?
    let topics = cluster.json(&["topic", "list"]);
    let all = topics["topics"].as_array().expect("a list");
    let hello = all.iter().find(|topic| topic["name"] == "hello").expect("it is there");
    assert_eq!(hello["records"], 2, "{topics:#}");
    assert!(
        hello["bytes"].as_u64() > Some(400_000) && hello["disk_bytes"].as_u64() >= hello["bytes"].as_u64()
    );
    let disks = cluster.json(&["disk"]);
    assert_eq!(disks["topics"][0]["topic"], "hello", "{disks:#}");
    assert!(disks["topics"][0]["disk_bytes"].as_u64() > Some(400_000), "{disks:#}");
    let described = cluster.json(&["topic", "describe", "hello"]);
    let partition = &described["topic"]["partitions"][1];
    assert_eq!(
        (&partition["log_start"], &partition["high_watermark"]),
        (&0.into(), &2.into()),
        "{described:#}"
    );
    said(&["topic", "describe", "hello", "small"], 0, &["topic hello", "topic small", "2 records in 390"]);

    // Until the new node knows the cluster time, a dry run counts every record as old.
    let dry_run = ["topic", "alter", "hello", "--retention", "30d", "--dry-run"];
    cluster.wait(&dry_run, |plan| plan["loss"]["records"] == 0);
    let shorter = ["topic", "alter", "hello", "small", "--retention", "30d"];
    said(&shorter, 0, &["topic hello: retention forever -> 30d; topic small: retention", "of hello none"]);
    let longer = ["retention", "set", "hello", "small", "--for", "60d", "-o", "json"];
    let longer: Value = serde_json::from_str(&said(&longer, 0, &[])).expect("JSON");
    assert_eq!(longer["altered"][1]["changes"][0]["before"], "30d", "{longer:#}");

    // Names that are nearly right, and words that other tools have.
    said(&["topic", "describe", "helo"], 4, &["did you mean hello?"]);
    said(&["topic", "delete", "small", "helo"], 4, &["did you mean hello?"]);
    said(&["topic", "alter", "small", "helo", "--retention", "1h"], 4, &["did you mean hello?"]);
    assert_eq!(cluster.json(&["topic", "describe", "small"])["topic"]["retention_ms"], 5_184_000_000_u64);
    said(&["consume", "helo", "--until-end"], 4, &["did you mean hello?"]);
    said(&["produce", "helo"], 4, &["did you mean hello?"]);
    said(&["produce", "__offsets"], 1, &["is an internal topic"]);
    said(&["topic", "alter", "hello", "--partitions", "4"], 2, &["plimsoll topic add-partitions"]);

    // Events by name, also of a topic that is gone.
    said(&["topic", "delete", "small", "hello"], 0, &["deleted topics small hello"]);
    said(
        &["events", "--topic", "small", "--kind", "topic_created,topic_deleted"],
        0,
        &["topic_created", "topic_deleted"],
    );
    let events = cluster.json(&["events", "--topic", "hello", "--limit", "1"]);
    let events = events["events"].as_array().expect("a list");
    assert_eq!((events.len(), &events[0]["topic"]), (1, &"hello".into()), "{events:?}");
    said(&["events", "--topic", "never"], 4, &["no event mentions topic never"]);
    said(&["events", "--kind", "nonsense"], 2, &["leader_changed"]);
    terminate(&mut cluster.server);
}
