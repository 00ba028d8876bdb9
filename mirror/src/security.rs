//! The encryption and the login for the source, from the settings of a Kafka client.

use std::collections::BTreeMap;
use std::path::Path;

use plimsoll_host::config::Secret;
use plimsoll_host::{WebAuthorities, text};
use plimsoll_proto::access::Mechanism;

use crate::MirrorError;
use crate::properties::{self, Property, login_option};

/// The names of Java and of librdkafka.
const AUTHORITIES: [&str; 4] =
    ["ssl.truststore.location", "ssl.truststore.certificates", "ssl.ca.location", "ssl.ca.pem"];
const OWN: [&str; 7] = [
    "ssl.keystore.location",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.certificate.location",
    "ssl.certificate.pem",
    "ssl.key.location",
    "ssl.key.pem",
];
const CONVERT: &str = "the mirror reads only PEM; convert a trust store with `keytool -list -rfc -keystore FILE`, and a key store with \
                       `openssl pkcs12 -nodes -in FILE`";

/// The default has no encryption and no login.
#[derive(Clone, Debug, Default)]
pub struct Security {
    pub(crate) tls: Option<WebAuthorities>,
    pub(crate) login: Option<Login>,
}

#[derive(Clone, Debug)]
pub(crate) struct Login {
    /// `None` for PLAIN.
    pub(crate) scram: Option<Mechanism>,
    pub(crate) user: String,
    pub(crate) password: Secret,
}

impl Security {
    /// Reads a `client.properties`. Also returns its `bootstrap.servers`. Blocks.
    ///
    /// # Errors
    /// [`MirrorError::Settings`] names the line that the mirror can't use, but never its value.
    pub fn read(path: &Path) -> Result<(Self, Vec<String>), MirrorError> {
        let wrong = |why: String| MirrorError::Settings(format!("{}: {why}", path.display()));
        let file =
            ClientFile(properties::parse(&text::read(path).map_err(|error| wrong(error.to_string()))?));
        let servers = file.get("bootstrap.servers").into_iter().flat_map(|list| list.split(','));
        let servers =
            servers.map(|it| it.rsplit("://").next().unwrap_or_default().trim().to_owned()).collect();
        Ok((file.security().map_err(wrong)?, servers))
    }
}

struct ClientFile(BTreeMap<String, Property>);

impl ClientFile {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(|property| property.value.as_str())
    }

    fn wrong(&self, key: &str, why: impl std::fmt::Display) -> String {
        self.0.get(key).map_or_else(
            || format!("{key} is missing: {why}"),
            |it| format!("line {}, {key}: {why}", it.line),
        )
    }

    fn security(&self) -> Result<Security, String> {
        let is_java = |key: &&String| {
            (key.starts_with("ssl.") || key.starts_with("sasl.")) && key.ends_with(".class")
                || *key == "config.providers"
        };
        if let Some(key) = self.0.keys().find(is_java) {
            return Err(self.wrong(key, "the mirror can't load Java classes"));
        }
        let protocol = self.get("security.protocol").unwrap_or("PLAINTEXT").to_ascii_uppercase();
        if !["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"].contains(&protocol.as_str()) {
            return Err(self.wrong("security.protocol", "give PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL"));
        }
        Ok(Security {
            login: protocol.starts_with("SASL").then(|| self.login()).transpose()?,
            tls: protocol.ends_with("SSL").then(|| self.tls()).transpose()?,
        })
    }

    fn login(&self) -> Result<Login, String> {
        let key = if self.0.contains_key("sasl.mechanisms") { "sasl.mechanisms" } else { "sasl.mechanism" };
        let name = self.get(key).unwrap_or_default().to_ascii_uppercase();
        let scram = Mechanism::ALL.into_iter().find(|mechanism| mechanism.name() == name);
        if scram.is_none() && name != "PLAIN" {
            return Err(self
                .wrong(key, "the mirror logs in with PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or a certificate"));
        }
        let option = |name: &str| {
            let found = self
                .get(&format!("sasl.{name}"))
                .map(str::to_owned)
                .or_else(|| login_option(self.get("sasl.jaas.config")?, name));
            found.ok_or_else(|| self.wrong("sasl.jaas.config", format!("the login needs a {name}")))
        };
        Ok(Login { scram, user: option("username")?, password: Secret::new(option("password")?) })
    }

    fn tls(&self) -> Result<WebAuthorities, String> {
        let (authorities, own) = (self.pem(&AUTHORITIES)?, self.pem(&OWN)?);
        let blame = |keys: &[&str], error| {
            self.wrong(keys.iter().rfind(|key| self.0.contains_key(**key)).unwrap_or(&keys[0]), error)
        };
        WebAuthorities::for_client(authorities.as_deref(), None)
            .map_err(|error| blame(&AUTHORITIES, error))?;
        WebAuthorities::for_client(authorities.as_deref(), own.as_deref()).map_err(|error| blame(&OWN, error))
    }

    /// Joins the files and the texts of these keys.
    fn pem(&self, keys: &[&str]) -> Result<Option<String>, String> {
        // A value that goes on over several lines has lost its line breaks.
        let marks =
            regex_lite::Regex::new(r"\s*(-----(BEGIN|END) [A-Z0-9 ]+-----)\s*").expect("a valid pattern");
        let mut all: Option<String> = None;
        for (key, value) in keys.iter().filter_map(|key| Some((key, self.get(key)?))) {
            let bytes = if key.ends_with(".location") {
                text::read_pem(Path::new(value)).map_err(|error| self.wrong(key, error))?
            } else {
                value.into()
            };
            let pem = String::from_utf8_lossy(&bytes);
            if !marks.is_match(&pem) {
                return Err(self.wrong(key, CONVERT));
            }
            all.get_or_insert_default().push_str(&marks.replace_all(&pem, "\n$1\n"));
        }
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_can_not_be_used_is_named_without_its_value() {
        for (text, expected) in [
            ("security.protocol=secret", "line 1, security.protocol: give"),
            (
                "security.protocol=sasl_ssl\nsasl.mechanism=GSSAPI",
                "line 2, sasl.mechanism: the mirror logs in with",
            ),
            (
                "security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nsasl.jaas.config=M password=secret;",
                "line 3, sasl.jaas.config: the login needs a username",
            ),
            (
                "security.protocol=SSL\n\nssl.truststore.location=Cargo.toml",
                "line 3, ssl.truststore.location: the mirror reads only PEM",
            ),
            (
                "sasl.client.callback.handler.class=a.B",
                "line 1, sasl.client.callback.handler.class: the mirror can't load",
            ),
        ] {
            let why = ClientFile(properties::parse(text)).security().unwrap_err();
            assert!(why.starts_with(expected) && !why.contains("secret"), "{why}");
        }
    }
}
