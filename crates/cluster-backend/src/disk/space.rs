//! `DiskSpace`: measures the free space on the disk of a node, and decides whether it is enough for puts.
//!
//! A node keeps a *reserve* (`kept_bytes`) for everything that frees space: deletes, compaction, and
//! snapshots that allow the Raft log to be purged. As the free space shrinks, the disk passes through three
//! states:
//!
//! | state | when | effect |
//! | --- | --- | --- |
//! | *scarce* | less than twice the reserve is free | a background task tries to free space |
//! | *low* | less than the reserve is free | a put waits for that task, or is refused |
//! | *full* | low, and the task has tried in vain | a put is refused at once |
//!
//! A disk also becomes low if a put does not fit while the free space is just above the reserve. A low disk
//! stays low until 1.25 times the reserve is free. With a reserve of 256 MiB, the disk is scarce below 512
//! MiB and low below 256 MiB, and puts resume at 320 MiB.
//!
//! The task, in `maintenance/disk_space.rs`, calls `measure` regularly. The leader calls `admit_or_wait`
//! before it proposes a write that needs space. It also refuses such a write while no majority of the voters
//! has space. Followers report a full disk in their replies to appends.
//!
//! If a write still meets a disk without free blocks, nothing was written, and the node retries it until
//! space is free.
//!
//! openraft stops the node on every storage error, so a node must refuse puts before its disk is full.
//!
//! Invariant: puts are refused before they use up the reserve. An admitted write counts before it is written,
//! once for the Raft log and once for the store.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::env;
use crate::env::DiskPath;
use crate::error::{Error, ErrorKind, Result};

/// The reserve for everything except puts, on a large disk.
const KEPT_BYTES_MAX: u64 = 256 << 20;
/// On a smaller disk the reserve is the size of the disk divided by this number.
const KEPT_DIVISOR: u64 = 8;
/// A small disk has space for at least this many segments. A node has two logs, that of Raft and that
/// of the store, and each allocates one segment at a time.
const SEGMENTS_PER_DISK_MIN: u64 = 32;
/// The length of a segment in either log, on a large disk.
const SEGMENT_BYTES_MAX: u64 = 64 << 20;
const SEGMENT_BYTES_MIN: u64 = 1 << 20;
/// Each write is stored twice: in the Raft log and in the store.
const COPIES_PER_WRITE: u64 = 2;
/// The pause of a write that waits for space.
const RETRY_DELAY: Duration = Duration::from_millis(20);
const MIB: u64 = 1 << 20;

/// The free space on the disk of a directory.
#[derive(Debug)]
pub(crate) struct DiskSpace {
    path: DiskPath,
    /// The size of the disk; 0 if the file system does not report it.
    total_bytes: u64,
    /// The length of a segment, if it is configured instead of derived from the size of the disk.
    segment_bytes: Option<u64>,
    /// The result of the last measurement.
    free_bytes: AtomicU64,
    /// The bytes of the admitted writes that have not finished yet.
    admitted_bytes: AtomicU64,
    /// The bytes of the writes that have asked for admission since the last measurement. They only decide
    /// when `admit` measures again; unlike `admitted_bytes`, they do not count against the free space.
    unmeasured_bytes: AtomicU64,
    is_low: AtomicBool,
    /// Whether so many other voters lack space that no majority has any.
    is_majority_low: AtomicBool,
    /// Whether the node may still free space: it has not tried since the disk became low.
    is_reclaiming: AtomicBool,
    /// When the present shortage began: the time of the first refusal since a write was last admitted.
    short_since: Mutex<Option<Instant>>,
}

impl DiskSpace {
    /// Measures the disk of `path`, which must exist.
    pub(crate) fn of(path: &DiskPath) -> Result<Self> {
        // `hold` keeps the directory open, so a measurement works even while the process has no free file
        // descriptor. Its argument only names the file whose owner any new files would get. That does not
        // matter here, because `DiskSpace` creates no files.
        let path = &path.hold("ballast").map_err(|error| measurement_error(path, &error))?;
        Ok(Self::new(path, total_bytes(path)?, free_bytes(path)?))
    }

