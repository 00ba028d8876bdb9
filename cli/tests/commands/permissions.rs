//! Permissions come to a cluster whose clients are running.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::process::{Command, Stdio};
use std::time::Duration;

use plimsoll_host::Host;
use plimsoll_host::process::Server;

use crate::process::browser::{Browser, eventually};
use crate::process::{Folder, Running, WAIT_MAX, block_on, command, free_addresses, plimsoll, terminate};

/// A user with a certificate, and one with a password.
const JANE: &str = "Jane Doe";
const ZOE: &str = "Zo\u{eb}";

struct Secured {
    folder: Folder,
    controller: String,
    http: String,
}

impl Secured {
    /// A command of the user with this certificate, or of [`ZOE`] with the password in this file.
    fn command(&self, login: &str, arguments: &[&str]) -> Command {
        let mut command = command(arguments);
        let file = |name: &str| self.folder.path(name);
        command.env("PLIMSOLL_CONTROLLER", &self.controller).env("PLIMSOLL_CA", file("ca.pem"));
        if login.ends_with(".txt") {
            command.env("PLIMSOLL_USER", ZOE).env("PLIMSOLL_PASSWORD_FILE", file(login));
        } else {
            command.env("PLIMSOLL_CERT", file(&format!("{login}.pem")));
            command.env("PLIMSOLL_KEY", file(&format!("{login}-key.pem")));
        }
        command
    }

    /// Runs a command that must end with this code. Returns all that it prints.
    fn ends(&self, code: i32, login: &str, arguments: &[&str]) -> String {
        let (found, text) = self.run(login, arguments);
        assert_eq!(found, Some(code), "{arguments:?}: {text}");
        text
    }

    fn run(&self, login: &str, arguments: &[&str]) -> (Option<i32>, String) {
        let done = self.command(login, arguments).output().expect("the binary runs");
        (done.status.code(), String::from_utf8([done.stdout, done.stderr].concat()).expect("UTF-8"))
    }

    /// Repeats a command until it succeeds and prints these words.
    fn until(&self, login: &str, arguments: &[&str], words: &str) -> String {
        let clock = Host::real().clock;
        let ends = clock.now() + WAIT_MAX;
        loop {
            let (code, text) = self.run(login, arguments);
            if code == Some(0) && text.contains(words) {
                return text;
            }
            assert!(clock.now() < ends, "{arguments:?} does not print {words}: {text}");
            block_on(async { clock.sleep(Duration::from_millis(50)).await });
        }
    }

    fn start(&self, arguments: &[&str]) -> Running {
        let mut command = self.command("Jane_Doe", arguments);
        Running(
            command
                .stdin(Stdio::piped())
                .stdout(Stdio::null())
                .stderr(Stdio::piped())
                .spawn()
                .expect("it runs"),
        )
    }
}

fn ended(running: &mut Running) -> (Option<i32>, String) {
    let mut said = String::new();
    running.0.stderr.take().expect("a pipe").read_to_string(&mut said).expect("text");
    (running.0.wait().expect("it ends").code(), said)
}

/// A server with TLS and without permissions, and with the topics `orders` and `secrets`.
fn secured(name: &str) -> (Secured, Server) {
    secured_with(name, &[])
}

fn secured_with(name: &str, flags: &[&str]) -> (Secured, Server) {
    let folder = Folder::new(name);
    for what in [&["init"][..], &["server", "node", "127.0.0.1"], &["client", "admin"], &["client", JANE]] {
        assert_eq!(plimsoll(&[&["certs"][..], what, &["--dir", &folder.path("")]].concat()).0, 0, "{what:?}");
    }
    let [controller, spu, kafka, http] = free_addresses();
    let [data, ca, cert, key] = ["data", "ca.pem", "node.pem", "node-key.pem"].map(|name| folder.path(name));
    let listen =
        ["--listen", &controller, "--spu-listen", &spu, "--kafka-listen", &kafka, "--http-listen", &http];
    let files = ["--data-dir", &data, "--tls-ca", &ca, "--tls-cert", &cert, "--tls-key", &key];
    let server =
        folder.serve(&[&["standalone", "--byte-limit", "128MiB"][..], &listen, &files, flags].concat());
    folder.file("right.txt", "Gr\u{fc}\u{df}e \u{1f511}!\n");
    folder.file("wrong.txt", "Gr\u{f6}\u{df}e \u{1f511}!\n");
    let cluster = Secured { folder, controller, http };
    for topic in ["orders", "secrets"] {
        cluster.until("admin", &["topic", "create", topic], "");
    }
    (cluster, server)
}

