//! Sends the requests of the crate `object_store` through the network of `host`.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt as _, Full};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
    HttpResponseBody, HttpService,
};
use object_store::{ClientOptions, RetryConfig};
use plimsoll_host::net::WebClient;
use plimsoll_host::{Host, HttpUrl, WebAuthorities};

use super::StoreSettings;
use super::dialect::Dialect;

/// Callers retry for as long as it takes. This covers only a connection that the server has just closed.
pub(super) fn retry() -> RetryConfig {
    RetryConfig { max_retries: 1, retry_timeout: Duration::from_secs(2), ..RetryConfig::default() }
}

/// Clones share their connections.
#[derive(Clone, Debug)]
pub(super) struct Connector {
    outward: Arc<WebClient<HttpRequestBody>>,
    /// For metadata services, which answer only their own machine.
    direct: Arc<WebClient<HttpRequestBody>>,
    endpoint: Option<String>,
    dialect: Arc<Dialect>,
}

impl Connector {
    pub(super) fn new(
        settings: &StoreSettings,
        endpoint: Option<String>,
        host: &Host,
    ) -> Result<Self, String> {
        let authorities = settings.ca.clone().map_or_else(WebAuthorities::default, WebAuthorities::of);
        if settings.is_encrypted() {
            authorities.check().map_err(|error| format!("object_store_ca: {error}"))?;
        }
        let host = Host { network: host.network.clone().with_web_authorities(authorities), ..host.clone() };
        let mut outward = WebClient::new(host.clone());
        if let Some(proxy) = settings.proxy()? {
            outward = outward.through(proxy);
        }
        let endpoint = endpoint.as_deref().and_then(server_of);
        Ok(Self {
            outward: outward.into(),
            direct: WebClient::new(host).into(),
            endpoint,
            dialect: Arc::default(),
        })
    }

    pub(super) fn dialect(&self) -> Arc<Dialect> {
        self.dialect.clone()
    }
}

fn server_of(url: &str) -> Option<String> {
    Some(url.parse::<HttpUrl>().ok()?.authority().to_ascii_lowercase())
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Connector {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (uri, kind) = (request.uri(), Dialect::kind_of(&request));
        let is_outward = uri.scheme_str() == Some("https") || server_of(&uri.to_string()) == self.endpoint;
        let client = if is_outward { &self.outward } else { &self.direct };
        let answer = client.send(request).await.map_err(|error| {
            HttpError::new(if error.unsent { HttpErrorKind::Connect } else { HttpErrorKind::Request }, error)
        })?;
        self.dialect.learn(kind, answer.status().as_u16());
        Ok(answer.map(|body| HttpResponseBody::new(Full::new(body).map_err(|never| match never {}))))
    }
}
