//! The writer's duties to other processes: it takes the lock, publishes the end of the log, and keeps the
//! files that they have pinned.
//!
//! Invariants: the writer never waits for a reader. A frame is in the head before its commit is acknowledged.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use super::create::discard;
use super::directory::{StoreLock, take_both_locks};
use super::head::{Flag, Flags, Head, LEASE, Word, WriterOptions};
use super::leadership::Leadership;
use super::reserve::Reserve;
use super::writer::{LogWriter, WriteFailure};
use crate::env::lock::{Mutex, MutexGuard};
use crate::env::{Access, Disk, Lock, LockMode, SHARED_FOLDER_ADVICE, SharedWords};
use crate::error::{Error, ErrorKind, Result};
use crate::format::names;
use crate::numbers::SegmentId;
use crate::options::Options;

/// A reader that opens a store may test the lock for a moment. A writer then tries this often, once in a
/// millisecond.
const LOCK_ATTEMPTS_MAX: u32 = 200;

/// The lock of a writer, and its flags.
#[derive(Debug)]
pub(crate) struct WriterLock {
    /// `None` if processes cannot share a store on this disk.
    pub(crate) publisher: Option<Arc<Publisher>>,
    /// The lock of a writer without a publisher.
    _lock: Option<StoreLock>,
}

impl Lock for WriterLock {}

impl Drop for WriterLock {
    fn drop(&mut self) {
        if let Some(publisher) = &self.publisher {
            publisher.leadership.end();
        }
    }
}

impl WriterLock {
    /// Takes the lock, as the only writer or as the leader of a shared store.
    pub(crate) fn take(disk: &Arc<dyn Disk>, dir: &Path, is_shared: bool) -> Result<Self> {
        let take = || take_both_locks(&**disk, dir, LockMode::Exclusive);
        let Some(flags) = Flags::open(&**disk, dir, true)? else {
            return Ok(Self { publisher: None, _lock: Some(take()?) });
        };
        let mut attempts = 0;
        let lock = loop {
            if flags.is_raised(Flag::Exclusive)? || (!is_shared && flags.is_raised(Flag::Member)?) {
                return Err(refusal(dir, flags.is_raised(Flag::NoSocket)?));
            }
            match take() {
                Err(error) if error.kind() == ErrorKind::Locked => {
                    attempts += 1;
                    let may_be_reader = attempts == 1 || flags.is_raised(Flag::Scanning)?;
                    if !may_be_reader || attempts == LOCK_ATTEMPTS_MAX || flags.is_raised(Flag::Leader)? {
                        return Err(error);
                    }
                    std::thread::sleep(Duration::from_millis(1));
                }
                lock => break lock?,
            }
        };
        flags.raise(if is_shared { Flag::Leader } else { Flag::Exclusive })?;
        let disk = Arc::clone(disk);
        let flags = Arc::new(flags);
        let leadership = Arc::new(Leadership::new(Arc::clone(&flags), lock));
        Ok(Self {
            publisher: Some(Arc::new(Publisher { flags, leadership, disk, pinned: Mutex::default() })),
            _lock: None,
        })
    }

    /// Takes the lock as the only writer, in a directory that cannot be shared. Other members fail in the same way at
    /// about the same time, so their flags do not count.
    pub(crate) fn take_without_socket(disk: &Arc<dyn Disk>, dir: &Path) -> Result<Self> {
        let lock = Self::take(disk, dir, true)?;
        if let Some(publisher) = &lock.publisher {
            publisher.flags.raise(Flag::NoSocket)?;
            publisher.flags.raise(Flag::Exclusive)?;
            publisher.flags.lower(Flag::Leader)?;
        }
        Ok(lock)
    }
}

fn refusal(dir: &Path, lacks_socket: bool) -> Error {
    let advice = if lacks_socket {
        format!(
            "{SHARED_FOLDER_ADVICE}: a second writer joins through a socket, which this file system does not support"
        )
    } else {
        "let every writer open it with the option `shared`".to_owned()
    };
    let text = format!(
        "{} is open in another process or by another handle; close it there, or {advice}",
        dir.display()
    );
    Error::new(ErrorKind::Locked, text)
}

/// The writer's side of the head and the flags.
#[derive(Debug)]
pub(crate) struct Publisher {
    pub(crate) flags: Arc<Flags>,
    pub(crate) leadership: Arc<Leadership>,
    disk: Arc<dyn Disk>,
    pinned: Mutex<Vec<PinnedFile>>,
}

/// The file of a segment that has left the catalog, and that only a reader's pin keeps.
#[derive(Debug)]
struct PinnedFile {
    segment: SegmentId,
    path: PathBuf,
    bytes: u64,
}

impl Publisher {
    /// Publishes a recovered log. After a failure, readers treat the writer like one of an older version.
    pub(crate) fn start(&self, writer: &mut LogWriter, segment_bytes: u64, options: &Options) -> Result<()> {
        let started = self.try_start(writer, segment_bytes, options);
        if started.is_err() {
            self.flags.directory.lower_all();
        }
        started
    }

