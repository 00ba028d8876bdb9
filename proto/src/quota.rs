//! Quotas: limits for the bytes per second of users and client ids (`docs/design/memory.md#quotas`).
//!
//! This module holds the limits and finds the one that applies. Storage nodes count the bytes.

use std::num::NonZeroU64;

use crate::v1::{ErrorDetail, Quota, QuotaList, Reason};

/// The name that stands for each user or client id without a quota of its own.
pub const DEFAULT: &str = "*";
/// The user of a client that has not logged in.
pub const ANONYMOUS: &str = "ANONYMOUS";
/// Most changes in one request.
pub const CHANGES_MAX: usize = 100;
/// Most quotas of a cluster. With the longest names, they take half of the largest metadata message.
const QUOTAS_MAX: usize = 4000;
/// Longest user name or client id in a quota, in bytes.
const NAME_BYTES_MAX: usize = 255;

/// The traffic that a limit counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Direction {
    /// Bytes from producers.
    Produce,
    /// Bytes to consumers.
    Fetch,
}

/// Reason for which a change of quotas is refused. Nothing was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QuotaError {
    /// Both names are missing.
    #[error("a quota needs a user, a client id, or both")]
    NoName,
    /// A name is too long, or has a control character.
    #[error("a name in a quota may have at most {NAME_BYTES_MAX} bytes, and no control characters")]
    BadName,
    /// The request has more than [`CHANGES_MAX`] changes.
    #[error("a request may change at most {CHANGES_MAX} quotas")]
    TooManyChanges,
    /// The cluster would have too many quotas.
    #[error("a cluster may have at most {QUOTAS_MAX} quotas; delete some, or use a default")]
    TooMany,
}

impl From<QuotaError> for ErrorDetail {
    fn from(error: QuotaError) -> Self {
        Self::not_written(Reason::InvalidArgument, error.to_string())
    }
}

/// The user and the client id of a quota.
type Names<'a> = (Option<&'a str>, Option<&'a str>);

fn names(quota: &Quota) -> Names<'_> {
    (quota.user.as_deref(), quota.client_id.as_deref())
}

/// Checks the names of a quota.
///
/// # Errors
/// [`QuotaError::NoName`] and [`QuotaError::BadName`].
pub fn check_names(quota: &Quota) -> Result<(), QuotaError> {
    let is_bad = |name: &str| name.len() > NAME_BYTES_MAX || name.contains(char::is_control);
    match names(quota) {
        (None, None) => Err(QuotaError::NoName),
        (user, client_id) if user.is_some_and(is_bad) || client_id.is_some_and(is_bad) => {
            Err(QuotaError::BadName)
        }
        _ => Ok(()),
    }
}

/// All quotas of a cluster, in order of their names. Each has at least one limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quotas(Vec<Quota>);

impl Quotas {
    /// Reads the quotas from a message or a record.
    ///
    /// # Errors
    /// [`QuotaError`] if no controller can have made this list.
    pub fn from_wire(list: &QuotaList) -> Result<Self, QuotaError> {
        Self::default().with(&list.quotas)
    }

    /// The quotas as a message.
    pub fn to_wire(&self) -> QuotaList {
        QuotaList { quotas: self.0.clone() }
    }

    /// The quotas in order of user and client id.
    pub fn all(&self) -> &[Quota] {
        &self.0
    }

    /// Returns the quotas after these changes. An absent limit stays as it is, and 0 removes it.
    ///
    /// # Errors
    /// [`QuotaError`].
    pub fn changed(&self, changes: &[Quota]) -> Result<Self, QuotaError> {
        if changes.len() > CHANGES_MAX {
            return Err(QuotaError::TooManyChanges);
        }
        self.clone().with(changes)
    }

    fn with(mut self, changes: &[Quota]) -> Result<Self, QuotaError> {
        for change in changes {
            check_names(change)?;
            let at = self.position(names(change)).unwrap_or_else(|at| {
                self.0.insert(at, change.clone());
                at
            });
            let merged = |new: Option<u64>, old| new.or(old).filter(|limit| *limit > 0);
            let quota = &mut self.0[at];
            quota.produce_bytes_per_s = merged(change.produce_bytes_per_s, quota.produce_bytes_per_s);
            quota.fetch_bytes_per_s = merged(change.fetch_bytes_per_s, quota.fetch_bytes_per_s);
        }
        self.0.retain(|quota| quota.produce_bytes_per_s.or(quota.fetch_bytes_per_s).is_some());
        if self.0.len() > QUOTAS_MAX { Err(QuotaError::TooMany) } else { Ok(self) }
    }

