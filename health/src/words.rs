//! Names of states, the same in tables and in JSON.

use plimsoll_host::config::{ByteSize, Span};
pub use plimsoll_proto::numbers::counted;
use plimsoll_proto::numbers::millis;
use plimsoll_proto::settings::table::ON_PRESSURE;
use plimsoll_proto::v1::{
    CleaningWait, DiskCause, DiskLevel, LetterObstacle, MoveCause, OnPressure, Shortfall, SpuDuty, SpuState,
    VolumeState, WaitingLetters,
};

pub fn level(level: DiskLevel) -> &'static str {
    match level {
        DiskLevel::Unspecified => "unknown",
        DiskLevel::Normal => "normal",
        DiskLevel::Reclaim => "reclaim",
        DiskLevel::Throttle => "throttle",
        DiskLevel::ReadOnly => "read-only",
        DiskLevel::Failed => "failed",
    }
}

pub fn cause(cause: DiskCause) -> Option<&'static str> {
    match cause {
        DiskCause::Unspecified => None,
        DiskCause::Bytes => Some("bytes"),
        DiskCause::Inodes => Some("inodes"),
        DiskCause::Quota => Some("quota"),
        DiskCause::Limit => Some("limit"),
        DiskCause::Hold => Some("hold"),
    }
}

pub fn spu_state(state: SpuState) -> &'static str {
    match state {
        SpuState::Unspecified => "unknown",
        SpuState::Joining => "joining",
        SpuState::Online => "online",
        SpuState::Suspect => "suspect",
        SpuState::Draining => "draining",
        SpuState::Offline => "offline",
    }
}

pub fn duty(duty: SpuDuty) -> &'static str {
    match duty {
        SpuDuty::Serving => "serving",
        SpuDuty::Cordoned => "cordoned",
        SpuDuty::Draining => "draining",
        SpuDuty::Offline => "offline",
    }
}

pub fn volume_state(state: VolumeState) -> &'static str {
    match state {
        VolumeState::Unspecified => "unknown",
        VolumeState::Writable => "writable",
        VolumeState::WriteOffline => "write_offline",
        VolumeState::Stalled => "stalled",
        VolumeState::Failed => "failed",
    }
}

/// Such as "a, b and c", or "a, b and 5 more".
pub fn listed(names: &[&str]) -> String {
    match names {
        [] | [_] | [_, _] => names.join(" and "),
        [first, second, third] => format!("{first}, {second} and {third}"),
        [first, second, rest @ ..] => format!("{first}, {second} and {} more", rest.len()),
    }
}

/// Fills a sentence of the table of codes. `{is|are}` follows the number of names, or `number` if the sentence has no `{}`.
pub(crate) fn sentence(template: &str, names: &[&str], number: usize) -> String {
    let is_one = if template.contains("{}") { names.len() == 1 } else { number == 1 };
    let fill = |(at, part): (usize, &str)| match part.split_once('|') {
        _ if at % 2 == 0 => part.to_owned(),
        Some((one, several)) => if is_one { one } else { several }.to_owned(),
        None => listed(names),
    };
    let mut sentence: String = template.split(['{', '}']).enumerate().map(fill).collect();
    if let Some(first) = sentence.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    sentence
}

/// Formats a length of time for people, in its largest unit and the next one.
pub fn span(ms: u64) -> String {
    let s = ms / 1000;
    match s {
        0..60 => format!("{s} s"),
        60..3600 => format!("{} min {} s", s / 60, s % 60),
        3600..172_800 => format!("{} h {} min", s / 3600, s % 3600 / 60),
        _ => format!("{} d {} h", s / 86_400, s % 86_400 / 3600),
    }
}

/// The text with a capital first letter and a full stop. For clauses that begin with a plain word.
pub(crate) fn stated(clause: &str) -> String {
    let mut letters = clause.chars();
    let first = letters.next().map(|first| first.to_ascii_uppercase());
    first.into_iter().chain(letters).chain(['.']).collect()
}

