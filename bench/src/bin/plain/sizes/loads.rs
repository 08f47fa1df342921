//! The loads of the comparison. Each fills a new store in one way, and then reads it.

use std::io::Read;
use std::thread;

use pentad_engine::key_hash;
use tokio::runtime::Builder;

use super::stores::{Store, sum};
use crate::rows::{Key, keys, shuffled};
use crate::{Result, timed};

const THREADS: usize = 8;
/// The most rows that a load writes one by one.
const SINGLE_ROWS_MAX: u64 = 100_000;
const STREAM_BYTES: u64 = 512 << 20;
/// Values are slices of this many random bytes.
const POOL_BYTES: usize = 4 << 20;

/// A length of values, and the number of rows in a load and in a batch.
#[derive(Clone, Copy)]
pub(super) struct Size {
    name: &'static str,
    bytes: usize,
    rows: u64,
    batch_rows: usize,
}

const SIZES: [Size; 5] = [
    Size { name: "8 B", bytes: 8, rows: 500_000, batch_rows: 1_024 },
    Size { name: "100 B", bytes: 100, rows: 500_000, batch_rows: 1_000 },
    Size { name: "4 KiB", bytes: 4 << 10, rows: 60_000, batch_rows: 100 },
    Size { name: "64 KiB", bytes: 64 << 10, rows: 4_000, batch_rows: 16 },
    Size { name: "1 MiB", bytes: 1 << 20, rows: 256, batch_rows: 4 },
];

#[derive(Clone, Copy)]
pub(super) enum Load {
    /// Batches of new keys, two rounds of reads, and batches that overwrite the keys.
    Batches(Size),
    BatchesByHash(Size),
    Writes(Size),
    WritesByThreads(Size),
    Stream,
}

impl Load {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        let kinds = [Self::Batches, Self::BatchesByHash, Self::Writes, Self::WritesByThreads];
        SIZES.into_iter().flat_map(move |size| kinds.map(|kind| kind(size))).chain([Self::Stream])
    }

    /// The name on the command line.
    pub(super) fn id(self) -> String {
        match self {
            Self::Batches(size) => format!("batches-{}", size.bytes),
            Self::BatchesByHash(size) => format!("hashes-{}", size.bytes),
            Self::Writes(size) => format!("writes-{}", size.bytes),
            Self::WritesByThreads(size) => format!("threads-{}", size.bytes),
            Self::Stream => "stream".to_owned(),
        }
    }

    /// Prints the time of each row.
    pub(super) fn run(self, store: &impl Store) -> Result {
        match self {
            Self::Batches(size) => batches(store, &Values::new(size)),
            Self::BatchesByHash(size) => batches_by_hash(store, &Values::new(size)),
            Self::Writes(size) => writes(store, &Values::new(size), 1, "`write`"),
            Self::WritesByThreads(size) => writes(store, &Values::new(size), THREADS, "`write` by 8 threads"),
            Self::Stream => stream(store),
        }
    }
}

/// Gives each version of each key its own value.
struct Values {
    size: Size,
    pool: Vec<u8>,
}

impl Values {
    fn new(size: Size) -> Self {
        let words = 0..(POOL_BYTES + size.bytes) as u64 / 8 + 1;
        Self { size, pool: words.flat_map(|word| key_hash(&word.to_le_bytes()).to_le_bytes()).collect() }
    }

    fn rows<'a>(&'a self, keys: &'a [Key], version: usize) -> Vec<(&'a [u8], &'a [u8])> {
        let start = |key: &Key| (key_hash(key) as usize).wrapping_add(version) % POOL_BYTES;
        keys.iter().map(|key| (&key[..], &self.pool[start(key)..][..self.size.bytes])).collect()
    }

    fn row_name(&self, call: &str) -> String {
        format!("{}: {call}", self.size.name)
    }
}

fn block_on(work: impl Future<Output = Result>) -> Result {
    Builder::new_current_thread().build()?.block_on(work)
}

/// The keys with the sums that their reads must return.
fn sums<'a>(rows: &[(&'a [u8], &[u8])]) -> Vec<(&'a [u8], u64)> {
    rows.iter().map(|(key, value)| (*key, sum(value))).collect()
}

fn read_all<S: Store>(store: &S, sums: &[(&[u8], u64)]) -> Result {
    if !S::HAS_KEYS {
        return Ok(());
    }
    block_on(async {
        for (key, sum) in sums {
            if store.read_sum(key).await? != Some(*sum) {
                return Err("a read has returned a wrong value".into());
            }
        }
        Ok(())
    })
}

fn batches<S: Store>(store: &S, values: &Values) -> Result {
    let write_all = |call: &str, rows: &[(&[u8], &[u8])]| {
        let work = async {
            for batch in rows.chunks(values.size.batch_rows) {
                store.batch_write(batch).await?;
            }
            Ok(())
        };
        timed(&values.row_name(call), || block_on(work))
    };
    let keys = keys(values.size.rows);
    let other_order = shuffled(&keys, 1);
    let first_sums = sums(&values.rows(&other_order, 0));
    let overwrites = values.rows(&other_order, 1);
    write_all("`batch_write` of new keys", &values.rows(&keys, 0))?;
    if S::HAS_KEYS {
        timed(&values.row_name("first `read`"), || read_all(store, &first_sums))?;
        timed(&values.row_name("second `read`"), || read_all(store, &first_sums))?;
    }
    write_all("overwrites in batches", &overwrites)?;
    read_all(store, &sums(&overwrites))
}

fn batches_by_hash(store: &impl Store, values: &Values) -> Result {
    let keys = keys(values.size.rows);
    let rows = values.rows(&keys, 0);
    let hashed = Vec::from_iter(rows.iter().map(|(key, value)| (key_hash(key), *value)));
    let work = async {
        for batch in hashed.chunks(values.size.batch_rows) {
            store.batch_write_by_hash(batch.to_vec()).await?;
        }
        Ok(())
    };
    timed(&values.row_name("batches by hash"), || block_on(work))?;
    read_all(store, &sums(&rows))
}

fn writes(store: &impl Store, values: &Values, threads: usize, call: &str) -> Result {
    let keys = keys(values.size.rows.min(SINGLE_ROWS_MAX));
    let rows = values.rows(&keys, 0);
    let write_each = async |share: &[(&[u8], &[u8])]| {
        for (key, value) in share {
            store.write(key, value).await?;
        }
        Ok(())
    };
    timed(&values.row_name(call), || {
        thread::scope(|scope| {
            let shares = rows.chunks(rows.len().div_ceil(threads));
            let writers = Vec::from_iter(shares.map(|share| scope.spawn(|| block_on(write_each(share)))));
            writers.into_iter().try_for_each(|writer| writer.join().expect("no writer panics"))
        })
    })?;
    read_all(store, &sums(&rows))
}

fn stream(store: &impl Store) -> Result {
    const BYTE: u8 = 7;
    let mut reader = std::io::repeat(BYTE).take(STREAM_BYTES);
    let work = async { Ok(store.write_stream_and_sync(b"stream", &mut reader).await?) };
    timed("512 MiB: `write_stream` and a sync", || block_on(work))?;
    read_all(store, &[(b"stream", sum(&[BYTE; 8]).wrapping_mul(STREAM_BYTES / 8))])
}
