//! The findings of `cluster health`, with their remedies.

use maud::{Markup, html};
use plimsoll_advice::health::{Code, Finding, Severity};
use plimsoll_advice::words::span;

use crate::parts::{Tone, tag};
use crate::text::{block, line, prose};

const MEMBERS_MAX: usize = 10;

/// The first finding is open, unless it is only a note.
pub(super) fn list<'a>(findings: impl Iterator<Item = &'a Finding>, now_ms: u64) -> Markup {
    html! { @for (at, finding) in findings.enumerate() { (one(finding, at == 0, now_ms)) } }
}

fn one(finding: &Finding, is_first: bool, now_ms: u64) -> Markup {
    let (tone, severity) = match finding.severity {
        Severity::Note => (Tone::Plain, "note"),
        Severity::Degraded => (Tone::Warn, "degraded"),
        Severity::Critical => (Tone::Bad, "critical"),
    };
    html! {
        details.card.finding id=(finding.code) open[is_first && tone != Tone::Plain] {
            summary {
                (tag(tone, severity)) " " strong { (finding.code) }
                @if let Some(since) = finding.since_ms { span.dim { " for " (span(now_ms.saturating_sub(since))) } }
                span.summary { (line(&finding.summary)) }
            }
            // The summary has already named a single member.
            @if finding.members.len() > 1 {
                ul {
                    @for member in finding.members.iter().take(MEMBERS_MAX) {
                        li { (line(&member.name)) ": " (line(&member.detail)) }
                    }
                    @if finding.members.len() > MEMBERS_MAX {
                        li { "and " (finding.members.len() - MEMBERS_MAX) " more" }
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
