//! Measures the free space on the disk of a node, and decides whether it is enough for puts.
//!
//! The leader refuses puts if its own disk lacks space. It also refuses them while no majority has that
//! space; followers report their free space in their replies to appends. If a write still meets a full disk,
//! nothing was written, and the node retries it until space is free. Only a new snapshot frees the log and
//! the files that the old one holds. If the snapshot does not fit, the node seals the last segment of the
//! store, so that the snapshot consists of links, and releases the ballast for it.
//!
//! Invariant: puts are refused while there is still space for everything that frees space: deletes,
//! compaction, and snapshots that allow the log to be purged. An admitted write counts before it is written,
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
/// A small disk has space for at least this many segments. A node has two logs, and each allocates one
/// segment at a time.
const SEGMENTS: u64 = 32;
/// The length of a segment in either log, on a large disk.
const SEGMENT_BYTES_MAX: u64 = 64 << 20;
const SEGMENT_BYTES_MIN: u64 = 1 << 20;
/// Each write is stored twice: in the Raft log and in the store.
const COPIES_PER_WRITE: u64 = 2;
/// The pause of a write that waits for space.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// The free space on the disk of a directory.
#[derive(Debug)]
pub(crate) struct DiskSpace {
    path: DiskPath,
    total_bytes: u64,
    segment_bytes: Option<u64>,
    free_bytes: AtomicU64,
    /// Bytes of admitted writes without a result.
    admitted_bytes: AtomicU64,
    /// Bytes of writes admitted since the last measurement.
    unmeasured_bytes: AtomicU64,
    is_low: AtomicBool,
    /// Whether so many other voters lack space that no majority has any.
    is_majority_low: AtomicBool,
    /// Whether the node may still free space: it has not tried since the disk became low.
    is_reclaiming: AtomicBool,
    /// Since when no write has found space.
    short_since: Mutex<Option<Instant>>,
}

