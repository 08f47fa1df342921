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
    let number = text.filter(|_| is_plain).and_then(|text| text.parse().ok());
    number.map_or_else(|| wrong("value is not an integer or out of range"), Ok)
}

/// Parses a floating-point number.
pub(crate) fn float(argument: &[u8]) -> Result<f64, Refusal> {
    let number = std::str::from_utf8(argument).ok().and_then(|text| text.parse::<f64>().ok());
    number.filter(|number| !number.is_nan()).map_or_else(|| wrong("value is not a valid float"), Ok)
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
pub(crate) enum From {
    Now,
    Epoch,
}

/// Parses an expiry. `None` if it lies in the past, whatever the current time is.
pub(crate) fn deadline(
    number: i64,
    unit: Unit,
    from: From,
    command: &str,
) -> Result<Option<Expiry>, Refusal> {
    let invalid = || wrong(format!("invalid expire time in '{command}' command"));
    let milliseconds = match unit {
        Unit::Seconds => number.checked_mul(1_000),
        Unit::Milliseconds => Some(number),
    };
    let Some(milliseconds) = milliseconds else { return invalid() };
    let Ok(milliseconds) = u64::try_from(milliseconds) else { return Ok(None) };
    // 584 years after 1970, the end of store time.
    let Some(nanoseconds) = milliseconds.checked_mul(1_000_000) else { return invalid() };
    Ok(match from {
        From::Now if nanoseconds == 0 => None,
        From::Now => Some(Expiry::After(Duration::from_nanos(nanoseconds))),
        From::Epoch => Some(Expiry::At(nanoseconds)),
    })
}

/// The options EX, PX, EXAT and PXAT, each followed by a number.
pub(crate) fn expiry_option(option: &[u8]) -> Option<(Unit, From)> {
    [
        ("EX", Unit::Seconds, From::Now),
        ("PX", Unit::Milliseconds, From::Now),
        ("EXAT", Unit::Seconds, From::Epoch),
        ("PXAT", Unit::Milliseconds, From::Epoch),
    ]
    .into_iter()
    .find(|(word, ..)| is(option, word))
    .map(|(_, unit, from)| (unit, from))
}

/// The expiry that such an option sets; it must be in the future.
pub(crate) fn expiry_of(number: &[u8], (unit, from): (Unit, From), command: &str) -> Result<Expiry, Refusal> {
    let number = integer(number)?;
    match deadline(number, unit, from, command)? {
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
        let at = |number, unit, from| deadline(number, unit, from, "set");
        assert_eq!(at(2, Unit::Seconds, From::Now).unwrap(), Some(Expiry::After(Duration::from_secs(2))));
        assert_eq!(at(2, Unit::Milliseconds, From::Epoch).unwrap(), Some(Expiry::At(2_000_000)));
        assert_eq!(at(-1, Unit::Seconds, From::Now).unwrap(), None);
        assert!(at(i64::MAX, Unit::Seconds, From::Now).is_err());
        assert!(at(i64::MAX, Unit::Milliseconds, From::Now).is_err());
        assert!(expiry_of(b"0", (Unit::Seconds, From::Now), "set").is_err());
    }
}
