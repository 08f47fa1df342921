//! The two kinds of signals between the processes that have a store open.
//!
//! - The *head file*, `head`, is a small file that all processes map. The writer stores the end of the log in
//!   its [`Word`]s, and readers load them to notice new commits.
//! - A [`Flag`] is a shared lock on one byte of the directory; outside Linux, on one byte of the head file.
//!   It states a fact about its holder, blocks nobody, and ends with its process. A process *raises* its own
//!   flags, and tests those of others.
//!
//! A writer that opens the store raises its flags in this order:
//!
//! 1. `Exclusive` or `Leader`, when it has the lock.
//! 2. `Changing` and `Recovering`, before recovery changes a file.
//! 3. `Publishing` and `Epoch`, when it has filled the head file. It then lowers `Recovering`.
//!
//! Two kinds of readers cannot rely on a map of the head file. One has found no head file. The other has a
//! map that may become *stale*: overlayfs copies a file when a writer opens it, and earlier maps keep the old
//! file. Such a reader raises `Polling`, looks at the file itself, and trusts the answer for one [`LEASE`]. A
//! new writer that sees this flag waits until the lease has ended.
//!
//! Neither signal is durable, and neither decides where a recovered log ends. `docs/internals/processes.md`
//! has the protocol.
//!
//! Invariant: each word is valid alone, so a writer may die between any two stores. A reader loads the words
//! in the reverse order of the writer's stores.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::compression::Compression;
use crate::env::{Disk, Permission, SharedDirectory, SharedWords};
use crate::error::{Error, Result};
use crate::format::names;
use crate::numbers::SegmentId;
use crate::options::Options;

/// A reader of a store without a head file, or with a map that may be stale, looks for a writer again after
/// this time.
pub(crate) const LEASE: Duration = Duration::from_millis(10);

/// A word of the head file, by its index.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Word {
    /// Changes after each store to `Frame`. A read compares only this word.
    Version = 0,
    /// The last visible frame.
    Frame = 1,
    /// The active segment. Stored before its first frame.
    Segment = 2,
    /// The generation of the catalog. Stored before a frame that needs it.
    Catalog = 3,
    Epoch = 4,
    /// The length up to which the writer lets a segment grow.
    SegmentBytes = 5,
    /// 1 if the last writer has opened the store with `Options::shared`.
    Shared = 6,
    /// The [`WriterOptions`]. Stored before the epoch.
    Options = 7,
    /// 1 from before the write of a group until the group is visible. It is not in the cache line of
    /// `Version`.
    Writing = 8,
    /// A writer on another mount changes this word; see [`ownership`](super::directory::ownership).
    Takeover = 9,
}

/// The options of the writer that matter to other members, and that the log does not record.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WriterOptions {
    pub(crate) compresses: bool,
    pub(crate) whole_history: bool,
}

impl WriterOptions {
    // The word has the options in its lowest bits, and the epoch of their writer in its upper half.
    const COMPRESSES_BIT: u64 = 1;
    const WHOLE_HISTORY_BIT: u64 = 1 << 1;
    const EPOCH_SHIFT: u32 = 32;

    pub(crate) fn of(options: &Options) -> Self {
        Self {
            compresses: options.compression == Some(Compression::Lz4),
            whole_history: options.whole_history,
        }
    }

    pub(super) fn encode(self, epoch: u64) -> u64 {
        let mut word = epoch << Self::EPOCH_SHIFT;
        if self.compresses {
            word |= Self::COMPRESSES_BIT;
        }
        if self.whole_history {
            word |= Self::WHOLE_HISTORY_BIT;
        }
        word
    }

    /// The options of the writer of `epoch`. An older version of Pentad does not store this word, so the word
    /// may come from an earlier epoch. Such a writer counts as having the defaults.
    pub(crate) fn decode(word: u64, epoch: u64) -> Self {
        let word_epoch = word >> Self::EPOCH_SHIFT;
        if word_epoch < epoch {
            return Self::default();
        }
        Self {
            compresses: word & Self::COMPRESSES_BIT != 0,
            whole_history: word & Self::WHOLE_HISTORY_BIT != 0,
        }
    }
}

/// The map of the file `head`.
#[derive(Debug)]
pub(crate) struct HeadFile(SharedWords);

impl HeadFile {
    #[inline]
    pub(crate) fn load(&self, word: Word) -> u64 {
        self.0.load(word as usize)
    }

    #[inline]
    pub(super) fn store(&self, word: Word, value: u64) -> io::Result<()> {
        self.0.store(word as usize, value)
    }

    /// Whether each store is a write of the file, which wakes the readers that wait for changes in the
    /// directory.
    #[inline]
    pub(super) fn stores_notify(&self) -> bool {
        self.0.stores_notify()
    }

    /// Whether this map may miss the stores of a writer that opens the file later.
    pub(crate) fn may_become_stale(&self) -> bool {
        self.0.may_become_stale()
    }

    /// Reads the present word, even if the map is stale.
    pub(crate) fn read(&self, word: Word) -> io::Result<u64> {
        self.0.read(word as usize)
    }
}

