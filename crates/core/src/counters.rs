//! The arithmetic of a counter: a value that is a decimal number of 64 bits.

use crate::error::{Error, ErrorKind, Result, escape_key};

/// The number in `value`, which is the value of `key`.
///
/// # Errors
///
/// [`ErrorKind::WrongType`] if the value is no such number.
pub fn parse(key: &[u8], value: &[u8]) -> Result<i64> {
    let number = str::from_utf8(value).ok().and_then(|digits| digits.parse().ok());
    number.ok_or_else(|| {
        let text = format!("invalid number: the value of {} is {}", escape_key(key), escape_key(value));
        Error::new(ErrorKind::WrongType, text)
    })
}

/// Adds `delta` to `number`, which is the value of `key`.
///
/// # Errors
///
/// [`ErrorKind::InvalidInput`] if the sum overflows.
pub fn add(key: &[u8], number: i64, delta: i64) -> Result<i64> {
    number.checked_add(delta).ok_or_else(|| {
        let key = escape_key(key);
        let text = format!("cannot add {delta} to {key}: it is {number}, and the sum overflows 64 bits");
        Error::new(ErrorKind::InvalidInput, text)
    })
}
