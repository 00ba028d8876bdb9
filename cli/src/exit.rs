//! Exit codes that scripts can rely on, and error messages that name the remedy.

use plimsoll_advice::PlanError;
use plimsoll_client::{
    AdminError, ConnectError, ConsumeError, ControllerAttempt, ControllerFailure, NodeError, ProduceError,
    ProduceErrorKind, Reason,
};
use plimsoll_controller::ControllerError;
use plimsoll_controller::raft_runtime::{DataDirError, StartError};
use plimsoll_host::{BindError, TlsError};
use plimsoll_proto::reasons::meaning;

use crate::connect::CONTROLLERS_DEFAULT;
use crate::output::say;

/// Exit codes. They are part of the contract of the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Code {
    Failed = 1,
    Usage = 2,
    NoConnection = 3,
    NotFound = 4,
    DirectoryTaken = 5,
    PortInUse = 6,
    Configuration = 7,
    Degraded = 10,
    Critical = 11,
    DiskFull = 20,
    Lost = 21,
    TimedOut = 124,
}

/// The failure of a command.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) code: u8,
    /// Message for people. Empty if the command has already printed everything.
    pub(crate) message: String,
}

pub(crate) type Outcome = Result<(), Failure>;

impl Failure {
    pub(crate) fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code: code as u8, message: message.into() }
    }

    /// Uses the exit code of the reason, or `otherwise` if the reason has no specific code.
    pub(crate) fn of_reason(reason: Option<Reason>, otherwise: Code, message: String) -> Self {
        Self { code: code_of(reason).unwrap_or(otherwise as u8), message }
    }

    /// A server can't take the port that this flag sets.
    pub(crate) fn of_port(error: &BindError, flag: &str) -> Self {
        match error {
            BindError::AddressInUse { .. } => {
                Self::new(Code::PortInUse, format!("{error}; stop it or give another {flag}"))
            }
            BindError::Unusable { .. } => {
                Self::new(Code::Configuration, format!("{error}; give another {flag}"))
            }
        }
    }

    /// Creates a failure without a message, because the command has already printed everything.
    pub(crate) fn silent(code: Code) -> Self {
        Self::new(code, "")
    }

    /// True if the same command may succeed later, without a change of its flags, files or permissions.
    pub(crate) fn may_pass(&self) -> bool {
        [Code::Failed, Code::NoConnection, Code::TimedOut].iter().any(|code| *code as u8 == self.code)
    }

    /// Prints the message on standard error, if there is one.
    pub(crate) fn tell(&self) {
        if !self.message.is_empty() {
            say(format!("plimsoll: {}", self.message));
        }
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Self::new(Code::Failed, error.to_string())
    }
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        match error {
            ConnectError::Settings(why) => Self::new(Code::Usage, format!("{why} (--controller)")),
            ConnectError::NoController { ref attempts, .. } if attempts.iter().all(is_no_controller) => {
                let attempts: Vec<String> = attempts.iter().map(ToString::to_string).collect();
                let why = format!("{}\nname controllers with --controller HOST:PORT", attempts.join("\n"));
                Self::new(Code::Usage, why)
            }
            ConnectError::NoController { ref attempts, .. } if attempts.iter().all(is_not_encrypted) => {
                let remedy = "if this command lacks its own, name the certificates with PLIMSOLL_CA, PLIMSOLL_CERT and PLIMSOLL_KEY, or in a profile";
                Self::new(Code::NoConnection, format!("{error}\n{remedy}"))
            }
            ConnectError::NoController { ref attempts, .. } if attempts.iter().any(is_no_login) => {
                let reason = Some(Reason::NotLoggedIn);
                Self::of_reason(reason, Code::NoConnection, format!("{error}{}", remedy(reason)))
            }
            ConnectError::NoController { ref attempts, .. } if is_nobody_here(attempts) => {
                let addresses: Vec<&str> = attempts.iter().map(|attempt| attempt.address.as_str()).collect();
                let why = format!(
                    "no server at {}: nothing listens there\n\
                     start one with `plimsoll standalone`, or name another with --controller HOST:PORT or --profile NAME",
                    addresses.join(", ")
                );
                Self::new(Code::NoConnection, why)
            }
            ConnectError::NoController { .. } => Self::new(
                Code::NoConnection,
                format!(
                    "{error}\nstart a controller there, or name others with --controller HOST:PORT or --profile NAME"
                ),
            ),
        }
    }
}

