//! `ShortStreams`: the room in which the short streams of a store wait for their commits.
//!
//! If their [`StreamBudget`] is used up, a stream appends its bytes to a *spool*: a file without a name, which ends with
//! its descriptor. The streams share that file, so that thousands of them need only a few descriptors.
//!
//! Invariant: bytes from a spool are verified before their use, because a spool is never synced.

use std::io;
use std::path::Path;
use std::sync::{Arc, PoisonError, Weak};

use pentad_core::stream_budget::StreamBudget;

use crate::env::lock::Mutex;
use crate::env::{Access, Environment, File};
use crate::error::{Error, Result};
use crate::format::{checksum, names};
use crate::log::create::{discard, new_nonce};

/// A spool frees its space only when all its streams have ended. So a new one begins after this many bytes.
const SPOOL_BYTES: u64 = 64 << 20;
/// The short streams of a store take at most as much memory as this many of the greatest length.
const STREAMS_IN_MEMORY: usize = 64;

/// The memory budget and the spool of a store.
#[derive(Debug)]
pub(crate) struct ShortStreams {
    /// A longer stream gets a file of its own.
    pub(crate) length_max: usize,
    pub(crate) budget: StreamBudget,
    spool_end: Mutex<SpoolEnd>,
}

/// The place of the next spooled bytes.
#[derive(Debug, Default)]
struct SpoolEnd {
    file: Option<Weak<dyn File>>,
    offset: u64,
}

impl ShortStreams {
    pub(crate) fn new(length_max: u64) -> Self {
        let length_max = usize::try_from(length_max).expect("a short stream fits into memory");
        Self {
            length_max,
            budget: StreamBudget::new(STREAMS_IN_MEMORY * length_max),
            spool_end: Mutex::default(),
        }
    }

    /// Appends `bytes` to the spool, which lies in `dir`.
    pub(crate) fn spool(&self, environment: &Environment, dir: &Path, bytes: &[u8]) -> Result<Extent> {
        let (file, offset) = self.allocate(environment, dir, bytes.len() as u64)?;
        file.write_all_at(bytes, offset).map_err(|e| Error::io("write a stream to", dir, &e))?;
        Ok(Extent { file, offset, length: bytes.len(), checksum: checksum::plain(bytes) })
    }

    /// The file and the offset for `length` bytes.
    fn allocate(&self, environment: &Environment, dir: &Path, length: u64) -> Result<(Arc<dyn File>, u64)> {
        let mut end = self.spool_end.lock().unwrap_or_else(PoisonError::into_inner);
        let file = match end.file.as_ref().and_then(Weak::upgrade) {
            Some(file) if end.offset < SPOOL_BYTES => file,
            _ => {
                let file = create_spool(environment, dir)?;
                *end = SpoolEnd { file: Some(Arc::downgrade(&file)), offset: 0 };
                file
            }
        };
        let offset = end.offset;
        end.offset += length;
        Ok((file, offset))
    }
}

fn create_spool(environment: &Environment, dir: &Path) -> Result<Arc<dyn File>> {
    let nonce = new_nonce(environment, dir)?;
    let path = dir.join(format!("{}{:032x}", names::SPOOL, u128::from_le_bytes(nonce)));
    let file = environment.disk.open(&path, Access::CreateNew).map_err(|e| Error::io("create", &path, &e))?;
    discard(&environment.disk, &path);
    Ok(file.into())
}

/// Bytes of one stream in a spool. The extent keeps that spool open.
#[derive(Debug)]
pub(crate) struct Extent {
    file: Arc<dyn File>,
    offset: u64,
    length: usize,
    checksum: u32,
}

impl Extent {
    pub(crate) fn length(&self) -> u64 {
        self.length as u64
    }

    /// The verified bytes.
    pub(crate) fn read(&self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; self.length];
        self.file.read_full_at(&mut bytes, self.offset)?;
        if checksum::plain(&bytes) == self.checksum {
            Ok(bytes)
        } else {
            Err(io::Error::other("a staged stream fails its checksum"))
        }
    }
}
