//! Serves the large sections of a checkpoint to the index, and verifies each part as it hands it out.
//!
//! An open does not read these sections. The index asks [`IndexSource`] for a part when it first needs it:
//!
//! - Through [`Pages`], it asks for a page of the hash index.
//! - Through [`Runs`], it asks for the sorted runs of one key space. The first scans get them unverified, and verify
//!   what they read.
//!
//! If the part is damaged, the source builds a [replacement](super::replacement) from the log, and serves the
//! part from there. It keeps the replacement for later requests.
//!
//! Invariant: the index gets no damaged byte. If the log is damaged too, the store fails before the index
//! learns of the loss.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError};

use bytes::Bytes;

use super::replacement::Replacement;
use super::stored_pages::StoredPages;
use crate::env::Helpers;
use crate::env::lock::{Mutex, MutexGuard};
use crate::error::{Error, Result};
use crate::format::space::Space;
use crate::index::{Entries, PageBuilder, Pages, Run, Runs, TableHeader};
use crate::log::checkpoint::reader::Checkpoint;
use crate::maintenance::mapped_runs::{kind_of, runs_of_checkpoint};
use crate::open::directory::with_advice;
use crate::state::log_entries::LogEntries;

/// The hash index and the runs in a checkpoint.
#[derive(Debug)]
pub(in crate::open) struct IndexSource {
    pub(in crate::open) file: Arc<Checkpoint>,
    /// The size and the state of the hash table.
    pub(super) header: TableHeader,
    pages: StoredPages,
    /// The random number with which the hash index mixes its hashes.
    pub(super) secret: u64,
    /// Reads the entries of the log, for a replacement.
    pub(super) entries: LogEntries,
    /// The threads that may help to verify long sections.
    pub(super) helpers: Helpers,
    /// A scan of unverified runs costs about as much as loading this many bytes of them.
    scan_bytes: u64,
    /// Whether the store fitted into memory at its open.
    fits_in_memory: bool,
    /// `None` until a damaged part is found.
    replacement: Mutex<Option<Replacement>>,
    /// Whether the index has all its runs, so that a replacement need not keep any. Accessed only under the
    /// lock of `replacement`, so relaxed ordering is enough.
    are_runs_loaded: AtomicBool,
}

impl IndexSource {
    /// Returns `None` if the file's table of sections contradicts itself or the header of the file.
    pub(super) fn new(
        file: Arc<Checkpoint>,
        secret: u64,
        entries: LogEntries,
        helpers: Helpers,
        scan_bytes: u64,
    ) -> Option<Self> {
        let (state, len) = file.header().slots;
        let header = TableHeader { state, len };
        let pages = StoredPages::new(&file)?;
        // `shape[0]` is the number of records in a run, and each record takes at least a byte.
        let is_consistent = file.sections().all(|section| section.shape[0] <= section.length);
        is_consistent.then_some(Self {
            fits_in_memory: entries.segments.now().fits_in_memory(),
            file,
            header,
            pages,
            scan_bytes,
            secret,
            entries,
            helpers,
            replacement: Mutex::default(),
            are_runs_loaded: AtomicBool::new(false),
        })
    }

    fn replacement(&self) -> MutexGuard<'_, Option<Replacement>> {
        self.replacement.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that the checkpoint is damaged, and calls `take_part` to get the part from the replacement.
    ///
    /// If an earlier replacement lacks the part, this builds a new one, because damage can spread. If that
    /// fails, the whole store fails, and the result is `None`.
    #[cold]
    fn replace<T>(&self, take_part: impl Fn(&mut Replacement) -> Option<T>) -> Option<T> {
        self.file.note_damage(self.file.newest(), 0);
        // `scratch` records the loss of any part of the index, and passes it on to the store.
        let scratch = self.entries.scratch();
        let mut replacement = self.replacement();
        scratch.check().ok()?;
        if let Some(part) = replacement.as_mut().and_then(&take_part) {
            return Some(part);
        }
        let taken = self.build_replacement().and_then(|built| {
            let changed =
                || Error::damaged(&self.file.newest().path, 0, "the file has changed; open the store again");
            take_part(replacement.insert(built)).ok_or_else(changed)
        });
        match taken {
            Ok(part) => Some(part),
            Err(error) => {
                scratch.report(error);
                None
            }
        }
    }

    /// Builds a replacement for all pages that are damaged now. The caller holds the lock of `replacement`.
    fn build_replacement(&self) -> Result<Replacement> {
        let pages = PageBuilder::new(self.secret, self.header, self.pages.damaged());
        let mut built = Replacement::build(&self.file, &self.entries, pages).map_err(with_advice)?;
        if self.are_runs_loaded.load(Ordering::Relaxed) {
            built.free_runs();
        }
        Ok(built)
    }

    /// The runs of a space in the file; `None` if any of them is damaged.
    fn intact_runs(&self, space: Space) -> Option<Vec<Run>> {
        let kind = kind_of(space);
        let is_intact =
            self.file.of_kind(kind).all(|section| self.file.verified(section, self.helpers).is_some());
        if is_intact { runs_of_checkpoint(&self.file, kind) } else { None }
    }
}

impl Pages for IndexSource {
    fn page(&self, number: u64) -> Option<Bytes> {
        self.pages.page(number).or_else(|| self.replace(|replacement| replacement.page(number)))
    }

    fn will_read(&self, pages: Range<u64>) {
        self.pages.will_read(pages);
    }

    fn before_cold_read(&self, address: usize) {
        self.pages.before_cold_read(address);
    }

    fn verify(&self) {
        if !self.pages.are_intact(self.helpers) {
            // Builds a replacement unless there is one, and takes no part from it.
            self.replace(|_| Some(()));
        }
        // The index loads all its runs before it calls this.
        let mut replacement = self.replacement();
        self.are_runs_loaded.store(true, Ordering::Relaxed);
        if let Some(replacement) = &mut *replacement {
            replacement.free_runs();
        }
    }
}

impl Runs for IndexSource {
    fn lengths(&self, space: Space) -> Vec<usize> {
        let record_counts =
            self.file.of_kind(kind_of(space)).map(|section| self.file.section(section).shape[0]);
        record_counts.map(|count| usize::try_from(count).expect("the file is mapped as a whole")).collect()
    }

    fn is_load_due(&self, space: Space, scans: u64) -> bool {
        let bytes =
            || self.file.of_kind(kind_of(space)).map(|section| self.file.section(section).length).sum();
        // In a larger store, the load would push more useful pages out of the memory.
        let pays = self.fits_in_memory && scans * self.scan_bytes >= bytes();
        pays || !self.file.header().has_short_parts() || self.file.damage.get().is_some()
    }

    fn unverified(&self, space: Space) -> Option<Vec<Run>> {
        self.file.of_kind(kind_of(space)).map(|section| Run::unverified(&self.file, section)).collect()
    }

    fn load(&self, space: Space) -> Vec<Run> {
        let Some(runs) = self.intact_runs(space) else {
            return Vec::from_iter(self.replace(|replacement| replacement.take_run(space)));
        };
        // The file has served this space, so the run in a replacement only takes memory.
        if let Some(replacement) = &mut *self.replacement() {
            drop(replacement.take_run(space));
        }
        runs
    }
}
