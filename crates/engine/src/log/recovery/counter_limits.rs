//! Checks that the numbers of a log are small enough to continue.
//!
//! Invariant: a log whose numbers could run out while it is open is refused before anything is changed.
//! Checksums do not protect against files that were forged or written by a defective program.

use std::path::Path;

use super::{LogState, Recovered};
use crate::error::{Error, ErrorKind, Result};
use crate::format::NUMBERS_END;

/// The greatest number at which a writer may begin. The other half of all numbers is inexhaustible.
pub(crate) const START_NUMBER_MAX: u64 = NUMBERS_END / 2;

/// Refuses a log in `state` if any of its numbers is greater than a real log reaches.
pub(crate) fn check_numbers(dir: &Path, recovered: &Recovered, state: &LogState) -> Result<()> {
    let catalog = &recovered.catalog;
    let ends = recovered.segments.iter().map(|segment| segment.base.0.saturating_add(segment.end()));
    let numbers = [
        ("frame", state.last_frame.0),
        ("commit", state.last_sequence.0),
        ("retention watermark", state.retention_watermark.0),
        ("log offset", ends.max().unwrap_or(0)),
        ("segment", catalog.next_segment.0),
        ("catalog generation", catalog.generation),
    ];
    match numbers.iter().find(|(_, number)| *number > START_NUMBER_MAX) {
        None => Ok(()),
        Some((what, number)) => {
            let text = format!("{} is at {what} {number}, which no store reaches", dir.display());
            Err(Error::new(ErrorKind::Damaged, text))
        }
    }
}
