//! S3 and compatible servers, reached through the network of `host`.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt as _, Full};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
    HttpResponseBody, HttpService,
};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ClientOptions, RetryConfig, StaticCredentialProvider};
use plimsoll_host::net::WebClient;
use plimsoll_host::{Host, WebAuthorities};

use super::StoreSettings;
use super::keys::{self, KeyFile};
use super::library::Library;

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

pub(super) fn open(
    settings: &StoreSettings,
    (bucket, prefix): (&str, &str),
    host: &Host,
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<Library<PrefixStore<AmazonS3>>, String> {
    let authorities = settings.ca.clone().map_or_else(WebAuthorities::default, WebAuthorities::of);
    let is_encrypted = settings.endpoint.as_ref().is_none_or(|url| url.starts_with("https:"));
    if is_encrypted {
        authorities.check().map_err(|error| format!("object_store_ca: {error}"))?;
    }
    let network = host.network.clone().with_web_authorities(authorities);
    // Callers retry for as long as it takes. This covers only a connection that the server has just closed.
    let retry =
        RetryConfig { max_retries: 1, retry_timeout: Duration::from_secs(2), ..RetryConfig::default() };
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name(bucket)
        .with_region(&settings.region)
        .with_retry(retry)
        // Without TLS, the signature lets the server notice bytes that have changed on their way.
        .with_unsigned_payload(is_encrypted)
        .with_http_connector(Connector(Host { network, ..host.clone() }));
    if let Some(endpoint) = &settings.endpoint {
        builder = builder.with_endpoint(endpoint);
    }
    let bucket = with_credentials(builder, settings, host, variable)?.build();
    let prefix = Path::parse(prefix).map_err(|error| error.to_string())?;
    Ok(Library(PrefixStore::new(bucket.map_err(|error| error.to_string())?, prefix)))
}

/// Without keys the library asks a metadata service. So only a role that the operator has chosen may leave them out.
fn with_credentials(
    builder: AmazonS3Builder,
    settings: &StoreSettings,
    host: &Host,
    variable: &dyn Fn(&str) -> Option<String>,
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

#[derive(Debug)]
struct Connector(Host);

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Service(WebClient::new(self.0.clone()))))
    }
}

#[derive(Debug)]
struct Service(WebClient<HttpRequestBody>);

#[async_trait::async_trait]
impl HttpService for Service {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let answer = self.0.send(request).await.map_err(|error| {
            HttpError::new(if error.unsent { HttpErrorKind::Connect } else { HttpErrorKind::Request }, error)
        })?;
        Ok(answer.map(|body| HttpResponseBody::new(Full::new(body).map_err(|never| match never {}))))
    }
}
