//! The public keys of a provider (JWKS, RFC 7517). Pure.

use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{AlgorithmFamily, DecodingKey};
use serde::Deserialize as _;
use serde_json::Value;

const KEYS_MAX: usize = 100;

#[derive(Debug, Default)]
pub(super) struct KeySet(Vec<(Option<String>, DecodingKey)>);

impl KeySet {
    /// Leaves out keys for encryption, shared secrets and unknown kinds. `None` if no key is left.
    pub(super) fn parse(json: &[u8]) -> Option<Self> {
        let set: Value = serde_json::from_slice(json).ok()?;
        let keys = set["keys"].as_array()?.iter().filter(|key| key["use"].is_null() || key["use"] == "sig");
        let keys = keys.filter_map(|key| {
            let jwk = Jwk::deserialize(key).ok()?;
            let key = DecodingKey::from_jwk(&jwk).ok().filter(|key| key.family() != AlgorithmFamily::Hmac)?;
            Some((jwk.common.key_id, key))
        });
        Some(Self(keys.take(KEYS_MAX).collect())).filter(|set| !set.0.is_empty())
    }

    /// A token may leave the id out if there is only one key.
    pub(super) fn get(&self, id: Option<&str>) -> Option<&DecodingKey> {
        match (&self.0[..], id) {
            ([(_, only)], None) => Some(only),
            (all, _) => all.iter().find(|(known, _)| known.as_deref() == id).map(|(_, key)| key),
        }
    }
}
