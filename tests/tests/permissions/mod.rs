//! Every call by every kind of caller, on a cluster with TLS and permissions.

mod calls;
mod cluster;
mod markers;
mod raw;
mod tokens;

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::ensure;
use futures::StreamExt as _;
use plimsoll_host::Host;
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::change_access_request::Change;
use plimsoll_proto::v1::metadata_client::MetadataClient;
use plimsoll_proto::v1::{self, ErrorDetail, Operation, Reason};
use plimsoll_tests::eventually;
use prost::Message as _;
use tonic::transport::Channel;

use calls::CALLS;
use cluster::{Cluster, PATIENCE, channel, rule};
use raw::ask;

/// Users with one permission each, named after it.
fn one_permission_each() -> Vec<v1::AccessRule> {
    use Operation::{Admin, Alter, Consume, Create, Delete, Describe, Group, Produce};
    vec![
        rule("admin", "", "", Admin),
        rule("produce", "t*", "", Produce),
        rule("consume", "t*", "", Consume),
        rule("describe", "t*", "", Describe),
        rule("create", "t*", "", Create),
        rule("alter", "t*", "", Alter),
        rule("delete", "t*", "", Delete),
        rule("group", "", "g*", Group),
        rule("see-group", "", "g*", Describe),
        rule("delete-group", "", "g*", Delete),
        rule("watcher", "", "", Describe),
        rule("transact", "transactional-id:x*", "", Produce),
        rule("see-transactions", "transactional-id:x*", "", Describe),
    ]
}

/// Connections of one caller to the controller and to the storage node.
struct Caller {
    name: &'static str,
    host: Host,
    controller: Channel,
    spu: Channel,
}

impl Caller {
    fn new(cluster: &Cluster, name: &'static str) -> Self {
        let host = match name {
            "server" => cluster.server(),
            "nobody" => cluster.client(None),
            name => cluster.client(Some(name)),
        };
        let (controller, spu) = (channel(&host, &cluster.controller), channel(&host, &cluster.spu));
        Self { name, host, controller, spu }
    }

    fn channel_for(&self, path: &str) -> &Channel {
        let service = path.split('/').next().unwrap_or_default();
        let of_spu = ["Spu", "Peer", "Volumes", "Group", "Transaction", "Queue", "MirrorLog"]
            .iter()
            .any(|name| service.ends_with(&format!(".{name}")));
        if of_spu { &self.spu } else { &self.controller }
    }

    async fn ask(&self, path: &'static str, request: Vec<u8>) -> Option<Reason> {
        ask(&self.host, self.channel_for(path), path, request).await
    }

    /// The bytes of the first answer, or of the refusal.
    async fn answer(&self, path: &'static str, request: Vec<u8>) -> Vec<u8> {
        match raw::first_answer(&self.host, self.channel_for(path), path, request).await {
            Ok(answer) => answer.unwrap_or_default().to_vec(),
            Err(status) => [status.message().as_bytes(), status.details()].concat(),
        }
    }
}

/// True if this is the answer to a caller without the permission. A topic that the caller may not even see seems not
/// to exist.
fn is_denied(path: &str, reason: Option<Reason>) -> bool {
    match reason {
        Some(Reason::NotLoggedIn | Reason::PermissionDenied) => true,
        Some(Reason::UnknownTopic) => {
            path.starts_with("plimsoll.v1.Spu/")
                || path.contains(".Queue/")
                || path.ends_with("/PlanRetention")
                || path.ends_with("/SampleCompression")
        }
        _ => false,
    }
}

