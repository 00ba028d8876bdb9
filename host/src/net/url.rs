//! URLs of receivers. Their login and their path are secrets: the path of a webhook is often its password.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use percent_encoding::percent_decode_str;
use serde::de::Error as _;
use serde::{Deserialize as _, Deserializer, Serialize, Serializer};
use url::{Host, Position, Url};

use crate::config::{Address, HIDDEN, Secret};

/// A part of a path that has this many characters may be a token.
const TOKEN_MIN: usize = 8;

/// A URL `http[s]://[USER:PASSWORD@]HOST[:PORT][/PATH]`. `Display`, `Debug` and `Serialize` show neither login nor path.
#[derive(Clone, PartialEq, Eq)]
pub struct HttpUrl {
    url: Url,
    /// `HOST:PORT`.
    authority: String,
    without_login: Secret,
    /// Path of an API below that of `url`. It is no secret.
    api: &'static str,
}

impl FromStr for HttpUrl {
    type Err = &'static str;

    /// The error is the end of a sentence that begins with "the URL".
    fn from_str(text: &str) -> Result<Self, &'static str> {
        let scheme = ["http://", "https://"].into_iter().find(|scheme| text.starts_with(scheme));
        let scheme = scheme.ok_or("does not begin with http:// or https://")?;
        let rest = &text[scheme.len()..];
        let login_end = rest.split(['/', '?']).next().and_then(|server| server.rfind('@'));
        let written = &rest[login_end.map_or(0, |at| at + 1)..];
        if !written.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#') {
            return Err("has characters that must be escaped");
        }
        // A password may have these two characters as they are.
        let url = Url::parse(&text.replace('#', "%23").replace('\\', "%5C")).map_err(|_| {
            if written.contains('@') {
                "has a login with / or ?; write them as %2F and %3F"
            } else {
                "is not HOST:PORT"
            }
        })?;
        // The library would read 10.0.1 as 10.0.0.1.
        if matches!(url.host(), Some(Host::Ipv4(ip)) if !written.starts_with(&ip.to_string())) {
            return Err("has no whole IPv4 address, which is four numbers");
        }
        let authority =
            format!("{}:{}", url.host_str().unwrap_or_default(), url.port_or_known_default().unwrap_or(0));
        Address::parse_reachable(&authority)?;
        Ok(Self { url, authority, without_login: Secret::new(format!("{scheme}{written}")), api: "" })
    }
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
        self.url.scheme() == "https"
    }

    /// `HOST:PORT`.
    pub fn authority(&self) -> &str {
        &self.authority
    }

    /// The URL as it was written, without the login. It stays the same when the password changes, and
    /// clusters store it.
    pub fn without_login(&self) -> &Secret {
        &self.without_login
    }

    /// Scheme, host and port.
    pub(super) fn origin(&self) -> String {
        self.url.origin().ascii_serialization()
    }

    /// Path and query of a request.
    pub(super) fn target(&self) -> Secret {
        let path = if self.api.is_empty() { self.url.path() } else { self.url.path().trim_end_matches('/') };
        Secret::new(format!("{path}{}{}", self.api, &self.url[Position::AfterPath..]))
    }

    /// The login for Basic authentication (RFC 7617).
    pub(super) fn basic(&self) -> Option<Secret> {
        let login = format!("{}:{}", self.url.username(), self.url.password().unwrap_or_default());
        (login != ":")
            .then(|| Secret::new(BASE64_STANDARD.encode(percent_decode_str(&login).collect::<Vec<_>>())))
    }

    /// Removes the secrets of this URL from the answer of a server. Error pages often repeat the request.
    pub(super) fn hide_in(&self, answer: &str) -> String {
        let path = self.url[Position::BeforePath..].trim_start_matches('/');
        let tokens = path.split(['/', '?', '&', '=']).filter(|part| part.len() >= TOKEN_MIN);
        // A login without a password is a token.
        let password = self.url.password().unwrap_or(self.url.username());
        let basic = self.basic();
        let secrets = basic.iter().map(Secret::expose).chain([path]).chain(tokens).chain([password]);
        secrets.filter(|secret| !secret.is_empty()).fold(answer.to_owned(), |answer, secret| {
            answer.replace(secret, HIDDEN).replace(&*percent_decode_str(secret).decode_utf8_lossy(), HIDDEN)
        })
    }
}

impl fmt::Display for HttpUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://", self.url.scheme())?;
        if self.basic().is_some() {
            write!(f, "{HIDDEN}@")?;
        }
        f.write_str(&self.url[Position::BeforeHost..Position::AfterPort])?;
        if &self.url[Position::BeforePath..] != "/" {
            write!(f, "/{HIDDEN}")?;
        }
        Ok(())
    }
}

impl fmt::Debug for HttpUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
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
            ("http://me:4711#\\ ü@a:1", "a:1", "/", "http://(hidden)@a:1"),
            ("http://me:p@4711@a:1", "a:1", "/", "http://(hidden)@a:1"),
        ] {
            let url = url(text);
            assert_eq!((url.authority(), url.target().expose()), (authority, target), "{text}");
            assert_eq!(url.to_string(), shown);
            assert!(!format!("{url:?}").contains("4711"), "{url:?}");
        }
        assert_eq!(url("http://a:1/prefix/?b=c").join("/api").target().expose(), "/prefix/api?b=c");
        assert_eq!(url("http://me:4711@a/x").without_login().expose(), "http://a/x");
        assert_eq!(url("http://me@A:80").without_login().expose(), "http://A:80");
        assert_eq!(url("http://a:#\\@a").basic(), Some(Secret::new(BASE64_STANDARD.encode("a:#\\"))));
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
            ("http://10.0.1:1", "four numbers"),
            ("http://a:1/a#b", "escaped"),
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
