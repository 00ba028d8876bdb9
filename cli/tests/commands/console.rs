//! The web console over HTTP. `scripts/test --full console` tries it in a real browser.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::net::TcpListener;
use std::path::Path;

use plimsoll_host::process::{Certificates, Server};

use crate::process::browser::{Browser, Reply, eventually};
use crate::process::cluster::Cluster;
use crate::process::{Folder, command, free_addresses, plimsoll, terminate};

const BINARY: &str = env!("CARGO_BIN_EXE_plimsoll");

fn must(cluster: &Cluster, line: &str) {
    let (code, out, err) = cluster.ask(&line.split(' ').collect::<Vec<_>>());
    assert_eq!(code, 0, "{line}: {out}{err}");
}

/// A cluster with 120 records in the two partitions of `orders`, and a group `billing` that has read none.
fn with_orders(name: &str, console_listen: &str) -> (Cluster, Browser) {
    let cluster = Cluster::start_with(name, &["--console-listen", console_listen]);
    must(&cluster, "topic create orders --partitions 2");
    let lines: String = (0..120).map(|n| format!("k{n}={{\"order\":{n},\"note\":\"<b>\"}}\n")).collect();
    assert_eq!(
        cluster.produce(&["orders", "--key-separator", "=", "--header", "from=web"], lines.as_bytes()).0,
        0
    );
    must(&cluster, "group reset billing --topic orders --to earliest");
    let browser = Browser::of(&cluster.server);
    (cluster, browser)
}

pub(crate) fn console(folder: &Folder, arguments: &[&str]) -> (Server, Browser) {
    let arguments = [&["console", "--listen", "127.0.0.1:0"], arguments].concat();
    let mut server = Server::new("console", Path::new(BINARY), arguments, folder.0.join("console.log"));
    server.start().unwrap();
    let browser = Browser::of(&server);
    (server, browser)
}

fn volume_id(cluster: &Cluster) -> String {
    cluster.json(&["disk"])["volumes"][0]["volume_id"].as_str().unwrap().to_owned()
}

/// The keys of all records on a page and on those that follow it.
fn keys(browser: &Browser, first: &str) -> Vec<String> {
    let (mut keys, mut page) = (Vec::new(), browser.get(first));
    loop {
        let found = page.has(200, &[]).body.split("key </span><samp>").skip(1);
        keys.extend(found.map(|rest| rest.split('<').next().unwrap().to_owned()));
        if !page.body.contains("id=\"more\"") {
            keys.sort();
            return keys;
        }
        page = browser.get(&page.between("<a class=\"button\" href=\"", '"'));
    }
}

