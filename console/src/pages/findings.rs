//! The findings of `cluster health`, in its words.

use maud::{Markup, html};
use plimsoll_advice::health::{Finding, Incident, Severity, Subject, findings_about, incidents};
use plimsoll_advice::words::span;

use crate::parts::{Tone, tag};
use crate::text::{block, line, prose};
use crate::visit::Visit;

const MEMBERS_MAX: usize = 10;

pub(super) fn list(findings: &[Finding], now_ms: u64) -> Markup {
    html! { @for incident in incidents(findings) { (one(&incident, now_ms)) } }
}

/// The beginning of the page of a disk, topic or group. Empty for a user who may not describe the cluster.
pub(super) fn about(visit: &Visit, places: &[Subject]) -> Markup {
    let own = visit.figures().map(|figures| findings_about(&figures.findings, places)).unwrap_or_default();
    html! { @if !own.is_empty() { section id="findings" aria-label="What is wrong" { (list(&own, visit.now_ms())) } } }
}

fn severity_tag(severity: Severity) -> Markup {
    let tone = match severity {
        Severity::Note => Tone::Plain,
        Severity::Degraded => Tone::Warn,
        Severity::Critical => Tone::Bad,
    };
    tag(tone, severity.name())
}

fn one(incident: &Incident<'_>, now_ms: u64) -> Markup {
    let finding = incident.cause;
    let others = finding.members.get(1..).unwrap_or_default();
    html! {
        article.card.finding id=(finding.code) {
            p.dim {
                (severity_tag(incident.severity())) " " (finding.code)
                @if let Some(since) = finding.since_ms { ", for " (span(now_ms.saturating_sub(since))) }
            }
            p { strong { (line(&finding.title)) } " " (line(&finding.effect)) }
            p.cause { (prose(&finding.cause)) }
            // A way out ends with a full stop, or with a colon and a command.
            @match finding.way_out.rsplit_once(": ").filter(|_| !finding.way_out.ends_with('.')) {
                Some((step, command)) => { p { (prose(step)) ":" } pre.command { (block(command)) } },
                None => p { (prose(&finding.way_out)) },
            }
            @if !others.is_empty() || !incident.consequences.is_empty() {
                details {
                    summary.dim { "Details" }
                    ul {
                        @for member in others.iter().take(MEMBERS_MAX) { li { (line(&member.name)) ": " (prose(&member.detail)) } }
                        @if others.len() > MEMBERS_MAX { li { "and " (others.len() - MEMBERS_MAX) " more" } }
                        @for consequence in &incident.consequences {
                            li id=(consequence.code) { (severity_tag(consequence.severity)) " " (prose(&consequence.summary)) }
                        }
                    }
                }
            }
        }
    }
}
