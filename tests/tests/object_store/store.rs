//! The store of one test, on this machine.

#![expect(clippy::disallowed_methods, reason = "files of a test; no records")]

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::Context as _;
use plimsoll_host::Host;
use plimsoll_host::process::{Server, free_address};
use plimsoll_tests::{Scratch, eventually};
use plimsoll_tier::StoreSettings;

use crate::proxy::Proxy;
use crate::rig::PATIENCE;

pub(crate) const SECRET: &str = "the-secret-of-a-test";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Directory,
    Minio,
    MinioWithTls,
}

pub(crate) struct Store {
    /// The settings of the nodes.
    pub(crate) settings: StoreSettings,
    /// The way of the test, past the proxy.
    direct: plimsoll_tier::Store,
    minio: Option<Server>,
    proxy: Option<Proxy>,
    scratch: Scratch,
}

impl Store {
    /// `None` if the program is missing.
    pub(crate) async fn start(kind: Kind) -> anyhow::Result<Option<Self>> {
        let scratch = Scratch::new()?;
        let url = format!("file://{}", scratch.folder("store")?.display());
        let mut settings = StoreSettings { url, ..StoreSettings::default() };
        let (address, mut minio, mut proxy) = (free_address()?, None, None);
        if kind != Kind::Directory {
            let folders = std::env::var_os("PATH").unwrap_or_default();
            let mut places = std::env::split_paths(&folders).map(|folder| folder.join("minio"));
            let Some(program) = places.find(|path| path.is_file()) else { return Ok(None) };
            let [data, certs] =
                ["store", "certs"].map(|name| scratch.root().join(name).display().to_string());
            scratch.folder("store/bucket")?;
            let arguments = ["server", "--quiet", "--address", &address, "--certs-dir", &certs, &data];
            let password = format!("MINIO_ROOT_PASSWORD={SECRET}");
            let environment =
                ["env", "MINIO_ROOT_USER=tester", &password, "MINIO_UPDATE=off", "MINIO_BROWSER=off"];
            minio = Some(
                Server::new("minio", &program, arguments, scratch.root().join("log")).behind(environment),
            );
            "s3://bucket/a/prefix".clone_into(&mut settings.url);
            settings.credentials = Some(write_keys(&scratch, SECRET)?);
            settings.ca = (kind == Kind::MinioWithTls).then(|| certify(&scratch)).transpose()?;
            settings.endpoint =
                Some(format!("{}://{address}", if settings.ca.is_some() { "https" } else { "http" }));
        }
        let direct = settings.open(&Host::real(), &|_| None).map_err(anyhow::Error::msg)?;
        if kind == Kind::Minio {
            let started = proxy.insert(Proxy::start(address).await?);
            settings.endpoint = Some(format!("http://{}", started.address));
        }
        let mut store = Self { settings, direct, minio, proxy, scratch };
        store.go_on().await?;
        Ok(Some(store))
    }

    pub(crate) fn flags(&self) -> Vec<String> {
        let StoreSettings { url, endpoint, credentials, ca, .. } = &self.settings;
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let flags = [
            ("", Some(url.clone())),
            ("-endpoint", endpoint.clone()),
            ("-credentials", path(credentials)),
            ("-ca", path(ca)),
        ];
        flags.into_iter().filter_map(|(key, value)| Some(format!("--object-store{key}={}", value?))).collect()
    }

    pub(crate) fn proxy(&self) -> &Proxy {
        self.proxy.as_ref().expect("a case for MinIO")
    }

    pub(crate) fn set_secret(&self, secret: &str) -> anyhow::Result<()> {
        write_keys(&self.scratch, secret).map(drop)
    }

    /// Kills the server, or takes the directory away.
    pub(crate) fn stop(&mut self) -> anyhow::Result<()> {
        match &mut self.minio {
            Some(minio) => minio.kill(),
            None => std::fs::rename(self.scratch.root().join("store"), self.scratch.root().join("away"))?,
        }
        Ok(())
    }

    pub(crate) async fn go_on(&mut self) -> anyhow::Result<()> {
        let away = self.scratch.root().join("away");
        match &mut self.minio {
            Some(minio) => minio.start()?,
            None if away.exists() => {
                let store = self.scratch.root().join("store");
                anyhow::ensure!(!store.exists(), "a write has created the directory again");
                std::fs::rename(away, store)?;
            }
            None => {}
        }
        let answers = eventually(PATIENCE, "the store answers", || self.objects("nothing")).await;
        answers.map(drop).with_context(|| self.minio.as_ref().map(|it| it.last_lines(10)).unwrap_or_default())
    }

    pub(crate) fn direct(&self) -> plimsoll_tier::Store {
        self.direct.clone()
    }

    pub(crate) async fn delete(&self, names: &[String]) -> anyhow::Result<()> {
        Ok(self.direct.objects().delete(names).await?)
    }

    /// The names of all objects and folders.
    pub(crate) async fn everything(&self) -> BTreeSet<String> {
        let (mut open, mut all) = (vec![String::new()], BTreeSet::new());
        while let Some(name) = open.pop() {
            open.extend(self.direct.objects().list(&name).await.unwrap_or_default());
            all.insert(name);
        }
        all
    }

    /// The objects in the folder of a topic.
    pub(crate) async fn objects(&self, topic: &str) -> anyhow::Result<BTreeSet<String>> {
        let mut names = BTreeSet::new();
        for partition in self.direct.objects().list(topic).await? {
            names.extend(self.direct.objects().list(&partition).await?);
        }
        Ok(names)
    }
}

fn write_keys(scratch: &Scratch, secret: &str) -> anyhow::Result<PathBuf> {
    let path = scratch.root().join("keys");
    std::fs::write(
        &path,
        format!("[default]\naws_access_key_id = tester\naws_secret_access_key = {secret}\n"),
    )?;
    Ok(path)
}

/// Gives the server a certificate, and returns the file of its authority.
fn certify(scratch: &Scratch) -> anyhow::Result<PathBuf> {
    let (certs, ca) = (scratch.folder("certs")?, scratch.root().join("ca.pem"));
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    std::fs::write(certs.join("public.crt"), made.cert.pem())?;
    std::fs::write(certs.join("private.key"), made.signing_key.serialize_pem())?;
    std::fs::write(&ca, made.cert.pem())?;
    Ok(ca)
}
