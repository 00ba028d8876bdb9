//! Identity providers (OpenID Connect): requests to them, their keys, and the check of their tokens
//! (`docs/rfcs/0059-logins.md`).

mod claims;
mod issuers;
mod key_set;
mod provider;
mod signatures;
#[cfg(test)]
mod tests;

pub use claims::{TokenError, TokenUser};
pub(crate) use issuers::{Issuers, check_issuer};
pub use provider::{Endpoints, Provider, ProviderError, check_url, form, proof_of};
