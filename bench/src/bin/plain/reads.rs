//! Reads with long keys, with ten times the keys, and by two threads, beside simd-r-drive.
//!
//! Invariant: both stores run the same code, and a wrong answer is an error.

use std::ops::Deref;
use std::path::Path;
use std::{io, thread};

use pentad_bench::wait_until_idle;
use pentad_engine::{Durability, Options};
use pentad_local_backend::{AsyncDataStoreReader, AsyncDataStoreWriter, LocalBackend};
use simd_r_drive::DataStore;
use simd_r_drive::traits::{DataStoreReader, DataStoreWriter};

use crate::rows::{BATCH_ROWS, Key, keys, shuffled, value};
use crate::{Result, timed};

/// The rows of one store.
struct Shape {
    name: &'static str,
    rows: u64,
    /// Each key is this prefix and 16 digits.
    prefix: &'static str,
}

const SHAPES: [Shape; 3] = [
    Shape { name: "short keys", rows: 500_000, prefix: "" },
    Shape { name: "long keys", rows: 500_000, prefix: "tenants/northern-region/customers/open-invoices/" },
    Shape { name: "five million keys", rows: 5_000_000, prefix: "" },
];

pub(crate) fn pentad(directory: &Path) -> Result {
    SHAPES.iter().try_for_each(|shape| {
        let options = Options::new().durability(Durability::Os);
        let store = LocalBackend::from_store(options.open(directory.join(shape.name))?);
        shape.run(
            async |rows| store.batch_write(rows).await,
            async |key| store.read(key).await,
            async |key| store.exists(key).await,
        )
    })
}

pub(crate) fn simd_r_drive(directory: &Path) -> Result {
    SHAPES.iter().try_for_each(|shape| {
        let store = DataStore::open(&directory.join(shape.name))?;
        shape.run(
            async |rows| store.batch_write(rows),
            async |key| store.read(key),
            async |key| store.exists(key),
        )
    })
}

impl Shape {
    fn run<V: Deref<Target = [u8]>>(
        &self,
        batch_write: impl AsyncFn(&[(&[u8], &[u8])]) -> io::Result<u64>,
        read: impl AsyncFn(&[u8]) -> io::Result<Option<V>> + Sync,
        exists: impl AsyncFn(&[u8]) -> io::Result<bool>,
    ) -> Result {
        let runtime = tokio::runtime::Runtime::new()?;
        let key_bytes = self.prefix.len() + size_of::<Key>();
        let read_all = |keys: &[u8]| -> Result {
            runtime.block_on(async {
                for key in keys.chunks_exact(key_bytes) {
                    let value = read(key).await?.ok_or("a key is missing")?;
                    let digits = key.last_chunk::<{ size_of::<Key>() }>();
                    (value.first_chunk() == digits).ok_or("a read has returned a wrong value")?;
                }
                Ok(())
            })
        };
        let find_all = async |keys: &[u8]| {
            for key in keys.chunks_exact(key_bytes) {
                exists(key).await?.ok_or("a key is missing")?;
            }
            Ok(())
        };
        let read_in_halves = |keys: &[u8]| {
            let (first, second) = keys.split_at(keys.len() / 2);
            thread::scope(|scope| {
                let other = scope.spawn(|| read_all(first));
                read_all(second)?;
                other.join().map_err(|_| "a reader has panicked")?
            })
        };

        let digits = keys(self.rows);
        let [first_order, later_order] = [1, 2].map(|seed| self.full_keys(&shuffled(&digits, seed)));
        for batch in digits.chunks(BATCH_ROWS) {
            let keys = self.full_keys(batch);
            let values = Vec::from_iter(batch.iter().map(|key| value(key, 1)));
            let rows = Vec::from_iter(keys.chunks(key_bytes).zip(values.iter().map(|value| &value[..])));
            runtime.block_on(batch_write(&rows))?;
        }
        let name = self.name;
        timed(&format!("{name}: first `read`, right after the load"), || read_all(&first_order))?;
        wait_until_idle()?;
        // A store that has sorted its log verifies each value again.
        timed(&format!("{name}: first `read` at rest"), || read_all(&first_order))?;
        timed(&format!("{name}: `read`"), || read_all(&later_order))?;
        timed(&format!("{name}: `read` by two threads"), || read_in_halves(&first_order))?;
        timed(&format!("{name}: `exists`"), || runtime.block_on(find_all(&later_order)))
    }

    /// The keys with these digits, end to end.
    fn full_keys(&self, digits: &[Key]) -> Vec<u8> {
        digits.iter().flat_map(|digits| [self.prefix.as_bytes(), digits]).flatten().copied().collect()
    }
}
