//! Records that a volume can't delete, with the reason and the way out.

use plimsoll_host::config::ByteSize;
use plimsoll_proto::v1::HeldSpace;
use serde::Serialize;

/// The bytes of one topic that stay for one reason.
#[derive(Debug, Serialize)]
pub struct Held {
    pub topic: String,
    pub bytes: u64,
    /// The name of the reason, as `docs/reference/disk-full.md` lists it.
    pub hold: &'static str,
    /// The step that releases these bytes.
    pub release: &'static str,
    /// The part of them that `--on-pressure trim` would release now.
    pub trimmable_bytes: u64,
    #[serde(skip)]
    in_words: &'static str,
}

impl Held {
    pub fn new(topic: String, held: &HeldSpace) -> Self {
        let hold = held.hold();
        Self {
            topic,
            bytes: held.bytes,
            hold: hold.name(),
            release: hold.release(),
            trimmable_bytes: held.trimmable_bytes,
            in_words: hold.in_words(),
        }
    }

    pub fn line(&self) -> String {
        let trim = match self.trimmable_bytes {
            0 => String::new(),
            bytes => format!(", or set --on-pressure trim, which releases {}", ByteSize(bytes)),
        };
        format!(
            "{} keeps {} of records that {}: {}{trim}",
            self.topic,
            ByteSize(self.bytes),
            self.in_words,
            self.release
        )
    }
}
