//! Checks when certificates expire: the one of this user, and those of the servers.

use std::time::Duration;

use futures::future::join_all;
use plimsoll_client::{MetadataImage, SpuState};
use plimsoll_host::tls::CertificateFacts;
use plimsoll_host::{HandshakeError, Host, Network, Tls};

use super::Check;
use crate::connect::ConnectArgs;
use crate::words;

/// Time limit for connecting to the controllers, and for reading the certificate of a server.
const LOOK_MAX: Duration = Duration::from_secs(3);
/// Remaining time below which a certificate should be renewed: 30 days.
const SOON_MS: u64 = 30 * 86_400_000;

/// Nothing is checked if the connections of this user are not encrypted.
pub(super) async fn checks(connect: &ConnectArgs, host: &Host) -> Vec<Check> {
    let Some(files) = connect.target().ok().and_then(|target| target.certificates.value) else {
        return Vec::new();
    };
    let tls = match Tls::load(files) {
        Ok(tls) => tls,
        Err(error) => {
            return vec![Check::fail("certificate of this user", error.to_string(), "correct the profile")];
        }
    };
    let now = host.clock.wall_ms();
    let own = tls.certificate().map(|own| judged_chain("certificate of this user".to_owned(), &own, now));
    // Other checks tell why the cluster can't be reached.
    let servers = match connect.connect_within(host, LOOK_MAX).await {
        Ok(client) => servers(&client.metadata()),
        Err(_) => Vec::new(),
    };
    let network = host.network.clone().with_tls(tls);
    let looks = servers.into_iter().map(|(name, address)| look(&network, name, address, now));
    own.into_iter().chain(join_all(looks).await).collect()
}

/// Names and addresses of the servers that should run.
fn servers(image: &MetadataImage) -> Vec<(String, String)> {
    let controllers = image.controllers.iter();
    let controllers =
        controllers.map(|(id, address)| (format!("certificate of controller {id}"), address.clone()));
    let online = image.spus.iter().filter(|(_, spu)| spu.state() == SpuState::Online);
    let spus = online.map(|(id, spu)| (format!("certificate of spu {id}"), spu.address.clone()));
    controllers.chain(spus).collect()
}

async fn look(network: &Network, name: String, address: String, now: u64) -> Check {
    match network.certificate(&address, LOOK_MAX).await {
        Ok(facts) => judged_chain(name, &facts, now),
        Err(error) => {
            let why = HandshakeError::within(&error).map_or_else(|| error.to_string(), ToString::to_string);
            Check::fail(name, why, "make a new one with `plimsoll certs server`, for all names of the server")
        }
    }
}

/// Judges the certificate or the authority above it, whichever expires first.
fn judged_chain(name: String, facts: &CertificateFacts, now: u64) -> Check {
    let check = judged(name, facts.valid_until_ms(), now);
    let Some(authority) = &facts.earlier_authority else { return check };
    let remedy = "renew the certificate of that authority in all files that have it; no restart is needed";
    Check {
        found: format!("its authority '{}' {}", authority.owner.name().escape_debug(), check.found),
        remedy: check.remedy.map(|_| remedy.to_owned()),
        check: check.check,
        result: check.result,
    }
}

fn judged(name: String, expires_ms: u64, now: u64) -> Check {
    let left = expires_ms.saturating_sub(now);
    let found = format!("expires in {}", words::span(left));
    if left < SOON_MS {
        let remedy =
            "renew it, for example with `plimsoll certs` and --force; servers take it without a restart";
        Check::warn(name, found, remedy)
    } else {
        Check::pass(name, found)
    }
}

#[cfg(test)]
mod tests {
    use super::super::Result;
    use super::*;

    #[test]
    fn a_month_before_its_end_a_certificate_should_be_renewed() {
        for (left, result) in [(0, Result::Warn), (SOON_MS - 1, Result::Warn), (SOON_MS, Result::Pass)] {
            assert_eq!(judged("a".to_owned(), 1000 + left, 1000).result, result, "{left}");
        }
    }
}
