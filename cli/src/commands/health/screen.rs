//! Findings as text: three lines for each incident, and with `-o wide` its members and consequences.

use plimsoll_advice::health::{Finding, Incident, Severity, Verdict, incidents, verdict};

use crate::output::{Colour, paint};
use crate::{width, words};

/// The reader's choice of details, the width of the terminal, and the time.
#[derive(Clone, Copy)]
pub(crate) struct View {
    pub(crate) wide: bool,
    pub(crate) columns: Option<usize>,
    pub(crate) now_ms: u64,
}

impl View {
    pub(crate) fn new(wide: bool, now_ms: u64) -> Self {
        Self { wide, columns: width::columns().filter(|_| !wide), now_ms }
    }
}

/// The whole screen of `cluster health`. Its first word is the verdict.
pub(crate) fn health(findings: &[Finding], view: View) -> String {
    let ok = paint(Colour::Green, "OK");
    match verdict(findings) {
        Verdict::Ok if findings.is_empty() => format!("{ok}  nothing is wrong\n"),
        Verdict::Ok => format!("{ok}  there are only notes or muted findings\n\n{}", list(findings, view)),
        Verdict::Degraded | Verdict::Critical => list(findings, view),
    }
}

/// The incidents, the worst first. Empty without findings.
pub(crate) fn list(findings: &[Finding], view: View) -> String {
    let texts: Vec<String> = incidents(findings).iter().map(|it| incident(it, view)).collect();
    texts.join("\n")
}

fn incident(incident: &Incident<'_>, view: View) -> String {
    let View { wide, columns, now_ms } = view;
    let label = match incident.severity() {
        _ if incident.is_muted() => "MUTED".to_owned(),
        Severity::Note => "NOTE".to_owned(),
        Severity::Degraded => paint(Colour::Yellow, "DEGRADED"),
        Severity::Critical => paint(Colour::Red, "CRITICAL"),
    };
    let finding = incident.cause;
    let others = match finding.members.len() {
        0 | 1 => String::new(),
        all => format!(" (1 of {all}; -o wide shows all)"),
    };
    let cause = if wide { members(finding, "  ") } else { format!("  {}{others}\n", finding.cause) };
    let text = format!("{label}  {}\n{cause}", heading(finding, now_ms));
    // The way out stays one line, so that its command can be copied.
    let mut text = width::fitted(&text, columns, 4) + &format!("  {}\n", finding.way_out);
    for consequence in incident.consequences.iter().filter(|_| wide) {
        text += &format!("  It causes: {}\n{}", heading(consequence, now_ms), members(consequence, "    "));
    }
    text
}

fn heading(finding: &Finding, now_ms: u64) -> String {
    let since = finding.since_ms.map(|since| format!(", for {}", words::span(now_ms.saturating_sub(since))));
    let muted = finding.muted_until_ms.map(|until| words::span(until.saturating_sub(now_ms)));
    let muted = muted.map(|left| format!(", muted for {left} more")).unwrap_or_default();
    format!("{} {}  ({}{}{muted})", finding.title, finding.effect, finding.code, since.unwrap_or_default())
}

fn members(finding: &Finding, indent: &str) -> String {
    let line = |name: &str, detail: &str| match detail.contains(name) {
        true => format!("{indent}{detail}\n"),
        false => format!("{indent}{name}: {detail}\n"),
    };
    finding.members.iter().map(|member| line(&member.name, &member.detail)).collect()
}