#[test]
fn every_page_shows_the_cluster_although_the_port_of_the_console_was_taken() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let (cluster, browser) = with_orders("console-pages", &taken.local_addr().unwrap().to_string());
    let policy = "content-security-policy: default-src 'none'";
    browser.until("/", "Healthy").has(200, &["Node 1", "256MiB", "topic created", policy]);
    let volume = format!("/volume?spu=1&id={}", volume_id(&cluster));
    browser.until(&volume, "id=\"size-orders\"").has(200, &["<polyline", "No single change"]);
    assert!(!browser.get("/topics?search=ORD").has(200, &["1 topic<"]).body.contains("__offsets"));
    browser.get("/topic?name=orders").has(200, &["2 partitions", "node 1", "<dd>120</dd>", "min-in-sync"]);
    browser.until("/groups", "<td>120</td>").has(200, &["billing"]);
    browser.get("/group?name=billing").has(200, &["orders/1", "<dd>120</dd>"]);
    browser.get("/cluster").has(200, &["leads", "online", "No replica is moving"]);
    browser.get("/transactions").has(200, &["No transaction is open"]);
    browser.get("/users").has(200, &["Permissions are off"]);
    browser.get("/topic?name=orders").has(200, &["consumer-billing"]);
    for missing in ["/topic?name=x", "/group?name=x", "/volume?spu=9", "/records?topic=x", "/x"] {
        browser.get(missing).has(404, &["Not found"]);
    }

    let mut all: Vec<String> = (0..120).map(|n| format!("k{n}")).collect();
    all.sort();
    for from in ["", "earliest", "0", "1h"] {
        assert_eq!(keys(&browser, &format!("/records?topic=orders&from={from}")), all, "from {from}");
    }
    assert_eq!(keys(&browser, "/records?topic=orders&key=k11&value=:117&header=from%3Dweb"), ["k117"]);
    assert_eq!(keys(&browser, "/records?topic=orders&header=from%3Dapp"), [""; 0]);
    assert!(!browser.get("/records?topic=orders").has(200, &["&lt;b&gt;"]).body.contains("<b>"));
    for wrong in ["from=soon", "partition=2", "at=x", "at=7:1", "from=-0"] {
        browser.get(&format!("/records?topic=orders&{wrong}")).has(400, &[]);
    }

    browser.get("/records?topic=orders&live=1&value=new").has(200, &["0 records", "data-live"]);
    let token = browser.get("/send?topic=orders").token();
    browser.post("/send", "topic=orders&value=new").has(403, &[]);
    browser
        .post("/send", &format!("{token}&topic=orders&value=new%0D%0Aone&partition=1"))
        .has(303, &["sent="]);
    let live = browser.until("/records?topic=orders&live=1&value=new", "1 record.");
    let record = live.between("href=\"/record?", '"');
    browser.get(&format!("/record?{record}")).has(200, &["new\none"]);
    assert_eq!(browser.get(&format!("/download?{record}")).has(200, &["attachment"]).body, "new\none");
    browser.get("/record?topic=orders&partition=0&offset=5000").has(404, &[]);
}

/// Runs a command that a page shows.
fn type_in(page: &Reply, id: &str) {
    let line = page.between(&format!("id=\"{id}\">plimsoll "), '<');
    for line in line.split(" && plimsoll ") {
        let (code, out, err) = plimsoll(&line.split(' ').collect::<Vec<_>>());
        assert_eq!(code, 0, "{line}: {out}{err}");
    }
}

