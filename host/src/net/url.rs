//! URLs of receivers. Their login and their path are secrets: the path of a webhook is often its password.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use percent_encoding::percent_decode_str;
use serde::de::Error as _;
use serde::{Deserialize as _, Deserializer, Serialize, Serializer};

use crate::config::{Address, HIDDEN, Secret};

/// A part of a path that has this many characters may be a token.
const TOKEN_MIN: usize = 8;

/// A URL `http[s]://[USER:PASSWORD@]HOST[:PORT][/PATH]`. `Display`, `Debug` and `Serialize` show neither login nor path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpUrl {
    is_https: bool,
    /// `HOST:PORT`.
    authority: String,
    /// `USER:PASSWORD` with its escapes.
    login: Option<Secret>,
    /// With the query; begins with a slash.
    path: Secret,
    without_login: Secret,
    /// Path of an API below `path`. It is no secret.
    api: &'static str,
}

impl FromStr for HttpUrl {
    type Err = &'static str;

    /// The error is the end of a sentence that begins with "the URL".
    fn from_str(text: &str) -> Result<Self, &'static str> {
        let (scheme, rest) = text.split_once("://").unwrap_or_default();
        let is_https = scheme == "https";
        if !is_https && scheme != "http" {
            return Err("does not begin with http:// or https://");
        }
        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let (login, host) =
            authority.rsplit_once('@').map_or((None, authority), |(login, host)| (Some(login), host));
        let authority = match host.rsplit_once(':') {
            // The last colon may belong to an IPv6 address in brackets.
            Some((_, port)) if !port.ends_with(']') => host.to_owned(),
            _ => format!("{host}{}", default_port(is_https)),
        };
        if let Err(why) = Address::parse_reachable(&authority) {
            let escape = "has a login with / or ?; write them as %2F and %3F";
            return Err(if path.contains('@') { escape } else { why });
        }
        if !path.bytes().all(|byte| byte.is_ascii_graphic()) || path.contains('#') {
            return Err("has a path with characters that must be escaped");
        }
        Ok(Self {
            is_https,
            authority,
            login: login.map(Secret::new),
            path: Secret::new(format!("/{}", path.strip_prefix('/').unwrap_or(path))),
            without_login: Secret::new(format!("{scheme}://{host}{path}")),
            api: "",
        })
    }
}

fn default_port(is_https: bool) -> &'static str {
    if is_https { ":443" } else { ":80" }
}

impl HttpUrl {
    /// Reads a list of URLs, for `#[serde(deserialize_with)]`.
    ///
    /// # Errors
    /// The mistake, without the URL.
    pub fn list<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Self>, D::Error> {
        let texts = Vec::<String>::deserialize(deserializer);
        let texts =
            texts.map_err(|_| D::Error::custom("expected a list of URLs, such as [\"http://HOST\"]"))?;
        let parse = |(text, number): (&String, u32)| {
            text.parse().map_err(|why| D::Error::custom(format!("URL {number} of the list {why}")))
        };
        texts.iter().zip(1..).map(parse).collect()
    }

    /// The URL of an API below this one. `api` begins with a slash.
    #[must_use]
    pub fn join(&self, api: &'static str) -> Self {
        Self { api, ..self.clone() }
    }

    /// True if requests are encrypted.
    pub fn is_https(&self) -> bool {
        self.is_https
    }

    /// `HOST:PORT`.
    pub fn authority(&self) -> &str {
        &self.authority
    }

    /// The URL as it was written, without the login. It stays the same when the password changes.
    pub fn without_login(&self) -> &Secret {
        &self.without_login
    }

    /// Value of the header `Host`.
    pub(super) fn host(&self) -> &str {
        self.authority.strip_suffix(default_port(self.is_https)).unwrap_or(&self.authority)
    }

    /// Path and query of a request.
    pub(super) fn target(&self) -> Secret {
        if self.api.is_empty() {
            return self.path.clone();
        }
        let whole = self.path.expose();
        let (path, query) = whole.split_at(whole.find('?').unwrap_or(whole.len()));
        Secret::new(format!("{}{}{query}", path.trim_end_matches('/'), self.api))
    }

