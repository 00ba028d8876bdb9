//! Identity providers (OpenID Connect): requests to them, their keys, and the check of their tokens
//! (`docs/design/security.md#logins`).

mod claims;
mod error;
mod issuers;
mod key_set;
mod provider;
mod purpose;
mod settings;
mod signatures;
#[cfg(test)]
mod tests;
mod token;

pub use claims::TokenUser;
pub use error::TokenError;
pub(crate) use issuers::Issuers;
pub use provider::{Endpoints, Provider, ProviderError, check_url, form, proof_of};
pub(crate) use settings::check_issuer;
pub use settings::try_keys;
