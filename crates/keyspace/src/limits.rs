//! The limits that hold in every place, and the errors for a write beyond them.
//!
//! A batch and a transaction check these limits before they copy a key or a value. A store may have lower
//! limits, which its commit checks.

use bytes::Bytes;
pub use pentad_core::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX, clip_key};

use crate::error::{Error, ErrorKind, Result, escape_key};

/// The most bytes of keys and values in a batch with more than one operation.
pub const BATCH_BYTES_MAX: usize = 1 << 30;

/// Refuses a key, or a value of `value_bytes` under it, that no store takes.
#[inline]
pub fn check_write(key: &[u8], value_bytes: usize) -> Result<()> {
    if key.len() <= KEY_BYTES_MAX && value_bytes <= VALUE_BYTES_MAX {
        Ok(())
    } else {
        Err(refusal_of_write(key, value_bytes))
    }
}

#[cold]
fn refusal_of_write(key: &[u8], value_bytes: usize) -> Error {
    let error = if key.len() > KEY_BYTES_MAX {
        too_long("the key", key.len(), KEY_BYTES_MAX)
    } else {
        too_long("the value", value_bytes, VALUE_BYTES_MAX)
    };
    error.context(format!("cannot write {}", escape_key(key)))
}

/// Copies the value that a compare-and-swap expects, unless it is longer than a value can be.
pub fn expected_value(value: &[u8]) -> Result<Bytes> {
    if value.len() > VALUE_BYTES_MAX {
        return Err(too_long("the expected value", value.len(), VALUE_BYTES_MAX));
    }
    Ok(Bytes::copy_from_slice(value))
}

/// The error for a `subject`, such as "the key", that has more than `limit` bytes.
#[cold]
pub fn too_long(subject: &str, bytes: usize, limit: usize) -> Error {
    let text =
        format!("{subject}'s length in bytes is {bytes}, and the limit is {limit}; nothing was written");
    Error::new(ErrorKind::InvalidInput, text)
}