#[test]
fn each_change_has_a_dry_run_and_its_command_and_undo_work() {
    let (cluster, browser) = with_orders("console-changes", "127.0.0.1:0");
    for (change, question, field) in [
        (
            "limit?topic=orders&retention_topic_bytes=64MiB",
            "topic describe orders",
            "/topic/retention_topic_bytes",
        ),
        ("reset?group=billing&to=latest", "group describe billing", "/lag"),
        (
            "reset?group=billing&topic=orders&partition=1&to=7",
            "group describe billing",
            "/offsets/1/committed",
        ),
        ("limit?topic=orders&on_pressure=trim", "topic describe orders", "/topic/on_pressure"),
        ("drain?spu=1", "spu describe 1", "/spu/duty"),
    ] {
        let path = format!("/change/{change}");
        let state = || cluster.json(&question.split(' ').collect::<Vec<_>>()).pointer(field).unwrap().clone();
        let before = state();
        let token = browser.get(&path).has(200, &["nothing has changed yet"]).token();
        assert_eq!(state(), before, "{change}");
        let done = browser.submit(&path, &token);
        done.has(200, &["Done"]);
        let after = state();
        assert_ne!(after, before, "{change}");
        for (command, expected) in [("undo", &before), ("command", &after), ("undo", &before)] {
            type_in(&done, command);
            assert_eq!(&state(), expected, "{change}: {command}");
        }
    }
    browser.get("/change/limit?topic=orders&retention=soon").has(400, &["not a length of time"]);

    let make = |path: &str| browser.submit(path, &browser.get(path).has(200, &[]).token());
    make("/change/delete-group?group=billing").has(200, &["plimsoll group delete billing"]);
    assert_eq!(cluster.ask(&["group", "describe", "billing"]).0, 4);

    make("/change/create?topic=clicks&on_pressure=trim&segment_bytes=64KiB&batch_bytes_max=64KiB")
        .has(200, &["plimsoll topic create clicks --"]);
    for wrong in ["topic=clicks", "topic=a+b", "topic=new&replicas=2", "topic=new&partitions=0"] {
        assert!(!browser.get(&format!("/change/create?{wrong}")).body.contains("id=\"confirm\""), "{wrong}");
    }
    let lines = format!("{}\n", "x".repeat(999)).repeat(1000);
    assert_eq!(cluster.produce(&["clicks", "--batch-bytes", "16KiB"], lines.as_bytes()).0, 0);
    let start =
        || cluster.json(&["topic", "describe", "clicks"])["topic"]["partitions"][0]["log_start"].clone();
    let reclaim = format!("/change/reclaim?spu=1&volume={}&target_free=256MiB", volume_id(&cluster));
    let dry_run = eventually(|| {
        Some(browser.get(&reclaim)).filter(|it| !it.body.contains("delete 0 records")).ok_or_else(String::new)
    });
    let token = dry_run.has(200, &["plimsoll disk reclaim --spu 1", "There is none"]).token();
    assert_eq!(start(), 0);
    browser.submit(&reclaim, &token).has(200, &["Began to delete"]);
    eventually(|| (start() != 0).then_some(()).ok_or("nothing is deleted".to_owned()));

    let delete = "/change/delete?topic=orders";
    let token = browser.get(delete).has(200, &["120 records"]).token();
    let unused = browser.get(delete).token();
    let other_page = format!("Host: {}\r\nOrigin: http://127.0.0.1:1", browser.address);
    browser.request(&format!("POST {delete}"), &other_page, &token).has(403, &[]);
    browser.post(delete, "").has(403, &[]);
    browser.post("/change/delete?topic=clicks", &token).has(403, &[]);
    let (_server, read_only) =
        console(&cluster.folder, &["--read-only", "--controller", &cluster.controller]);
    assert!(!read_only.get("/topic?name=orders").has(200, &[]).body.contains("/change/"));
    for refused in
        [read_only.get(delete), read_only.post(delete, &token), read_only.post("/send", "topic=orders")]
    {
        refused.has(403, &["This console is read-only"]);
    }
    browser.submit(delete, &token).has(200, &["plimsoll topic delete orders"]);
    assert_eq!(cluster.ask(&["topic", "describe", "orders"]).0, 4);
    must(&cluster, "topic create orders");
    eventually(|| (browser.get(delete).status == 200).then_some(()).ok_or("no new topic".to_owned()));
    browser.submit(delete, &token).has(200, &["120 records"]);
    browser.submit(delete, &unused).has(400, &["The topic has changed since the dry run"]);
    must(&cluster, "topic describe orders");
}

