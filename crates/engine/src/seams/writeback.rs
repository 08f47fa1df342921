//! Starts the writeback of a file while it is still being appended to, so that a later sync has little left
//! to wait for.
//!
//! Invariant: no promise of durability rests on this. The call does not wait for the result, so the next sync
//! still reports every failed writeback.

use std::ops::Range;
use std::{fs, io};

use super::page_cache::start_writeback;

/// The unit of writeback. It is a multiple of every page size, so no later append meets a page in flight.
const STEP_BYTES: u64 = 2 << 20;

/// Starts the writeback of the steps that a write to `written` has completed.
#[inline]
pub(super) fn after_write(file: &fs::File, written: Range<u64>) -> io::Result<()> {
    let steps = completed(written);
    if steps.is_empty() { Ok(()) } else { start_writeback(file, steps) }
}

fn completed(written: Range<u64>) -> Range<u64> {
    written.start / STEP_BYTES * STEP_BYTES..written.end / STEP_BYTES * STEP_BYTES
}

#[cfg(test)]
mod tests {
    use super::{STEP_BYTES, completed};

    #[test]
    fn appends_of_any_length_start_each_full_step_once() {
        let (mut end, mut started) = (0, 0);
        for length in [128, STEP_BYTES - 129, 1, 0, 1, 3 * STEP_BYTES, STEP_BYTES - 2] {
            let steps = completed(end..end + length);
            end += length;
            assert!(steps.start == started && steps.end <= end, "{steps:?} at {end}");
            started = steps.end;
        }
        assert_eq!(started, 4 * STEP_BYTES);
    }
}