impl DiskSpace {
    /// Measures the disk of `path`, which must exist.
    pub(crate) fn of(path: &DiskPath) -> Result<Self> {
        // With a descriptor of its own, a measurement works while the process has none left.
        let path = &path.hold("ballast").map_err(|error| unmeasured(path, &error))?;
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
        space.note(free_bytes);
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
        // Some file systems do not report their size.
        self.segment_bytes.unwrap_or(match self.total_bytes {
            0 => SEGMENT_BYTES_MAX,
            total => {
                let bytes = (total / SEGMENTS).clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX);
                // Round down to whole mebibytes.
                bytes >> 20 << 20
            }
        })
    }

    /// The default retention of the batch log. It is less on a small disk.
    pub(crate) fn retained_bytes(&self) -> u64 {
        self.segment_bytes()
    }

    /// The size of the disk; 0 if the file system does not report it.
    pub(crate) fn total_bytes(&self) -> u64 {
        self.total_bytes
    }

    /// The reserve for everything except puts.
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

    /// Whether the disk could take a write of `bytes` twice, without becoming scarce.
    pub(crate) fn has_plenty_for(&self, bytes: u64) -> bool {
        self.refusal(self.needed_for(bytes).saturating_mul(2)).is_none()
    }

    /// Measures the free space.
    pub(crate) fn measure(&self) -> Result<()> {
        self.unmeasured_bytes.store(0, Ordering::Relaxed);
        self.note(free_bytes(&self.path)?);
        Ok(())
    }

    fn note(&self, free_bytes: u64) {
        self.free_bytes.store(free_bytes, Ordering::Relaxed);
        if free_bytes < self.kept_bytes() {
            self.is_low.store(true, Ordering::Relaxed);
        } else if free_bytes >= self.resume_bytes() {
            self.is_low.store(false, Ordering::Relaxed);
        }
    }

    /// The free space at which puts resume. It exceeds the reserve, so that the node does not alternate between
    /// accepting and refusing them.
    fn resume_bytes(&self) -> u64 {
        self.kept_bytes() + self.kept_bytes() / 4
    }

    /// The free space that writes of `bytes` need.
    fn needed_for(&self, bytes: u64) -> u64 {
        self.kept_bytes().saturating_add(bytes.saturating_mul(COPIES_PER_WRITE))
    }

    /// Records whether so many voters lack space that no majority has any.
    pub(crate) fn set_majority_low(&self, is_low: bool) {
        self.is_majority_low.store(is_low, Ordering::Relaxed);
    }

    /// Whether a write should wait a moment, because the node is about to free space.
    fn is_reclaiming(&self) -> bool {
        self.is_reclaiming.load(Ordering::Relaxed) && !self.is_majority_low.load(Ordering::Relaxed)
    }

    pub(crate) fn set_reclaiming(&self, is_reclaiming: bool) {
        self.is_reclaiming.store(is_reclaiming, Ordering::Relaxed);
    }

    /// Admits a write that needs space. It counts until the guard is dropped.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::DiskFull`] if there is too little space. Nothing was written.
    fn admit(&self, bytes: u64) -> Result<Admission<'_>> {
        let unseen = self.unmeasured_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if unseen > self.kept_bytes() / 16 {
            // If the measurement fails, the write itself will find out.
            self.measure().unwrap_or_default();
        }
        // Refusals can keep the free space just above the reserve, so the first one there makes the disk low. With
        // more space, only large writes fail, and they must not stop the others.
        let nearly_kept = self.kept_bytes() + self.kept_bytes() / 16;
        if self.free_bytes() < self.needed_for(bytes).min(nearly_kept) {
            self.is_low.store(true, Ordering::Relaxed);
        }
        let admitted = self.admitted_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let taken = Admission { space: self, bytes };
        match self.refusal(self.needed_for(admitted)) {
            Some(text) => Err(Error::new(ErrorKind::DiskFull, text)),
            None => Ok(taken),
        }
    }

    /// Admits a write that needs space, and waits for that space while the node may still free some. The write counts
    /// until the guard is dropped.
    ///
    /// `limit` counts from the first write that found no space, because a client may give up an attempt sooner and
    /// repeat it.
    pub(crate) async fn admit_or_wait(&self, bytes: u64, limit: Duration) -> Result<Admission<'_>> {
        let short_since = || self.short_since.lock().unwrap_or_else(PoisonError::into_inner);
        let mut deadline = None;
        loop {
            let refusal = match self.admit(bytes) {
                Ok(taken) => {
                    *short_since() = None;
                    return Ok(taken);
                }
                Err(refusal) => refusal,
            };
            let deadline =
                *deadline.get_or_insert_with(|| *short_since().get_or_insert_with(env::now) + limit);
            if !self.is_reclaiming() || env::now() >= deadline {
                return Err(refusal);
            }
            // Boxed, because the future of every write is as large as its largest path.
            Box::pin(env::sleep(RETRY_DELAY)).await;
        }
    }

    /// The reason why puts are refused at the moment, if they are.
    pub(crate) fn refuses_puts(&self) -> Option<String> {
        self.refusal(0)
    }

    fn refusal(&self, wanted_bytes: u64) -> Option<String> {
        if self.is_low() || self.free_bytes() < wanted_bytes {
            let mib = |bytes: u64| bytes.div_ceil(1 << 20);
            let outlook = match self.is_low() {
                true => format!("Puts resume at {} MiB", mib(self.resume_bytes())),
                false => format!("A smaller write may fit; this one needs {} MiB", mib(wanted_bytes)),
            };
            return Some(format!(
                "the disk of the leader is nearly full: {} MiB are free, and {} MiB are kept for deletes \
                 and for the node itself. Reads and deletes continue. Delete unneeded keys, or free space on \
                 the disk. {outlook}",
                self.free_bytes() >> 20,
                self.kept_bytes() >> 20,
            ));
        }
        let text = "the disks of so many voters are nearly full that no majority could store the write; reads and \
             deletes continue. Delete unneeded keys, or free space on these disks";
        self.is_majority_low.load(Ordering::Relaxed).then(|| text.to_owned())
    }
}