#[test]
fn a_confirmation_makes_the_change_of_its_dry_run_once_or_not_at_all() {
    let (cluster, browser) = with_orders("console-once", "127.0.0.1:0");
    let unread = || cluster.json(&["group", "describe", "billing"])["lag"].as_u64().unwrap();
    let (shift, delete) = ("/change/reset?group=billing&shift_by=10", "/change/delete-group?group=billing");
    let deletion = browser.get(delete).token();
    let [token, overtaken] = [(); 2].map(|()| browser.get(shift).token());
    for _ in 0..2 {
        browser.submit(shift, &token).has(200, &["orders/1: 0 -&gt; 10", "--to 0"]);
        assert_eq!(unread(), 100);
    }
    browser.submit(shift, &overtaken).has(400, &["have changed since the dry run"]);
    browser.submit(delete, &deletion).has(400, &["The group has changed since the dry run"]);
    let edited = browser.submit(shift, &format!("{token}&group=billing&shift_by=1"));
    edited.has(200, &["a new dry run", "orders/1: 10 -&gt; 11"]);
    assert_eq!(unread(), 100);
    eventually(|| {
        let (_, events, _) = cluster.ask(&["events"]);
        events.contains("partition 1 at 10 (was 0)").then_some(()).ok_or(events)
    });

    let trim = "/change/trim?topic=orders&before=all";
    let token = browser.get(trim).token();
    for round in 1..=2 {
        assert_eq!(cluster.produce(&["orders"], "later\n".repeat(7).as_bytes()).0, 0);
        browser.submit(trim, &token).has(200, &["120 of its 120 records"]);
        assert_eq!(unread(), 7 * round);
    }

    let limit = "/change/limit?topic=orders&retention=2d";
    let token = browser.get(limit).token();
    must(&cluster, "topic alter orders --retention 3d");
    browser.submit(limit, &token).has(400, &["The topic has changed since the dry run"]);

    let create = "/change/create?topic=clicks";
    let token = browser.get(create).token();
    must(&cluster, "topic defaults set --retention 1h");
    browser.submit(create, &token).has(400, &["A default of the cluster has changed"]);
    assert_eq!(cluster.ask(&["topic", "describe", "clicks"]).0, 4);

    let form = format!("{}&topic=orders&serial=1&value=", browser.get("/send?topic=orders").token());
    for (value, records) in [("one", 15), ("one", 15), ("two", 16)] {
        browser.submit("/send", &format!("{form}{value}")).has(200, &["Sent to partition"]);
        assert_eq!(unread(), records);
    }
    assert!(!browser.get("/send?topic=orders&partition=0&sent=4242").has(200, &[]).body.contains("Sent"));

    for wrong in ["/volume?spu=x", "/record?offset=-1", "/change/x", "/change/drain?spu=x", "/done"] {
        browser.get(wrong).has(400, &["<h1>Not possible", "is not valid"]);
    }
    for refused in ["/change/delete?topic=__offsets", "/change/limit?topic=__offsets&retention=1h"] {
        browser.get(refused).has(400, &["is reserved for an internal topic"]);
    }
    browser.get("/done?id=1").has(404, &[]);
    browser
        .get("/change/reset?group=billing&to=2999-01-01")
        .has(200, &["in the future", "with no record of that time"]);
    must(&cluster, "topic alter orders --protection on");
    eventually(|| (browser.get(trim).status == 400).then_some(()).ok_or("not protected".to_owned()));
}

#[test]
fn a_reclaim_deletes_the_records_of_its_dry_run_although_the_disk_has_filled_since() {
    let (cluster, browser) = with_orders("console-reclaim", "127.0.0.1:0");
    must(
        &cluster,
        "topic create clicks --on-pressure trim --min-retention 0s --segment-bytes 64KiB --batch-bytes-max 64KiB",
    );
    let write = || {
        let lines = format!("{}\n", "x".repeat(999)).repeat(1000);
        assert_eq!(cluster.produce(&["clicks", "--batch-bytes", "16KiB"], lines.as_bytes()).0, 0);
    };
    write();
    let reclaim = format!("/change/reclaim?spu=1&volume={}&target_free=256MiB", volume_id(&cluster));
    let records = |page: &Reply, before: &str| page.between(before, ' ').parse::<u64>().unwrap();
    let dry_run = eventually(|| {
        Some(browser.get(&reclaim)).filter(|it| records(it, "This would delete ") > 0).ok_or_else(String::new)
    });
    write();
    let done = browser.submit(&reclaim, &dry_run.token());
    let shown = records(&dry_run, "This would delete ");
    assert_eq!(records(done.has(200, &[]), "Began to delete "), shown);
    let (_, left, _) = cluster.ask(&["consume", "clicks", "--from", "earliest", "--until-end"]);
    assert_eq!(u64::try_from(left.lines().count()).unwrap(), 2000 - shown);
}

#[test]
fn a_console_starts_without_a_cluster_and_only_as_safely_as_it_is_told() {
    let (folder, [nobody]) = (Folder::new("console-start"), free_addresses());
    let (mut server, browser) =
        console(&folder, &["--controller", &nobody, "--allow-host", "console.example"]);
    browser.get("/").has(503, &["nothing listens there", "data-live"]);
    browser.request("GET /livez", "Host: other.example", "").has(200, &["live"]);
    browser.request("GET /console.css", "Host: other.example", "").has(403, &["--allow-host"]);
    browser.request("GET /console.css", "Host: console.example:443", "").has(200, &["text/css"]);
    for (arguments, code, words) in [
        (&["--listen", "0.0.0.0:0"][..], 7, "needs TLS and a login"),
        (&["--tls-cert", "a.pem"], 7, "belong together"),
        (&["--listen", &browser.address], 6, "in use"),
    ] {
        let (found, _, err) = plimsoll(&[&["console", "--controller", &nobody], arguments].concat());
        assert!(found == code && err.contains(words), "{arguments:?}: {found} {err}");
    }
    let (code, _, err) = plimsoll(&["config", "check", "standalone", "--console-listen", "0.0.0.0:7480"]);
    assert!(code == 7 && err.contains("not on loopback"), "{err}");
    terminate(&mut server);
}

