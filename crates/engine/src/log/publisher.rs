//! The writer's duties to the other processes that have its store open.
//!
//! The processes signal through the [head file and the flags](super::head). The writer acts in this order:
//!
//! 1. [`WriterLock::take`] locks the store. Its flag says whether it is the only writer, or the leader of a
//!    shared store.
//! 2. After recovery, [`Publisher::start`] fills the head file, and raises the flag that makes the head file
//!    valid.
//! 3. Before it writes a group of commits, `LogWriter::announce_group` keeps waiting readers awake.
//! 4. After each group, [`LogWriter::publish`] stores the new end of the log in the head file.
//!
//! A reader pins a segment with a flag while it may open that file. If such a segment leaves the catalog, the
//! [`Publisher`] postpones the removal of its file.
//!
//! A reader that cannot trust a map of the head file *polls*: it looks for a writer, and relies on finding
//! none for one `LEASE`. If the flags show such a reader, step 2 sleeps until its lease has ended.
//!
//! The writer still takes `flock`, which keeps version 0.1.0 out. A reader cannot hold that lock without keeping new
//! writers out too. It detects a writer of 0.1.0 by an epoch in the catalog that the head file lacks.
//!
//! Invariants: after its open, the writer never waits for a reader. A frame is in the head file before its
//! commit is acknowledged.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use super::create::discard;
use super::directory::{StoreLock, take_both_locks};
use super::head::{Flag, Flags, HeadFile, LEASE, Word, WriterOptions};
use super::leadership::Leadership;
use super::reserve::Reserve;
use super::writer::{LogWriter, WriteFailure};
use crate::env::lock::{Mutex, MutexGuard};
use crate::env::{Access, Disk, Lock, LockMode, Permission, SHARED_FOLDER_ADVICE, SharedWords};
use crate::error::{Error, ErrorKind, Result};
use crate::format::names;
use crate::numbers::SegmentId;
use crate::options::Options;

/// A reader that opens a store may test the lock for a moment. A writer then tries this many times, a
/// millisecond apart.
const LOCK_ATTEMPTS_MAX: u32 = 200;

/// The role in which a writer takes the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriterKind {
    /// The only writer.
    Exclusive,
    /// The leader of a shared store.
    Leader,
}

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
    pub(crate) fn take(disk: &Arc<dyn Disk>, dir: &Path, kind: WriterKind) -> Result<Self> {
        let Some(flags) = Flags::open(&**disk, dir, Permission::Write)? else {
            let lock = take_both_locks(&**disk, dir, LockMode::Exclusive)?;
            return Ok(Self { publisher: None, _lock: Some(lock) });
        };
        let lock = lock_beside_readers(&**disk, dir, &flags, kind)?;
        flags.raise(match kind {
            WriterKind::Exclusive => Flag::Exclusive,
            WriterKind::Leader => Flag::Leader,
        })?;
        let disk = Arc::clone(disk);
        let flags = Arc::new(flags);
        let leadership = Arc::new(Leadership::new(Arc::clone(&flags), lock));
        let publisher = Arc::new(Publisher { flags, leadership, disk, pinned: Mutex::default() });
        Ok(Self { publisher: Some(publisher), _lock: None })
    }

    /// Takes the lock as the only writer, after sharing has failed because the directory cannot hold a
    /// socket.
    pub(crate) fn take_without_socket(disk: &Arc<dyn Disk>, dir: &Path) -> Result<Self> {
        // Other members fail in the same way at about the same time, and their flags must not refuse this
        // writer. So it locks as a leader, and then exchanges that flag.
        let lock = Self::take(disk, dir, WriterKind::Leader)?;
        if let Some(publisher) = &lock.publisher {
            publisher.flags.raise(Flag::NoSocket)?;
            publisher.flags.raise(Flag::Exclusive)?;
            publisher.flags.lower(Flag::Leader)?;
        }
        Ok(lock)
    }
}