#[test]
fn a_user_who_watches_the_cluster_learns_no_hidden_name() {
    let (cluster, mut server) = secured("hidden-names");
    let run = |login, line: &str, words| cluster.until(login, &line.split(' ').collect::<Vec<_>>(), words);
    let mut producer = cluster.start(&["produce", "orders"]);
    writeln!(producer.0.stdin.take().expect("a pipe"), "one\ntwo").expect("the producer runs");
    assert_eq!(ended(&mut producer).0, Some(0));
    for line in [
        "consume orders --group secret-readers --count 1",
        "consume orders --group billing --count 1",
        "topic create secrets-old orders-old",
        "topic alter secrets-old --retention 1h",
        "topic delete secrets-old orders-old",
        "acl add --user admin --allow admin",
        "acl add --user * --topic orders* --allow describe",
        "acl add --user * --group billing --allow describe",
        "acl add --user * --allow describe",
    ] {
        run("admin", line, "");
    }
    run("admin", "disk -o json", "secret-readers");
    run("admin", "events", "secrets-old");
    for (line, visible) in
        [("events -o json", "orders-old"), ("disk -o json", "billing"), ("disk", "(unlisted ")]
    {
        let shown = run("Jane_Doe", line, visible);
        assert!(!shown.contains("secret") && !shown.contains("deleted topic"), "{line}: {shown}");
    }
    terminate(&mut server);
}

/// Follows all links of the console, and returns each page with its address.
fn all_pages(browser: &Browser) -> Vec<(String, String)> {
    let mut open = vec!["/".to_owned(), "/events".to_owned(), "/transactions".to_owned()];
    let (mut seen, mut pages) = (BTreeSet::new(), Vec::new());
    while let Some(path) = open.pop() {
        // One page of each kind for each name is enough.
        if !seen.insert(path.split('&').next().map(str::to_owned)) {
            continue;
        }
        let body = browser.get(&path).body;
        let links = body.split("href=\"/").skip(1).filter_map(|rest| rest.split(['"', '#']).next());
        open.extend(
            links
                .filter(|link| !link.starts_with("console."))
                .map(|link| format!("/{}", link.replace("&amp;", "&"))),
        );
        pages.push((path, body));
    }
    pages
}

