//! Checks whether a recovered log can be continued.
//!
//! Invariant: invalid numbers are found here, before an open for writing changes anything.

use std::path::Path;

use crate::error::{Error, ErrorKind, Result};
use crate::format::identity::Identity;
use crate::log::recovery::counter_limits::check_numbers;
use crate::log::recovery::{Recovered, state_with_undecided};

/// Checks that the end of the log is consistent and, unless the store is only read, that there are enough
/// numbers to continue.
pub(super) fn check_end(
    dir: &Path,
    identity: &Identity,
    recovered: &Recovered,
    read_only: bool,
) -> Result<()> {
    let state = match &recovered.active {
        Some(active) => state_with_undecided(active, identity, recovered.state)?,
        None => recovered.state,
    };
    if state.retention_watermark > state.last_sequence.next() {
        let text = format!(
            "the floor of the batch log of {} is {}, behind the last commit, {}",
            dir.display(),
            state.retention_watermark,
            state.last_sequence
        );
        return Err(Error::new(ErrorKind::Damaged, text));
    }
    if read_only { Ok(()) } else { check_numbers(dir, recovered, &state) }
}
