//! The three stores of the comparison, behind one trait.
//!
//! Invariant: no store syncs for a call, except at the end of a stream.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use pentad_engine::{Durability, Options};
use pentad_local_backend::{AsyncDataStoreReader, AsyncDataStoreWriter, LocalBackend};
use simd_r_drive::DataStore;
use simd_r_drive::traits::{DataStoreReader, DataStoreWriter};

/// The calls of the two traits that the loads make.
pub(super) trait Store: Sync {
    /// Whether the store can find a value again.
    const HAS_KEYS: bool = true;

    async fn write(&self, key: &[u8], value: &[u8]) -> io::Result<u64>;

    async fn batch_write(&self, rows: &[(&[u8], &[u8])]) -> io::Result<u64>;

    async fn batch_write_by_hash(&self, rows: Vec<(u64, &[u8])>) -> io::Result<u64>;

    async fn write_stream_and_sync(&self, key: &[u8], reader: &mut impl Read) -> io::Result<()>;

    /// Reads a value, and returns the [`sum`] of its bytes.
    async fn read_sum(&self, key: &[u8]) -> io::Result<Option<u64>>;
}

/// Touches every byte, about as fast as the memory delivers them.
pub(super) fn sum(bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks();
    let words = words.iter().map(|word| u64::from_le_bytes(*word));
    words.chain(rest.iter().map(|byte| u64::from(*byte))).fold(0, u64::wrapping_add)
}

pub(super) struct Pentad(LocalBackend);

impl Pentad {
    pub(super) fn open(directory: &Path) -> io::Result<Self> {
        Ok(Self(LocalBackend::from_store(Options::new().durability(Durability::Os).open(directory)?)))
    }
}

impl Store for Pentad {
    async fn write(&self, key: &[u8], value: &[u8]) -> io::Result<u64> {
        self.0.write(key, value).await
    }

    async fn batch_write(&self, rows: &[(&[u8], &[u8])]) -> io::Result<u64> {
        self.0.batch_write(rows).await
    }

    async fn batch_write_by_hash(&self, rows: Vec<(u64, &[u8])>) -> io::Result<u64> {
        self.0.batch_write_with_key_hashes(rows, false).await
    }

    async fn write_stream_and_sync(&self, key: &[u8], reader: &mut impl Read) -> io::Result<()> {
        self.0.write_stream(key, reader).await?;
        self.0.store().sync()?;
        Ok(())
    }

    async fn read_sum(&self, key: &[u8]) -> io::Result<Option<u64>> {
        Ok(self.0.read(key).await?.map(|value| sum(&value)))
    }
}

pub(super) struct SimdRDrive {
    store: DataStore,
    path: PathBuf,
}

impl SimdRDrive {
    pub(super) fn open(directory: &Path) -> io::Result<Self> {
        let path = directory.join("store.bin");
        Ok(Self { store: DataStore::open(&path)?, path })
    }
}

impl Store for SimdRDrive {
    async fn write(&self, key: &[u8], value: &[u8]) -> io::Result<u64> {
        self.store.write(key, value)
    }

    async fn batch_write(&self, rows: &[(&[u8], &[u8])]) -> io::Result<u64> {
        self.store.batch_write(rows)
    }

    async fn batch_write_by_hash(&self, rows: Vec<(u64, &[u8])>) -> io::Result<u64> {
        self.store.batch_write_with_key_hashes(rows, false)
    }

    async fn write_stream_and_sync(&self, key: &[u8], reader: &mut impl Read) -> io::Result<()> {
        self.store.write_stream(key, reader)?;
        // This store has no call for a sync.
        File::open(&self.path)?.sync_data()
    }

    async fn read_sum(&self, key: &[u8]) -> io::Result<Option<u64>> {
        Ok(self.store.read(key)?.map(|value| sum(&value)))
    }
}

/// The limit: one `pwrite` for each call, of as many bytes as its values have. It has no keys and no checksums.
pub(super) struct BareFile {
    file: File,
    end: Mutex<u64>,
    /// A batch writes a part of these bytes, so that it need not gather its values.
    filler: Vec<u8>,
}

impl BareFile {
    const BATCH_BYTES_MAX: usize = 4 << 20;

    pub(super) fn open(directory: &Path) -> io::Result<Self> {
        let file = File::create_new(directory.join("bare.bin"))?;
        Ok(Self { file, end: Mutex::new(0), filler: vec![7; Self::BATCH_BYTES_MAX] })
    }

    fn append(&self, bytes: &[u8]) -> io::Result<u64> {
        let mut end = self.end.lock().expect("no writer panics");
        self.file.write_all_at(bytes, *end)?;
        *end += bytes.len() as u64;
        Ok(*end)
    }
}

impl Store for BareFile {
    const HAS_KEYS: bool = false;

    async fn write(&self, _key: &[u8], value: &[u8]) -> io::Result<u64> {
        self.append(value)
    }

    async fn batch_write(&self, rows: &[(&[u8], &[u8])]) -> io::Result<u64> {
        self.append(&self.filler[..rows.iter().map(|(_, value)| value.len()).sum()])
    }

    async fn batch_write_by_hash(&self, rows: Vec<(u64, &[u8])>) -> io::Result<u64> {
        self.append(&self.filler[..rows.iter().map(|(_, value)| value.len()).sum()])
    }

    async fn write_stream_and_sync(&self, _key: &[u8], reader: &mut impl Read) -> io::Result<()> {
        let mut piece = vec![0; 64 << 10];
        loop {
            match reader.read(&mut piece)? {
                0 => return self.file.sync_data(),
                length => self.append(&piece[..length])?,
            };
        }
    }

    async fn read_sum(&self, _key: &[u8]) -> io::Result<Option<u64>> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