#[test]
fn no_command_and_no_page_names_the_group_or_the_writer_of_a_hidden_fault() {
    let (cluster, mut server) = secured_with("hidden-faults", &["--console-listen=127.0.0.1:0"]);
    let run = |login, line: &str| cluster.run(login, &line.split(' ').collect::<Vec<_>>());
    let must = |line: &str| cluster.until("admin", &line.split(' ').collect::<Vec<_>>(), "");
    let (two, password) =
        (cluster.folder.file("two", "one\ntwo\n"), cluster.folder.file("password", "open-sesame\n"));
    must(&format!("certs client secret-writer --dir {}", cluster.folder.path("")));
    must(&format!("produce orders --file {two}"));
    for line in [
        "group reset secret-readers --topic orders --to earliest",
        "group reset billing --topic secrets --to earliest",
        "group reset billing --topic orders --to latest",
        "acl add --user admin --allow admin",
        &format!("user create ann --password-file {password}"),
        "acl add --user * --topic orders --allow describe",
        "acl add --user * --group billing --allow describe",
        "acl add --user * --allow describe",
        "acl add --user * --topic orders --allow delete",
    ] {
        must(line);
    }
    let (_, said) = run("Jane_Doe", "topic trim orders --all --dry-run");
    assert!(said.contains("groups that you may not see have not read 2 of them"), "{said}");
    assert!(run("Jane_Doe", "topic delete orders --dry-run").1.contains("you may not see have not read 2"));
    must("acl remove --user * --topic orders --allow delete");
    for line in [
        "topic trim orders --all",
        "topic delete orders",
        "topic alter orders --retention 1h",
        "topic add-partitions orders --to 2",
        "topic create another",
        "group reset billing --topic orders --to earliest",
        "group delete billing",
        &format!("produce orders --file {two}"),
        "spu drain 1",
        "disk reclaim --spu 1 --target-free 1MiB",
        "partition pause-moves",
    ] {
        let (code, said) = run("Jane_Doe", &format!("{line} --dry-run"));
        assert!(code == Some(8) && said.contains("lacks the permission"), "{line}: {code:?} {said}");
    }

    must("topic trim orders --all");
    must("acl add --user secret-writer --topic secrets --allow produce");
    let flood = cluster.folder.file("flood", &format!("{}\n", "x".repeat(100_000)).repeat(100));
    let produce = format!("produce secrets --file {flood} --compression none --on-full fail");
    assert!((0..20).any(|_| run("secret-writer", &produce).0 == Some(20)), "the disk never refuses");
    let until_health_has = |login, words: [&str; 2]| {
        eventually(|| match run(login, "cluster health -o json").1 {
            said if words.iter().all(|word| said.contains(word)) => Ok(()),
            said => Err(said),
        })
    };
    until_health_has("admin", ["secret-writer", "secret-readers"]);
    until_health_has("Jane_Doe", ["TOPIC_FILLS_DISK", "UNREAD_RECORDS_DELETED"]);
    for line in [
        "cluster health",
        "cluster status",
        "cluster metrics",
        "alert list",
        "disk",
        "disk plan",
        "doctor",
        "events",
        "topic list",
        "topic describe orders",
        "partition list",
        "partition moves",
        "group list",
        "group describe billing",
        "transaction list",
    ] {
        let (code, said) = run("Jane_Doe", &format!("{line} -o json"));
        assert!(code != Some(2) && !said.contains("secret"), "{line}: {said}");
    }

    let mut browser = Browser::of(&server);
    let form = format!("{}&user=ann&next=/&password=open-sesame", browser.get("/login").token());
    let welcome = browser.post("/login", &form).head;
    browser.cookie = welcome
        .split("set-cookie: ")
        .nth(1)
        .and_then(|rest| rest.split(';').next())
        .expect("a cookie")
        .to_owned();
    browser.until("/", "TOPIC_FILLS_DISK");
    let pages = all_pages(&browser);
    assert!(
        ["/volume", "/group?", "/topic?"]
            .iter()
            .all(|kind| pages.iter().any(|(path, _)| path.starts_with(kind)))
    );
    for (path, body) in pages {
        assert!(!body.contains("secret"), "{path}: {body}");
    }
    terminate(&mut server);
}

#[test]
fn metrics_name_nothing_while_permissions_are_enforced_unless_monitoring_is_on() {
    for flags in [&["--tls-optional"][..], &["--tls-optional", "--monitoring"]] {
        let (cluster, mut server) = secured_with(&format!("metrics-names-{}", flags.len()), flags);
        let run = |line: &str| cluster.ends(0, "admin", &line.split(' ').collect::<Vec<_>>());
        run(&format!("produce secrets --file {}", cluster.folder.file("records", "one\ntwo\n")));
        run("consume secrets --group secret-readers --count 1");
        let stranger = Browser::at(&format!("http://{}", cluster.http));
        stranger.until("/metrics", "topic=\"secrets\"");
        stranger.until("/metrics", "group=\"secret-readers\"");
        run("acl add --user admin --allow admin");
        let page = stranger.until("/metrics", "\nplimsoll_partitions ").body;
        assert_eq!(page.contains("secret"), flags.contains(&"--monitoring"), "{page}");
        terminate(&mut server);
    }
}

#[test]
fn a_cluster_with_a_first_administrator_is_never_open() {
    let (cluster, mut server) = secured_with("first-admin", &["--first-admin", "admin"]);
    assert!(cluster.ends(8, "Jane_Doe", &["topic", "delete", "secrets"]).contains("lacks the permission"));
    assert!(!cluster.ends(0, "admin", &["events"]).contains("added the rule"), "it came with the cluster");
    // The start stores its defaults in spite of the permissions.
    cluster.until("admin", &["topic", "defaults", "list"], "auto-create");
    terminate(&mut server);
    let (code, _, said) = plimsoll(&["config", "check", "standalone", "--first-admin", "admin"]);
    assert!(code == 7 && said.contains("first_admin needs tls_ca"), "{code}: {said}");
}