    fn new(path: &DiskPath, total_bytes: u64, free_bytes: u64) -> Self {
        let space = Self {
            path: path.clone(),
            total_bytes,
            segment_bytes: None,
            free_bytes: AtomicU64::new(free_bytes),
            admitted_bytes: AtomicU64::new(0),
            unmeasured_bytes: AtomicU64::new(0),
            is_low: AtomicBool::new(false),
            is_majority_low: AtomicBool::new(false),
            is_reclaiming: AtomicBool::new(true),
            short_since: Mutex::new(None),
        };
        space.record_free_bytes(free_bytes);
        space
    }

    /// Overrides the length of a segment.
    pub(crate) fn with_segment_bytes(self, segment_bytes: Option<u64>) -> Self {
        Self { segment_bytes, ..self }
    }

    /// The length of a segment. It is chosen so that two logs do not allocate most of a small disk in
    /// advance.
    pub(crate) fn segment_bytes(&self) -> u64 {
        #[cfg(test)]
        if let Some(process) = crate::simulation::process() {
            return process.storage.segment_bytes;
        }
        self.segment_bytes.unwrap_or(match self.total_bytes {
            // Some file systems do not report their size.
            0 => SEGMENT_BYTES_MAX,
            total => {
                let bytes = (total / SEGMENTS_PER_DISK_MIN).clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX);
                // Round down to whole mebibytes.
                bytes / MIB * MIB
            }
        })
    }

    /// How many bytes of recent commits the store retains by default, for watches: one segment. That is less
    /// on a small disk.
    pub(crate) fn retained_bytes(&self) -> u64 {
        self.segment_bytes()
    }

    /// The size of the disk; 0 if the file system does not report it.
    pub(crate) fn total_bytes(&self) -> u64 {
        self.total_bytes
    }

    /// The reserve for everything except puts. It is 0 if the file system does not report its size.
    pub(crate) fn kept_bytes(&self) -> u64 {
        KEPT_BYTES_MAX.min(self.total_bytes / KEPT_DIVISOR)
    }

    pub(crate) fn free_bytes(&self) -> u64 {
        self.free_bytes.load(Ordering::Relaxed)
    }

    /// Whether there is too little space for puts.
    pub(crate) fn is_low(&self) -> bool {
        self.is_low.load(Ordering::Relaxed)
    }

    /// Whether there is too little space for puts, and none will be freed soon.
    pub(crate) fn is_full(&self) -> bool {
        self.is_low() && !self.is_reclaiming.load(Ordering::Relaxed)
    }

    /// Whether to free space now, so that puts need not be refused.
    pub(crate) fn is_scarce(&self) -> bool {
        self.free_bytes() < self.kept_bytes() * 2
    }

    /// Whether puts are accepted, and the disk has twice the space that a write of `bytes` needs. It will
    /// then not become scarce.
    pub(crate) fn has_plenty_for(&self, bytes: u64) -> bool {
        self.refusal(self.needed_for(bytes).saturating_mul(2)).is_none()
    }

    /// Measures the free space.
    pub(crate) fn measure(&self) -> Result<()> {
        self.unmeasured_bytes.store(0, Ordering::Relaxed);
        self.record_free_bytes(free_bytes(&self.path)?);
        Ok(())
    }

    /// Stores a measurement. Between the reserve and `resume_bytes`, `is_low` keeps its value.
    fn record_free_bytes(&self, free_bytes: u64) {
        self.free_bytes.store(free_bytes, Ordering::Relaxed);
        if free_bytes < self.kept_bytes() {
            self.is_low.store(true, Ordering::Relaxed);
        } else if free_bytes >= self.resume_bytes() {
            self.is_low.store(false, Ordering::Relaxed);
        }
    }

    /// The free space at which puts resume. It exceeds the reserve, so that the node does not alternate
    /// between accepting and refusing them.
    fn resume_bytes(&self) -> u64 {
        self.kept_bytes() + self.kept_bytes() / 4
    }

    /// The free space that writes of `bytes` need: the reserve, and their two copies.
    fn needed_for(&self, bytes: u64) -> u64 {
        self.kept_bytes().saturating_add(bytes.saturating_mul(COPIES_PER_WRITE))
    }

    /// Records whether so many voters lack space that no majority has any.
    pub(crate) fn set_majority_low(&self, is_low: bool) {
        self.is_majority_low.store(is_low, Ordering::Relaxed);
    }

    /// Whether a refused write should wait a moment, because the node may still free space. That does not
    /// help if the other voters lack space.
    fn is_worth_waiting(&self) -> bool {
        self.is_reclaiming.load(Ordering::Relaxed) && !self.is_majority_low.load(Ordering::Relaxed)
    }

    /// Records whether the node may still free space. The task that frees space passes `false` when the disk
    /// has stayed low.
    pub(crate) fn set_reclaiming(&self, is_reclaiming: bool) {
        self.is_reclaiming.store(is_reclaiming, Ordering::Relaxed);
    }

    /// Admits a write that needs space. It counts until the guard is dropped.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::DiskFull`] if there is too little space. Nothing was written.
    fn admit(&self, bytes: u64) -> Result<Admission<'_>> {
        // The margin has two uses below: it bounds the writes between two measurements, and it is the width
        // of the zone "just above the reserve". It is 16 MiB on a large disk.
        let margin = self.kept_bytes() / 16;

        // The last measurement is outdated once the writes since then exceed the margin.
        let unmeasured_bytes = self.unmeasured_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if unmeasured_bytes > margin {
            // If the measurement fails, the write itself will find out.
            self.measure().unwrap_or_default();
        }

        // Just above the reserve, most puts fail, and so the free space never falls below it. A put that does
        // not fit there therefore makes the disk low. Further above, only large writes fail, and they must
        // not stop the others.
        let free_bytes = self.free_bytes();
        let is_near_reserve = free_bytes < self.kept_bytes() + margin;
        if is_near_reserve && free_bytes < self.needed_for(bytes) {
            self.is_low.store(true, Ordering::Relaxed);
        }

        // The write has to fit together with all unfinished writes. A refusal drops the guard, which takes it
        // back.
        let admitted_bytes = self.admitted_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let admission = Admission { space: self, bytes };
        match self.refusal(self.needed_for(admitted_bytes)) {
            Some(text) => Err(Error::new(ErrorKind::DiskFull, text)),
            None => Ok(admission),
        }
    }

    /// Admits a write that needs space, and waits for that space while the node may still free some. The
    /// write counts until the guard is dropped.
    ///
    /// `limit` counts from the first write of this shortage, not from this call. A client may give up an
    /// attempt sooner and repeat it, and would otherwise never hear of the full disk.
    pub(crate) async fn admit_or_wait(&self, bytes: u64, limit: Duration) -> Result<Admission<'_>> {
        let short_since = || self.short_since.lock().unwrap_or_else(PoisonError::into_inner);
        let mut deadline = None;
        loop {
            let refusal = match self.admit(bytes) {
                Ok(admission) => {
                    *short_since() = None;
                    return Ok(admission);
                }
                Err(refusal) => refusal,
            };
            let deadline = *deadline.get_or_insert_with(|| {
                let shortage_start = *short_since().get_or_insert_with(env::now);
                shortage_start + limit
            });
            if !self.is_worth_waiting() || env::now() >= deadline {
                return Err(refusal);
            }
            // Boxed, because the future of every write is as large as its largest path.
            Box::pin(env::sleep(RETRY_DELAY)).await;
        }
    }

    /// The reason why puts are refused at the moment, if they are.
    pub(crate) fn refuses_puts(&self) -> Option<String> {
        // With no bytes needed, only a low disk or a majority without space is a reason.
        self.refusal(0)
    }

    /// The reason to refuse a put that needs `needed_bytes` of free space, if there is one.
    fn refusal(&self, needed_bytes: u64) -> Option<String> {
        if self.is_low() || self.free_bytes() < needed_bytes {
            return Some(self.describe_shortage(needed_bytes));
        }
        let text = "the disks of so many voters are nearly full that no majority could store the write; reads and \
             deletes continue. Delete unneeded keys, or free space on these disks";
        self.is_majority_low.load(Ordering::Relaxed).then(|| text.to_owned())
    }

    /// The message for a put that this node's own disk has no space for.
    fn describe_shortage(&self, needed_bytes: u64) -> String {
        let outlook = if self.is_low() {
            format!("Puts resume at {} MiB", self.resume_bytes().div_ceil(MIB))
        } else {
            format!("A smaller write may fit; this one needs {} MiB", needed_bytes.div_ceil(MIB))
        };
        format!(
            "the disk of the leader is nearly full: {} MiB are free, and {} MiB are kept for deletes \
             and for the node itself. Reads and deletes continue. Delete unneeded keys, or free space on \
             the disk. {outlook}",
            self.free_bytes() / MIB,
            self.kept_bytes() / MIB,
        )
    }
}

