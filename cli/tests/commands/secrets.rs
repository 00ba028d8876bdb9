//! Tokens, and the logins and paths of receivers, appear in no output.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

use crate::process::cluster::Cluster;
use crate::process::{Folder, command, terminate};

const SECRET: &str = "sesame-4711";

#[test]
fn settings_help_and_mistakes_show_no_secret() {
    let folder = Folder::new("secret-settings");
    let (url, wrong) = (format!("http://me:{SECRET}@a/{SECRET}"), format!("ftp://a/{SECRET}"));
    let check = |arguments: &[&str], code: i32, shown: &str| {
        let mut command = command(arguments);
        if arguments.contains(&"--help") {
            command.envs(
                ["JOIN_TOKEN", "PEER_TOKEN", "WEBHOOK", "ALERTMANAGER"]
                    .map(|key| (format!("PLIMSOLL_{key}"), &url)),
            );
        }
        let output = command.output().expect("the binary runs");
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {said}");
        assert!(said.contains(shown) && !said.contains(SECRET), "{arguments:?}: {said}");
    };
    let view = ["config", "view", "controller"];
    let flags = ["--join-token", SECRET, "--peer-token", SECRET, "--webhook", &url, "--alertmanager", &url];
    check(&[&view[..], &flags].concat(), 0, "http://(hidden)@a/(hidden)");
    check(&["config", "view", "spu", "--join-token", SECRET, "-o", "json"], 0, "(hidden)");
    check(&["config", "view", "standalone", "--webhook", &url], 0, "(hidden)");
    check(&["controller", "run", "--help"], 0, "PLIMSOLL_PEER_TOKEN");
    check(&["spu", "run", "--help"], 0, "PLIMSOLL_JOIN_TOKEN");
    check(&[&view[..], &["--webhook", &wrong]].concat(), 2, "--webhook");
    check(&["config", "check", "standalone", "--webhook", &url, "--webhook", &url], 7, "twice");
    for (text, shown) in [
        (format!("join_token = \"{SECRET}"), "line 1 (join_token)"),
        (format!("webhook = \"{url}\""), "a list of URLs"),
        (format!("webhook = [\"{url}\", \"{wrong}\"]"), "URL 2 of the list"),
    ] {
        check(&[&view[..], &["--config", &folder.file("controller.toml", &text)]].concat(), 7, shown);
    }
}

#[test]
fn a_receiver_that_refuses_is_named_without_its_secrets() {
    let receiver = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = receiver.local_addr().expect("bound");
    let mut cluster = Cluster::start_with(
        "secret-receiver",
        &["--webhook", &format!("http://me:{SECRET}@{address}/{SECRET}")],
    );
    // The error page repeats the request, as those of many web servers do.
    let repeated = |answer: &serde_json::Value| answer.to_string().contains("Cannot POST /(hidden)");
    for stream in receiver.incoming().take(20) {
        let mut stream = stream.expect("the controller connects");
        let mut request = String::new();
        drop(BufReader::new(&stream).read_line(&mut request));
        let page = format!("Cannot {request}");
        drop(write!(stream, "HTTP/1.1 404 Not Found\r\ncontent-length: {}\r\n\r\n{page}", page.len()));
        if repeated(&cluster.json(&["alert", "list"])) {
            break;
        }
    }
    assert!(repeated(&cluster.json(&["alert", "list"])));
    drop(receiver);
    let bundle = cluster.folder.path("bundle.json");
    let name = format!("http://(hidden)@{address}/(hidden)");
    for arguments in
        [&["alert", "list"][..], &["alert", "test"], &["cluster", "health"], &["doctor", "--bundle", &bundle]]
    {
        let (_, out, err) = cluster.ask(arguments);
        assert!(!out.contains(SECRET) && !err.contains(SECRET), "{arguments:?}: {out}{err}");
        assert!(arguments[0] == "doctor" || out.contains(&name), "{arguments:?}: {out}{err}");
    }
    terminate(&mut cluster.server);
    for file in [bundle, cluster.folder.path("server.log")] {
        let text = std::fs::read_to_string(&file).expect("it was written");
        assert!(!text.contains(SECRET), "{file}: {text}");
    }
}
