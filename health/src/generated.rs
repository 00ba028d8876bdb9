//! Checks that the runbooks and the rules for Prometheus say what the table of codes says.
//!
//! Prometheus identifies an alert by its name and labels. If one of them changes, an upgrade sends that alert again.

use std::path::Path;

use crate::alerting::{Alert, Alerting, Per, Source, Urgency};
use crate::{CODES, Code, runbook};

/// Checks the part of a file between two lines. With `PLIMSOLL_WRITE_DOCS=1` it corrects the file instead.
fn assert_part(file: &str, begin: &str, end: &str, part: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file);
    let found = std::fs::read_to_string(&path).expect(file);
    let from = found.find(begin).expect(begin) + begin.len();
    let mut exact = found.clone();
    exact.replace_range(from..found.find(end).expect(end), part);
    if std::env::var_os("PLIMSOLL_WRITE_DOCS").is_some() {
        #[expect(clippy::disallowed_methods, reason = "a file of the repository, on request")]
        std::fs::write(&path, &exact).expect("the file can be written");
        return;
    }
    assert!(exact == found, "{file} is out of date; run this test with PLIMSOLL_WRITE_DOCS=1");
}

fn rule_name(code: Code) -> String {
    let name = match code {
        Code::DiskHeld => "Flapping".to_owned(),
        Code::Watchdog => "NotificationsWait".to_owned(),
        Code::PartitionNoLeader | Code::PartitionBelowMinInSync | Code::PartitionUnderReplicated => {
            format!("{code:?}").replace("Partition", "")
        }
        _ => format!("{code:?}"),
    };
    format!("Plimsoll{name}")
}

fn delay(alerting: Alerting) -> String {
    match alerting.delay.as_secs() {
        seconds @ ..60 => format!("{seconds}s"),
        seconds => format!("{}m", seconds / 60),
    }
}

fn urgency(alerting: Alerting) -> &'static str {
    match alerting.urgency {
        Urgency::Page => "page",
        Urgency::Ticket => "ticket",
    }
}

/// The labels that tell the alerts of one rule apart, and the words for their subject.
fn subject(alerting: Alerting) -> (String, &'static str) {
    let (labels, words) = match alerting.per {
        Per::Cluster | Per::Topic => ("", ""),
        Per::Controller => (", controller", "controller {{ $labels.controller }}: "),
        Per::Server => (", instance", "{{ $labels.instance }}: "),
        Per::Node => (", spu", "spu {{ $labels.spu }}: "),
        Per::Volume => (", spu, volume", "spu {{ $labels.spu }} {{ $labels.volume }}: "),
        Per::Group => (", group", "group {{ $labels.group }}: "),
        Per::Receiver => (", receiver", "{{ $labels.receiver }}: "),
    };
    if alerting.is_committed() {
        (format!("cluster, subject{labels}"), "{{ $labels.subject }}: ")
    } else {
        (format!("cluster{labels}"), words)
    }
}

fn fixed_labels(code: Code, alerting: Alerting) -> String {
    let kind = match code {
        _ if code.name().starts_with("PARTITION_") => "consequence",
        _ if alerting.is_committed() || alerting.urgency == Urgency::Page => "fault",
        _ => "warning",
    };
    let from = match (alerting.source, alerting.per) {
        (Source::Entry | Source::State, _) => "controllers",
        (Source::Leader, _) => "leader",
        (Source::Subject, Per::Server) => "server",
        (Source::Subject, _) => "node",
        (Source::AllNodes, _) => "all",
    };
    // This rule is older than its code.
    let named =
        if code == Code::CertificateExpires { String::new() } else { format!(" code: {},", code.name()) };
    format!("severity: {}, kind: {kind},{named} from: {from}", urgency(alerting))
}