    /// The login for Basic authentication (RFC 7617).
    pub(super) fn basic(&self) -> Option<Secret> {
        let login = self.login.as_ref()?.expose();
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let bytes: Vec<u8> =
            percent_decode_str(user).chain([b':']).chain(percent_decode_str(password)).collect();
        Some(Secret::new(BASE64_STANDARD.encode(bytes)))
    }

    /// Removes the secrets of this URL from the answer of a server. Error pages often repeat the request.
    pub(super) fn hide_in(&self, answer: &str) -> String {
        let path = self.path.expose().trim_start_matches('/');
        let tokens = path.split(['/', '?', '&', '=']).filter(|part| part.len() >= TOKEN_MIN);
        // A login without a password is a token.
        let password = self.login.iter().map(Secret::expose);
        let password = password.map(|login| login.split_once(':').map_or(login, |(_, password)| password));
        let basic = self.basic();
        let secrets = basic.iter().map(Secret::expose).chain([path]).chain(tokens).chain(password);
        secrets.filter(|secret| !secret.is_empty()).fold(answer.to_owned(), |answer, secret| {
            answer.replace(secret, HIDDEN).replace(&*percent_decode_str(secret).decode_utf8_lossy(), HIDDEN)
        })
    }
}

impl fmt::Display for HttpUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://", if self.is_https { "https" } else { "http" })?;
        if self.login.is_some() {
            write!(f, "{HIDDEN}@")?;
        }
        f.write_str(self.host())?;
        if self.path.expose() != "/" {
            write!(f, "/{HIDDEN}")?;
        }
        Ok(())
    }
}

impl Serialize for HttpUrl {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(text: &str) -> HttpUrl {
        text.parse().expect(text)
    }

    #[test]
    fn usual_urls_are_taken_and_shown_without_secrets() {
        for (text, authority, target, shown) in [
            ("http://a:9093", "a:9093", "/", "http://a:9093"),
            ("http://a", "a:80", "/", "http://a"),
            ("http://a?key=4711", "a:80", "/?key=4711", "http://a/(hidden)"),
            ("http://[::1]:9093/4711/y?z=1", "[::1]:9093", "/4711/y?z=1", "http://[::1]:9093/(hidden)"),
            ("https://[::1]", "[::1]:443", "/", "https://[::1]"),
            ("https://me:4711@a.example/x@y", "a.example:443", "/x@y", "https://(hidden)@a.example/(hidden)"),
            ("http://me:p@4711@a:1", "a:1", "/", "http://(hidden)@a:1"),
        ] {
            let url = url(text);
            assert_eq!((url.authority(), url.target().expose()), (authority, target), "{text}");
            assert_eq!(url.to_string(), shown);
            assert!(!format!("{url:?}").contains("4711"), "{url:?}");
        }
        assert_eq!(url("http://a:1/prefix/?b=c").join("/api").target().expose(), "/prefix/api?b=c");
        assert_eq!(url("http://me:4711@a/x").without_login().expose(), "http://a/x");
        // The example of RFC 7617.
        let basic = url("http://Aladdin:open%20sesame@a").basic();
        assert_eq!(basic, Some(Secret::new("QWxhZGRpbjpvcGVuIHNlc2FtZQ==")));
    }

    #[test]
    fn only_urls_of_one_machine_are_taken() {
        for (text, why) in [
            ("ftp://a:1", "http://"),
            ("https://", "not HOST:PORT"),
            ("a:9093", "http://"),
            ("http://me:pass/word@a", "%2F"),
            ("http://0.0.0.0:1", "all addresses"),
            ("http://a:1/a b", "escaped"),
            ("http://a:1/\r\nHost:b", "escaped"),
            ("", "http://"),
        ] {
            let said = text.parse::<HttpUrl>().expect_err(text);
            assert!(said.contains(why), "{text} {said}");
        }
    }

    #[test]
    fn an_answer_does_not_repeat_a_secret() {
        let url = url("http://me:open%20sesame@a/hooks/0123456789?key=abcdefghij");
        for (answer, shown) in [
            ("Cannot POST /hooks/0123456789?key=abcdefghij", "Cannot POST /(hidden)"),
            ("no hook 0123456789 in hooks", "no hook (hidden) in hooks"),
            ("wrong: open sesame", "wrong: (hidden)"),
        ] {
            assert_eq!(url.hide_in(answer), shown);
        }
    }
}
