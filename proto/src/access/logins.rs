//! The settings for logins in the words of people, and the differences between two of them.

use std::fmt;

use crate::v1::{AcceptedTokens, CertificateName, LoginSettings, TokenIssuer};

/// Most faults that one server reports about logins.
pub const LOGIN_FAULTS_MAX: usize = 16;

/// The words for the parts of a certificate.
pub const CERTIFICATE_NAMES: [(&str, CertificateName); 3] = [
    ("common-name", CertificateName::CommonName),
    ("subject", CertificateName::Subject),
    ("uri", CertificateName::Uri),
];

/// The words for the kinds of tokens.
pub const ACCEPTED_TOKENS: [(&str, AcceptedTokens); 3] = [
    ("access", AcceptedTokens::Access),
    ("typed-access", AcceptedTokens::TypedAccess),
    ("access-and-id", AcceptedTokens::AccessAndId),
];

fn word_for<T: PartialEq>(words: &[(&'static str, T)], value: &T) -> &'static str {
    words.iter().find(|(_, known)| known == value).map_or("", |(word, _)| word)
}

impl CertificateName {
    /// Its word in commands.
    pub fn word(self) -> &'static str {
        word_for(&CERTIFICATE_NAMES, &self)
    }
}

impl AcceptedTokens {
    /// Its word in commands.
    pub fn word(self) -> &'static str {
        word_for(&ACCEPTED_TOKENS, &self)
    }
}

impl TokenIssuer {
    /// All audiences that log in.
    pub fn audiences(&self) -> impl Iterator<Item = &str> {
        [&self.audience].into_iter().chain(&self.more_audiences).map(String::as_str)
    }

    /// The claim that names users.
    pub fn user_claim_or_default(&self) -> &str {
        if self.user_claim.is_empty() { "sub" } else { &self.user_claim }
    }

    /// The URL of the proxy, without its login.
    pub fn shown_proxy(&self) -> String {
        match (self.proxy.split_once("://"), self.proxy.rsplit_once('@')) {
            (_, None) => self.proxy.clone(),
            (Some((scheme, _)), Some((_, address))) => format!("{scheme}://(hidden)@{address}"),
            (None, Some(_)) => "(hidden)".to_owned(),
        }
    }

    /// True if its tokens can put a user into this group.
    pub fn can_name_group(&self, group: &str) -> bool {
        !self.groups_claim.is_empty() && group.starts_with(&self.prefix)
    }
}

/// One setting that changes. Its values have no secret, and are empty if the setting is not set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoginChange {
    /// The URL of the issuer that has the setting. Empty for a setting of the cluster.
    pub issuer: String,
    /// Name of the setting, as in the flags of `plimsoll auth`.
    pub setting: &'static str,
    /// The former value.
    pub before: String,
    /// The new value.
    pub after: String,
}

impl fmt::Display for LoginChange {
    /// Leaves the issuer out, and cuts long values so that an event has room for all settings.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const LETTERS_MAX: usize = 200;
        let shown = |value: &str| match value.char_indices().nth(LETTERS_MAX) {
            _ if value.is_empty() => "none".to_owned(),
            Some((end, _)) => format!("'{}'...", &value[..end]),
            None => format!("'{value}'"),
        };
        write!(f, "{}: {} -> {}", self.setting, shown(&self.before), shown(&self.after))
    }
}

/// A setting with its value.
#[derive(Clone, Default)]
struct Setting {
    name: &'static str,
    /// For comparisons. It may be long or secret.
    exact: String,
    shown: String,
}

impl Setting {
    fn plain(name: &'static str, value: &str) -> Self {
        Self { name, exact: value.to_owned(), shown: value.to_owned() }
    }

    fn file(name: &'static str, content: &str) -> Self {
        let shown = match content.len() {
            0 => String::new(),
            bytes => format!("{bytes} bytes, checksum {:08x}", checksum(content)),
        };
        Self { name, exact: content.to_owned(), shown }
    }
}

