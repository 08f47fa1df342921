//! The bare limit: the speed of a log with a table over it, and nothing else, on this hardware.
//!
//! Entries are appended with `pwrite` to a file that is mapped once, as far as it may ever grow. A table of 8-byte slots,
//! sized for the data, finds them; keys are compared. There is no checksum, no order and no compaction,
//! and nothing is durable before `sync`. Opening reads the whole log. It is not a store: it only shows the limit.

mod entry;
mod table;

use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};

use pentad_engine::key_hash;

use self::entry::Entry;
use self::table::{Slot, Table};
use super::{Ability, Direction, Engine, Place, Reader, StoreResult};
use crate::data::Sum;
use crate::error::Error;
use crate::mapped::Mapped;

const NO_ORDER: &str = "the bare limit keeps no order";
const NO_DURABLE_PUT: &str = "the raw rows are the limit of a durable put";

/// The open log.
#[derive(Debug)]
pub(crate) struct Limit {
    path: PathBuf,
    file: File,
    log: Mapped,
    table: Table,
    writer: Mutex<Writer>,
}

#[derive(Debug, Default)]
struct Writer {
    /// Where the log ends.
    tail: usize,
    buffer: Vec<u8>,
}

impl Limit {
    fn writer(&self) -> MutexGuard<'_, Writer> {
        self.writer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The slot of a key and its entry, or the slot where the search ended.
    #[inline]
    fn find(&self, key: &[u8], hash: u64) -> (usize, Option<Entry<'_>>) {
        let mut slot = self.table.first(hash);
        loop {
            match self.table.look(slot, hash) {
                Slot::Empty => return (slot, None),
                Slot::Candidate(position) => {
                    let start = usize::try_from(position).expect("64-bit machine") * entry::UNIT;
                    let entry = entry::read(self.log.bytes(), start);
                    if entry.key == key {
                        return (slot, Some(entry));
                    }
                }
                Slot::Other => {}
            }
            slot = self.table.next(slot);
        }
    }

    /// Points the table to the entry at `start`.
    fn index(&self, entry: &Entry<'_>, start: usize) {
        let hash = key_hash(entry.key);
        let (slot, _) = self.find(entry.key, hash);
        self.table.set(slot, hash, (start / entry::UNIT) as u64);
    }

    fn append(&self, rows: &[(&[u8], &[u8])]) -> StoreResult {
        let mut writer = self.writer();
        let mut buffer = std::mem::take(&mut writer.buffer);
        buffer.clear();
        for (key, value) in rows {
            entry::write(key, value, &mut buffer);
        }
        let end = writer.tail + buffer.len();
        if end > self.log.bytes().len() {
            return Err(
                format!("{end} bytes do not fit in the {} that are mapped", self.log.bytes().len()).into()
            );
        }
        self.file.write_all_at(&buffer, writer.tail as u64).map_err(Error::file(&self.path))?;
        let mut at = 0;
        while at < buffer.len() {
            let entry = entry::read(&buffer, at);
            self.index(&entry, writer.tail + at);
            at += entry.length;
        }
        writer.tail = end;
        writer.buffer = buffer;
        Ok(())
    }
}

impl Engine for Limit {
    const SETTINGS: &'static str = "no store: a table of 8-byte slots over a mapped log; no checksums, no order, \
                                    no compaction; a mark for what the design could reach";

    type Reader<'a> = &'a Self;

    fn open(place: &Place) -> StoreResult<Self> {
        let path = place.directory.join("limit.log");
        let length = File::open(&path).and_then(|file| file.metadata()).map_or(0, |metadata| metadata.len());
        let mut options = OpenOptions::new();
        let file = options.read(true).write(true).create(true).truncate(false).open(&path);
        let file = file.map_err(Error::file(&path))?;
        // Overwrites write the data several times; unwritten room costs neither disk nor memory.
        let length = length.next_multiple_of(entry::UNIT as u64);
        let room = length + place.data.logical_bytes() * 16 + (4 << 30);
        file.set_len(room).map_err(Error::file(&path))?;
        let log =
            Mapped::new(&file, usize::try_from(room).expect("64-bit machine")).map_err(Error::file(&path))?;
        let limit =
            Self { path, file, log, table: Table::new(place.data.entries()), writer: Mutex::default() };
        let mut at = 0;
        while (at as u64) < length {
            let entry = entry::read(limit.log.bytes(), at);
            // No data set has an empty key: behind the last entry of a log that was not closed there are only zeros.
            if entry.key.is_empty() {
                break;
            }
            limit.index(&entry, at);
            at += entry.length;
        }
        limit.writer().tail = at;
        Ok(limit)
    }

    fn close(self) -> StoreResult {
        let tail = self.writer().tail as u64;
        drop(self.log);
        Ok(self.file.set_len(tail).map_err(Error::file(&self.path))?)
    }

    fn reader(&self) -> StoreResult<Self::Reader<'_>> {
        Ok(self)
    }

    fn put_batch(&self, rows: &[(&[u8], &[u8])]) -> StoreResult {
        self.append(rows)
    }

    fn put_durable(&self, _: &[u8], _: &[u8]) -> StoreResult {
        Err(NO_DURABLE_PUT.into())
    }

    fn sync(&self) -> StoreResult {
        Ok(self.file.sync_data().map_err(Error::file(&self.path))?)
    }

    fn lacks(ability: Ability) -> Option<&'static str> {
        match ability {
            Ability::Order => Some(NO_ORDER),
            Ability::DurablePut => Some(NO_DURABLE_PUT),
            Ability::Reopen => None,
        }
    }
}

impl Reader for &Limit {
    #[inline]
    fn get(&self, key: &[u8], sum: &mut Sum) -> StoreResult<bool> {
        let (_, entry) = self.find(key, key_hash(key));
        Ok(entry.map(|entry| sum.add(entry.value)).is_some())
    }

    fn scan(&self, _: Option<&[u8]>, _: Direction, _: usize, _: &mut Sum) -> StoreResult<u64> {
        Err(NO_ORDER.into())
    }
}
