//! The columns of the table of codes.

use serde::Serialize;

use crate::alerting::{Alert, Alerting};
use crate::codes::Code;

/// Severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// For information. Does not make the state of the cluster worse.
    Note,
    /// The cluster serves all requests, but with less protection or more delay than configured.
    Degraded,
    /// The cluster does not serve some requests, or one more fault can lose acknowledged records.
    Critical,
}

impl Severity {
    pub fn name(self) -> &'static str {
        match self {
            Self::Note => "note",
            Self::Degraded => "degraded",
            Self::Critical => "critical",
        }
    }
}

/// Explanation of a code.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Page {
    pub code: &'static str,
    pub severity: Severity,
    /// The problem and its cause.
    pub cause: &'static str,
    /// Consequences for the users of the cluster.
    pub effect: &'static str,
    /// Steps that solve the problem.
    pub remedy: &'static str,
    /// The next command to type.
    pub next: &'static str,
}

/// The sentences of a finding that the table of codes has.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wording {
    pub(crate) title: &'static str,
    pub(crate) effect: &'static str,
    pub(crate) way_out: &'static str,
}

impl Code {
    /// Returns the code with this name, in upper or lower case.
    pub fn named(name: &str) -> Option<Self> {
        Self::exactly(name).or_else(|| Self::exactly(&name.to_ascii_uppercase()))
    }

    /// The alert that has the name of this code, if there is one.
    pub fn alerting(self) -> Option<Alerting> {
        match self.alert() {
            Alert::Own(alerting) => Some(alerting),
            Alert::None | Alert::As(_) => None,
        }
    }
}

/// Address of the runbook for the alert with this name, within the package and the repository.
pub fn runbook(name: &str) -> String {
    format!("docs/runbooks.md#{}", name.to_lowercase())
}

macro_rules! codes {
    ($( $variant:ident $name:literal $severity:ident says $title:literal $short_effect:literal
        cause $cause:literal effect $effect:literal remedy $remedy:literal next $way_out:literal $next:literal
        $(follows [$($follows:ident),*])? alert $alert:expr; )*) => {
        /// A kind of problem.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Code { $($variant),* }

        /// All codes, in the order in which the commands print them.
        pub const CODES: &[Code] = &[$(Code::$variant),*];

        impl Code {
            /// Name of the code, as printed and as used to mute it.
            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $name),* }
            }

            pub(crate) fn exactly(name: &str) -> Option<Self> {
                match name {
                    $($name => Some(Self::$variant),)*
                    _ => None,
                }
            }

            /// Explanation of the code for people.
            pub fn page(self) -> Page {
                match self {
                    $(Self::$variant => Page {
                        code: $name, severity: Severity::$severity, cause: $cause, effect: $effect,
                        remedy: $remedy, next: $next,
                    }),*
                }
            }

            pub(crate) fn wording(self) -> Wording {
                match self {
                    $(Self::$variant => Wording { title: $title, effect: $short_effect, way_out: $way_out }),*
                }
            }

            /// The codes that explain this one if they concern the same places, the deepest cause first.
            pub(crate) fn follows(self) -> &'static [Self] {
                match self { $(Self::$variant => &[$($(Self::$follows),*)?]),* }
            }

            pub(crate) fn alert(self) -> Alert {
                match self { $(Self::$variant => $alert),* }
            }
        }
    };
}
pub(crate) use codes;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CODES, DELAY_MIN};

    #[test]
    fn names_are_found_in_any_case_and_are_alone() {
        for code in CODES {
            assert_eq!(Code::named(&code.name().to_lowercase()), Some(*code));
            assert_eq!(CODES.iter().filter(|other| other.name() == code.name()).count(), 1);
            assert!(code.page().next.starts_with("plimsoll "), "{code:?}");
        }
        assert_eq!(Code::named("DISK"), None);
    }

    #[test]
    fn no_code_is_its_own_cause() {
        for code in CODES {
            let mut causes = code.follows().to_vec();
            while let Some(cause) = causes.pop() {
                assert_ne!(cause, *code);
                causes.extend(cause.follows());
            }
        }
    }

    #[test]
    fn every_fault_reaches_a_person() {
        for code in CODES {
            match code.alert() {
                Alert::Own(alerting) => assert!(alerting.delay >= DELAY_MIN, "{code:?}"),
                Alert::As(other) => assert!(other.alerting().is_some(), "{code:?}"),
                // The watchdog stops without a quorum.
                Alert::None if *code == Code::ControllerNoQuorum => {}
                Alert::None => assert_eq!(code.page().severity, Severity::Note, "{code:?}"),
            }
        }
    }
}
