//! Reads another engine for an import.

use std::path::Path;

use bytes::Bytes;
use exoware_server::StoreEngine;
use pentad_interop_exoware_import::{Rows, Source};

/// Pages are large because the simulator reads all remaining rows for each of them.
const PAGE_ROWS: usize = 1 << 18;

/// Creates a store at `path` with the rows, the retained batches and the sequence of `source`. Returns the
/// number of rows.
///
/// # Errors
///
/// `path` exists, either side fails, or the source changes meanwhile. No partial store appears at `path`.
pub fn import(source: &dyn StoreEngine, path: impl AsRef<Path>) -> Result<u64, String> {
    pentad_interop_exoware_import::import(&Reader(source), path.as_ref())
}

struct Reader<'e>(&'e dyn StoreEngine);

impl Source for Reader<'_> {
    fn sequence(&self) -> u64 {
        self.0.current_sequence()
    }

    fn oldest_batch(&self) -> Result<Option<u64>, String> {
        self.0.oldest_retained_batch()
    }

    fn batch(&self, sequence: u64) -> Result<Option<Rows>, String> {
        self.0.get_batch(sequence)
    }

    fn contains(&self, key: &Bytes) -> Result<bool, String> {
        Ok(self.0.get(key)?.is_some())
    }

    fn page(&self, start: Bytes) -> Result<Rows, String> {
        self.0.range_scan(&start, &[], PAGE_ROWS, true)
    }
}