/// True if the command has tried only the default addresses, and no process listens at them.
fn is_nobody_here(attempts: &[ControllerAttempt]) -> bool {
    let is_default = |address: &str| CONTROLLERS_DEFAULT.split(',').any(|default| default == address);
    attempts
        .iter()
        .all(|attempt| attempt.failure == ControllerFailure::NotListening && is_default(&attempt.address))
}

/// True if another program listens at the address. Waiting does not help then.
fn is_no_controller(attempt: &ControllerAttempt) -> bool {
    attempt.failure.refusal().is_some_and(|refusal| refusal.reason() == Reason::UnsupportedProtocol)
}

/// True if the certificates of client and controller do not fit. Waiting does not help then.
fn is_not_encrypted(attempt: &ControllerAttempt) -> bool {
    matches!(attempt.failure, ControllerFailure::NotEncrypted { .. })
}

/// True if the controller refused the certificate or password, or there was none.
fn is_no_login(attempt: &ControllerAttempt) -> bool {
    attempt.failure.refusal().is_some_and(|refusal| refusal.reason() == Reason::NotLoggedIn)
}

/// Returns the exit code of a reason. `None` if the reason has no specific code.
pub(crate) fn code_of(reason: Option<Reason>) -> Option<u8> {
    Some(meaning(reason?).exit_code).filter(|code| *code != Code::Failed as u8)
}

/// Returns a further line of the message that names the remedy. Empty if there is no remedy for this reason.
pub(crate) fn remedy(reason: Option<Reason>) -> String {
    let remedy = reason.map(|reason| meaning(reason).remedy).filter(|remedy| !remedy.is_empty());
    remedy.map(|remedy| format!("\n{remedy}")).unwrap_or_default()
}

impl From<AdminError> for Failure {
    fn from(error: AdminError) -> Self {
        let otherwise = match &error {
            AdminError::NoController { .. } => Code::NoConnection,
            AdminError::TimedOut { .. } => Code::TimedOut,
            AdminError::Refused(_) | AdminError::Malformed(_) => Code::Failed,
        };
        Self::of_reason(error.reason(), otherwise, format!("{error}{}", remedy(error.reason())))
    }
}

impl From<NodeError> for Failure {
    fn from(error: NodeError) -> Self {
        match &error {
            NodeError::Unknown(_) => {
                Self::new(Code::NotFound, format!("{error}\nlist the storage nodes with `plimsoll spu list`"))
            }
            NodeError::Unreachable { .. } => Self::new(
                Code::NoConnection,
                format!("{error}\ncheck its state with `plimsoll cluster status`"),
            ),
            NodeError::Refused { refusal, .. } => match refusal.reason() {
                reason @ (Reason::NotLoggedIn | Reason::PermissionDenied) => {
                    Self::of_reason(Some(reason), Code::Failed, format!("{error}{}", remedy(Some(reason))))
                }
                _ => Self::new(Code::Failed, error.to_string()),
            },
        }
    }
}

impl From<PlanError> for Failure {
    fn from(error: PlanError) -> Self {
        match error {
            PlanError::Admin(error) => error.into(),
            PlanError::Group(error) => error.into(),
            PlanError::NotFound(why) => Self::new(Code::NotFound, why),
            PlanError::Unanswered(why) => Self::new(Code::TimedOut, why),
            PlanError::Refused(why) | PlanError::Partly(why) => Self::new(Code::Failed, why),
        }
    }
}

impl From<ProduceError> for Failure {
    fn from(error: ProduceError) -> Self {
        Self::of_produce(&error, &error.to_string())
    }
}

impl Failure {
    /// The code and the remedy of the error, with these words in the place of its own.
    pub(crate) fn of_produce(error: &ProduceError, words: &str) -> Self {
        if let ProduceErrorKind::Admin(admin) = &error.kind {
            let code = Self::from(admin.clone()).code;
            return Self { code, message: format!("{words}{}", remedy(error.reason())) };
        }
        let otherwise = match &error.kind {
            ProduceErrorKind::UnknownTopic(_) | ProduceErrorKind::UnknownPartition { .. } => Code::NotFound,
            ProduceErrorKind::DeadlineExceeded { .. } => Code::TimedOut,
            _ => Code::Failed,
        };
        let remedy = match &error.kind {
            ProduceErrorKind::UnknownTopic(_) => remedy(Some(Reason::UnknownTopic)),
            ProduceErrorKind::RecordTooLarge { .. } => {
                "\nsend smaller records, or raise --batch-bytes-max with `plimsoll topic alter`".to_owned()
            }
            _ => remedy(error.reason()),
        };
        Self::of_reason(error.reason(), otherwise, format!("{words}{remedy}"))
    }
}