#[test]
fn the_first_entry_is_enforced_or_refused_and_the_last_goes_only_with_force() {
    let (cluster, mut server) = secured("first-and-last");
    let ends = |code, line: &str| cluster.ends(code, "admin", &line.split(' ').collect::<Vec<_>>());
    let enforcement_is = |word: &str| {
        let listed = ends(0, "acl list -o json");
        assert!(listed.contains(&format!("\"enforcement\": \"{word}\"")), "{listed}");
    };
    let refused = |line: &str, words: &str| {
        for line in [format!("{line} --dry-run"), line.to_owned()] {
            let (code, said) = cluster.run("admin", &line.split(' ').collect::<Vec<_>>());
            assert!(code != Some(0) && said.contains(words), "{line}: {said}");
        }
    };
    let password = cluster.folder.path("right.txt");
    refused("acl add --user app --topic secrets --deny all", "--allow admin");
    refused(&format!("user create app --password-file {password}"), "--allow admin");
    enforcement_is("off");

    for (first, last) in [
        ("acl add --user admin --allow admin", "acl remove --user admin --allow admin"),
        (&format!("user create admin --admin --password-file {password}"), "user delete admin"),
    ] {
        let said = ends(0, first);
        assert!(said.contains(&format!("{last} --force")), "the undo must work: {said}");
        refused(last, "--force");
        enforcement_is("on");
        ends(0, &format!("{last} --force"));
        enforcement_is("off");
    }
    terminate(&mut server);
}

#[test]
fn running_clients_go_on_through_audit_and_enforcement_and_learn_why_they_end() {
    let (cluster, mut server) = secured("permissions");
    let password = cluster.folder.path("right.txt");
    let mut clients = [cluster.start(&["produce", "orders"]), cluster.start(&["consume", "orders"])];
    let mut input = clients[0].0.stdin.take().expect("a pipe");
    let mut write = |value: &str| {
        writeln!(input, "{value}").expect("the producer runs");
        cluster.until("admin", &["consume", "orders", "--from", "earliest", "--until-end"], value);
    };
    write("before");

    // Every list tells of the audit mode.
    cluster.ends(0, "admin", &["acl", "audit"]);
    for arguments in
        [&["user", "create", ZOE, "--password-file", &password][..], &["user", "list"], &["acl", "list"]]
    {
        assert!(cluster.ends(0, "admin", arguments).contains("NOT enforced"), "{arguments:?}");
    }
    assert!(cluster.run("admin", &["cluster", "health"]).1.contains("PERMISSIONS_NOT_ENFORCED"));
    cluster.ends(0, "admin", &["acl", "add", "--user", "admin", "--allow", "admin"]);
    cluster.until("admin", &["acl", "denials"], "");
    write("in the audit mode");
    cluster.until("admin", &["acl", "denials"], "acl add --user 'Jane Doe' --topic orders --allow produce");
    assert!(cluster.ends(1, "admin", &["acl", "enforce"]).contains("could end running clients"));
    let rule = ["--user", JANE, "--topic", "orders", "--allow", "produce,consume"];
    cluster.ends(0, "admin", &[&["acl", "add"][..], &rule].concat());
    cluster.until("admin", &["acl", "enforce"], "permissions are enforced");
    write("enforced");
    assert!(clients.iter_mut().all(|client| client.0.try_wait().expect("a child").is_none()));

    // Messages blame the login or the permission, and no server.
    let listed = cluster.ends(0, "Jane_Doe", &["topic", "list", "-o", "json"]);
    assert!(listed.contains("\"records\": 3") && !listed.contains("secrets"), "{listed}");
    assert!(!cluster.ends(0, "Jane_Doe", &["topic", "describe", "orders"]).contains("spu 1 does not"));
    cluster.ends(0, "right.txt", &["topic", "list"]);
    let refused = cluster.ends(8, "wrong.txt", &["topic", "list"]);
    assert!(refused.starts_with("plimsoll: the login was refused"), "{refused}");
    cluster.ends(0, "admin", &[&["acl", "remove"][..], &rule].concat());
    for client in &mut clients {
        let (code, said) = ended(client);
        assert!(code == Some(8) && said.contains("'Jane Doe' lacks the permission"), "{code:?}: {said}");
    }
    terminate(&mut server);
}