/// FNV-1a. It only helps people to tell two files apart.
fn checksum(text: &str) -> u32 {
    text.bytes().fold(0x811c_9dc5, |sum, byte| (sum ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}

fn of_cluster(logins: &LoginSettings) -> Vec<Setting> {
    // Without `..`, a new field can't be forgotten here.
    let LoginSettings { certificate_name: _, mapping_rules, issuers: _, trusted_proxies } = logins;
    vec![
        Setting::plain("certificate-name", logins.certificate_name().word()),
        Setting::plain("mapping-rules", mapping_rules),
        Setting::plain("trusted-proxies", &trusted_proxies.join(", ")),
    ]
}

fn of_issuer(issuer: &TokenIssuer) -> Vec<Setting> {
    let TokenIssuer {
        url: _,
        audience: _,
        more_audiences: _,
        user_claim: _,
        accepted_tokens: _,
        prefix,
        fallback_user_claim,
        groups_claim,
        groups_separator,
        keys_url,
        keys,
        ca,
        proxy,
    } = issuer;
    vec![
        Setting::plain("audience", &Vec::from_iter(issuer.audiences()).join(", ")),
        Setting::plain("prefix", prefix),
        Setting::plain("user-claim", issuer.user_claim_or_default()),
        Setting::plain("fallback-user-claim", fallback_user_claim),
        Setting::plain("groups-claim", groups_claim),
        Setting::plain("groups-separator", groups_separator),
        Setting::plain("tokens", issuer.accepted_tokens().word()),
        Setting::plain("keys-url", keys_url),
        Setting::file("keys-file", keys),
        Setting::file("ca", ca),
        Setting { name: "proxy", exact: proxy.clone(), shown: issuer.shown_proxy() },
    ]
}

/// An empty list stands for an issuer that does not exist.
fn differences(issuer: &str, before: &[Setting], after: &[Setting]) -> Vec<LoginChange> {
    let mut changes = Vec::new();
    for (at, setting) in if after.is_empty() { before } else { after }.iter().enumerate() {
        let before = before.get(at).cloned().unwrap_or_default();
        let after = after.get(at).cloned().unwrap_or_default();
        if before.exact != after.exact {
            let issuer = issuer.to_owned();
            changes.push(LoginChange {
                issuer,
                setting: setting.name,
                before: before.shown,
                after: after.shown,
            });
        }
    }
    changes
}

/// All settings that differ. Those of one issuer follow each other.
pub fn login_changes(before: &LoginSettings, after: &LoginSettings) -> Vec<LoginChange> {
    let settings = |logins: &LoginSettings, url: &str| {
        logins.issuers.iter().find(|issuer| issuer.url == url).map(of_issuer).unwrap_or_default()
    };
    let all = before.issuers.iter().chain(&after.issuers);
    let urls: std::collections::BTreeSet<&str> = all.map(|issuer| issuer.url.as_str()).collect();
    let mut changes = differences("", &of_cluster(before), &of_cluster(after));
    for url in urls {
        changes.extend(differences(url, &settings(before, url), &settings(after, url)));
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(before: Option<&TokenIssuer>, after: Option<&TokenIssuer>) -> Vec<String> {
        let logins = |issuer: Option<&TokenIssuer>| LoginSettings {
            issuers: issuer.into_iter().cloned().collect(),
            ..LoginSettings::default()
        };
        login_changes(&logins(before), &logins(after)).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn each_change_is_named_with_both_values_and_without_secrets() {
        let first = TokenIssuer {
            url: "https://sso.example".into(),
            audience: "a".into(),
            groups_claim: "groups".into(),
            proxy: "http://ann:secret@proxy:3128".into(),
            ..TokenIssuer::default()
        };
        let second = TokenIssuer {
            groups_claim: String::new(),
            proxy: "http://ann:other@proxy:3128".into(),
            ..first.clone()
        };
        assert_eq!(told(Some(&first), Some(&first)), [""; 0]);
        assert_eq!(
            told(Some(&first), Some(&second)),
            [
                "groups-claim: 'groups' -> none",
                "proxy: 'http://(hidden)@proxy:3128' -> 'http://(hidden)@proxy:3128'"
            ]
        );
        assert_eq!(told(None, Some(&first))[0], "audience: none -> 'a'");
        assert_eq!(told(Some(&first), None)[0], "audience: 'a' -> none");
    }
}