impl From<ConsumeError> for Failure {
    fn from(error: ConsumeError) -> Self {
        let otherwise = match &error {
            ConsumeError::UnknownTopic(_) | ConsumeError::UnknownPartition { .. } => Code::NotFound,
            ConsumeError::TimedOut { .. } => Code::TimedOut,
            _ if error.is_lost() => Code::Lost,
            _ => Code::Failed,
        };
        let remedy = match &error {
            ConsumeError::UnknownTopic(_) => remedy(Some(Reason::UnknownTopic)),
            _ => remedy(error.reason()),
        };
        Self::of_reason(error.reason(), otherwise, format!("{error}{remedy}"))
    }
}

impl From<plimsoll_host::config::ConfigError> for Failure {
    fn from(error: plimsoll_host::config::ConfigError) -> Self {
        Self::new(Code::Configuration, error.to_string())
    }
}

impl From<BindError> for Failure {
    fn from(error: BindError) -> Self {
        Self::of_port(&error, "--listen")
    }
}

impl From<ControllerError> for Failure {
    fn from(error: ControllerError) -> Self {
        let code = match &error {
            ControllerError::Settings(_) => Code::Configuration,
            ControllerError::DataDir(
                DataDirError::Locked { .. }
                | DataDirError::ForeignIdentity { .. }
                | DataDirError::NotEmpty { .. },
            ) => Code::DirectoryTaken,
            ControllerError::DataDir(DataDirError::NotBootstrapped { .. })
            | ControllerError::DataDir(DataDirError::ControllerCount { .. })
            | ControllerError::Start(
                StartError::Settings(_)
                | StartError::OtherVoters { .. }
                | StartError::Removed { .. }
                | StartError::Level(_),
            ) => Code::Configuration,
            ControllerError::DataDir(_)
            | ControllerError::Start(_)
            | ControllerError::NoRoom { .. }
            | ControllerError::Listener(_) => Code::Failed,
        };
        Self::new(code, error.to_string())
    }
}

impl From<TlsError> for Failure {
    fn from(error: TlsError) -> Self {
        Self::new(Code::Configuration, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_client::{ErrorDetail, Refusal};

    use super::*;

    #[test]
    fn lost_records_are_told_from_trimmed_ones() {
        for (lost, code) in [(true, 21), (false, 1)] {
            let mut detail = ErrorDetail::not_written(Reason::OffsetTrimmed, "why");
            detail.lost = lost;
            let error = ConsumeError::Refused { partition: 0, refusal: Refusal::new(detail) };
            assert_eq!(Failure::from(error).code, code);
        }
    }

    #[test]
    fn without_a_server_on_this_machine_the_advice_is_to_start_one() {
        let told = |addresses: &[&str]| {
            let attempt = |address: &&str| ControllerAttempt {
                address: (*address).to_owned(),
                failure: ControllerFailure::NotListening,
            };
            let attempts = addresses.iter().map(attempt).collect();
            Failure::from(ConnectError::NoController { waited: std::time::Duration::ZERO, attempts }).message
        };
        let here = told(&CONTROLLERS_DEFAULT.split(',').collect::<Vec<_>>());
        assert!(here.contains("`plimsoll standalone`") && here.lines().count() == 2, "{here}");
        assert!(!told(&["10.0.0.1:7001"]).contains("standalone"));
    }

    #[test]
    fn a_refusal_has_the_code_of_its_reason() {
        for (reason, code) in [
            (Reason::DiskFull, 20),
            (Reason::ControllerDisk, 20),
            (Reason::UnknownTopic, 4),
            (Reason::NoQuorum, 3),
            (Reason::TopicExists, 1),
            (Reason::InvalidTopic, 1),
        ] {
            let refusal = Refusal::new(ErrorDetail::not_written(reason, "why"));
            assert_eq!(Failure::from(AdminError::Refused(refusal)).code, code, "{reason:?}");
        }
    }
}
