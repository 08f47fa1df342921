//! Tells a reader whether another process has committed.
//!
//! Usually a map of the head shows that. But a store may have no head yet, and on overlayfs a map from before the
//! first writer may stay with the file in the lower layer. The reader then looks at the file once in each [`LEASE`].
//!
//! A reader creates nothing. If the store has no head yet, the reader looks for one every 10 ms, and a new
//! writer waits twice as long before its first commit.
//!
//! overlayfs copies a file to its upper layer when a writer opens it, and earlier maps keep the old file. So
//! a reader that opens there without a writer also reads the head every 10 ms, and maps it again once it
//! changes. Until then it keeps the flag `Scanning`, so the writer begins a new segment.
//!
//! Invariant: the flag `Polling` is raised until the reader has a map that it can trust. So no writer acknowledges
//! a commit during a lease.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::env::lock::OnceLock;
use crate::env::{Clock, SystemClock};
use crate::log::head::{Flags, Head, LEASE, Word};
use crate::open::replayer::Replayer;

/// One generation's view of the head.
#[derive(Debug)]
pub(super) struct HeadReader {
    /// A map that shows all stores of all writers.
    trusted: OnceLock<Head>,
    /// The head from the open, if its map may become stale.
    untrusted: Option<Head>,
    applied_version: AtomicU64,
    /// The monotonic time at which the lease ends.
    lease_end_ns: AtomicU64,
}

impl HeadReader {
    pub(super) fn new(head: Option<Head>, version: u64, may_become_stale: bool) -> Self {
        let (trusted, untrusted) = match head {
            Some(head) if !may_become_stale => (OnceLock::from(head), None),
            head => (OnceLock::new(), head),
        };
        Self { trusted, untrusted, applied_version: version.into(), lease_end_ns: 0.into() }
    }

    /// `None` while the reader depends on leases.
    pub(super) fn head(&self) -> Option<&Head> {
        self.trusted.get()
    }

    /// A word of the head; 0 without one.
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
        self.applied_version.fetch_sub(1, Ordering::Release);
        self.lease_end_ns.store(0, Ordering::Release);
    }

    /// Whether the reader depends on leases, and no writer has come since its open. It takes no lock.
    pub(super) fn awaits_writer(&self, has_no_head: impl FnOnce() -> bool) -> bool {
        if self.head().is_some() {
            return false;
        }
        match &self.untrusted {
            Some(head) => head.read(Word::Version).is_ok_and(|now| now == self.applied_version()),
            None => has_no_head(),
        }
    }

    /// Returns whether the reader has a new lease. If a writer has come, this replaces an untrusted map. A reader
    /// that has neither a lease nor a map afterwards must open the store again, which reports any lasting error.
    pub(super) fn renew_lease(&self, flags: &Flags, clock: &SystemClock, replayer: &Replayer) -> bool {
        if self.head().is_some() {
            return false;
        }
        let now_ns = clock.monotonic_ns();
        if self.awaits_writer(|| matches!(flags.map_head(false), Ok(None))) {
            self.lease_end_ns.store(now_ns + u64::from(LEASE.subsec_nanos()), Ordering::Release);
            return true;
        }
        self.lease_end_ns.store(0, Ordering::Release);
        if self.untrusted.is_some()
            && let Ok(Some(head)) = flags.map_head(false)
            && head.load(Word::Version) != self.applied_version()
            && replayer.end_leases().is_ok()
        {
            self.trusted.get_or_init(|| head);
        }
        false
    }
}