/// The next command, if the labels have all its names. Otherwise the one that prints it.
fn next(code: Code, per: Per) -> String {
    let next = code.page().next;
    let filled = match per {
        Per::Node | Per::Volume => next.replace(" SPU", " {{ $labels.spu }}"),
        Per::Group => next.replace(" GROUP", r#" -- '{{ $labels.group | reReplaceAll "'" "'\\''" }}'"#),
        _ => next.to_owned(),
    };
    let has_blanks = filled.split(' ').any(|word| word.chars().all(|letter| letter.is_ascii_uppercase()));
    if has_blanks { "plimsoll cluster health".to_owned() } else { filled }
}

fn rule(code: Code, alerting: Alerting) -> String {
    let page = code.page();
    let name = rule_name(code);
    let (by, subject) = subject(alerting);
    let metric = if alerting.per == Per::Server { "plimsoll:finding_of_server" } else { "plimsoll:finding" };
    let found = format!("{metric}{{code=\"{}\"}}", page.code);
    let keep = if alerting.urgency == Urgency::Page { "5m" } else { "10m" };
    let condition = page.cause.split(". ").next().unwrap_or_default().trim_end_matches('.');
    format!(
        r#"
      - alert: {name}
        expr: |
          max by ({by}) ({found}) == 1
          or max by ({by}) ({found} and on ({by}) ALERTS{{alertname="{name}", alertstate="firing"}})
          or max by ({by}) (plimsoll:unconfirmed{{alertname="{name}"}})
        keep_firing_for: {keep}
        labels: {{ {} }}
        annotations:
          summary: "{subject}{condition}"
          remedy: "{}"
          next: |-
            {}
          runbook: "{}"
"#,
        fixed_labels(code, alerting),
        page.remedy,
        next(code, alerting.per),
        runbook(page.code),
    )
}

fn section(code: Code) -> String {
    let page = code.page();
    let alert = match code.alert() {
        Alert::None if code == Code::ControllerNoQuorum => {
            "page `PlimsollNoQuorum`; the controllers' watchdog stops".to_owned()
        }
        Alert::None => "no alert".to_owned(),
        Alert::As(other) => {
            format!("raises the alert of [{}](#{})", other.name(), other.name().to_lowercase())
        }
        Alert::Own(own) => {
            format!("{} after {}, in Prometheus `{}`", urgency(own), delay(own), rule_name(code))
        }
    };
    // The top of the page names this command once for all findings.
    let next = match page.next {
        "plimsoll cluster health" => String::new(),
        command => format!("- **Next command:** `{command}`.\n"),
    };
    format!(
        "\n### {}\n\n{}\n\n- **Users notice:** {}\n- **Do:** {}\n{next}- **Severity:** {}; {alert}.\n",
        page.code,
        page.cause,
        page.effect,
        page.remedy,
        page.severity.name(),
    )
}

#[test]
fn the_rules_for_prometheus_are_generated_from_the_table() {
    let rules: String = CODES.iter().filter_map(|code| Some(rule(*code, code.alerting()?))).collect();
    for file in ["deploy/prometheus/rules.yaml", "deploy/helm/plimsoll/files/rules.yaml"] {
        assert_part(
            file,
            "      # Begin of the rules for findings.\n",
            "      # End of the rules for findings.\n",
            &(rules.clone() + "\n"),
        );
    }
}

#[test]
fn the_runbooks_are_generated_from_the_table() {
    let sections: String = CODES.iter().copied().map(section).collect();
    assert_part(
        "docs/runbooks.md",
        "<!-- runbooks of codes -->\n",
        "<!-- end of codes -->",
        &(sections + "\n"),
    );
}

#[test]
fn each_rule_outlasts_a_break_and_links_to_a_runbook() {
    let read =
        |file: &str| std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(file)).expect(file);
    let runbooks = read("../docs/runbooks.md").to_lowercase();
    let rules = read("../deploy/prometheus/rules.yaml");
    for rule in rules.split("      - alert: ").skip(1) {
        for key in ["\n        keep_firing_for: ", "\n          remedy: "] {
            assert!(rule.contains(key), "{key} is missing in {rule}");
        }
        let anchor =
            rule.split("runbook: \"docs/runbooks.md#").nth(1).and_then(|rest| rest.split('"').next());
        assert!(anchor.is_some_and(|anchor| runbooks.contains(&format!("\n### {anchor}\n"))), "{rule}");
    }
    assert!(rules.contains(Code::ControllerNoQuorum.page().remedy));
}