#[test]
fn people_log_in_as_themselves_and_see_only_what_they_may() {
    let (folder, [controller, spu]) = (Folder::new("console-users"), free_addresses());
    let certificates = Certificates::make(Path::new(BINARY), &folder.0.join("certs"), &[]).unwrap();
    let [ca, cert, key] =
        ["ca", "servers", "servers-key"].map(|name| folder.path(&format!("certs/{name}.pem")));
    let (data, password) = (folder.path("data"), folder.file("password", "open-sesame"));
    let places = ["standalone", "--data-dir", &data, "--listen", &controller, "--spu-listen", &spu];
    let tls = ["--tls-ca", &ca, "--tls-cert", &cert, "--tls-key", &key];
    let server =
        folder.serve(&[&places[..], &tls, &["--byte-limit=256MiB", "--console-listen=127.0.0.1:0"]].concat());
    let as_admin = |words: &[&str]| {
        eventually(|| {
            let done = command(words)
                .args(["--controller", &controller])
                .envs(certificates.variables())
                .output()
                .unwrap();
            done.status.success().then_some(()).ok_or_else(|| format!("{words:?}: {done:?}"))
        });
    };
    as_admin(&["topic", "create", "shop-orders"]);
    as_admin(&["topic", "create", "salaries"]);
    as_admin(&["acl", "add", "--user", "me", "--allow", "admin"]);
    as_admin(&["user", "create", "ann", "--password-file", &password]);
    as_admin(&["acl", "add", "--user", "ann", "--topic", "shop-*", "--allow", "describe"]);

    let mut browser = Browser::of(&server);
    browser.get("/topics").has(303, &["location: /login?next=%2Ftopics"]);
    let form = format!("{}&user=ann&next=/topics&password=", browser.get("/login").token());
    assert!(!browser.post("/login", &format!("{form}wrong")).has(403, &[]).head.contains("set-cookie"));
    let welcome = browser.post("/login", &format!("{form}open-sesame"));
    welcome.has(303, &["location: /topics", "HttpOnly; SameSite=Strict"]);
    browser.cookie = welcome.head.split("set-cookie: ").nth(1).unwrap().split(';').next().unwrap().to_owned();
    assert!(!browser.until("/topics", "shop-orders").body.contains("salaries"));
    browser.get("/").has(303, &["location: /topics"]);
    browser.get("/cluster").has(403, &["describe"]);
    browser.get("/topic?name=salaries").has(404, &[]);
    browser.get("/change/delete?topic=shop-orders").has(403, &["PERMISSION_DENIED"]);
    for page in ["/topics", "/topic?name=shop-orders"].map(|path| browser.get(path)) {
        assert!(!["/change/", "/send", "/records"].iter().any(|link| page.has(200, &[]).body.contains(link)));
    }
    browser.get("/users").has(200, &["shop-*"]);
    // The servers decide, also about a form that was opened with the permission.
    let (delete, rule) =
        ("/change/delete?topic=shop-orders", ["--user", "ann", "--topic", "shop-*", "--allow", "delete"]);
    as_admin(&[&["acl", "add"], &rule[..]].concat());
    browser.until("/topic?name=shop-orders", "/change/delete");
    let token = browser.get(delete).has(200, &[]).token();
    as_admin(&[&["acl", "remove"], &rule[..]].concat());
    browser.submit(delete, &token).has(403, &["PERMISSION_DENIED"]);
    browser.post("/logout", "token=of-an-earlier-session").has(303, &["Max-Age=0"]);
    browser.get("/topics").has(303, &["location: /login"]);
}
