//! The findings of `cluster health`, with their remedies.

use maud::{Markup, html};
use plimsoll_advice::health::{Code, Finding, Incident, Severity, incidents};
use plimsoll_advice::volume::Volume;
use plimsoll_advice::words::span;

use super::disk;
use crate::parts::{Tone, tag};
use crate::text::{block, line, prose};

const MEMBERS_MAX: usize = 10;

/// The first finding is open, unless it is only a note.
pub(super) fn list<'a>(
    findings: impl Iterator<Item = &'a Finding>,
    volumes: &[Volume],
    now_ms: u64,
) -> Markup {
    html! { @for (at, incident) in incidents(findings).iter().enumerate() { (one(incident, volumes, at == 0, now_ms)) } }
}

/// Calls a volume at the beginning of a text as the pages do. The path stays if its node has several.
pub(super) fn short(text: &str, volumes: &[Volume]) -> String {
    let is_alone = |volume: &Volume| volumes.iter().filter(|other| other.spu == volume.spu).count() == 1;
    let renamed = volumes.iter().find_map(|volume| {
        let rest = text.strip_prefix(&disk::name(volume)).filter(|_| is_alone(volume))?;
        Some(format!("Disk of node {}{rest}", volume.spu))
    });
    line(renamed.as_deref().unwrap_or(text))
}

fn severity_tag(severity: Severity) -> Markup {
    let tone = match severity {
        Severity::Note => Tone::Plain,
        Severity::Degraded => Tone::Warn,
        Severity::Critical => Tone::Bad,
    };
    tag(tone, severity.name())
}

fn one(incident: &Incident<'_>, volumes: &[Volume], is_first: bool, now_ms: u64) -> Markup {
    let finding = incident.cause;
    html! {
        details.card.finding id=(finding.code) open[is_first && incident.severity() != Severity::Note] {
            summary {
                (severity_tag(incident.severity())) " " strong { (finding.code) }
                @if let Some(since) = finding.since_ms { span.dim { " for " (span(now_ms.saturating_sub(since))) } }
                span.summary { (short(&finding.summary, volumes)) }
            }
            // The summary has already named a single member.
            @if finding.members.len() > 1 {
                ul {
                    @for member in finding.members.iter().take(MEMBERS_MAX) {
                        li { (short(&member.name, volumes)) ": " (line(&member.detail)) }
                    }
                    @if finding.members.len() > MEMBERS_MAX {
                        li { "and " (finding.members.len() - MEMBERS_MAX) " more" }
                    }
                }
            }
            @if !incident.consequences.is_empty() {
                p { strong { "It causes:" } }
                ul {
                    @for consequence in &incident.consequences {
                        li id=(consequence.code) {
                            (severity_tag(consequence.severity)) " " (consequence.code) ": " (short(&consequence.summary, volumes))
                        }
                    }
                }
            }
            @if let Some(page) = Code::named(finding.code).map(Code::page) {
                p.dim { (prose(page.effect)) }
                p { strong { "What to do: " } (prose(page.remedy)) }
            }
            pre.command { (block(&finding.next)) }
        }
    }
}
