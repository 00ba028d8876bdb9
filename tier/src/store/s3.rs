//! S3 and compatible servers.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use object_store::StaticCredentialProvider;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use plimsoll_host::Host;

use super::dialect::Dialect;
use super::http::{self, Connector};
use super::keys::{self, KeyFile};
use super::library::Library;
use super::settings::{Bucket, Variables, check_region};
use super::{Objects, StoreError, StoreSettings};

/// The variables with which a platform tells a process how to take its role.
const ROLE_VARIABLES: [(&str, AmazonS3ConfigKey); 8] = [
    ("AWS_WEB_IDENTITY_TOKEN_FILE", AmazonS3ConfigKey::WebIdentityTokenFile),
    ("AWS_ROLE_ARN", AmazonS3ConfigKey::RoleArn),
    ("AWS_ROLE_SESSION_NAME", AmazonS3ConfigKey::RoleSessionName),
    ("AWS_ENDPOINT_URL_STS", AmazonS3ConfigKey::StsEndpoint),
    ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", AmazonS3ConfigKey::ContainerCredentialsRelativeUri),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", AmazonS3ConfigKey::ContainerCredentialsFullUri),
    ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", AmazonS3ConfigKey::ContainerAuthorizationTokenFile),
    ("AWS_EC2_METADATA_SERVICE_ENDPOINT", AmazonS3ConfigKey::MetadataEndpoint),
];

pub(super) struct S3 {
    usual: Library,
    /// Sends checksums, and deletes objects one by one.
    strict: Library,
    dialect: Arc<Dialect>,
}

pub(super) fn open(
    settings: &StoreSettings,
    bucket: &Bucket,
    host: &Host,
    variable: Variables<'_>,
) -> Result<S3, String> {
    let of_platform =
        || ["AWS_REGION", "AWS_DEFAULT_REGION"].into_iter().filter_map(variable).find(|it| !it.is_empty());
    let region = settings.region.clone().or_else(of_platform).unwrap_or_else(|| "us-east-1".to_owned());
    check_region("AWS_REGION", &region)?;
    let subdomain = if settings.virtual_host { format!("://{}.", bucket.name) } else { "://".to_owned() };
    let endpoint =
        settings.endpoint.as_ref().map(|url| url.trim_end_matches('/').replacen("://", &subdomain, 1));
    let connector = Connector::new(settings, endpoint.clone(), host)?;
    let dialect = connector.dialect();
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name(&bucket.name)
        .with_region(region)
        .with_virtual_hosted_style_request(settings.virtual_host)
        .with_retry(http::retry())
        // Without TLS, the signature lets the server notice bytes that have changed on their way.
        .with_unsigned_payload(settings.is_encrypted())
        .with_http_connector(connector);
    if let Some(endpoint) = endpoint {
        builder = builder.with_endpoint(endpoint);
    }
    if let Some(key) = &settings.kms_key {
        builder = builder.with_sse_kms_encryption(key);
    }
    let usual = with_credentials(builder, settings, host, variable)?;
    let strict = usual.clone().with_checksum_algorithm(Checksum::SHA256).with_disable_bulk_delete(true);
    Ok(S3 {
        usual: Library::new(usual.build(), &bucket.prefix)?,
        strict: Library::new(strict.build(), &bucket.prefix)?,
        dialect,
    })
}

/// Without keys the library asks a metadata service. So only a role that the operator has chosen may leave them out.
fn with_credentials(
    builder: AmazonS3Builder,
    settings: &StoreSettings,
    host: &Host,
    variable: Variables<'_>,
) -> Result<AmazonS3Builder, String> {
    if settings.role {
        let given = ROLE_VARIABLES.into_iter().filter_map(|(name, key)| Some((key, variable(name)?)));
        return Ok(given.fold(builder, |builder, (key, value)| builder.with_config(key, value)));
    }
    if let Some(path) = &settings.credentials {
        let file = KeyFile::open(path.clone(), variable("AWS_PROFILE"), host.clock.clone());
        let file = file.map_err(|why| format!("object_store_credentials: {why}"))?;
        return Ok(builder.with_credentials(Arc::new(file)));
    }
    let keys = keys::keys(variable).ok_or(
        "the object store needs credentials; set object_store_credentials, or object_store_role, \
         or the variables AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
    )?;
    Ok(builder.with_credentials(Arc::new(StaticCredentialProvider::new(keys))))
}

impl S3 {
    fn client(&self, is_strict: bool) -> &Library {
        if is_strict { &self.strict } else { &self.usual }
    }
}

#[async_trait::async_trait]
impl Objects for S3 {
    async fn put(&self, name: &str, parts: Vec<Bytes>) -> Result<(), StoreError> {
        let is_strict = self.dialect.needs_checksums();
        match self.client(is_strict).put(name, parts.clone()).await {
            Err(_) if self.dialect.needs_checksums() != is_strict => {
                self.client(!is_strict).put(name, parts).await
            }
            result => result,
        }
    }

    async fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        self.usual.get(name, range).await
    }

    async fn list(&self, folder: &str) -> Result<Vec<String>, StoreError> {
        self.usual.list(folder).await
    }

    async fn list_after(&self, folder: &str, after: &str, most: usize) -> Result<Vec<String>, StoreError> {
        self.usual.list_after(folder, after, most).await
    }

    async fn delete(&self, names: &[String]) -> Result<(), StoreError> {
        // A refusal may have had another cause. For many names, a new attempt costs little beside their single requests.
        let is_strict = self.dialect.lacks_bulk_delete() && names.len() == 1;
        match self.client(is_strict).delete(names).await {
            Err(_) if self.dialect.lacks_bulk_delete() && !is_strict => self.strict.delete(names).await,
            result => result,
        }
    }
}