    fn try_start(&self, writer: &mut LogWriter, segment_bytes: u64, options: &Options) -> Result<()> {
        let reserve = &writer.context.reserve;
        let head = Arc::new(self.create_head(reserve)?);
        if !options.shared && matches!(self.flags.directory.inode(names::SOCKET), Ok(Some(_))) {
            // A killed leader leaves its socket.
            discard(&self.disk, &self.flags.path.join(names::SOCKET));
        }
        let describe = || {
            head.store(Word::Shared, (options.shared && !options.admit_shared).into())?;
            head.store(Word::SegmentBytes, segment_bytes)?;
            head.store(Word::Catalog, writer.context.catalog.written_generation())?;
            head.store(Word::Options, WriterOptions::of(options).encode(writer.epoch.into()))?;
            head.store(Word::Epoch, writer.epoch.into())?;
            writer.store_end(&head)
        };
        reserve.overwrite(describe).map_err(|e| writer.head_error(&e))?;
        writer.head = Some(head);
        self.flags.raise(Flag::Publishing)?;
        self.flags.raise(Flag::Epoch(writer.epoch.into()))?;
        self.flags.lower(Flag::Recovering)?;
        if self.flags.is_raised(Flag::Polling)? {
            std::thread::sleep(2 * LEASE);
        }
        Ok(())
    }

    fn create_head(&self, reserve: &Reserve) -> Result<Head> {
        let path = self.flags.path.join(names::HEAD);
        let allocate = || {
            let file = match self.disk.open(&path, Access::Write) {
                Err(e) if e.kind() == io::ErrorKind::NotFound => self.disk.open(&path, Access::CreateNew)?,
                file => file?,
            };
            // A store to a map cannot report a full disk, so the block must exist. The last byte is unused.
            if file.length()? == 0 {
                file.allocate_whole(0, SharedWords::BYTES as u64)?;
            }
            file.write_all_at(&[0], SharedWords::BYTES as u64 - 1)
        };
        reserve.overwrite(allocate).map_err(|e| Error::io("write", &path, &e))?;
        self.flags.map_head(true)?.ok_or_else(|| Error::io("map", &path, &io::ErrorKind::NotFound.into()))
    }

    fn pinned(&self) -> MutexGuard<'_, Vec<PinnedFile>> {
        self.pinned.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// If the test fails, the file stays until a later one succeeds.
    fn is_pinned(&self, segment: SegmentId) -> bool {
        self.flags.is_raised(Flag::Pin(segment)).unwrap_or(true)
    }

    /// Whether a reader needs the file of a segment that has left the catalog. If so, it stays until
    /// [`Self::remove_unpinned`].
    pub(super) fn keeps(&self, segment: SegmentId, path: &Path) -> bool {
        let is_pinned = self.is_pinned(segment);
        if is_pinned {
            // The length serves only the statistics.
            let bytes = self.disk.open(path, Access::Read).and_then(|file| file.length()).unwrap_or(0);
            self.pinned().push(PinnedFile { segment, path: path.to_owned(), bytes });
        }
        is_pinned
    }

    /// Removes the files whose readers have moved on or ended. Returns whether any are left.
    pub(crate) fn remove_unpinned(&self) -> bool {
        let mut pinned = self.pinned();
        for file in pinned.extract_if(.., |file| !self.is_pinned(file.segment)) {
            discard(&self.disk, &file.path);
        }
        !pinned.is_empty()
    }

    pub(crate) fn pinned_bytes(&self) -> u64 {
        self.pinned().iter().map(|file| file.bytes).sum()
    }
}

impl LogWriter {
    /// Keeps readers awake from the write of a group, which wakes them, until [`Self::publish`].
    #[inline]
    pub(crate) fn announce_group(&self) -> std::result::Result<(), WriteFailure> {
        if let Some(head) = self.head.as_ref().filter(|head| !head.stores_notify()) {
            head.store(Word::Writing, 1).map_err(|e| WriteFailure::Fatal(self.head_error(&e)))?;
            // A reader subscribes and then loads the word. With both fences, it sees the word or gets the event.
            std::sync::atomic::fence(std::sync::atomic::Ordering::SeqCst);
        }
        Ok(())
    }

    /// Makes all frames of the log visible to other processes.
    #[inline]
    pub(crate) fn publish(&mut self) -> std::result::Result<(), WriteFailure> {
        let Some(head) = &self.head else { return Ok(()) };
        let stored = self.context.reserve.overwrite(|| self.store_end(head));
        let used_reserve = stored.map_err(|e| WriteFailure::Fatal(self.head_error(&e)))?;
        self.active.reserved |= used_reserve;
        Ok(())
    }

    #[inline]
    fn store_end(&self, head: &Head) -> io::Result<()> {
        head.store(Word::Catalog, self.context.catalog.written_generation())?;
        head.store(Word::Segment, self.active.segment.id.0)?;
        head.store(Word::Frame, self.state.last_frame.0)?;
        head.store(Word::Version, head.load(Word::Version).wrapping_add(1))?;
        head.store(Word::Writing, 0)
    }

    #[cold]
    fn head_error(&self, cause: &io::Error) -> Error {
        Error::io("write", &self.context.dir.join(names::HEAD), cause)
    }
}
