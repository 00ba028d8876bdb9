//! All certificates of a cluster are replaced while it works, that of the authority, too.
//!
//! ```text
//!                     trusted authorities    certificates signed by
//!   before            old                    old
//!   1.                old, new               old
//!   2.                old, new               new
//!   3.                new                    new
//! ```
//! After each step, the servers and clients with the former files still understand those with the next ones.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use plimsoll_host::TlsFiles;
use plimsoll_host::tls::CertificateFacts;

use super::Scenario;
use super::bars::NOTHING_FILLS;
use super::run::Run;
use super::upgrade::{restart_controller, restart_spu};
use crate::cluster::{CONTROLLERS, Topology};
use crate::rig::last_run;

/// Time until every server uses new files. They look for them every few seconds.
const USED_WITHIN: Duration = Duration::from_secs(30);
/// The clients of a run look for new files as often as the servers. They log nothing.
const CLIENTS_LOOK_S: f64 = 6.0;
const SHOWN_WITHIN: Duration = Duration::from_secs(5);

pub(super) fn scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new(
            "renew-certificates",
            "all certificates and their authority are replaced under load",
            |run| Box::pin(renew(run)),
        )
        .on(|| Topology { encrypted: true, ..super::three_nodes() })
        .within(Duration::from_secs(300))
        .without(NOTHING_FILLS),
    ]
}

async fn renew(run: &mut Run) -> anyhow::Result<()> {
    run.flowing(3, 1_000, 512).await?;
    let used = run.cluster.certificates().context("the cluster is encrypted")?.clone();
    let next = run.cluster.make_next_certificates()?;
    let (server, client) = (used.server(), used.client());
    let authority = next.server().ca;

    replace(&server.ca, &[&server.ca, &authority])?;
    run.say("everyone trusts both authorities");
    wait_used(run, 1).await?;

    for (old, new) in [(&server, next.server()), (&client, next.client())] {
        for (old, new) in [(&old.key, &new.key), (&old.cert, &new.cert)] {
            let (old, new) = old.as_ref().zip(new.as_ref()).context("both were made with their keys")?;
            replace(old, &[new])?;
        }
    }
    run.say("everyone has a certificate of the new authority");
    wait_used(run, 2).await?;

    replace(&server.ca, &[&authority])?;
    run.say("nobody trusts the old authority any more");
    wait_used(run, 3).await?;
    expect_signed_by_own_authority(run, client).await?;

    // Existing connections stay open. Only a restart replaces all of them.
    for spu in run.cluster.spu_ids() {
        restart_spu(run, spu, false).await?;
    }
    for id in 1..=CONTROLLERS {
        restart_controller(run, id, false).await?;
    }
    run.expect_flow("with new certificates").await;
    Ok(())
}

/// Replaces a file with the joined texts of other files. No reader ever sees half of it.
fn replace(file: &Path, by: &[&PathBuf]) -> anyhow::Result<()> {
    let text: io::Result<String> = by.iter().map(std::fs::read_to_string).collect();
    let new = file.with_extension("new");
    last_run::write(&new, &text.context("read new certificates")?)?;
    rustix::fs::rename(&new, file).with_context(|| format!("replace {}", file.display()))
}

/// Waits until every server has loaded new files `times` times. Meanwhile new clients connect again and again.
async fn wait_used(run: &mut Run, times: usize) -> anyhow::Result<()> {
    let mut logs = run.cluster.spu_logs();
    logs.extend((1..=CONTROLLERS).map(|id| run.cluster.controller(id).log().to_owned()));
    let has_said = |log: &PathBuf| {
        let text = std::fs::read_to_string(log).unwrap_or_default();
        text.matches("new certificates are in use").count() >= times
    };
    let until = run.now() + USED_WITHIN;
    loop {
        let another = run.another_client().await.context("a new client, while certificates change")?;
        another.admin().list_topics().await.context("a call, while certificates change")?;
        if logs.iter().all(has_said) {
            break;
        }
        ensure!(run.now() < until, "some servers still use their former certificates");
        run.pause(0.2).await;
    }
    run.pause(CLIENTS_LOOK_S).await;
    Ok(())
}

/// Fails the run unless every server shows a certificate of the only authority in these files.
async fn expect_signed_by_own_authority(run: &mut Run, files: TlsFiles) -> anyhow::Result<()> {
    let authorities = CertificateFacts::of_pem(&std::fs::read(&files.ca)?);
    let [authority] = authorities.as_slice() else {
        anyhow::bail!("there are {} authorities", authorities.len());
    };
    let network = run.host.clone().with_tls(files)?.network;
    let controllers = run.cluster.controller_addresses().iter();
    let mut servers: Vec<String> = controllers
        .map(|at| at.split_once('@').map_or(at.as_str(), |(_, address)| address).to_owned())
        .collect();
    servers.extend(run.client.metadata().spus.values().map(|spu| spu.address.clone()));
    for address in servers {
        let shown = network.certificate(&address, SHOWN_WITHIN).await.map(|facts| facts.issuer);
        let is_new = shown.as_ref().is_ok_and(|issuer| issuer == authority.owner.name());
        run.expect(is_new, || format!("{address} shows a certificate of {shown:?}"));
    }
    Ok(())
}
