//! Rules for transactions that nodes and clients share.

use std::ops::RangeInclusive;

use crate::ids::{ProducerEpoch, ProducerId};
use crate::invalid::Invalid;
use crate::v1;

/// Longest transactional id in bytes, as in Kafka's protocol.
pub const ID_BYTES_MAX: usize = 32_767;
/// Timeouts that a producer may choose for its transactions, in milliseconds.
pub const TIMEOUT_MS: RangeInclusive<u32> = 1..=24 * 60 * 60 * 1000;

/// The producer of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Producer {
    /// Its id.
    pub id: ProducerId,
    /// Its epoch. A higher one fences a lower one.
    pub epoch: ProducerEpoch,
}

impl Producer {
    /// Reads the producer of a message.
    ///
    /// # Errors
    /// [`Invalid`] if it is missing, or if its id or its epoch is out of range.
    pub fn from_wire(wire: Option<v1::TransactionProducer>) -> Result<Self, Invalid> {
        let wire = wire.ok_or_else(|| Invalid::new("producer", "is missing"))?;
        match i16::try_from(wire.epoch) {
            Ok(epoch) if wire.id >= 0 => Ok(Self { id: ProducerId(wire.id), epoch: ProducerEpoch(epoch) }),
            Ok(_) | Err(_) => Err(Invalid::new("producer", "has a negative id, or an epoch above 32767")),
        }
    }

    /// The producer for a message. A negative epoch becomes one that [`Producer::from_wire`] refuses.
    pub fn to_wire(self) -> v1::TransactionProducer {
        v1::TransactionProducer { id: self.id.0, epoch: u32::try_from(self.epoch.0).unwrap_or(u32::MAX) }
    }
}

/// Checks a transactional id: 1 to 32,767 bytes without control characters.
///
/// # Errors
/// [`Invalid`] names the violated rule.
pub fn check_id(id: &str) -> Result<(), Invalid> {
    if !(1..=ID_BYTES_MAX).contains(&id.len()) {
        return Err(Invalid::new("transactional id", "must have 1 to 32767 bytes"));
    }
    if id.chars().any(char::is_control) {
        return Err(Invalid::new("transactional id", "has a control character"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_and_producers_keep_to_the_rules() {
        assert!(["a", "a b", &"x".repeat(32_767)].into_iter().all(|id| check_id(id).is_ok()));
        assert!(["", "a\n", &"x".repeat(32_768)].into_iter().all(|id| check_id(id).is_err()));
        let producer = |id, epoch| Producer { id: ProducerId(id), epoch: ProducerEpoch(epoch) };
        let back = |producer: Producer| Producer::from_wire(Some(producer.to_wire())).ok();
        assert_eq!(back(producer(7, i16::MAX)), Some(producer(7, i16::MAX)));
        assert_eq!([producer(-1, 0), producer(7, -1)].map(back), [None, None]);
        assert!(Producer::from_wire(None).is_err());
    }
}