#[test]
fn the_table_of_this_test_has_every_call() {
    let files = prost_types::FileDescriptorSet::decode(v1::FILE_DESCRIPTOR_SET).expect("descriptors");
    let mut methods = BTreeSet::new();
    for file in files.file.iter().filter(|file| file.package().starts_with("plimsoll.")) {
        for service in &file.service {
            let of = format!("{}.{}", file.package(), service.name());
            methods.extend(service.method.iter().map(|method| format!("{of}/{}", method.name())));
        }
    }
    let listed: BTreeSet<String> =
        CALLS.iter().map(|call| call.path.to_owned()).filter(|path| path.starts_with("plimsoll.")).collect();
    assert_eq!(listed, methods);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_caller_may_do_exactly_what_is_permitted() {
    let cluster = Cluster::start().await;
    let topic_id = cluster.create("t").await;
    cluster.allow(one_permission_each()).await;
    let users = one_permission_each().into_iter().map(|rule| rule.user);
    let users: Vec<&'static str> = users.map(|user| &*user.leak()).collect();
    let callers: Vec<Caller> = ["nobody", "guest", "server"]
        .into_iter()
        .chain(users)
        .map(|name| Caller::new(&cluster, name))
        .collect();

    // The node leads only when it has created the log.
    let known = || async {
        for (name, expected) in [("server", None), ("watcher", Some(Reason::UnknownTopic))] {
            let caller = callers.iter().find(|caller| caller.name == name).expect("listed");
            let request = v1::ListOffsetsRequest { topic_id: topic_id.clone(), ..Default::default() };
            let found = caller.ask("plimsoll.v1.Spu/ListOffsets", request.encode_to_vec()).await;
            ensure!(found == expected, "{name}: {found:?}");
        }
        Ok(())
    };
    eventually(PATIENCE, "the node leads", known).await.expect("in time");

    let mut wrong = Vec::new();
    for call in CALLS {
        let asked = callers.iter().map(|caller| caller.ask(call.path, (call.request)(&topic_id)));
        let answers = futures::future::join_all(asked).await;
        for (caller, reason) in callers.iter().zip(answers) {
            let expected = call.who.split(' ').any(|name| name == caller.name);
            if is_denied(call.path, reason) == expected {
                wrong.push(format!("{} by {}: {reason:?}", call.path, caller.name));
            }
            if caller.name == "nobody" && !expected && reason != Some(Reason::NotLoggedIn) {
                wrong.push(format!("{} by nobody: {reason:?}", call.path));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    cluster.stop().await;
}

/// Follows the metadata of a user until the names of his topics are these. Each digest is compared on the way.
async fn until_topics_are(client: &mut MetadataClient<Channel>, expected: &[&str]) {
    let expected: BTreeSet<&str> = expected.iter().copied().collect();
    let watched = async {
        let mut updates = client.watch(v1::WatchRequest::default()).await.expect("a user may").into_inner();
        let mut image = MetadataImage::empty();
        while let Some(update) = updates.next().await {
            let update = update.expect("the login holds");
            assert!(update.access.is_none(), "no user gets the verifiers of others");
            image.apply(update).expect("it fits");
            let names = image.topics.values().map(|topic| topic.name.as_str());
            let own: BTreeSet<&str> = names.filter(|name| !name.starts_with("__")).collect();
            if own == expected {
                return;
            }
        }
        panic!("the watch ended");
    };
    Host::real().clock.timeout(PATIENCE, watched).await.expect("in time");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_sees_his_own_topics_and_hears_when_they_change() {
    let cluster = Cluster::start().await;
    cluster.create("mine").await;
    cluster.create("other").await;
    cluster
        .allow(vec![rule("admin", "", "", Operation::Admin), rule("app", "mine", "", Operation::Consume)])
        .await;
    let app = cluster.client(Some("app"));
    let mut metadata = MetadataClient::new(channel(&app, &cluster.controller));
    until_topics_are(&mut metadata, &["mine"]).await;
    let listed = cluster.admin(&app).list_topics(v1::ListTopicsRequest::default()).await.expect("a list");
    assert!(listed.into_inner().topics.iter().all(|topic| topic.name != "other"));

    // One stream sees the change of rules, and the deletion afterwards.
    let mut updates = metadata.watch(v1::WatchRequest::default()).await.expect("a user may").into_inner();
    let mut image = MetadataImage::empty();
    let mut follow = async |topics: usize| {
        let followed = async {
            let own =
                |image: &MetadataImage| image.topics.values().filter(|t| !t.name.starts_with("__")).count();
            while image.version.0 == 0 || own(&image) != topics {
                image.apply(updates.message().await.expect("open").expect("it goes on")).expect("it fits");
            }
        };
        Host::real().clock.timeout(PATIENCE, followed).await.expect("in time");
    };
    follow(1).await;
    cluster.allow(vec![rule("app", "other", "", Operation::Describe)]).await;
    follow(2).await;
    let request = v1::DeleteTopicRequest { name: "other".to_owned() };
    cluster.admin(&cluster.server()).delete_topic(request).await.expect("a server may");
    follow(1).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nobody_turns_permissions_on_without_an_administrator() {
    let cluster = Cluster::start().await;
    let alice = cluster.client(Some("alice"));
    // The node is online now.
    cluster.create("t").await;
    let add = |user: &str, topic: &str, allow| {
        let added = Change::AddRule(rule(user, topic, "", allow));
        v1::ChangeAccessRequest { change: Some(added), may_open: false }
    };
    let mut admin = cluster.admin(&alice);
    // Without users, a certificate is enough for everything.
    admin.cluster_status(v1::ClusterStatusRequest::default()).await.expect("permissions are off");
    let verifier = plimsoll_proto::access::Verifier::new("correct horse", [1; 16]).expect("a good password");
    let with_password = Change::SetUser(v1::SetUser { user: Some(verifier.to_wire("bob")), admin: true });
    for request in [
        add("app", "t", Operation::Produce),
        add("bob", "", Operation::Admin),
        v1::ChangeAccessRequest { change: Some(with_password), may_open: false },
    ] {
        let refused = admin.change_access(request).await.expect_err("it would lock her out");
        let detail = ErrorDetail::from_status(&refused).expect("typed");
        assert!(detail.message.contains("acl add --user alice --allow admin"), "{}", detail.message);
    }
    // The command line of version 0.3 sends this before such an entry.
    let unasked = v1::ChangeAccessRequest { change: Some(Change::AuditIfOff(true)), may_open: false };
    let refused = admin.change_access(unasked).await.expect_err("nobody has asked for the audit mode");
    assert!(ErrorDetail::from_status(&refused).expect("typed").message.contains("would not be enforced"));
    let listed = admin.change_access(add("alice", "", Operation::Admin)).await.expect("an administrator");
    assert_eq!(listed.get_ref().enforcement(), v1::Enforcement::On);
    assert!(listed.get_ref().encrypted && listed.get_ref().rules.len() == 1);
    let mut stranger = cluster.admin(&cluster.client(Some("mallory")));
    let refused =
        stranger.change_access(add("mallory", "", Operation::Admin)).await.expect_err("no permission");
    assert_eq!(ErrorDetail::from_status(&refused).expect("typed").reason(), Reason::PermissionDenied);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_password_logs_in_until_the_user_gets_another_one() {
    let cluster = Cluster::start().await;
    cluster.create("t").await;
    let verifier = |password| {
        let verifier = plimsoll_proto::access::Verifier::new(password, [1; 16]).expect("a good password");
        let user = v1::SetUser { user: Some(verifier.to_wire("app")), admin: true };
        v1::ChangeAccessRequest { change: Some(Change::SetUser(user)), may_open: false }
    };
    let mut by_server = cluster.admin(&cluster.server());
    by_server.change_access(verifier("correct horse")).await.expect("a server may");
    let mut admin = cluster.admin(&cluster.client(None));
    let mut list = async |authorization: Option<&'static str>| {
        let mut request = tonic::Request::new(v1::ListTopicsRequest::default());
        if let Some(value) = authorization {
            request.metadata_mut().insert("authorization", value.parse().expect("a value"));
        }
        let listed = admin.list_topics(request).await;
        listed.map_err(|status| ErrorDetail::from_status(&status).map(|detail| detail.reason())).map(drop)
    };
    // `app:correct horse` and `app:wrong horse`, in Base64.
    let (right, wrong) = ("Basic YXBwOmNvcnJlY3QgaG9yc2U=", "Basic YXBwOndyb25nIGhvcnNl");
    let refused = Err(Some(Reason::NotLoggedIn));
    assert_eq!(
        (list(Some(right)).await, list(Some(wrong)).await, list(None).await),
        (Ok(()), refused, refused)
    );
    by_server.change_access(verifier("another password")).await.expect("a server may");
    let clock = Host::real().clock;
    let until = clock.now() + PATIENCE;
    while list(Some(right)).await != refused {
        assert!(clock.now() < until, "the former password still works");
        clock.sleep(Duration::from_millis(20)).await;
    }
    cluster.stop().await;
}
