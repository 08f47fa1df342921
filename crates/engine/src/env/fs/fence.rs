//! Stops the writes of a process once another one has taken its store over.
//!
//! Invariant: a write or a sync succeeds only if the process owns the store both before and after it. So the next
//! owner finds every acknowledged commit.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::{fmt, io};

use arc_swap::ArcSwapOption;

use crate::env::lock::OnceLock;
use crate::env::{File, Map, PrivateMap};
use crate::error::Error;

type Check = Box<dyn Fn() -> io::Result<()> + Send + Sync>;

/// The test of ownership that comes before each change of a file.
pub(crate) struct Fence {
    dir: PathBuf,
    check: ArcSwapOption<Check>,
    /// Why the store accepts no more writes.
    pub(crate) poisoned: Arc<OnceLock<Error>>,
}

impl fmt::Debug for Fence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Fence").finish_non_exhaustive()
    }
}

impl Fence {
    /// A fence for the store in `dir`, which lets everything pass until it is armed.
    pub(crate) fn new(dir: impl Into<PathBuf>) -> Arc<Self> {
        Arc::new(Self { dir: dir.into(), check: ArcSwapOption::empty(), poisoned: Arc::default() })
    }

    /// Makes `check` the test of ownership. Only the first call has an effect.
    pub(crate) fn arm(&self, check: impl Fn() -> io::Result<()> + Send + Sync + 'static) {
        if !self.is_armed() {
            self.check.store(Some(Arc::new(Box::new(check))));
        }
    }

    /// Lets go of the file that the test reads, at the close. A failure lasts.
    pub(crate) fn release(&self) {
        let Err(error) = self.check() else {
            self.check.store(None);
            return;
        };
        let always_fails: Check = Box::new(move || Err(io::Error::new(error.kind(), error.to_string())));
        self.check.store(Some(Arc::new(always_fails)));
    }

    pub(crate) fn is_armed(&self) -> bool {
        self.check.load().is_some()
    }

    /// Runs the test of ownership, if the fence is armed. A failure poisons the store.
    pub(crate) fn check(&self) -> io::Result<()> {
        self.check.load().as_ref().map_or(Ok(()), |check| self.run(check))
    }

    #[cfg_attr(optimized, inline(always))]
    fn run(&self, check: &Check) -> io::Result<()> {
        let result = check();
        if let Err(error) = &result {
            self.poisoned.get_or_init(|| Error::io("write to", &self.dir, error));
        }
        result
    }
}

/// A writable file behind a fence.
pub(super) struct FencedFile {
    file: Box<dyn File>,
    fence: Arc<Fence>,
    /// A copy of the fence's test, which a write reaches with plain loads.
    check: OnceLock<Arc<Check>>,
}

impl fmt::Debug for FencedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.file.fmt(f)
    }
}

impl FencedFile {
    pub(super) fn new(file: Box<dyn File>, fence: Arc<Fence>) -> Self {
        Self { file, fence, check: OnceLock::new() }
    }

    #[cfg_attr(optimized, inline(always))]
    fn check(&self) -> io::Result<()> {
        match self.check.get() {
            Some(check) => self.fence.run(check),
            None => self.copy_and_check(),
        }
    }

    #[cold]
    fn copy_and_check(&self) -> io::Result<()> {
        let Some(check) = self.fence.check.load_full() else { return Ok(()) };
        self.fence.run(self.check.get_or_init(|| check))
    }
}

impl File for FencedFile {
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

    fn check_fence(&self) -> io::Result<()> {
        self.check()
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
