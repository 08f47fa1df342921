//! Parses the arguments of commands: numbers, option words and expiry times.
//!
//! The commands call these functions on their raw arguments. An invalid argument becomes a [`Refusal`], the
//! error reply of the command; `wrong` builds it.
//!
//! Redis gives an expiry as a number in one of four formats: seconds or milliseconds, from now or from 1970.
//! A [`TimeFormat`] names the format, and [`deadline`] converts the number to the store's [`Expiry`].

use std::borrow::Cow;
use std::time::Duration;

use pentad_keyspace::Expiry;

use crate::refusal::{Refusal, wrong};

/// The most bytes of an argument that an error message repeats.
const SHOWN_BYTES_MAX: usize = 128;

pub(crate) fn integer(argument: &[u8]) -> Result<i64, Refusal> {
    let text = std::str::from_utf8(argument).ok();
    // Redis accepts no plus sign and no leading zeros.
    let is_canonical = matches!(argument, [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]);
    if is_canonical
        && let Some(text) = text
        && let Ok(number) = text.parse()
    {
        return Ok(number);
    }
    wrong("value is not an integer or out of range")
}

/// Whether an argument equals this word, ignoring case.
pub(crate) fn is(argument: &[u8], word: &str) -> bool {
    argument.eq_ignore_ascii_case(word.as_bytes())
}

/// The beginning of an argument, for an error message.
pub(crate) fn shown(argument: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(&argument[..argument.len().min(SHOWN_BYTES_MAX)])
}

/// The unit of an expiry argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    Seconds,
    Milliseconds,
}

/// The time from which an expiry argument counts: the present, or the start of 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    Now,
    Epoch,
}

/// The meaning of the number in an expiry argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TimeFormat {
    pub(crate) unit: Unit,
    pub(crate) origin: Origin,
}

/// Converts a number to an expiry. Returns `None` for a negative number, and for a time to live of 0: such a
/// key has expired, whatever the current time is. `command` names the command in the error.
pub(crate) fn deadline(number: i64, format: TimeFormat, command: &str) -> Result<Option<Expiry>, Refusal> {
    let invalid = || wrong(format!("invalid expire time in '{command}' command"));
    let milliseconds = match format.unit {
        Unit::Seconds => number.checked_mul(1_000),
        Unit::Milliseconds => Some(number),
    };
    let Some(milliseconds) = milliseconds else { return invalid() };
    let Ok(milliseconds) = u64::try_from(milliseconds) else { return Ok(None) };
    // The store counts nanoseconds in 64 bits, which last for 584 years.
    let Some(nanoseconds) = milliseconds.checked_mul(1_000_000) else { return invalid() };
    Ok(match format.origin {
        Origin::Now if nanoseconds == 0 => None,
        Origin::Now => Some(Expiry::After(Duration::from_nanos(nanoseconds))),
        Origin::Epoch => Some(Expiry::At(nanoseconds)),
    })
}

/// The format of the number that follows EX, PX, EXAT or PXAT. Returns `None` for any other option.
pub(crate) fn expiry_option(option: &[u8]) -> Option<TimeFormat> {
    let (unit, origin) = if is(option, "EX") {
        (Unit::Seconds, Origin::Now)
    } else if is(option, "PX") {
        (Unit::Milliseconds, Origin::Now)
    } else if is(option, "EXAT") {
        (Unit::Seconds, Origin::Epoch)
    } else if is(option, "PXAT") {
        (Unit::Milliseconds, Origin::Epoch)
    } else {
        return None;
    };
    Some(TimeFormat { unit, origin })
}

/// Parses the number of an option such as EX, which must be positive.
pub(crate) fn expiry_of(number: &[u8], format: TimeFormat, command: &str) -> Result<Expiry, Refusal> {
    let number = integer(number)?;
    match deadline(number, format, command)? {
        Some(deadline) if number > 0 => Ok(deadline),
        _ => wrong(format!("invalid expire time in '{command}' command")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_taken_as_redis_takes_them() {
        for good in ["0", "-1", "9223372036854775807"] {
            assert_eq!(integer(good.as_bytes()).unwrap().to_string(), good);
        }
        for bad in ["", "+1", "01", " 1", "1.0", "9223372036854775808", "-0"] {
            assert!(integer(bad.as_bytes()).is_err(), "{bad}");
        }
    }

    #[test]
    fn times_that_cannot_be_are_refused() {
        let convert = |number, unit, origin| deadline(number, TimeFormat { unit, origin }, "set");
        assert_eq!(
            convert(2, Unit::Seconds, Origin::Now).unwrap(),
            Some(Expiry::After(Duration::from_secs(2)))
        );
        assert_eq!(convert(2, Unit::Milliseconds, Origin::Epoch).unwrap(), Some(Expiry::At(2_000_000)));
        assert_eq!(convert(-1, Unit::Seconds, Origin::Now).unwrap(), None);

        // The first number overflows as milliseconds, and the second as nanoseconds.
        assert!(convert(i64::MAX, Unit::Seconds, Origin::Now).is_err());
        assert!(convert(i64::MAX, Unit::Milliseconds, Origin::Now).is_err());

        // An option such as EX must be positive.
        assert!(expiry_of(b"0", TimeFormat { unit: Unit::Seconds, origin: Origin::Now }, "set").is_err());
    }
}
