//! Stops the writes of a process once another process has taken its store over. That can happen where file
//! locks do not work, as in a folder that a host shares with a container.
//!
//! 1. The open of a store creates a [`TakeoverGuard`], and its disk wraps each writable file in a
//!    [`GuardedFile`].
//! 2. A writer *arms* the guard with a check: a function that fails if this process no longer owns the store.
//!    `log/directory/ownership.rs` supplies the check. An unarmed guard lets everything pass.
//! 3. Each change of a file runs the check. A failure poisons the store.
//! 4. The close releases the guard.
//!
//! Invariant: a write succeeds only if the process owns the store both before and after it, and a sync only
//! if the process still owns the store after it. So the next owner finds every acknowledged commit.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::{fmt, io};

use arc_swap::ArcSwapOption;

use crate::env::lock::OnceLock;
use crate::env::{File, Map, PrivateMap};
use crate::error::Error;

/// Fails if this process no longer owns the store.
type Check = Box<dyn Fn() -> io::Result<()> + Send + Sync>;

/// The check of ownership that all writable files of one store share.
pub(crate) struct TakeoverGuard {
    /// The directory of the store, for the error message.
    dir: PathBuf,
    /// Empty while the guard is not armed.
    check: ArcSwapOption<Check>,
    /// Why the store accepts no more writes; unset while it accepts them. The first cause stays. The cell is
    /// shared, because other failures, such as a failed sync of a directory, poison the store too.
    pub(crate) poisoned: Arc<OnceLock<Error>>,
}

impl fmt::Debug for TakeoverGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TakeoverGuard").finish_non_exhaustive()
    }
}

impl TakeoverGuard {
    /// A guard for the store in `dir`, which lets everything pass until it is armed.
    pub(crate) fn new(dir: impl Into<PathBuf>) -> Arc<Self> {
        Arc::new(Self { dir: dir.into(), check: ArcSwapOption::empty(), poisoned: Arc::default() })
    }

    /// Arms the guard with `check`, unless it is armed already.
    pub(crate) fn arm(&self, check: impl Fn() -> io::Result<()> + Send + Sync + 'static) {
        if !self.is_armed() {
            self.check.store(Some(Arc::new(Box::new(check))));
        }
    }

    /// Runs the check a last time at the close, and drops it, so that the guard no longer keeps the file or
    /// the map that the check reads. After a success the guard is unarmed. After a failure it keeps failing
    /// with that error.
    ///
    /// A `GuardedFile` that has copied the check keeps its copy, and runs it, until that file is dropped.
    pub(crate) fn release(&self) {
        match self.check() {
            Ok(()) => self.check.store(None),
            Err(error) => {
                let always_fails: Check =
                    Box::new(move || Err(io::Error::new(error.kind(), error.to_string())));
                self.check.store(Some(Arc::new(always_fails)));
            }
        }
    }

    pub(crate) fn is_armed(&self) -> bool {
        self.check.load().is_some()
    }

    /// Runs the check of ownership, if the guard is armed. A failure poisons the store.
    pub(crate) fn check(&self) -> io::Result<()> {
        self.check.load().as_ref().map_or(Ok(()), |check| self.run(check))
    }

    /// Calls `check`, and poisons the store if it fails.
    #[cfg_attr(optimized, inline(always))]
    fn run(&self, check: &Check) -> io::Result<()> {
        let result = check();
        if let Err(error) = &result {
            self.poisoned.get_or_init(|| Error::io("write to", &self.dir, error));
        }
        result
    }
}

/// A writable file behind a guard.
pub(super) struct GuardedFile {
    file: Box<dyn File>,
    guard: Arc<TakeoverGuard>,
    /// A copy of the guard's check, taken at the first use after the guard was armed. A write reaches this
    /// copy with plain loads, which are cheaper than a load of the guard's `ArcSwapOption`.
    cached_check: OnceLock<Arc<Check>>,
}

impl fmt::Debug for GuardedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.file.fmt(f)
    }
}

impl GuardedFile {
    pub(super) fn new(file: Box<dyn File>, guard: Arc<TakeoverGuard>) -> Self {
        Self { file, guard, cached_check: OnceLock::new() }
    }

    #[cfg_attr(optimized, inline(always))]
    fn check(&self) -> io::Result<()> {
        match self.cached_check.get() {
            Some(check) => self.guard.run(check),
            None => self.cache_and_check(),
        }
    }

    /// Copies the guard's check and runs it. Succeeds without a copy while the guard is not armed.
    #[cold]
    fn cache_and_check(&self) -> io::Result<()> {
        let Some(check) = self.guard.check.load_full() else { return Ok(()) };
        self.guard.run(self.cached_check.get_or_init(|| check))
    }
}

// The check before a change keeps a former owner from touching the files of the new one. The check after a
// write or a sync keeps it from acknowledging bytes that came too late for the new owner's read of the log.
// - A write has both checks.
// - A sync writes no new bytes, so it has only the check after it.
// - A change of the reserved space acknowledges no commit, so it has only the check before it.
impl File for GuardedFile {
    fn write_at(&self, buffer: &[u8], offset: u64) -> io::Result<usize> {
        self.check()?;
        let count = self.file.write_at(buffer, offset)?;
        self.check()?;
        Ok(count)
    }

    fn write_vectored_at(&self, pieces: &[io::IoSlice<'_>], offset: u64) -> io::Result<usize> {
        self.check()?;
        let count = self.file.write_vectored_at(pieces, offset)?;
        self.check()?;
        Ok(count)
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync()?;
        self.check()
    }

    fn allocate(&self, length: u64) -> io::Result<()> {
        self.check()?;
        self.file.allocate(length)
    }

    fn fill_with_zeros(&self, bytes: Range<u64>) -> io::Result<()> {
        self.check()?;
        self.file.fill_with_zeros(bytes)
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.check()?;
        self.file.set_length(length)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buffer, offset)
    }

    fn length(&self) -> io::Result<u64> {
        self.file.length()
    }

    fn begin_sync(&self) {
        self.file.begin_sync();
    }

    fn check_ownership(&self) -> io::Result<()> {
        self.check()
    }

    fn id(&self) -> io::Result<Option<u128>> {
        self.file.id()
    }

    fn is_unlinked(&self) -> io::Result<bool> {
        self.file.is_unlinked()
    }

    fn drop_cached_pages(&self) -> io::Result<()> {
        self.file.drop_cached_pages()
    }

    fn map(&self, length: u64) -> io::Result<Map> {
        self.file.map(length)
    }

    fn map_ahead(&self, length: u64) -> io::Result<Map> {
        self.file.map_ahead(length)
    }

    fn map_private(&self, length: u64) -> io::Result<PrivateMap> {
        self.file.map_private(length)
    }
}