    fn position(&self, wanted: Names<'_>) -> Result<usize, usize> {
        self.0.binary_search_by(|quota| names(quota).cmp(&wanted))
    }

    /// Finds the most specific quota that limits this traffic, and its bytes per second. The order is that of Apache
    /// Kafka: the user counts before the client id, and a name before the default.
    pub fn find(&self, direction: Direction, user: &str, client_id: &str) -> Option<(&Quota, NonZeroU64)> {
        if self.0.is_empty() {
            return None;
        }
        let choices = |name| [Some(name), Some(DEFAULT), None];
        let mut candidates =
            choices(user).into_iter().flat_map(|user| choices(client_id).map(|client_id| (user, client_id)));
        candidates.find_map(|candidate| {
            let quota = &self.0[self.position(candidate).ok()?];
            let limit = match direction {
                Direction::Produce => quota.produce_bytes_per_s,
                Direction::Fetch => quota.fetch_bytes_per_s,
            };
            Some((quota, NonZeroU64::new(limit?)?))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quota((user, client_id): Names<'_>, produce: Option<u64>, fetch: Option<u64>) -> Quota {
        let (user, client_id) = (user.map(str::to_owned), client_id.map(str::to_owned));
        Quota { user, client_id, produce_bytes_per_s: produce, fetch_bytes_per_s: fetch }
    }

    #[test]
    fn the_most_specific_quota_applies() {
        let (user, client, default) = (Some("u"), Some("c"), Some(DEFAULT));
        let order = [
            (user, client),
            (user, default),
            (user, None),
            (default, client),
            (default, default),
            (default, None),
            (None, client),
            (None, default),
        ];
        let all: Vec<Quota> = (1..).zip(order).map(|(rate, names)| quota(names, Some(rate), None)).collect();
        let mut quotas = Quotas::default().changed(&all).expect("good");
        for (rate, names) in (1..).zip(order) {
            let found = quotas.find(Direction::Produce, "u", "c").expect("one is left");
            assert_eq!(found.1.get(), rate, "{names:?}");
            assert_eq!(quotas.find(Direction::Fetch, "u", "c"), None);
            quotas = quotas.changed(&[quota(names, Some(0), None)]).expect("good");
        }
        assert_eq!(quotas, Quotas::default());
    }

    #[test]
    fn a_change_keeps_the_limit_that_it_leaves_out() {
        let names = (Some("u"), None);
        let changes = [quota(names, Some(5), Some(6)), quota(names, None, Some(7))];
        let quotas = Quotas::default().changed(&changes).expect("good");
        assert_eq!(quotas.all(), [quota(names, Some(5), Some(7))]);
        assert_eq!(quotas.find(Direction::Fetch, "another", ""), None);
        assert_eq!(Quotas::from_wire(&quotas.to_wire()), Ok(quotas));
    }

    #[test]
    fn names_and_numbers_have_limits() {
        let of = |name: &str| quota((None, Some(name)), Some(1), None);
        let many = |count: usize| (0..count).map(|n| of(&format!("{n:05}"))).collect::<Vec<_>>();
        let full = Quotas::from_wire(&QuotaList { quotas: many(QUOTAS_MAX) }).expect("they fit");
        for (changes, expected) in [
            (vec![quota((None, None), Some(1), None)], QuotaError::NoName),
            (vec![of("a\nb")], QuotaError::BadName),
            (vec![of(&"x".repeat(256))], QuotaError::BadName),
            (many(CHANGES_MAX + 1), QuotaError::TooManyChanges),
            (vec![of("one more")], QuotaError::TooMany),
        ] {
            assert_eq!(full.changed(&changes), Err(expected));
        }
        full.changed(&many(CHANGES_MAX)).expect("these exist");
    }
}
