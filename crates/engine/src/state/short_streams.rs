//! `ShortStreams`: the room in which the short streams of a store wait for their commits.
//!
//! A stream reserves its memory before it allocates it. If the budget is used up, the stream appends its bytes
//! to a *spool*: a file without a name, which ends with its descriptor. The streams share that file, so that
//! thousands of them need only a few descriptors.
//!
//! Invariant: bytes from a spool are verified before their use, because a spool is never synced.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, Weak};

use crate::env::lock::Mutex;
use crate::env::{Access, Environment, File};
use crate::error::{Error, Result};
use crate::format::{checksum, names};
use crate::log::create::{discard, new_nonce};

/// A spool frees its space only when all its streams have ended. So a new one begins after this many bytes.
const SPOOL_BYTES: u64 = 64 << 20;

/// The memory budget and the spool of a store.
#[derive(Debug, Default)]
pub(crate) struct ShortStreams {
    /// The sum of all reservations.
    reserved_bytes: Arc<AtomicU64>,
    spool_end: Mutex<SpoolEnd>,
}

/// The place of the next spooled bytes.
#[derive(Debug, Default)]
struct SpoolEnd {
    file: Option<Weak<dyn File>>,
    offset: u64,
}

impl ShortStreams {
    /// A reservation of no bytes.
    pub(crate) fn reservation(&self) -> Reservation {
        Reservation { bytes: 0, total_bytes: Arc::clone(&self.reserved_bytes) }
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

/// The share of one stream in the memory budget. A drop gives it back.
#[derive(Debug)]
pub(crate) struct Reservation {
    bytes: u64,
    total_bytes: Arc<AtomicU64>,
}

impl Reservation {
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether [`Reservation::grow_to`] would succeed now.
    pub(crate) fn can_grow_to(&self, bytes: u64, budget_bytes: u64) -> bool {
        self.total_bytes.load(Ordering::Relaxed) - self.bytes + bytes <= budget_bytes
    }

    /// Raises the reservation to `bytes`. Returns `false` instead if all reservations together would then
    /// exceed `budget_bytes`.
    pub(crate) fn grow_to(&mut self, bytes: u64, budget_bytes: u64) -> bool {
        let raise = |total: u64| Some(total - self.bytes + bytes).filter(|total| *total <= budget_bytes);
        let has_grown = self.total_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, raise).is_ok();
        if has_grown {
            self.bytes = bytes;
        }
        has_grown
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.total_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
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
