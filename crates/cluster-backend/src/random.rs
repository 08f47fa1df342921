//! Random bytes from the operating system, for ids that must be unique and for file names.

use crate::env;
use crate::error::{Error, ErrorKind, Result};

/// A random id of 16 bytes.
pub(crate) fn id() -> Result<[u8; 16]> {
    let mut id = [0; 16];
    fill(&mut id)?;
    Ok(id)
}

pub(crate) fn number() -> Result<u64> {
    let mut bytes = [0; 8];
    fill(&mut bytes)?;
    Ok(u64::from_le_bytes(bytes))
}

fn fill(bytes: &mut [u8]) -> Result<()> {
    env::environment().random.fill(bytes).map_err(|error| {
        Error::new(ErrorKind::Io, format!("the operating system returned no random bytes: {error}"))
    })
}
