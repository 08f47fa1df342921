//! The catalog on disk. It has two copies, each of which is replaced as a whole.
//!
//! An update writes the next *generation* of the catalog into two temporary files, and then renames them over
//! the copies, one after the other. An open reads both copies, and takes the valid copy with the highest
//! generation.
//!
//! A compaction may change the catalog in memory only ([`CatalogFile::defer`]), so that the last checkpoint
//! still fits the segments on disk. It is then *pending* until [`CatalogFile::commit`] writes it.
//! [`CatalogFile::update`] writes other changes meanwhile, without the pending compactions.
//!
//! `CatalogFile::discard` keeps the file of a segment that a reader in another process has pinned. That
//! reader writes no catalog, and takes over the writer's with `CatalogFile::follow`.
//!
//! Invariants:
//! - When an update succeeds, both copies are durable. So the caller may use files that it has added and
//!   remove files that it has dropped.
//! - The catalog in memory is newer than the catalog on disk only by the pending compactions. Until their
//!   commit, every generation lists their inputs and omits their outputs.
//!
//! Lock order: the catalog, then the pending compactions, then the summary.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError};

use super::create::discard;
use super::publisher::Publisher;
use super::writer::WriteFailure;
use crate::env::lock::{Mutex, MutexGuard, OnceLock};
use crate::env::{Access, Disk, File, uninterrupted};
use crate::error::{Error, Result};
use crate::format::catalog::{Catalog, SegmentDescription};
use crate::format::names;
use crate::numbers::{SegmentId, Sequence};
use crate::planted::{Bug, planted};

/// The catalog of an open store.
#[derive(Debug)]
pub(crate) struct CatalogFile {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// The segments in use, including the changes of pending compactions.
    current: Mutex<Catalog>,
    /// A few facts about `current`. They have their own lock, because an update holds the lock of `current`
    /// while the disk syncs.
    summary: Mutex<Summary>,
    pending: Mutex<Pending>,
    /// The generation that was loaded, or that this process has written last.
    written_generation: AtomicU64,
    /// Set once this writer admits readers in other processes. It knows which segments those readers have
    /// pinned.
    pub(crate) publisher: OnceLock<Arc<Publisher>>,
}

/// A copy of two facts about the current catalog, for callers that must not wait for an update.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Summary {
    /// The length of one copy on disk.
    pub(crate) encoded_length: u64,
    /// All versions that a view right before this commit, or a later view, can see still exist. 0 if unknown.
    pub(crate) history: Sequence,
}

impl Summary {
    fn of(catalog: &Catalog) -> Self {
        Self { encoded_length: catalog.encoded_length(), history: catalog.history }
    }
}

/// The difference between the segments in use and the segments that the disk lists.
#[derive(Debug, Default)]
struct Pending {
    /// The inputs of pending compactions: listed on disk, and no longer in use.
    obsolete: Vec<SegmentDescription>,
    /// The outputs of pending compactions: in use, and not listed on disk yet.
    unlisted: BTreeSet<SegmentId>,
}

impl Pending {
    /// The catalog without the pending compactions.
    fn undo(&self, mut catalog: Catalog) -> Catalog {
        catalog.segments.retain(|description| !self.unlisted.contains(&description.id));
        for description in &self.obsolete {
            catalog.add(description.clone());
        }
        catalog
    }
}

/// The result of reading both copies.
#[derive(Debug)]
pub(crate) struct Loaded {
    /// The valid copy with the highest generation.
    pub(crate) catalog: Option<Catalog>,
    /// Copies that exist but are damaged.
    pub(crate) damaged: Vec<PathBuf>,
    /// The copies that do not exist.
    pub(crate) missing: Vec<PathBuf>,
}

impl Loaded {
    /// Whether both copies exist and are valid.
    pub(crate) fn is_whole(&self) -> bool {
        self.damaged.is_empty() && self.missing.is_empty()
    }

    /// The unusable copies, and why.
    pub(crate) fn faults(&self) -> impl Iterator<Item = (PathBuf, &'static str)> {
        const DAMAGED: &str = "this copy of the catalog fails its checksum; the other one is used";
        const MISSING: &str = "this copy of the catalog is missing; the other one is used";
        let damaged = self.damaged.iter().map(|path| (path.clone(), DAMAGED));
        damaged.chain(self.missing.iter().map(|path| (path.clone(), MISSING)))
    }
}