/// Takes the locks of a writer. Tries again for a while if the holder may be a reader, which only tests the
/// lock.
fn lock_beside_readers(disk: &dyn Disk, dir: &Path, flags: &Flags, kind: WriterKind) -> Result<StoreLock> {
    let mut failed_attempts = 0;
    loop {
        // An exclusive writer admits no other writer, and members admit only other members.
        let is_excluded = flags.is_raised(Flag::Exclusive)?
            || (kind == WriterKind::Exclusive && flags.is_raised(Flag::Member)?);
        if is_excluded {
            return Err(refusal(dir, flags.is_raised(Flag::NoSocket)?));
        }
        let locked_error = match take_both_locks(disk, dir, LockMode::Exclusive) {
            Err(error) if error.kind() == ErrorKind::Locked => error,
            result => return result,
        };
        failed_attempts += 1;
        // A reader raises `Scanning` before it tests the lock. That reader may have finished since the
        // attempt, so the first failure is retried without the flag.
        let may_be_reader = failed_attempts == 1 || flags.is_raised(Flag::Scanning)?;
        let has_attempts_left = failed_attempts < LOCK_ATTEMPTS_MAX;
        // A leader keeps the lock for long, so waiting for it is pointless.
        let should_retry = may_be_reader && has_attempts_left && !flags.is_raised(Flag::Leader)?;
        if !should_retry {
            return Err(locked_error);
        }
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// The error for a store that has another writer. `lacks_socket` says that this other writer has tried to
/// share it.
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

/// The writer's side of the head file and the flags.
#[derive(Debug)]
pub(crate) struct Publisher {
    pub(crate) flags: Arc<Flags>,
    pub(crate) leadership: Arc<Leadership>,
    disk: Arc<dyn Disk>,
    /// The files whose removal waits for the end of a pin.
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
    /// Publishes a recovered log. A failure lowers all flags of this writer, so that readers treat it like a
    /// writer of an older version, which publishes nothing.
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
        // With `admit_shared`, the store is shared only to admit others, and not at the user's request.
        let is_shared_on_request = options.shared && !options.admit_shared;
        let fill_head = || {
            head.store(Word::Shared, is_shared_on_request.into())?;
            head.store(Word::SegmentBytes, segment_bytes)?;
            head.store(Word::Catalog, writer.context.catalog.written_generation())?;
            head.store(Word::Options, WriterOptions::of(options).encode(writer.epoch.into()))?;
            head.store(Word::Epoch, writer.epoch.into())?;
            writer.store_end(&head)
        };
        // On a copy-on-write file system, even these stores need blocks. The disk reserve supplies them if
        // necessary.
        reserve.overwrite(fill_head).map_err(|e| writer.head_error(&e))?;
        writer.head = Some(head);
        self.flags.raise(Flag::Publishing)?;
        self.flags.raise(Flag::Epoch(writer.epoch.into()))?;
        self.flags.lower(Flag::Recovering)?;
        // A polling reader has found no writer, and relies on that for one lease. No commit may be
        // acknowledged before the lease has ended.
        if self.flags.is_raised(Flag::Polling)? {
            std::thread::sleep(2 * LEASE);
        }
        Ok(())
    }

    /// Maps the head file for writing, and first creates it if necessary.
    fn create_head(&self, reserve: &Reserve) -> Result<HeadFile> {
        let path = self.flags.path.join(names::HEAD);
        let allocate = || {
            let file = match self.disk.open(&path, Access::Write) {
                Err(e) if e.kind() == io::ErrorKind::NotFound => self.disk.open(&path, Access::CreateNew)?,
                file => file?,
            };
            // A store to a map cannot report a full disk, so the block must exist. The write goes to the last
            // byte, which is unused.
            if file.length()? == 0 {
                file.allocate_whole(0, SharedWords::BYTES as u64)?;
            }
            file.write_all_at(&[0], SharedWords::BYTES as u64 - 1)
        };
        reserve.overwrite(allocate).map_err(|e| Error::io("write", &path, &e))?;
        let head = self.flags.map_head(Permission::Write)?;
        head.ok_or_else(|| Error::io("map", &path, &io::ErrorKind::NotFound.into()))
    }

    fn pinned(&self) -> MutexGuard<'_, Vec<PinnedFile>> {
        self.pinned.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether another holder has pinned the segment. A failed test counts as a pin, so the file stays until
    /// a later test succeeds.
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
    /// Tells readers that a group is about to be written. That write wakes the sleeping readers, but the
    /// store to the head file in [`Self::publish`] does not. So [`Word::Writing`] keeps them awake until
    /// then. This is needless if each store to the head file wakes readers itself.
    #[inline]
    pub(crate) fn announce_group(&self) -> std::result::Result<(), WriteFailure> {
        if let Some(head) = self.head.as_ref().filter(|head| !head.stores_notify()) {
            head.store(Word::Writing, 1).map_err(|e| WriteFailure::Fatal(self.head_error(&e)))?;
            // A reader subscribes to the events of the directory, runs a fence, and then loads the word. With
            // both fences, it sees the word or gets the event of the write.
            std::sync::atomic::fence(std::sync::atomic::Ordering::SeqCst);
        }
        Ok(())
    }

    /// Makes all frames of the log visible to other processes.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn publish(&mut self) -> std::result::Result<(), WriteFailure> {
        let Some(head) = &self.head else { return Ok(()) };
        let stored = self.context.reserve.overwrite(
            #[inline(always)]
            || self.store_end(head),
        );
        let used_reserve = stored.map_err(|e| WriteFailure::Fatal(self.head_error(&e)))?;
        // Once the disk reserve had to supply blocks, ordinary commits must not fill the active segment.
        self.active.reserved |= used_reserve;
        Ok(())
    }

    /// Stores the end of the log in the head file. The order matters: a reader that sees the new version also
    /// sees the frame, and one that sees the frame also sees the segment and the catalog that the frame
    /// needs.
    #[cfg_attr(optimized, inline(always))]
    fn store_end(&self, head: &HeadFile) -> io::Result<()> {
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