/// Formats bytes with their sign, for sizes that grow and shrink.
pub fn signed_bytes(bytes: i64) -> String {
    let size = ByteSize(bytes.unsigned_abs());
    match bytes {
        0 => "0B".to_owned(),
        1.. => format!("+{size}"),
        _ => format!("-{size}"),
    }
}

pub fn hex(bytes: &[u8]) -> String {
    hex::encode(bytes)
}

/// As [`backup_age`], for the back-up of a running cluster.
pub fn backup_state(store: &plimsoll_proto::v1::ObjectStoreInfo, now_ms: u64) -> String {
    match store.fault {
        Some(_) => "its content is not known while the store fails".to_owned(),
        None => backup_age(store.backup_complete_ms(), now_ms),
    }
}

/// Tells up to which time a back-up is complete.
pub fn backup_age(complete_ms: u64, now_ms: u64) -> String {
    match complete_ms {
        0 => "it has never been complete".to_owned(),
        _ => format!(
            "it has everything that is older than {}",
            span(now_ms.saturating_sub(complete_ms).next_multiple_of(1000))
        ),
    }
}

/// Name of the value on the command line.
pub fn pressure_name(pressure: OnPressure) -> &'static str {
    ON_PRESSURE.name_of(pressure as u64).unwrap_or_default()
}

pub fn milliseconds(span: Span) -> u64 {
    millis(span.0)
}

/// Stands for the name of a topic that the metadata lacks. The user may not see it, or it was just created or deleted.
pub fn unlisted(topic_id: &[u8]) -> String {
    format!("(unlisted {})", hex(topic_id))
}

/// Tells how much cleaning would free, and what it waits for.
pub fn prospect(cleanable_bytes: u64, wait: CleaningWait) -> String {
    match cleanable_bytes {
        0 => wait.in_words().to_owned(),
        bytes => format!("about {} can be freed, and {}", ByteSize(bytes), wait.in_words()),
    }
}

/// Tells which replicas of a node fit nowhere.
pub fn shortfall(shortfall: &Shortfall) -> String {
    let replicas = counted(shortfall.replicas, "replica");
    let work = if shortfall.cause() == MoveCause::Rebuild { "rebuild" } else { "drain" };
    let room = match (ByteSize::at_least(shortfall.missing_bytes), shortfall.missing_where.as_str()) {
        (ByteSize(0), _) => "`plimsoll partition moves` tells why".to_owned(),
        (size, "") => format!("{size} of room are missing"),
        (size, places) => format!("{size} of room are missing ({places})"),
    };
    let missing = match shortfall.replicas_without_node {
        0 => room,
        without_node if without_node == shortfall.replicas => "another node is missing".to_owned(),
        without_node => format!("{room}, and another node for {without_node} of them"),
    };
    format!("the {work} finds no place for {replicas}; {missing}")
}

/// The reason why dead letters wait, and its effect on their queue.
pub fn letter_delay(waiting: &WaitingLetters) -> String {
    let why = match waiting.obstacle() {
        LetterObstacle::NoTopic => "the topic for them does not exist",
        LetterObstacle::NoConsent => "the topic for them lacks errors.deadletterqueue.group.enable=true",
        LetterObstacle::NoPermission => {
            "the user who set them up may not read the source, or not write to their topic"
        }
        LetterObstacle::NoKey => "the topic for them is compacted, and takes no record without a key",
        LetterObstacle::Refused => "the topic for them is mirrored, or its settings do not allow them",
        LetterObstacle::NoRoom => "the topic for them has no room",
        LetterObstacle::Unavailable => {
            "their partition has no leader, too few replicas in sync, or does not answer"
        }
        LetterObstacle::Unreadable => "a record can't be read for its copy",
        LetterObstacle::Unspecified => "the log of the leader tells why",
    };
    match waiting.stopped_partitions {
        0 => why.to_owned(),
        stopped => format!("{why}; meanwhile the queue has stopped in {}", counted(stopped, "partition")),
    }
}
