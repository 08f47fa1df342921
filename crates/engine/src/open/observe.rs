//! Finds a consistent state of a store without its lock, while writers may run, start and die.
//!
//! A reader beside a writer calls [`observe`] before it loads the store, and so does a backup. `log/head.rs`
//! explains the head file and the flags. One attempt has these steps:
//!
//! 1. Raise the flags of a reader. `Reader` forbids recovery to move frames, `Scanning` forbids any change of
//!    the active segment, and `Polling` makes a new writer wait before its first commit.
//! 2. Test whether a writer runs. It raises `Changing` when it begins to change files, and `Publishing` once
//!    the head file is valid. Between the two it recovers the log, and the attempt fails.
//! 3. Read the catalog, and pin its segments with flags, so that the writer keeps their files.
//! 4. If a writer runs, take the last frame from the head file. Otherwise the caller must scan for the end of
//!    the log.
//!
//! A reader has a *reliable* map of the head file unless the file is missing, or the map may miss the next
//! writer, as on overlayfs. After a successful attempt, the reader keeps `Reader` and its pins. It keeps
//! `Scanning` only if no writer runs, and `Polling` only if it has no reliable map. If the catalog is lost,
//! it keeps all three flags.
//!
//! If the head file names a segment that the catalog does not list yet, the reader takes that segment from
//! the directory. The open starts again if the writer has published a newer catalog meanwhile, because the
//! last frame may refer to a new stream. If a writer starts while the reader scans for the end of the log, it
//! leaves that file as it is, and begins a new segment.
//!
//! Invariants: every segment of an observed catalog is pinned, so its file exists. A reader raises its flags
//! before it tests those of the writer, and the writer does the same. So at least one sees the other.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::env::{Clock, Disk, Lock, LockMode, Permission, SystemClock};
use crate::error::{Error, ErrorKind, Result};
use crate::format::catalog::{Catalog, SegmentDescription};
use crate::log::directory::take_lock;
use crate::log::head::{Flag, Flags, HeadFile, Word};
use crate::log::recovery::followed::Observed;
use crate::log::sealing::unlisted;
use crate::numbers::{FrameNumber, SegmentId};
use crate::options::Options;

/// The longest wait for a writer that recovers the end of the log. That usually takes a few syncs.
const RECOVERY_WAIT_MAX: Duration = Duration::from_secs(30);
/// A writer takes the lock a moment before it raises its flag, so a reader tests the lock for this long.
const FLAG_WAIT_MAX: Duration = Duration::from_millis(20);

/// The flags of a reader, which take the place of the lock.
#[derive(Debug)]
pub(super) struct ReaderLock(pub(super) Arc<Flags>);

impl Lock for ReaderLock {}

impl Drop for ReaderLock {
    fn drop(&mut self) {
        self.0.directory.lower_all();
    }
}

#[derive(Debug)]
pub(crate) struct Observation {
    /// The catalog and the last frame; `None` if both copies of the catalog are lost.
    pub(crate) log: Option<Observed>,
    /// `None` if the store has no head file yet.
    pub(super) head: Option<HeadFile>,
    /// The version that the head file had before the catalog was read; 0 without a head file.
    pub(super) version: u64,
    /// Whether the maps of the head file and of the active segment may miss the next writer, as on overlayfs.
    pub(super) may_become_stale: bool,
}

/// Observes the store, and waits for a writer that is starting. If no writer runs, [`Flag::Scanning`] stays
/// raised.
pub(crate) fn observe(flags: &Flags, options: &Options) -> Result<Observation> {
    let clock = SystemClock::new();
    let begun_ns = clock.monotonic_ns();
    loop {
        let waited = Duration::from_nanos(clock.monotonic_ns() - begun_ns);
        match try_observe(flags, options) {
            // The reader waits briefly for a lock without a flag, and long for a writer that is recovering.
            Ok(Some(observation)) => return Ok(observation),
            Err(error) if error.kind() != ErrorKind::Locked || waited > FLAG_WAIT_MAX => return Err(error),
            Ok(None) if waited > RECOVERY_WAIT_MAX => {
                let text = format!(
                    "another process has begun to recover {}, and does not finish",
                    flags.path.display()
                );
                return Err(Error::new(ErrorKind::Locked, text));
            }
            // Each attempt begins without flags.
            _ => flags.directory.lower_all(),
        }
        clock.sleep(Duration::from_millis(1));
    }
}