/// An admitted write. Its bytes count against the free space until this guard is dropped.
#[derive(Debug)]
pub(crate) struct Admission<'r> {
    space: &'r DiskSpace,
    bytes: u64,
}

impl Drop for Admission<'_> {
    fn drop(&mut self) {
        self.space.admitted_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

fn total_bytes(path: &DiskPath) -> Result<u64> {
    #[cfg(test)]
    if let Some(process) = crate::simulation::process() {
        return Ok(process.storage.total_bytes());
    }
    let total = cfg_select! {
        unix => rustix::fs::statvfs(&**path).map(|found| found.f_blocks.saturating_mul(found.f_frsize)),
        _ => Err(io::ErrorKind::Unsupported),
    };
    total.map_err(|error| measurement_error(path, &error.into()))
}

/// The bytes on the disk of `path` that are free for this process.
fn free_bytes(path: &DiskPath) -> Result<u64> {
    #[cfg(test)]
    if let Some(process) = crate::simulation::process() {
        return Ok(process.storage.free_bytes());
    }
    let found = path.free_bytes().and_then(|bytes| bytes.ok_or(io::ErrorKind::Unsupported.into()));
    found.map_err(|error| measurement_error(path, &error))
}

fn measurement_error(path: &DiskPath, error: &io::Error) -> Error {
    Error::io(format!("measure the free space on the disk of {}", path.display()), error)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn space(total_mib: u64, free_mib: u64) -> DiskSpace {
        // This path cannot be measured, so the free space stays as the test sets it.
        DiskSpace::new(&DiskPath::new("/dev/null/none"), total_mib * MIB, free_mib * MIB)
    }

    /// Regression: a node ended when its disk was full, and could not start again, because there was no space
    /// even for the deletes that would have freed some.
    #[test]
    fn f09_puts_are_refused_while_there_is_space_for_deletes() {
        // The reserve is an eighth of a small disk, and 256 MiB of a large one.
        for (total, kept) in [(200, 25), (1 << 20, 256)] {
            // A write of 5 MiB takes 10 of the 11 MiB above the reserve.
            let space = space(total, kept + 11);
            space.admit(5 * MIB).expect("it fits twice");
            let first = space.admit(5 * MIB).expect("what is written is not counted twice");
            assert_eq!(
                space.admit(MIB).unwrap_err().kind(),
                ErrorKind::DiskFull,
                "the first is not written yet"
            );
            drop(first);

            // Below the reserve, every put is refused until there is clearly more space.
            space.record_free_bytes(kept * MIB - 1);
            assert!(space.is_low());
            assert_eq!(space.admit(0).unwrap_err().kind(), ErrorKind::DiskFull);
            space.record_free_bytes(kept * MIB + 1);
            assert!(space.is_low(), "a little more is no reason yet");
            space.record_free_bytes(2 * kept * MIB);
            space.admit(MIB).expect("there is space again");
        }
    }

    /// A node just above its reserve refused every put of an import, and reported that it accepts writes.
    #[test]
    fn f36_a_refused_put_just_above_the_reserve_shows_in_the_status() {
        // The reserve is 8 MiB, so a write of 2 MiB needs 8 + 2 * 2 MiB.
        let space = space(64, 9);
        assert!(space.admit(2 * MIB).unwrap_err().to_string().ends_with("this one needs 12 MiB"));
        assert_eq!(space.refuses_puts(), None, "only this write is too large");

        // Just above the reserve, the first refusal makes the disk low, and a measurement does not undo that.
        space.record_free_bytes(8 * MIB + 100_000);
        assert_eq!(space.refuses_puts(), None, "no write has failed yet");
        space.admit(200_000).unwrap_err();
        space.record_free_bytes(8 * MIB + 100_000);
        assert!(space.refuses_puts().unwrap().ends_with("Puts resume at 10 MiB"));
        space.admit(1).expect_err("the status holds for all puts");

        space.record_free_bytes(10 * MIB);
        assert_eq!(space.refuses_puts(), None);
        space.admit(200_000).unwrap();
    }

    #[test]
    fn f09_puts_need_a_majority_with_free_space() {
        let space = space(1_000, 900);
        space.set_majority_low(true);
        assert_eq!(space.admit(1).unwrap_err().kind(), ErrorKind::DiskFull);
        space.set_majority_low(false);
        space.admit(1).unwrap();
    }

    /// A write that was larger than the space above the reserve waited until its call ended. Its client then
    /// heard of an unknown outcome, and not of the full disk.
    #[tokio::test]
    async fn f09_a_write_that_never_fits_is_refused_as_that() {
        // 1 MiB is free above the reserve, and a write of 1 MiB needs two.
        let space = space(64, 9);
        assert!(space.is_worth_waiting() && !space.is_low());
        let admitted =
            tokio::time::timeout(Duration::from_secs(60), space.admit_or_wait(MIB, RETRY_DELAY)).await;
        assert_eq!(admitted.expect("the wait ends").unwrap_err().kind(), ErrorKind::DiskFull);
    }

    /// A client gives up an attempt after three seconds, and each attempt had seven seconds to wait for
    /// space. So the client never heard of the full disk.
    #[tokio::test(start_paused = true)]
    async fn f09_the_attempts_of_a_write_share_one_wait_for_space() {
        let space = space(64, 9);
        let second = Duration::from_secs(1);
        let attempt = || tokio::time::timeout(3 * second, space.admit_or_wait(MIB, 7 * second));

        // The client gives up after 3 and after 6 seconds. The third attempt gets the refusal at 7 seconds.
        assert!(attempt().await.is_err());
        assert!(attempt().await.is_err());
        assert_eq!(attempt().await.expect("the wait ends").unwrap_err().kind(), ErrorKind::DiskFull);

        // An admitted write ends the shortage.
        space.admit_or_wait(1, second).await.unwrap();
        assert!(attempt().await.is_err(), "a new shortage has a new wait");
    }

    #[test]
    fn segments_are_short_on_a_small_disk() {
        // A segment is 1/32 of the disk, in whole MiB between 1 and 64.
        assert_eq!(
            [10, 200, 1_000, 1 << 20].map(|total| space(total, total).segment_bytes() / MIB),
            [1, 6, 31, 64]
        );
    }

    #[test]
    fn a_disk_says_how_full_it_is() {
        let space = DiskSpace::of(&DiskPath::new(std::env::temp_dir())).unwrap();
        assert!(space.total_bytes >= space.free_bytes());
        assert!(DiskSpace::of(&DiskPath::new("/dev/null/none")).is_err());
    }
}