/// Reads both copies.
pub(crate) fn load(disk: &dyn Disk, dir: &Path) -> Result<Loaded> {
    let mut loaded = Loaded { catalog: None, damaged: Vec::new(), missing: Vec::new() };
    for name in names::CATALOGS {
        let path = dir.join(name);
        // The header says how long the catalog is. That limits the second read, whatever the length of the
        // file.
        let Some(header) = read_file(disk, &path, Catalog::HEADER_BYTES)? else {
            loaded.missing.push(path);
            continue;
        };
        let bytes = match Catalog::claimed_length(&header) {
            Some(claimed) => read_file(disk, &path, claimed)?.unwrap_or_default(),
            None => header,
        };
        let Some(copy) = Catalog::decode(&bytes) else {
            loaded.damaged.push(path);
            continue;
        };
        if loaded.catalog.as_ref().is_none_or(|best| is_newer(&copy, best)) {
            loaded.catalog = Some(copy);
        }
    }
    Ok(loaded)
}

fn is_newer(copy: &Catalog, best: &Catalog) -> bool {
    if planted(Bug::CatalogOldGeneration) {
        copy.generation < best.generation
    } else {
        copy.generation > best.generation
    }
}

/// Reads a whole file; `None` if it does not exist. Reads at most one byte more than `bytes_max`, because a
/// longer file may belong to another program.
pub(crate) fn read_file(disk: &dyn Disk, path: &Path, bytes_max: u64) -> Result<Option<Vec<u8>>> {
    let read = || {
        let file = match disk.open(path, Access::Read) {
            Ok(file) => file,
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(e) => return Err(e),
        };
        let length = file.length()?.min(bytes_max.saturating_add(1));
        let length = usize::try_from(length).map_err(std::io::Error::other)?;
        let mut bytes = vec![0; length];
        let bytes_read = file.read_full_at(&mut bytes, 0)?;
        bytes.truncate(bytes_read);
        Ok(Some(bytes))
    };
    read().map_err(|e| Error::io("read", path, &e))
}

