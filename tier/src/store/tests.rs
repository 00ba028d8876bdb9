//! Roles, proxies and servers with their own demands, on a network in memory. No request leaves the process.

use std::io;
use std::sync::{Arc, Mutex};

use plimsoll_host::config::Secret;
use plimsoll_host::net::{Accept, Io, NetFuture, Network, Provider};
use plimsoll_host::{Host, Tasks};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, DuplexStream};

use super::StoreSettings;

const KEYS: &str = r#"{"AccessKeyId": "of-the-role", "SecretAccessKey": "s", "Token": "its-token",
    "Expiration": "2200-01-01T00:00:00Z"}"#;
const ASSUMED: &str = "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>\
    <AccessKeyId>of-the-role</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>its-token</SessionToken>\
    <Expiration>2200-01-01T00:00:00Z</Expiration>\
    </Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>";

/// Answers as each source of keys, and as a store that demands checksums and has no bulk delete. Notes the server and the head of each request.
#[derive(Clone, Debug, Default)]
struct Platform(Arc<Mutex<Vec<(String, String)>>>);

impl Platform {
    async fn serve(self, server: String, io: DuplexStream) -> io::Result<()> {
        let (mut io, mut head) = (BufReader::new(io), String::new());
        while io.read_line(&mut head).await? > 2 {}
        let body = match head.split(' ').nth(1).unwrap_or_default() {
            path if path.contains("AssumeRoleWithWebIdentity") => ASSUMED,
            path if path.ends_with("/role") => KEYS,
            _ => "role",
        };
        let is_refused = head.contains("?delete")
            || (head.starts_with("PUT") && head.contains("/object") && !head.contains("x-amz-checksum"));
        let status = if is_refused { "400 Bad Request" } else { "200 OK" };
        self.0.lock().unwrap().push((server, head));
        let fields = "connection: close\r\netag: 1\r\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT";
        let answer = format!("HTTP/1.1 {status}\r\n{fields}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        io.write_all(answer.as_bytes()).await
    }
}

impl Provider for Platform {
    fn connect(&self, server: String, _: u16) -> NetFuture<io::Result<Io>> {
        let (near, far) = tokio::io::duplex(1 << 16);
        let serving = self.clone().serve(server, far);
        Tasks::threads().spawn("platform", async move { serving.await.unwrap() }).detach();
        Box::pin(async { Ok(Io::new(near, None)) })
    }

    fn bind(&self, _: String) -> NetFuture<io::Result<Box<dyn Accept>>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }
}

/// Reads an object twice. Returns the servers that were asked besides the store, and the last request.
async fn read_twice(role: bool, variables: &[(&str, &str)]) -> (Vec<String>, String) {
    let platform = Platform::default();
    let host = Host { network: Network::new(Arc::new(platform.clone())), ..Host::real() };
    let (url, endpoint) = ("s3://b".to_owned(), Some("http://store".to_owned()));
    let settings = StoreSettings { url, endpoint, role, ..StoreSettings::default() };
    let variable =
        |name: &str| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned());
    let store = settings.open(&host, &variable).unwrap();
    for _ in 0..2 {
        store.get("object", None).await.unwrap();
    }
    let (servers, mut heads): (Vec<_>, Vec<_>) = platform.0.lock().unwrap().drain(..).unzip();
    (servers.into_iter().filter(|server| server != "store").collect(), heads.pop().unwrap())
}

#[tokio::test]
#[expect(clippy::disallowed_methods, reason = "a file of a test; no records")]
async fn only_a_chosen_role_asks_its_platform_for_keys() {
    let file = std::env::temp_dir().join(format!("plimsoll-token-{}", std::process::id()));
    std::fs::write(&file, "token").unwrap();
    let token = file.to_str().unwrap();
    let of_account = [
        ("AWS_WEB_IDENTITY_TOKEN_FILE", token),
        ("AWS_ROLE_ARN", "arn"),
        ("AWS_ENDPOINT_URL_STS", "http://tokens"),
    ];
    let of_pod = [
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://agent/role"),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", token),
    ];
    let of_machine = [("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://machine")];
    let own_keys = [("AWS_ACCESS_KEY_ID", "own"), ("AWS_SECRET_ACCESS_KEY", "s")];
    for (variables, expected) in
        [(&of_account[..], &["tokens"][..]), (&of_pod, &["agent"]), (&of_machine, &["machine"; 3])]
    {
        let variables = [variables, &own_keys].concat();
        let (asked, head) = read_twice(true, &variables).await;
        assert_eq!(asked, expected);
        assert!(
            head.contains("Credential=of-the-role/") && head.contains("x-amz-security-token: its-token"),
            "{head}"
        );

        let (asked, head) = read_twice(false, &variables).await;
        assert!(asked.is_empty() && head.contains("Credential=own/"), "{asked:?} {head}");
    }
    std::fs::remove_file(&file).unwrap();
}

#[tokio::test]
async fn a_node_learns_what_its_server_demands_and_reaches_it_as_configured() {
    let platform = Platform::default();
    let host = Host { network: Network::new(Arc::new(platform.clone())), ..Host::real() };
    let settings = StoreSettings {
        url: "s3://b".to_owned(),
        endpoint: Some("http://store".to_owned()),
        role: true,
        virtual_host: true,
        proxy: Some(Secret::new("http://a:b@proxy:3128")),
        kms_key: Some("our-key".to_owned()),
        ..StoreSettings::default()
    };
    let variable = |name: &str| match name {
        "AWS_REGION" => Some("north".to_owned()),
        "AWS_EC2_METADATA_SERVICE_ENDPOINT" => Some("http://machine".to_owned()),
        _ => None,
    };
    let store = settings.open(&host, &variable).unwrap();
    for _ in 0..2 {
        platform.0.lock().unwrap().retain(|(server, _)| server == "machine");
        store.put("object", Vec::new()).await.unwrap();
        store.delete(&["object".to_owned()]).await.unwrap();
    }
    let (direct, proxied): (Vec<_>, Vec<_>) =
        platform.0.lock().unwrap().drain(..).partition(|(server, _)| server != "proxy");
    assert!(!direct.is_empty() && direct.iter().all(|(server, _)| server == "machine"));
    let [(_, put), (_, delete)] = &proxied[..] else { panic!("{proxied:?}") };
    for part in
        ["PUT http://b.store/object ", "/north/s3/", "kms-key-id: our-key", "proxy-authorization: Basic YTpi"]
    {
        assert!(put.contains(part), "{put}");
    }
    assert!(delete.starts_with("DELETE "), "{delete}");

    store.delete(&["a".to_owned(), "b".to_owned()]).await.unwrap();
    let tries_again = platform.0.lock().unwrap().iter().any(|(_, head)| head.contains("?delete"));
    assert!(tries_again, "one refusal must not end bulk deletes for good");
}
