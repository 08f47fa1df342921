//! Runs the work that a full disk may refuse, and releases blocks of the reserve for it.
//!
//! Another program can take blocks between their release and their use. So the reserve releases few blocks at
//! first, and takes the rest back at once.

use std::io;
use std::sync::Arc;

use super::budget::{SpaceBudget, Usage};
use super::{RELEASE_BYTES_MIN, Reserve};
use crate::error::{Error, ErrorKind, is_full};
use crate::format::align_up;
use crate::log::writer::{PAGE_BYTES, WriteFailure, WritePurpose};

/// Keeps a part of the reserve free for the caller of [`Reserve::lend`].
#[derive(Debug)]
pub(crate) struct Loan(Arc<Reserve>);

impl Drop for Loan {
    fn drop(&mut self) {
        let mut allocation = self.0.allocation();
        allocation.loans = allocation.loans.saturating_sub(1);
    }
}

impl Reserve {
    /// Runs `work`, which writes `bytes` into a new segment, with as much of the reserve as its purpose
    /// allows. Work that fails must leave nothing behind.
    pub(crate) fn run<T>(
        &self,
        purpose: WritePurpose,
        bytes: u64,
        mut work: impl FnMut(SpaceBudget) -> Result<T, WriteFailure>,
    ) -> Result<T, WriteFailure> {
        match purpose {
            WritePurpose::Ordinary => {
                let admitted = self.admit(bytes, bytes).map_err(WriteFailure::Refused);
                let result = admitted.and_then(|()| work(self.ordinary_beside_catalog()));
                if is_refused_as_full(&result) {
                    self.note_refusal(bytes);
                }
                result
            }
            WritePurpose::Delete => self.run_leaving(bytes, Usage::kept_from_deletes, work),
            WritePurpose::Maintenance => self.run_with_reserve(work),
        }
    }

    /// Runs short `work` that frees space, or opens or closes the store. It may use the whole reserve.
    pub(crate) fn run_with_reserve<T>(
        &self,
        work: impl FnMut(SpaceBudget) -> Result<T, WriteFailure>,
    ) -> Result<T, WriteFailure> {
        self.run_leaving(0, |_, _| 0, work)
    }

    /// Runs `work` that writes the output of a compaction. It must leave [`Usage::kept_from_compaction`].
    pub(crate) fn run_compaction<T>(
        &self,
        work: impl FnMut(SpaceBudget) -> Result<T, WriteFailure>,
    ) -> Result<T, WriteFailure> {
        self.run_leaving(0, |usage, _| usage.kept_from_compaction(), work)
    }

    /// Runs `work`, which writes `bytes` (0 if unknown), and releases more and more of the reserve while the
    /// disk refuses it. `must_leave` computes the bytes that must stay available, from the usage and the
    /// greatest length that the reserve has had.
    fn run_leaving<T>(
        &self,
        bytes: u64,
        must_leave: fn(&Usage, u64) -> u64,
        mut work: impl FnMut(SpaceBudget) -> Result<T, WriteFailure>,
    ) -> Result<T, WriteFailure> {
        // First try without the reserve.
        if self.measure().has_space_for(bytes) {
            let result = work(self.ordinary());
            if !is_refused_as_full(&result) {
                return result;
            }
        }
        // Locked until the work is done, so that nobody takes the reserve back before it is used.
        let mut allocation = self.allocation();
        let usage = self.usage(allocation.bytes);
        let kept_bytes = must_leave(&usage, allocation.peak_bytes);
        // Only a delete passes its `bytes`.
        if bytes > 0 && usage.available_bytes() < kept_bytes + bytes {
            let text = format!(
                "the delete needs {} KiB for its keys, and {} KiB are left for deletes; prune and compact the \
                 store first, or delete fewer keys at once",
                bytes.div_ceil(1024),
                usage.available_bytes().saturating_sub(kept_bytes) >> 10
            );
            return Err(WriteFailure::Refused(self.no_space(&text)));
        }
        let budget = usage.reserved_segment(allocation.peak_bytes);
        // The creation of a file needs `creation_bytes` only for a moment, so they may be released too.
        let kept_bytes = kept_bytes.saturating_sub(usage.creation_bytes);
        let mut release_bytes = RELEASE_BYTES_MIN.max(align_up(bytes, PAGE_BYTES));
        let result = loop {
            let new_length = allocation.bytes.saturating_sub(release_bytes).max(kept_bytes);
            if new_length < allocation.bytes
                && let Err(e) = self.shrink_to(&mut allocation, new_length)
            {
                break Err(WriteFailure::Refused(Error::io("release the reserve", &self.path, &e)));
            }
            let result = work(budget);
            if !is_refused_as_full(&result) || allocation.bytes <= kept_bytes {
                break result;
            }
            release_bytes = release_bytes.saturating_mul(4);
        };
        self.refill(&mut allocation);
        result
    }

    /// Runs a repeatable `write` to allocated bytes. A file system that copies on write, or has a snapshot or
    /// a reflink of them, still needs new blocks. Returns whether the reserve had to supply these.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn overwrite(&self, mut write: impl FnMut() -> io::Result<()>) -> io::Result<bool> {
        match write() {
            Err(e) if is_full(&e) && self.file_system.shares_blocks() => {
                self.release_for(&mut write, e).map(|()| true)
            }
            written => written.map(|()| false),
        }
    }

    /// Repeats `write`, which the disk has refused, and releases more of the reserve before each attempt.
    #[cold]
    fn release_for(&self, write: &mut dyn FnMut() -> io::Result<()>, refusal: io::Error) -> io::Result<()> {
        let mut allocation = self.allocation();
        let mut release_bytes = RELEASE_BYTES_MIN;
        let mut written = Err(refusal);
        while allocation.bytes > 0 && written.as_ref().is_err_and(is_full) {
            let new_length = allocation.bytes.saturating_sub(release_bytes);
            written = self.shrink_to(&mut allocation, new_length).and_then(|()| write());
            release_bytes = release_bytes.saturating_mul(4);
        }
        self.refill(&mut allocation);
        written
    }

    /// Releases some blocks for work outside the store that frees space. The next use of the reserve after
    /// the loan takes them back.
    pub(crate) fn lend(self: &Arc<Self>) -> Result<Loan, Error> {
        let mut allocation = self.allocation();
        if allocation.bytes > 0 {
            let new_length = allocation.bytes.saturating_sub(RELEASE_BYTES_MIN);
            self.shrink_to(&mut allocation, new_length)
                .map_err(|e| Error::io("release the reserve", &self.path, &e))?;
        }
        allocation.loans += 1;
        Ok(Loan(Arc::clone(self)))
    }
}

fn is_refused_as_full<T>(result: &Result<T, WriteFailure>) -> bool {
    matches!(result, Err(WriteFailure::Refused(error)) if error.kind() == ErrorKind::DiskFull)
}