/// A fact about a living process. A leader that was replaced while it was paused keeps its flags until it
/// resumes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Flag {
    /// The process holds the lock of the store, and admits no other writer.
    Exclusive,
    /// The process holds the lock of the store, and takes the commits of the other members.
    Leader,
    /// The process holds the lock, and has begun to change files.
    Changing,
    /// The process holds the lock, and the head file is valid.
    Publishing,
    /// The process has opened the store with `Options::shared`.
    Member,
    /// The process follows the log, so recovery must not move a frame.
    Reader,
    /// The process reads the active segment to the end of its file, or its map may become stale. So no byte
    /// of that file may change.
    Scanning,
    /// The process has no map of the head file that it can trust. When it finds no writer, it relies on that
    /// for one `LEASE`.
    Polling,
    /// The process has raised `Changing`, and has not published yet. Older versions lack this flag and
    /// `Epoch`.
    Recovering,
    /// The process has published this epoch.
    Epoch(u64),
    /// The process has asked the leader of this epoch for the lock of an exclusive transaction, and may hold
    /// it.
    Lock(u64),
    /// The process serves the store to clients.
    Server,
    /// The process wanted to share the store, but the directory takes no socket.
    NoSocket,
    /// The process is a backup whose next round comes within seconds.
    FrequentBackup,
    /// The process may open this segment by its name, so the writer must not remove the file yet.
    Pin(SegmentId),
    /// The process is a backup that has yet to copy the log from this segment on.
    Backup(SegmentId),
    /// The process is a member, and the leader records the results of its commits (receipts) under this
    /// number.
    Slot(u64),
}

// Each flag with a number has a range of bytes, which begins at one of these offsets. The ranges do not
// overlap.
const PINS_START: u64 = 64;
const EPOCHS_START: u64 = 3 << 60;
const LOCKS_START: u64 = EPOCHS_START + (1 << 32);
const BACKUPS_START: u64 = 7 << 59;
const SLOTS_START: u64 = 1 << 62;

/// The offset of the byte that a flag locks (`docs/format.md` §17). The remainders keep a number within its
/// range.
impl From<Flag> for u64 {
    fn from(flag: Flag) -> Self {
        match flag {
            Flag::Exclusive => 0,
            Flag::Leader => 1,
            Flag::Changing => 2,
            Flag::Publishing => 3,
            Flag::Member => 4,
            Flag::Reader => 5,
            Flag::Scanning => 6,
            Flag::Polling => 7,
            Flag::Recovering => 8,
            Flag::Server => 9,
            Flag::NoSocket => 10,
            Flag::FrequentBackup => 11,
            Flag::Epoch(epoch) => EPOCHS_START + epoch % (1 << 32),
            Flag::Lock(epoch) => LOCKS_START + epoch % (1 << 32),
            Flag::Pin(segment) => PINS_START + segment.0 % (1 << 61),
            Flag::Backup(segment) => BACKUPS_START + segment.0 % (1 << 59),
            Flag::Slot(number) => SLOTS_START + number,
        }
    }
}

/// One holder's flags on the directory of a store. They end when it is dropped.
#[derive(Debug)]
pub(crate) struct Flags {
    pub(crate) directory: SharedDirectory,
    pub(crate) path: PathBuf,
}

impl Flags {
    /// Opens the flags of the store in `dir`; `None` if processes cannot share a store on this disk. Outside
    /// Linux the head file carries the flags, so a writer must have opened the store once.
    pub(crate) fn open(disk: &dyn Disk, dir: &Path, permission: Permission) -> Result<Option<Self>> {
        let directory = SharedDirectory::open(disk, dir, names::HEAD, permission)
            .map_err(|e| Error::io("open", dir, &e))?;
        Ok(directory.map(|directory| Self { directory, path: dir.to_owned() }))
    }

    /// Converts the error of a call on the directory into an error that names the store.
    pub(super) fn checked<T>(&self, result: io::Result<T>) -> Result<T> {
        result.map_err(|e| Error::io("lock", &self.path, &e))
    }

    pub(crate) fn raise(&self, flag: Flag) -> Result<()> {
        self.checked(self.directory.raise(flag))
    }

    pub(crate) fn lower(&self, flag: Flag) -> Result<()> {
        self.checked(self.directory.lower(flag))
    }

    /// Pins all segments whose ids are below `end`.
    pub(super) fn pin_below(&self, end: SegmentId) -> Result<()> {
        let first_byte = u64::from(Flag::Pin(SegmentId(0)));
        let end_byte = u64::from(Flag::Pin(end));
        self.checked(self.directory.raise_all(first_byte..end_byte))
    }

    /// Whether another holder is the writer of this epoch, and leads the store. After `false`, another writer
    /// may lead it; only the lock of the store shows that.
    pub(crate) fn has_leader(&self, epoch: u64) -> Result<bool> {
        Ok(self.is_raised(Flag::Leader)? && self.is_raised(Flag::Epoch(epoch))?)
    }

    /// Whether another holder has raised the flag.
    pub(crate) fn is_raised(&self, flag: Flag) -> Result<bool> {
        self.checked(self.directory.is_raised(flag))
    }

    /// Whether another holder has the store open for writing, and admits readers.
    pub(crate) fn has_writer(&self) -> Result<bool> {
        Ok(self.is_raised(Flag::Exclusive)? || self.is_raised(Flag::Member)?)
    }

    /// Takes a low slot that no other holder has. Two holders that race for a slot may both pass it over.
    pub(crate) fn take_slot(&self) -> Result<u64> {
        let mut number = 0;
        loop {
            // The flag is raised before the test, so of two racing holders at least one sees the other.
            self.raise(Flag::Slot(number))?;
            if !self.is_raised(Flag::Slot(number))? {
                return Ok(number);
            }
            self.lower(Flag::Slot(number))?;
            number += 1;
        }
    }

    /// Maps the head file; `None` if the store has none.
    pub(crate) fn map_head(&self, permission: Permission) -> Result<Option<HeadFile>> {
        let words = SharedWords::map(&self.directory, names::HEAD, permission);
        Ok(words.map_err(|e| Error::io("map", &self.path.join(names::HEAD), &e))?.map(HeadFile))
    }
}
