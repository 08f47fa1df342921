//! Tells a reader whether another process has committed.
//!
//! The writer changes the version in the head file before it acknowledges a commit. Usually the reader has a
//! *trusted* map of the head file, and compares the version there with the one that it has applied. In two
//! cases it has no such map:
//!
//! - The store has no head file yet, and a reader creates nothing.
//! - The reader has opened the store on overlayfs without a writer. overlayfs copies a file to its upper
//!   layer when a writer opens it, and earlier maps keep the old file. So the map is *untrusted*.
//!
//! The reader then works with *leases*. It looks at the file itself, and if no writer has come, it counts as
//! up to date for one [`LEASE`] of 10 ms. That is safe because it has raised the flag `Polling`, which makes
//! a new writer wait for two leases before its first commit.
//!
//! Once a writer has come, a reader without a head file opens the store again. A reader with an untrusted map
//! maps the head file again. Until then it also keeps the flag `Scanning`, so that the writer begins a new
//! segment, for which the reader gets a new map.
//!
//! Invariant: the flag `Polling` is raised until the reader has a map that it can trust. So no writer acknowledges
//! a commit during a lease.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::env::lock::OnceLock;
use crate::env::{Clock, Permission, SystemClock};
use crate::log::head::{Flags, HeadFile, LEASE, Word};
use crate::open::replayer::Replayer;

/// The head file, as one generation reads it.
#[derive(Debug)]
pub(super) struct HeadReader {
    /// A map that shows every change by any writer.
    trusted: OnceLock<HeadFile>,
    /// The head file from the open, if its map may become stale.
    untrusted: Option<HeadFile>,
    /// The version of the head file up to which the reader has applied the log.
    applied_version: AtomicU64,
    /// The monotonic time at which the lease ends.
    lease_end_ns: AtomicU64,
}

impl HeadReader {
    pub(super) fn new(head: Option<HeadFile>, version: u64, may_become_stale: bool) -> Self {
        let (trusted, untrusted) = match head {
            Some(head) if !may_become_stale => (OnceLock::from(head), None),
            head => (OnceLock::new(), head),
        };
        Self { trusted, untrusted, applied_version: version.into(), lease_end_ns: 0.into() }
    }

    /// The trusted map; `None` while the reader depends on leases.
    pub(super) fn head(&self) -> Option<&HeadFile> {
        self.trusted.get()
    }

    /// A word of the head file, from an untrusted map if necessary; 0 without a head file.
    pub(super) fn word(&self, word: Word) -> u64 {
        self.head().or(self.untrusted.as_ref()).map_or(0, |head| head.load(word))
    }

    #[cfg_attr(optimized, inline(always))]
    pub(super) fn applied_version(&self) -> u64 {
        self.applied_version.load(Ordering::Acquire)
    }

    pub(super) fn set_applied_version(&self, version: u64) {
        self.applied_version.store(version, Ordering::Release);
    }

    /// Whether the reader is known to have all acknowledged commits.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn is_current(&self, clock: &SystemClock) -> bool {
        match self.trusted.get() {
            Some(head) => head.load(Word::Version) == self.applied_version(),
            None => clock.monotonic_ns() < self.lease_end_ns.load(Ordering::Acquire),
        }
    }

    /// Makes [`Self::is_current`] false.
    pub(super) fn invalidate(&self) {
        // The version of the head file only grows, so it does not return to a lower number.
        self.applied_version.fetch_sub(1, Ordering::Release);
        self.lease_end_ns.store(0, Ordering::Release);
    }

    /// Whether the reader depends on leases, and no writer has come since its open. `has_no_head` must test
    /// whether the file is still missing. This takes no lock.
    pub(super) fn awaits_writer(&self, has_no_head: impl FnOnce() -> bool) -> bool {
        if self.head().is_some() {
            return false;
        }
        match &self.untrusted {
            // Unlike `load`, `read` bypasses a stale map.
            Some(head) => head.read(Word::Version).is_ok_and(|version| version == self.applied_version()),
            None => has_no_head(),
        }
    }

    /// Renews the lease if the reader needs one and no writer has come. Returns whether it did.
    ///
    /// If a writer has come, this replaces an untrusted map. A reader that has neither a lease nor a trusted
    /// map afterwards must open the store again, which reports any lasting error.
    pub(super) fn renew_lease(&self, flags: &Flags, clock: &SystemClock, replayer: &Replayer) -> bool {
        if self.head().is_some() {
            return false;
        }
        // The lease counts from before the look at the file.
        let now_ns = clock.monotonic_ns();
        if self.awaits_writer(|| matches!(flags.map_head(Permission::Read), Ok(None))) {
            self.lease_end_ns.store(now_ns + u64::from(LEASE.subsec_nanos()), Ordering::Release);
            return true;
        }
        self.lease_end_ns.store(0, Ordering::Release);
        // A new map that shows the writer's version belongs to the writer's file, so it can be trusted.
        if self.untrusted.is_some()
            && let Ok(Some(head)) = flags.map_head(Permission::Read)
            && head.load(Word::Version) != self.applied_version()
        {
            let lowered_flags = replayer.end_leases();
            if lowered_flags.is_ok() {
                self.trusted.get_or_init(|| head);
            }
        }
        false
    }
}
