//! Parses command arguments: numbers and expiry options.

use std::borrow::Cow;
use std::time::Duration;

use pentad_keyspace::Expiry;

use crate::refusal::{Refusal, wrong};

/// Parses an integer.
pub(crate) fn integer(argument: &[u8]) -> Result<i64, Refusal> {
    let text = std::str::from_utf8(argument).ok();
    // Redis accepts no plus sign and no leading zeros.
    let is_plain = matches!(argument, [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]);
    if is_plain
        && let Some(text) = text
        && let Ok(number) = text.parse()
    {
        return Ok(number);
    }
    wrong("value is not an integer or out of range")
}

/// Parses a floating-point number.
pub(crate) fn float(argument: &[u8]) -> Result<f64, Refusal> {
    let number = std::str::from_utf8(argument).ok().and_then(|text| text.parse::<f64>().ok());
    match number {
        Some(number) if !number.is_nan() => Ok(number),
        _ => wrong("value is not a valid float"),
    }
}

/// Whether an argument equals this word, ignoring case.
pub(crate) fn is(argument: &[u8], word: &str) -> bool {
    argument.eq_ignore_ascii_case(word.as_bytes())
}

/// The beginning of an argument, for an error message.
pub(crate) fn shown(argument: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(&argument[..argument.len().min(128)])
}

/// The unit of an expiry argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    Seconds,
    Milliseconds,
}

/// The origin of an expiry argument: relative or absolute.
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

/// Converts a number to an expiry. Returns `None` if the expiry lies in the past, whatever the current time is.
pub(crate) fn deadline(number: i64, format: TimeFormat, command: &str) -> Result<Option<Expiry>, Refusal> {
    let invalid = || wrong(format!("invalid expire time in '{command}' command"));
    let milliseconds = match format.unit {
        Unit::Seconds => number.checked_mul(1_000),
        Unit::Milliseconds => Some(number),
    };
    let Some(milliseconds) = milliseconds else { return invalid() };
    let Ok(milliseconds) = u64::try_from(milliseconds) else { return Ok(None) };
    // 584 years after 1970, the end of store time.
    let Some(nanoseconds) = milliseconds.checked_mul(1_000_000) else { return invalid() };
    Ok(match format.origin {
        Origin::Now if nanoseconds == 0 => None,
        Origin::Now => Some(Expiry::After(Duration::from_nanos(nanoseconds))),
        Origin::Epoch => Some(Expiry::At(nanoseconds)),
    })
}

/// The format of the number that follows EX, PX, EXAT or PXAT. Returns `None` for any other option.
pub(crate) fn expiry_option(option: &[u8]) -> Option<TimeFormat> {
    [
        ("EX", Unit::Seconds, Origin::Now),
        ("PX", Unit::Milliseconds, Origin::Now),
        ("EXAT", Unit::Seconds, Origin::Epoch),
        ("PXAT", Unit::Milliseconds, Origin::Epoch),
    ]
    .into_iter()
    .find(|(word, ..)| is(option, word))
    .map(|(_, unit, origin)| TimeFormat { unit, origin })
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
        assert!(float(b"nan").is_err() && float(b"x").is_err());
    }

    #[test]
    fn times_that_cannot_be_are_refused() {
        let at = |number, unit, origin| deadline(number, TimeFormat { unit, origin }, "set");
        assert_eq!(at(2, Unit::Seconds, Origin::Now).unwrap(), Some(Expiry::After(Duration::from_secs(2))));
        assert_eq!(at(2, Unit::Milliseconds, Origin::Epoch).unwrap(), Some(Expiry::At(2_000_000)));
        assert_eq!(at(-1, Unit::Seconds, Origin::Now).unwrap(), None);
        assert!(at(i64::MAX, Unit::Seconds, Origin::Now).is_err());
        assert!(at(i64::MAX, Unit::Milliseconds, Origin::Now).is_err());
        assert!(expiry_of(b"0", TimeFormat { unit: Unit::Seconds, origin: Origin::Now }, "set").is_err());
    }
}