/// Writes a new file, in place of any file at `path`, and makes its contents durable. The caller
/// must sync the directory.
pub(crate) fn write_file(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> Result<()> {
    write_unsynced(disk, path, bytes)?.sync_whole().map_err(|e| Error::io("write", path, &e))
}

/// Writes the temporary file of a catalog or of a new identity, as [`write_file`] does. A planted bug leaves
/// out the sync.
pub(super) fn write_before_rename(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> Result<()> {
    if planted(Bug::NoSyncBeforeRename) {
        return write_unsynced(disk, path, bytes).map(drop);
    }
    write_file(disk, path, bytes)
}

fn write_unsynced(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> Result<Box<dyn File>> {
    let write = || {
        match disk.remove_file(path) {
            Err(e) if e.kind() != std::io::ErrorKind::NotFound => return Err(e),
            _ => {}
        }
        let file = disk.open(path, Access::CreateNew)?;
        file.write_all_at(bytes, 0)?;
        Ok(file)
    };
    write().map_err(|e| Error::io("write", path, &e))
}

impl CatalogFile {
    /// The catalog that was loaded from `dir`.
    pub(crate) fn new(disk: Arc<dyn Disk>, dir: PathBuf, catalog: Catalog) -> Self {
        Self {
            disk,
            dir,
            written_generation: catalog.generation.into(),
            summary: Mutex::new(Summary::of(&catalog)),
            current: Mutex::new(catalog),
            pending: Mutex::default(),
            publisher: OnceLock::new(),
        }
    }

    /// Whether a reader in another process has pinned a segment that the catalog no longer lists. If so, this
    /// also notes the file, so that [`Self::remove_unpinned`] removes it later.
    pub(crate) fn keeps(&self, segment: SegmentId, path: &Path) -> bool {
        self.publisher.get().is_some_and(|publisher| publisher.keeps(segment, path))
    }

    /// Removes the file of a segment that the catalog no longer lists, as soon as no reader pins it.
    pub(crate) fn discard(&self, segment: SegmentId, path: &Path) {
        if !self.keeps(segment, path) {
            discard(&self.disk, path);
        }
    }

    /// Removes the files whose pins have ended. Returns whether any are left.
    pub(crate) fn remove_unpinned(&self) -> bool {
        self.publisher.get().is_some_and(|publisher| publisher.remove_unpinned())
    }

    /// The catalog of the segments in use.
    pub(crate) fn current(&self) -> MutexGuard<'_, Catalog> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The summary of the current catalog. This never waits for an update.
    pub(crate) fn summary(&self) -> Summary {
        *self.summary.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn update_summary(&self, current: &Catalog) {
        *self.summary.lock().unwrap_or_else(PoisonError::into_inner) = Summary::of(current);
    }

    /// Takes over a catalog that another process has written.
    pub(crate) fn follow(&self, catalog: Catalog) {
        let mut current = self.current();
        self.update_summary(&catalog);
        *current = catalog;
    }

    /// The last generation that this writer has written. It never waits for an update.
    #[inline]
    pub(crate) fn written_generation(&self) -> u64 {
        self.written_generation.load(Ordering::Acquire)
    }

    fn pending(&self) -> MutexGuard<'_, Pending> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The segments that pending compactions have replaced. The disk still lists them, so their files must
    /// stay. Empty if no compaction is pending.
    pub(crate) fn obsolete(&self) -> Vec<SegmentDescription> {
        self.pending().obsolete.clone()
    }

    /// Applies the `change` of a compaction in memory. Its segments stay pending until [`Self::commit`].
    pub(crate) fn defer(&self, change: impl FnOnce(&mut Catalog)) {
        let mut current = self.current();
        let mut pending = self.pending();
        let on_disk = pending.undo(current.clone()).segments;
        change(&mut current);
        self.update_summary(&current);

        // Compare the segments in use with those on disk. The difference covers all pending compactions.
        let ids = |descriptions: &[SegmentDescription]| {
            descriptions.iter().map(|description| description.id).collect::<BTreeSet<_>>()
        };
        let in_use = ids(&current.segments);
        pending.unlisted = &in_use - &ids(&on_disk);
        pending.obsolete =
            on_disk.into_iter().filter(|description| !in_use.contains(&description.id)).collect();
    }

    /// Writes the next generation, with `change` and the pending compactions, to both copies. Returns the
    /// segments that those compactions have replaced, which the caller must remove.
    pub(crate) fn commit(
        &self,
        change: impl FnOnce(&mut Catalog),
    ) -> std::result::Result<Vec<SegmentDescription>, WriteFailure> {
        let mut current = self.current();
        self.write_next(&mut current, change, |next| next)?;
        let committed = std::mem::take(&mut *self.pending());
        Ok(committed.obsolete)
    }

    /// Writes the next generation, changed by `change`, to both copies. Pending compactions stay pending.
    pub(crate) fn update(&self, change: impl FnOnce(&mut Catalog)) -> std::result::Result<(), WriteFailure> {
        self.write_next(&mut self.current(), change, |next| self.pending().undo(next))
    }

    /// Applies `change` to a copy of `current`, and writes it as the next generation. `on_disk` turns that
    /// catalog into the catalog to write. `current` changes only if the write succeeds.
    fn write_next(
        &self,
        current: &mut Catalog,
        change: impl FnOnce(&mut Catalog),
        on_disk: impl FnOnce(Catalog) -> Catalog,
    ) -> std::result::Result<(), WriteFailure> {
        let mut next = current.clone();
        change(&mut next);
        next.generation += 1;
        replace(&*self.disk, &self.dir, &on_disk(next.clone()))?;
        self.written_generation.store(next.generation, Ordering::Release);
        self.update_summary(&next);
        *current = next;
        Ok(())
    }
}

/// Replaces both copies by `catalog`. Fails with [`WriteFailure::Refused`] only while both copies are
/// untouched, so the store may go on. After a later failure, either copy may be old or new, and the store
/// must stop writing.
pub(crate) fn replace(
    disk: &dyn Disk,
    dir: &Path,
    catalog: &Catalog,
) -> std::result::Result<(), WriteFailure> {
    let bytes = catalog.encode();
    debug_assert_eq!(
        Catalog::decode(&bytes).as_ref(),
        Some(catalog),
        "a catalog that would not be read back"
    );
    let temporaries = names::CATALOGS_NEW.map(|name| dir.join(name));
    // Both files are written before either is renamed, so that a full disk cannot stop the update half-way.
    let written = temporaries.iter().try_for_each(|temporary| write_before_rename(disk, temporary, &bytes));
    if let Err(error) = written {
        for temporary in &temporaries {
            drop(disk.remove_file(temporary));
        }
        return Err(WriteFailure::Refused(error));
    }
    // The first rename is durable before the second begins, so a crash can affect only one copy.
    for (temporary, name) in temporaries.iter().zip(names::CATALOGS) {
        let path = dir.join(name);
        disk.rename(temporary, &path).map_err(|e| WriteFailure::Fatal(Error::io("replace", &path, &e)))?;
        if !planted(Bug::NoDirectorySync) {
            uninterrupted(|| disk.sync_dir(dir))
                .map_err(|e| WriteFailure::Fatal(Error::io("sync the directory", dir, &e)))?;
        }
    }
    Ok(())
}