/// Makes one attempt to observe the store. Returns `None` if a writer is changing it, so that the caller must try
/// again.
fn try_observe(flags: &Flags, options: &Options) -> Result<Option<Observation>> {
    let disk = &*options.environment.disk;
    for flag in [Flag::Reader, Flag::Scanning, Flag::Polling] {
        flags.raise(flag)?;
    }
    let is_published = flags.is_raised(Flag::Publishing)?;
    let head = flags.map_head(Permission::Read)?;
    let word = |word| head.as_ref().map_or(0, |head| head.load(word));
    let version = word(Word::Version);
    if is_published && head.is_none() {
        let text = format!("the file `head` was removed from {}; restart its writer", flags.path.display());
        return Err(Error::new(ErrorKind::Locked, text));
    }
    let is_recovering = !is_published && flags.is_raised(Flag::Changing)?;
    if is_recovering {
        return Ok(None);
    }
    let may_become_stale = !is_published && head.as_ref().is_some_and(HeadFile::may_become_stale);

    // `Word::Catalog` is the generation of the catalog that the published frames need.
    let earlier_generation = word(Word::Catalog);
    let newest_segment = || SegmentId(if is_published { word(Word::Segment) } else { 0 });
    let Some(catalog) = pinned_catalog(disk, flags, newest_segment, |_| true)? else {
        return Ok(Some(Observation { log: None, head, version, may_become_stale }));
    };
    // Each writer has its own epoch, and records it in both the head file and the catalog.
    let have_same_writer = word(Word::Epoch) == u64::from(catalog.epoch);

    let frame = if is_published {
        let frame = FrameNumber(word(Word::Frame));
        let lacks_newest_segment = || catalog.active().is_none_or(|active| active.id.0 < word(Word::Segment));
        if !have_same_writer || lacks_newest_segment() {
            return Ok(None);
        }
        // If the writer has published a newer catalog during this attempt, the frame may refer to a stream
        // that only the newer catalog lists, so the caller must try again. If the catalog was behind the head
        // file from the start, another attempt would not help. `earlier_generation` tells the two cases
        // apart.
        if word(Word::Catalog) > catalog.generation.max(earlier_generation) {
            return Ok(None);
        }
        flags.lower(Flag::Scanning)?;
        Some(frame.max(catalog.last_frame))
    } else {
        pin_unlisted_segments(disk, flags, &catalog)?;
        // A writer that has started meanwhile may have put its own segment into this catalog.
        if flags.is_raised(Flag::Changing)? {
            return Ok(None);
        }
        // The last writer has neither closed the store nor used the head file, so it may still run.
        if !catalog.closed && !have_same_writer {
            check_no_older_writer(disk, flags)?;
        }
        None
    };
    // A reader with a reliable map of the head file sees each commit there, and need not poll.
    if head.is_some() && !may_become_stale {
        flags.lower(Flag::Polling)?;
    }
    let map_bytes = map_bytes(head.as_ref(), options);
    let log = Some(Observed { catalog, frame, map_bytes });
    Ok(Some(Observation { log, head, version, may_become_stale }))
}

/// Pins the segments with frames that a killed writer has begun, and that the catalog does not list. The log
/// may continue in them.
fn pin_unlisted_segments(disk: &dyn Disk, flags: &Flags, catalog: &Catalog) -> Result<()> {
    for segment in unlisted::find(disk, &flags.path, catalog)? {
        if segment.first_frame.is_some() {
            flags.raise(Flag::Pin(segment.description.id))?;
        }
    }
    Ok(())
}

/// The least length of the map of a segment that may grow. This is the segment size of the writer or of the
/// reader, whichever is larger, and at most 1 GiB, the largest segment size.
pub(super) fn map_bytes(head: Option<&HeadFile>, options: &Options) -> u64 {
    head.map_or(0, |head| head.load(Word::SegmentBytes)).clamp(options.segment_bytes, 1 << 30)
}

/// Fails if a writer that raises no flags holds the lock, such as an older version or one on another machine.
fn check_no_older_writer(disk: &dyn Disk, flags: &Flags) -> Result<()> {
    // With one of these flags, the holder of the lock follows the protocol.
    if flags.is_raised(Flag::Exclusive)? || flags.is_raised(Flag::Leader)? {
        return Ok(());
    }
    match take_lock(disk, &flags.path, LockMode::Shared) {
        Ok(_lock) => Ok(()),
        Err(error) if error.kind() == ErrorKind::Locked => {
            let cause = "that writer admits no readers, as with an older Pentad or another machine";
            Err(Error::new(ErrorKind::Locked, format!("{error} ({cause})")))
        }
        Err(error) => Err(error),
    }
}

/// Reads the catalog, and pins each segment that `is_wanted` accepts. The result also lists the segments up
/// to `newest` that the writer has begun and not listed yet. It is `None` if the catalog is lost.
///
/// The writer replaces the catalog before it tests a pin. So a pin counts only if a later read of the catalog
/// still finds its segment, and the loop ends when a read finds no unpinned segment. Each read asks for
/// `newest` again, because a fast writer may begin a segment meanwhile.
pub(super) fn pinned_catalog(
    disk: &dyn Disk,
    flags: &Flags,
    newest: impl Fn() -> SegmentId,
    is_wanted: impl Fn(&SegmentDescription) -> bool,
) -> Result<Option<Catalog>> {
    let mut pinned = BTreeSet::new();
    loop {
        let catalog = unlisted::load_catalog(disk, &flags.path, newest())?;
        let descriptions = catalog.iter().flat_map(|catalog| &catalog.segments);
        let listed: BTreeSet<_> = descriptions
            .filter(|description| is_wanted(description))
            .map(|description| description.id)
            .collect();
        for id in pinned.difference(&listed) {
            flags.lower(Flag::Pin(*id))?;
        }
        if listed.is_subset(&pinned) {
            return Ok(catalog);
        }
        for id in listed.difference(&pinned) {
            flags.raise(Flag::Pin(*id))?;
        }
        pinned = listed;
    }
}
