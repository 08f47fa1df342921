//! Reads another engine for an import, from a blocking thread.

use std::path::Path;

use bytes::Bytes;
use exoware_server::{Log, Query, RangeScan as _};
use pentad_interop_exoware_import::{Rows, Source};
use tokio::runtime::Handle;

use crate::engine::blocking;

const PAGE_ROWS: usize = 1_024;

/// Creates a store at `path` with the rows, the retained batches and the sequence of `source`. Returns the
/// number of rows.
///
/// # Errors
///
/// `path` exists, either side fails, or the source changes meanwhile. No partial store appears at `path`.
pub async fn import(source: impl Query + Log, path: impl AsRef<Path>) -> Result<u64, String> {
    let (reader, path) = (Reader { source, runtime: Handle::current() }, path.as_ref().to_owned());
    blocking(move || pentad_interop_exoware_import::import(&reader, &path)).await
}

struct Reader<E> {
    source: E,
    runtime: Handle,
}

impl<E: Query + Log> Source for Reader<E> {
    fn sequence(&self) -> u64 {
        self.source.current_sequence()
    }

    fn oldest_batch(&self) -> Result<Option<u64>, String> {
        self.runtime.block_on(self.source.oldest_retained_batch())
    }

    fn batch(&self, sequence: u64) -> Result<Option<Rows>, String> {
        let Some(batch) = self.runtime.block_on(self.source.get_batch(sequence))? else { return Ok(None) };
        let entries = batch.decode_response()?.entries;
        Ok(Some(entries.into_iter().map(|entry| (entry.key.into(), entry.value)).collect()))
    }

    fn contains(&self, key: &Bytes) -> Result<bool, String> {
        Ok(self.runtime.block_on(self.source.get(key.clone()))?.0.is_some())
    }

    fn page(&self, start: Bytes) -> Result<Rows, String> {
        let mut scan = self.runtime.block_on(self.source.range_scan(start, Bytes::new(), PAGE_ROWS, true))?;
        Ok(self.runtime.block_on(scan.next_batch(PAGE_ROWS))?.rows)
    }
}
