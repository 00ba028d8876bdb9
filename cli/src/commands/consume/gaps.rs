//! Reports gaps: records that should be printed but are missing. Each is reported once, lost records also at
//! the end.

use std::future::{Future, poll_fn};
use std::pin::pin;

use plimsoll_client::{Gap, Offset};
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::TryRecvError;

use crate::exit::{Code, Failure, Outcome};
use crate::output::say;

/// Listens for the gaps of consumers.
pub(crate) struct Gaps {
    of: Vec<Receiver<Gap>>,
    /// True if there are several topics, so that messages must name them.
    name_topics: bool,
    has_trimmed: bool,
}

impl Gaps {
    pub(crate) fn new(of: impl IntoIterator<Item = Receiver<Gap>>, name_topics: bool) -> Self {
        Self { of: of.into_iter().collect(), name_topics, has_trimmed: false }
    }

    /// True if a reported gap had another cause than lost records.
    pub(crate) fn has_trimmed(&self) -> bool {
        self.has_trimmed
    }

    /// Waits for the next record. Reports the gaps before it at once, even while no record comes.
    pub(crate) async fn before<T>(&mut self, next: impl Future<Output = T>) -> T {
        let mut next = pin!(next);
        poll_fn(|context| {
            let polled = next.as_mut().poll(context);
            self.tell();
            polled
        })
        .await
    }

    fn tell(&mut self) {
        for gaps in &mut self.of {
            loop {
                match gaps.try_recv() {
                    Ok(gap) => {
                        self.has_trimmed |= gap.lost_records == 0;
                        let topic =
                            if self.name_topics { format!("topic {}, ", gap.topic) } else { String::new() };
                        let what = missing(gap.from, gap.to, gap.lost_records);
                        say(format!("{topic}partition {}: {what}", gap.partition));
                    }
                    Err(TryRecvError::Lagged(more)) => {
                        say(format!("{more} more ranges of offsets are missing"))
                    }
                    Err(TryRecvError::Empty | TryRecvError::Closed) => break,
                }
            }
        }
    }
}

fn missing(from: Offset, to: Offset, lost: u64) -> String {
    match lost {
        0 if from <= to => format!("records {from} to {to} were trimmed before they were read"),
        // This happens only after an election that lost records.
        0 => format!("offset {from} no longer exists; continues at {to}"),
        1 => format!("1 record is lost (offset {from}): no copy has it any more; continues at {to}"),
        _ => {
            let last = from.get().saturating_add(lost - 1);
            format!(
                "{lost} records are lost (offsets {from} to {last}): no copy has them any more; continues at {to}"
            )
        }
    }
}

/// Result of a run that has read everything except `lost` records.
pub(crate) fn ended(lost: u64) -> Outcome {
    let (records, them) = match lost {
        0 => return Ok(()),
        1 => ("1 record is".to_owned(), "it"),
        _ => (format!("{lost} records are"), "them"),
    };
    let why = format!(
        "{records} lost: no copy has {them} any more; everything else was read\n\
         if you can bring back a disk that held {them}, start its node with it and read again"
    );
    Err(Failure::new(Code::Lost, why))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_missing_is_told_in_words() {
        for (from, to, lost, said) in [
            (0, 12, 0, "records 0 to 12 were trimmed before they were read"),
            (12, 0, 0, "offset 12 no longer exists; continues at 0"),
            (7, 8, 1, "1 record is lost (offset 7): no copy has it any more; continues at 8"),
            (0, 12, 12, "12 records are lost (offsets 0 to 11): no copy has them any more; continues at 12"),
            // With `--on-trimmed latest` more records are skipped than are lost.
            (3, 12, 2, "2 records are lost (offsets 3 to 4): no copy has them any more; continues at 12"),
        ] {
            let at = |offset| Offset::new(offset).expect("small");
            assert_eq!(missing(at(from), at(to), lost), said);
        }
    }

    #[test]
    fn only_lost_records_have_a_code_of_their_own() {
        assert!(ended(0).is_ok());
        let failure = ended(3).expect_err("records are lost");
        assert_eq!(failure.code, 21);
        assert!(failure.message.starts_with("3 records are lost"), "{}", failure.message);
    }
}
