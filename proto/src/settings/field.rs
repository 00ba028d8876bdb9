//! Reads and writes the fields of settings as numbers, whatever their types.

use std::time::Duration;

use crate::compaction::MILLION;
use crate::numbers::saturate;
use crate::v1::{AlterTopicRequest, CleanupPolicy, FlushPolicy, OnPressure, TopicCompression, TopicConfig};

/// The way to the two fields of one setting. The macro of the table fills it in.
#[derive(Debug)]
pub(super) struct Access {
    pub(super) read: fn(&TopicConfig) -> Option<u64>,
    pub(super) write: fn(&mut TopicConfig, Option<u64>),
    pub(super) read_request: fn(&AlterTopicRequest) -> Option<u64>,
    pub(super) write_request: fn(&mut AlterTopicRequest, u64),
    /// True if the field of the configuration tells 0 from no value.
    pub(super) is_optional: bool,
    pub(super) largest: u64,
}

impl Access {
    /// For a setting that no topic has.
    pub(super) const fn without_field(largest: u64) -> Self {
        Self {
            read: |_| None,
            write: |_, _| {},
            read_request: |_| None,
            write_request: |_, _| {},
            is_optional: false,
            largest,
        }
    }
}

/// The type of a field in a message.
pub(super) trait Field: Copy {
    const IS_OPTIONAL: bool = false;
    const LARGEST: u64;

    fn number(self) -> u64;
    fn of_number(number: u64) -> Self;

    /// `None` if the field is empty.
    fn read(self) -> Option<u64> {
        Some(self.number()).filter(|number| *number > 0)
    }

    fn written(number: Option<u64>) -> Self {
        Self::of_number(number.unwrap_or(0))
    }
}

/// Returns [`Field::IS_OPTIONAL`] and [`Field::LARGEST`] for the type of a field.
pub(super) const fn shape<F: Field>(_field: fn(&TopicConfig) -> F) -> (bool, u64) {
    (F::IS_OPTIONAL, F::LARGEST)
}

impl Field for u64 {
    const LARGEST: u64 = u64::MAX;

    fn number(self) -> u64 {
        self
    }

    fn of_number(number: u64) -> Self {
        number
    }
}

impl Field for u32 {
    const LARGEST: u64 = u32::MAX as u64;

    fn number(self) -> u64 {
        self.into()
    }

    fn of_number(number: u64) -> Self {
        Self::try_from(number).unwrap_or(Self::MAX)
    }
}

/// An enum. An unknown value stays as it is, so that a check can refuse it.
impl Field for i32 {
    const LARGEST: u64 = u32::LARGEST;

    fn number(self) -> u64 {
        self.cast_unsigned().into()
    }

    fn of_number(number: u64) -> Self {
        u32::of_number(number).cast_signed()
    }
}

impl Field for bool {
    const LARGEST: u64 = 1;

    fn number(self) -> u64 {
        self.into()
    }

    fn of_number(number: u64) -> Self {
        number > 0
    }
}

impl<F: Field> Field for Option<F> {
    const IS_OPTIONAL: bool = true;
    const LARGEST: u64 = F::LARGEST;

    fn number(self) -> u64 {
        self.map_or(0, F::number)
    }

    fn of_number(number: u64) -> Self {
        Some(F::of_number(number))
    }

    fn read(self) -> Option<u64> {
        self.map(F::number)
    }

    fn written(number: Option<u64>) -> Self {
        number.map(F::of_number)
    }
}

/// The type of a value that a program gives to [`TopicSettings`](super::TopicSettings).
pub(super) trait Argument {
    fn into_number(self) -> u64;
}

impl Argument for Duration {
    /// Rounds up, because 0 has a meaning of its own.
    fn into_number(self) -> u64 {
        saturate::<u64>(self.as_nanos().div_ceil(1_000_000))
    }
}

/// A limit. The wire has 0 for no limit, so a limit of 0 becomes 1.
impl<A: Argument> Argument for Option<A> {
    fn into_number(self) -> u64 {
        self.map_or(0, |limit| limit.into_number().max(1))
    }
}

impl Argument for f64 {
    /// A share that is not from 0 to 1 stays out of range, so the controllers refuse it.
    fn into_number(self) -> u64 {
        crate::compaction::parse_ratio(&self.to_string()).unwrap_or(MILLION + 1).into()
    }
}

macro_rules! arguments {
    ($($argument:ty => $field:ty),*) => {$(
        impl Argument for $argument {
            fn into_number(self) -> u64 {
                <$field>::from(self).number()
            }
        }
    )*};
}

arguments!(u64 => u64, u32 => u32, bool => bool, FlushPolicy => i32, OnPressure => i32, CleanupPolicy => i32);
arguments!(TopicCompression => i32);
