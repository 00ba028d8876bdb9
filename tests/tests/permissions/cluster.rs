//! A controller and a storage node in this process, which take only encrypted connections.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use plimsoll_controller::{Controller, ControllerSettings};
use plimsoll_host::config::ByteSize;
use plimsoll_host::{ChannelOptions, Host, TlsFiles};
use plimsoll_proto::ids::ControllerId;
use plimsoll_proto::v1::admin_client::AdminClient;
use plimsoll_proto::v1::{self, AccessRule, Operation, change_access_request::Change};
use plimsoll_spu::{Spu, SpuSettings};
use plimsoll_tests::{Scratch, eventually};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, SanType,
};
use tonic::transport::Channel;

pub(crate) const PATIENCE: Duration = Duration::from_secs(40);

/// Signs certificates, and writes them to a folder.
struct Authority {
    folder: PathBuf,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    fn new(folder: PathBuf) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name = named("authority");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let key = KeyPair::generate().expect("a key");
        let certificate = params.self_signed(&key).expect("a certificate").pem();
        let authority = Self { folder, issuer: Issuer::new(params, key) };
        authority.write("ca.pem", &certificate);
        authority
    }

    /// A server has a URI name, a client only its common name.
    fn issue(&self, name: &str, is_server: bool) -> TlsFiles {
        let names = if is_server { vec!["127.0.0.1".to_owned(), "localhost".to_owned()] } else { Vec::new() };
        let mut params = CertificateParams::new(names).expect("good names");
        params.distinguished_name = named(name);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if is_server {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
            params.subject_alt_names.push(SanType::URI("plimsoll:server".try_into().expect("a URI")));
        }
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate").pem();
        let certificate = self.write(&format!("{name}.pem"), &certificate);
        let key = self.write(&format!("{name}-key.pem"), &key.serialize_pem());
        TlsFiles::new(self.folder.join("ca.pem")).certificate(certificate, key)
    }

    #[expect(clippy::disallowed_methods, reason = "a file of the test")]
    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.folder.join(name);
        std::fs::write(&path, text).expect("a temporary file");
        path
    }
}

fn named(name: &str) -> DistinguishedName {
    let mut named = DistinguishedName::new();
    named.push(DnType::CommonName, name);
    named
}

/// The running cluster.
pub(crate) struct Cluster {
    pub(crate) controller: String,
    pub(crate) spu: String,
    authority: Authority,
    host: Host,
    servers: (Controller, Spu),
    // The last field, so that servers are gone before their folders.
    _scratch: Scratch,
}

impl Cluster {
    pub(crate) async fn start() -> Self {
        let scratch = Scratch::new().expect("a folder");
        let folder = |name: &str| scratch.folder(name).expect("a folder");
        let authority = Authority::new(folder("certs"));
        let host = Host::real().with_tls(authority.issue("servers", true)).expect("good certificates");
        let listener = host.network.bind("127.0.0.1:0").await.expect("a free port");
        let controller = listener.local_addr().expect("bound").to_string();
        let id = ControllerId(1);
        let mut settings = ControllerSettings::new(id, BTreeMap::from([(id, controller.clone())]));
        settings.bootstrap = true;
        let root = folder("controller");
        let disk = ControllerSettings::open_disk(&root).expect("an empty folder");
        let leading =
            Controller::start(host.clone(), settings, disk, &root, listener).await.expect("it starts");
        let settings = SpuSettings {
            id: 1,
            data_dirs: vec![folder("spu")],
            listen: "127.0.0.1:0".to_owned(),
            controllers: vec![controller.clone()],
            byte_limit: Some(ByteSize(256 << 20)),
            ..SpuSettings::default()
        };
        let disks = settings.open_disks().expect("an empty folder");
        let node = Spu::start(host.clone(), settings, disks).await.expect("it starts");
        node.registered().await;
        let spu = node.address().to_string();
        Self { controller, spu, authority, host, servers: (leading, node), _scratch: scratch }
    }

    /// The machine of a client with a new certificate for this name. Without a name it has none.
    pub(crate) fn client(&self, name: Option<&str>) -> Host {
        let files = match name {
            Some(name) => self.authority.issue(name, false),
            None => TlsFiles::new(self.authority.folder.join("ca.pem")),
        };
        Host::real().with_tls(files).expect("good certificates")
    }

    /// The machine of a server.
    pub(crate) fn server(&self) -> Host {
        self.host.clone()
    }

    pub(crate) fn admin(&self, host: &Host) -> AdminClient<Channel> {
        AdminClient::new(channel(host, &self.controller))
    }

    /// Allows operations. The first call turns permissions on.
    pub(crate) async fn allow(&self, rules: Vec<AccessRule>) {
        let mut admin = self.admin(&self.server());
        for rule in rules {
            let request = v1::ChangeAccessRequest { change: Some(Change::AddRule(rule)), may_open: false };
            admin.change_access(request).await.expect("a server may do it");
        }
    }

    /// Creates a topic with one partition, as soon as the node is online.
    pub(crate) async fn create(&self, name: &str) -> bytes::Bytes {
        let admin = self.admin(&self.server());
        let config = v1::TopicConfig { partitions: 1, replicas: 1, min_in_sync: 1, ..Default::default() };
        let created = eventually(PATIENCE, "a topic", || async {
            let request =
                v1::CreateTopicRequest { name: name.to_owned(), config: Some(config), ..Default::default() };
            anyhow::Ok(admin.clone().create_topic(request).await?.into_inner().topic_id)
        });
        created.await.expect("created")
    }

    pub(crate) async fn stop(self) {
        let (controller, spu) = self.servers;
        spu.stop().await;
        controller.stop(Duration::ZERO).await;
    }
}

pub(crate) fn channel(host: &Host, address: &str) -> Channel {
    host.network.channel(address, &ChannelOptions::default()).expect("an address")
}

pub(crate) fn rule(user: &str, topic: &str, group: &str, allow: Operation) -> AccessRule {
    AccessRule {
        user: user.to_owned(),
        topic: topic.to_owned(),
        group: group.to_owned(),
        allow: vec![allow.into()],
    }
}
