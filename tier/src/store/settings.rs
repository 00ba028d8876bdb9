//! The settings that name a store.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;

use plimsoll_host::{Host, HttpUrl};

use super::directory::Directory;
use super::{Objects, Store, s3};

/// Longest URL. The names below it need the rest of the 1,024 bytes that S3 allows.
const URL_BYTES_MAX: usize = 400;

/// The place of a store. Two URLs of one place give equal values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// `s3://BUCKET/PREFIX`.
    Bucket {
        /// Name of the bucket.
        bucket: String,
        /// Without a slash at its ends; may be empty.
        prefix: String,
    },
    /// `file:///DIR`, as an absolute path.
    Directory(String),
}

impl FromStr for Place {
    type Err = &'static str;

    /// The error is the end of a sentence that begins with "the URL". It does not repeat the URL, which may have a secret.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (scheme, rest) = text.split_once("://").unwrap_or_default();
        let parts: Vec<&str> = rest.split('/').filter(|part| !part.is_empty()).collect();
        let is_plain = |part: &&str| {
            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.=+".contains(&byte);
            !matches!(*part, "." | "..") && part.bytes().all(is_allowed)
        };
        let place = match (scheme, parts.split_first()) {
            ("s3", Some((bucket, prefix))) if !rest.starts_with('/') => {
                Self::Bucket { bucket: (*bucket).to_owned(), prefix: prefix.join("/") }
            }
            ("file", Some(_)) if rest.starts_with('/') => Self::Directory(format!("/{}", parts.join("/"))),
            _ => return Err("must be s3://BUCKET/PREFIX or file:///DIR"),
        };
        if text.len() > URL_BYTES_MAX {
            Err("is longer than 400 bytes")
        } else if parts.iter().all(is_plain) {
            Ok(place)
        } else {
            Err("may have only ASCII letters, digits and -_.=+ between its slashes, and no part . or ..")
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bucket { bucket, prefix } if prefix.is_empty() => write!(f, "s3://{bucket}"),
            Self::Bucket { bucket, prefix } => write!(f, "s3://{bucket}/{prefix}"),
            Self::Directory(path) => write!(f, "file://{path}"),
        }
    }
}

/// The settings `object_store` and `object_store_*` of a node. A directory needs only its URL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreSettings {
    /// See [`Place`].
    pub url: String,
    /// URL of a server that is compatible with S3. Without it, Amazon's server of the region.
    pub endpoint: Option<String>,
    /// The region for which requests are signed.
    pub region: String,
    /// File with the access keys. Without it and without `role`, the keys come from the environment.
    pub credentials: Option<PathBuf>,
    /// Takes the role of the machine or the pod. Only then does the node ask a metadata service.
    pub role: bool,
    /// File with the authorities of the server's certificate. Without it, those that the machine trusts.
    pub ca: Option<PathBuf>,
}

impl StoreSettings {
    /// Checks the settings without reading a file.
    ///
    /// # Errors
    /// A message that names the wrong setting.
    pub fn check(&self) -> Result<Place, String> {
        let place = self.url.parse().map_err(|why| format!("the URL of object_store {why}"))?;
        if let Some(endpoint) = &self.endpoint {
            endpoint.parse::<HttpUrl>().map_err(|why| format!("the URL of object_store_endpoint {why}"))?;
            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:/[]".contains(&byte);
            if !endpoint.bytes().all(is_allowed) {
                return Err(
                    "the URL of object_store_endpoint may have neither a login nor a query".to_owned()
                );
            }
        }
        if self.region.is_empty()
            || !self.region.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        {
            return Err("object_store_region must consist of ASCII letters, digits and -".to_owned());
        }
        if self.role && self.credentials.is_some() {
            return Err("set object_store_credentials or object_store_role, not both".to_owned());
        }
        Ok(place)
    }

    /// Reads the files and the variables of the environment that the settings need. Blocks. Sends no request.
    ///
    /// # Errors
    /// As [`StoreSettings::check`]; also if a bucket has no credentials.
    pub fn open(&self, host: &Host, variable: &dyn Fn(&str) -> Option<String>) -> Result<Store, String> {
        let place = self.check()?;
        let objects: Arc<dyn Objects> = match &place {
            Place::Bucket { bucket, prefix } => Arc::new(s3::open(self, (bucket, prefix), host, variable)?),
            Place::Directory(path) => Arc::new(Directory::new(path)?),
        };
        Ok(Store::new(host.clone(), place.to_string(), objects))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bucket() -> StoreSettings {
        let endpoint = Some("http://127.0.0.1:1".to_owned());
        StoreSettings {
            url: "s3://b/p".to_owned(),
            endpoint,
            region: "r".to_owned(),
            ..StoreSettings::default()
        }
    }

    #[test]
    fn a_place_has_one_form() {
        for (text, form) in
            [("s3://b", "s3://b"), ("s3://b//p/q/", "s3://b/p/q"), ("file:////a/b/", "file:///a/b")]
        {
            assert_eq!(text.parse::<Place>().map(|place| place.to_string()), Ok(form.to_owned()));
        }
        let long = format!("s3://b/{}", "p".repeat(URL_BYTES_MAX));
        for wrong in
            ["", "/a", "s3://", "s3:///p", "file://a/b", "file:///", "file:///a/..", "s3://k:s@b", &long]
        {
            assert!(wrong.parse::<Place>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn wrong_settings_are_named() {
        let with_endpoint = |url: &str| StoreSettings { endpoint: Some(url.to_owned()), ..bucket() };
        for (settings, named) in [
            (with_endpoint("127.0.0.1:1"), "object_store_endpoint"),
            (with_endpoint("http://key:secret@127.0.0.1:1"), "object_store_endpoint"),
            (StoreSettings { region: "a/b".to_owned(), ..bucket() }, "object_store_region"),
            (StoreSettings { role: true, credentials: Some("/a".into()), ..bucket() }, "not both"),
        ] {
            let why = settings.check().expect_err("a wrong setting");
            assert!(why.contains(named) && !why.contains("secret"), "{why}");
        }
    }

    /// The library would ask a metadata service in these cases.
    #[tokio::test]
    async fn a_bucket_without_keys_does_not_open() {
        let why = |variable: &dyn Fn(&str) -> Option<String>| bucket().open(&Host::real(), variable).err();
        assert!(why(&|_| None).is_some_and(|why| why.contains("needs credentials")));
        assert!(why(&|name| (name == "AWS_ACCESS_KEY_ID").then(|| "k".to_owned())).is_some());
        assert!(why(&|name| (name == "AWS_ROLE_ARN").then(|| "r".to_owned())).is_some());
        assert_eq!(why(&|name| name.contains("KEY").then(|| "k".to_owned())), None);
    }
}