/// An admitted write.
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

/// The size of the disk of `path`.
fn total_bytes(path: &DiskPath) -> Result<u64> {
    #[cfg(test)]
    if let Some(process) = crate::simulation::process() {
        return Ok(process.storage.total_bytes());
    }
    let total = cfg_select! {
        unix => rustix::fs::statvfs(&**path).map(|found| found.f_blocks.saturating_mul(found.f_frsize)),
        _ => Err(io::ErrorKind::Unsupported),
    };
    total.map_err(|error| unmeasured(path, &error.into()))
}

/// The bytes on the disk of `path` that are free for this process.
fn free_bytes(path: &DiskPath) -> Result<u64> {
    #[cfg(test)]
    if let Some(process) = crate::simulation::process() {
        return Ok(process.storage.free_bytes());
    }
    let found = path.free_bytes().and_then(|bytes| bytes.ok_or(io::ErrorKind::Unsupported.into()));
    found.map_err(|error| unmeasured(path, &error))
}

fn unmeasured(path: &DiskPath, error: &io::Error) -> Error {
    Error::io(format!("measure the free space on the disk of {}", path.display()), error)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn space(total_mib: u64, free_mib: u64) -> DiskSpace {
        // This path cannot be measured, so the free space stays as the test sets it.
        DiskSpace::new(&DiskPath::new("/dev/null/none"), total_mib * MIB, free_mib * MIB)
    }

    /// Regression: a node ended when its disk was full, and could not start again, because there was no space
    /// even for the deletes that would have freed some.
    #[test]
    fn f09_puts_are_refused_while_there_is_space_for_deletes() {
        for (total, kept) in [(200, 25), (1 << 20, 256)] {
            let space = space(total, kept + 11);
            space.admit(5 * MIB).expect("it fits twice");
            let first = space.admit(5 * MIB).expect("what is written is not counted twice");
            assert_eq!(
                space.admit(MIB).unwrap_err().kind(),
                ErrorKind::DiskFull,
                "the first is not written yet"
            );
            drop(first);
            space.note(kept * MIB - 1);
            assert!(space.is_low());
            assert_eq!(space.admit(0).unwrap_err().kind(), ErrorKind::DiskFull);
            space.note(kept * MIB + 1);
            assert!(space.is_low(), "a little more is no reason yet");
            space.note(2 * kept * MIB);
            space.admit(MIB).expect("there is space again");
        }
    }

    /// A node just above its reserve refused every put of an import, and reported that it accepts writes.
    #[test]
    fn f36_a_refused_put_just_above_the_reserve_shows_in_the_status() {
        let space = space(64, 9);
        assert!(space.admit(2 * MIB).unwrap_err().to_string().ends_with("this one needs 12 MiB"));
        assert_eq!(space.refuses_puts(), None, "only this write is too large");

        space.note(8 * MIB + 100_000);
        assert_eq!(space.refuses_puts(), None, "no write has failed yet");
        space.admit(200_000).unwrap_err();
        space.note(8 * MIB + 100_000);
        assert!(space.refuses_puts().unwrap().ends_with("Puts resume at 10 MiB"));
        space.admit(1).expect_err("the status holds for all puts");

        space.note(10 * MIB);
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
        let space = space(64, 9);
        assert!(space.is_reclaiming() && !space.is_low());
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
        assert!(attempt().await.is_err() && attempt().await.is_err());
        assert_eq!(attempt().await.expect("the wait ends").unwrap_err().kind(), ErrorKind::DiskFull);
        space.admit_or_wait(1, second).await.unwrap();
        assert!(attempt().await.is_err(), "a new shortage has a new wait");
    }

    #[test]
    fn segments_are_short_on_a_small_disk() {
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
