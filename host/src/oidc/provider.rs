//! Requests to an identity provider.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine as _};
use bytes::Bytes;
use http::{Request, Response, StatusCode, header};
use http_body_util::Full;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::config::{Address, Secret};
use crate::net::WebClient;
use crate::{Clock, Host, HttpUrl, WebAuthorities};

const ANSWER_MAX: Duration = Duration::from_secs(10);
const ANSWER_BYTES_MAX: usize = 1 << 20;
const REDIRECTS_MAX: usize = 3;
/// Kubernetes serves its keys only with the second type (RFC 7517, 8.5).
const ACCEPTED: &str = "application/json, application/jwk-set+json, */*;q=0.1";
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// A failed request. Its text has no secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{url}: {why}")]
pub struct ProviderError {
    url: String,
    why: String,
    /// True if the provider would refuse the same request again.
    pub is_refusal: bool,
}

fn failed(url: &str, why: impl ToString) -> ProviderError {
    // The provider chooses some of the URLs.
    ProviderError { url: format!("{url:.200}"), why: why.to_string(), is_refusal: false }
}

/// The addresses that a provider publishes.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Endpoints {
    issuer: String,
    pub(super) jwks_uri: String,
    /// The page on which people log in.
    pub authorization_endpoint: String,
    /// Hands out tokens.
    pub token_endpoint: String,
}

/// A client of one provider.
#[derive(Debug)]
pub struct Provider {
    issuer: String,
    clock: Clock,
    web: WebClient<Full<Bytes>>,
}

/// Checks that nobody on the network can change what a URL answers.
///
/// # Errors
/// The end of a sentence that begins with the URL.
pub fn check_url(text: &str) -> Result<(), String> {
    let url = text.parse::<HttpUrl>().map_err(|why| why.to_string())?;
    // In `http://a#@localhost`, a request would go to `a`.
    let is_local =
        !text.contains('#') && Address::parse(url.authority()).is_ok_and(|address| address.is_loopback());
    if url.is_https() || is_local {
        return Ok(());
    }
    Err("must begin with https://, unless it is on this machine".to_owned())
}

/// Encodes the fields of a form or a query.
pub fn form(fields: &[(&str, &str)]) -> String {
    let fields = fields.iter().map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, ESCAPED)));
    fields.collect::<Vec<_>>().join("&")
}

/// The challenge for a secret, by the method S256 of RFC 7636.
pub fn proof_of(secret: &str) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(ring::digest::digest(&ring::digest::SHA256, secret.as_bytes()))
}

impl Provider {
    /// Connects to nothing yet.
    pub fn new(host: &Host, issuer: &str, authorities: WebAuthorities) -> Self {
        let host = Host { network: host.network.clone().with_web_authorities(authorities), ..host.clone() };
        Self { issuer: issuer.to_owned(), clock: host.clock.clone(), web: WebClient::new(host) }
    }

    /// Sends all requests through this proxy, if there is one.
    #[must_use]
    pub fn through(self, proxy: Option<HttpUrl>) -> Self {
        match proxy {
            Some(proxy) => Self { web: self.web.through(proxy), ..self },
            None => self,
        }
    }

    /// Asks the provider for its addresses.
    ///
    /// # Errors
    /// [`ProviderError`], also if it calls itself by another name.
    pub async fn discover(&self) -> Result<Endpoints, ProviderError> {
        let url = format!("{}/.well-known/openid-configuration", self.issuer.trim_end_matches('/'));
        let found: Endpoints = parse(&url, &self.get(&url).await?)?;
        if found.issuer != self.issuer {
            return Err(failed(
                &url,
                format!("it names the issuer '{:.200}'", found.issuer.escape_debug().to_string()),
            ));
        }
        Ok(found)
    }

    /// Follows redirects. The request has no secret.
    pub(super) async fn get(&self, first_url: &str) -> Result<Bytes, ProviderError> {
        let mut url = first_url.to_owned();
        for _ in 0..=REDIRECTS_MAX {
            let answer = self.send(&url, Request::get(&url), String::new()).await?;
            let location = answer.headers().get(header::LOCATION).and_then(|value| value.to_str().ok());
            match location.filter(|_| answer.status().is_redirection()) {
                Some(location) => url = redirected(&url, location).map_err(|why| failed(&url, why))?,
                None => return body_of(&url, answer),
            }
        }
        Err(failed(first_url, format!("it redirects more than {REDIRECTS_MAX} times")))
    }

    /// Posts a form as the client with this id. A public client has no secret.
    ///
    /// # Errors
    /// [`ProviderError`].
    pub async fn post<T: DeserializeOwned>(
        &self,
        url: &str,
        client_id: &str,
        secret: Option<&Secret>,
        fields: &[(&str, &str)],
    ) -> Result<T, ProviderError> {
        let mut request =
            Request::post(url).header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        let mut fields = fields.to_vec();
        if let Some(secret) = secret {
            let [id, secret] = [client_id, secret.expose()].map(|text| utf8_percent_encode(text, ESCAPED));
            let login = BASE64_STANDARD.encode(format!("{id}:{secret}"));
            request = request.header(header::AUTHORIZATION, format!("Basic {login}"));
        } else {
            fields.push(("client_id", client_id));
        }
        parse(url, &body_of(url, self.send(url, request, form(&fields)).await?)?)
    }

    async fn send(
        &self,
        url: &str,
        request: http::request::Builder,
        body: String,
    ) -> Result<Response<Bytes>, ProviderError> {
        check_url(url).map_err(|why| failed(url, why))?;
        let request = request.header(header::ACCEPT, ACCEPTED).header(header::USER_AGENT, "plimsoll");
        let request = request.body(Full::from(body)).map_err(|error| failed(url, error))?;
        let answer = self.clock.timeout(ANSWER_MAX, self.web.send(request)).await;
        answer.map_err(|_| failed(url, "no answer in time"))?.map_err(|error| failed(url, error))
    }
}

/// The URL to which `from` leads. A server elsewhere must not lead to an unencrypted port of this machine.
fn redirected(from: &str, location: &str) -> Result<String, &'static str> {
    let to = url::Url::parse(from).and_then(|from| from.join(location)).ok();
    let to = to.filter(|to| to.scheme() == "https" || from.starts_with("http://"));
    to.map(String::from).ok_or("it redirects to an address that does not begin with https://")
}

fn body_of(url: &str, answer: Response<Bytes>) -> Result<Bytes, ProviderError> {
    match answer.status() {
        _ if answer.body().len() > ANSWER_BYTES_MAX => Err(failed(url, "the answer is larger than 1 MiB")),
        StatusCode::OK => Ok(answer.into_body()),
        status => {
            let is_refusal = matches!(status, StatusCode::BAD_REQUEST | StatusCode::UNAUTHORIZED);
            Err(ProviderError { is_refusal, ..failed(url, format!("it answers {status}")) })
        }
    }
}

/// The error of the parser could quote a token.
fn parse<T: DeserializeOwned>(url: &str, body: &[u8]) -> Result<T, ProviderError> {
    serde_json::from_slice(body).map_err(|_| failed(url, "the answer is not that of an identity provider"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_redirect_leaves_the_encryption() {
        assert_eq!(redirected("https://a:1/b?c", "/d").as_deref(), Ok("https://a:1/d"));
        assert_eq!(redirected("https://a/b", "//c/d").as_deref(), Ok("https://c/d"));
        assert!(redirected("https://a/b", "http://127.0.0.1/d").is_err());
        assert!(check_url("http://localhost/d").is_ok() && check_url("http://a#@localhost/d").is_err());
    }
}
