//! Changes of the settings for certificates and tokens.

use futures::future::try_join_all;
use plimsoll_host::Host;
use plimsoll_host::gate::check_logins;
use plimsoll_host::oidc::try_keys;
use plimsoll_proto::access::login_changes;
use plimsoll_proto::v1::{ErrorDetail, LoginSettings, LoginsChange, Reason, TokenIssuer};

use crate::session::answer;

/// Returns the settings after a change.
pub(crate) fn changed(now: &LoginSettings, change: &LoginsChange) -> Result<LoginSettings, ErrorDetail> {
    let wanted = change.wanted.clone().ok_or_else(|| answer::invalid("the request has no settings"))?;
    check_logins(now, &wanted).map_err(answer::invalid)?;
    if change.expected.as_ref() != Some(now) && wanted != *now {
        // An older program drops the fields that it does not know, so it never expects the present settings.
        let why = "somebody has just changed the settings for logins, or this program is too old for them; try again";
        return Err(ErrorDetail::not_written(Reason::ExpectationFailed, why));
    }
    Ok(wanted)
}

/// Fetches the keys of each issuer that gets them in a new way, if the request asks for that. Other changes must work while
/// the provider is down.
pub(crate) async fn try_new_keys(host: &Host, change: &LoginsChange) -> Result<(), ErrorDetail> {
    let (Some(before), Some(after), true) = (&change.expected, &change.wanted, change.tries_keys) else {
        return Ok(());
    };
    check_logins(before, after).map_err(answer::invalid)?;
    let is_new = |issuer: &&TokenIssuer| !before.issuers.iter().any(|known| has_same_source(known, issuer));
    let tries = after.issuers.iter().filter(is_new).map(|issuer| async move {
        try_keys(host, issuer).await.map_err(|why| {
            answer::invalid(format!(
                "the controller can't get the keys of this issuer: {why}; correct its settings, or add --force"
            ))
        })
    });
    try_join_all(tries).await.map(drop)
}

fn has_same_source(one: &TokenIssuer, other: &TokenIssuer) -> bool {
    one.url == other.url
        && one.keys_url == other.keys_url
        && one.keys == other.keys
        && one.ca == other.ca
        && one.proxy == other.proxy
}

/// The values before and after a change, for the log and its event.
pub(crate) fn described(change: &LoginsChange) -> String {
    let before = change.expected.clone().unwrap_or_default();
    let after = change.wanted.clone().unwrap_or_default();
    let changes = login_changes(&before, &after);
    let parts = changes.chunk_by(|one, next| one.issuer == next.issuer).map(|of_one| {
        let settings: Vec<String> = of_one.iter().map(ToString::to_string).collect();
        match of_one[0].issuer.as_str() {
            "" => settings.join(", "),
            issuer => format!("issuer {issuer}: {}", settings.join(", ")),
        }
    });
    format!("set the logins: {}", parts.collect::<Vec<_>>().join("; "))
}
