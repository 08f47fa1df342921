//! Reads the keys of each commit once for all watches, so that a watch need not read the commits of other
//! keys. This works in two ways.
//!
//! **New commits.** An asynchronous watch that has read everything is *idle*, and leaves its waker in
//! `idle_watches`. A writer only checks a counter and wakes a background task, which runs the *dispatcher*.
//! The dispatcher reads each new commit and expiry once, and wakes only the idle watches of their keys. A
//! dropped namespace wakes all. A thread that blocks in a watch does not use the dispatcher, and wakes at
//! every commit.
//!
//! **Past commits.** Watches that catch up share *summaries*: the sorted keys of up to 128 commits. A watch
//! looks its keys up there, and skips to the next commit that may change one of them.
//!
//! Invariant: if the keys of a commit are unreadable, every watch reads that commit itself, and reports the
//! error.

use std::ops::{ControlFlow, Range};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::task::{Wake, Waker};

use super::changes::PositionHint;
use crate::format::entry::Subject;
use crate::format::keyspace::Keyspace;
use crate::format::range::DeletedKeys;
use crate::log::frame_reader::FrameReader;
use crate::numbers::Sequence;
use crate::read::deleted_keys::DeletedKeyLists;
use crate::state::idle_watches::{IdleWatches, Position};
use crate::state::key_summaries::{KEY_OVERHEAD_BYTES, KeySummary};
use crate::state::namespaces::DROPPED;
use crate::state::store_state::StoreState;
use crate::state::wakeups::wake_all;
use crate::state::watched_keys::WatchedKeys;

/// The dispatcher waits for commits like a watch with this number, which no watch has.
const DISPATCHER: u64 = 0;
/// With fewer watches than this, reading the log costs less than sorting its keys into a summary.
const SUMMARY_WATCHES_MIN: u64 = 8;
/// The commits form blocks of this many, aligned to its multiples. A summary covers at most one block.
const SUMMARY_COMMITS: u64 = 128;
/// A summary ends early with the commit that takes it to this size.
const SUMMARY_BYTES: usize = 256 << 10;
/// A summary leaves out the keys of its last commit beyond this size, and marks that commit as incomplete.
const SUMMARY_BYTES_MAX: usize = 4 << 20;

/// Receives each changed key with its keyspace.
type Visit<'v> = &'v mut dyn FnMut(Keyspace, &[u8]);

/// A waker that runs the dispatcher when it is woken.
struct Dispatcher(Weak<StoreState>);

impl Wake for Dispatcher {
    fn wake(self: Arc<Self>) {
        let Some(state) = self.0.upgrade().filter(|state| !state.idle_watches.is_empty()) else { return };
        // The dispatcher registers again before it reads. Later events then cause another call, so this call
        // can stop at a fixed end even under constant writes.
        state.wakeups.register(DISPATCHER, &self.into());
        // Every watch must learn that the store was closed, or replaced by a newer state of the same
        // directory.
        if state.lifecycle.check_open().is_err() || state.lifecycle.is_replaced.load(Ordering::Acquire) {
            return wake_all(state.idle_watches.take_all());
        }
        let end = Position {
            commit: state.published.sequence().next(),
            hint: None,
            expiry: state.index.expiry_log_end(),
        };
        // Each step passes one expiry or one commit.
        while let Some(wakers) = state
            .idle_watches
            .step(end, |from, to, wakers| state.dispatch(&state.idle_watches, from, to, wakers))
        {
            wake_all(wakers);
        }
        state.key_summaries.expire(|| state.environment.clock.monotonic_ns());
    }
}

impl StoreState {
    /// Runs the dispatcher after the next commit or expiry.
    pub(super) fn schedule_dispatcher(self: &Arc<Self>) {
        self.wakeups.register(DISPATCHER, &Arc::new(Dispatcher(Arc::downgrade(self))).into());
    }

    /// Reads the one expiry or commit between `from` and `to`, and adds the wakers of the watches that it
    /// affects. Returns `to`, with the place of the next frame after a commit.
    ///
    /// Returns `None` if the expiry is lost, or if the commit is unreadable or drops a namespace. The caller
    /// then wakes all idle watches, and each looks for itself.
    pub(super) fn dispatch(
        &self,
        watches: &IdleWatches,
        from: Position,
        to: Position,
        wakers: &mut Vec<Waker>,
    ) -> Option<Position> {
        let mut visit = |keyspace, key: &[u8]| watches.take_affected(keyspace, key, wakers);
        if from.expiry < to.expiry {
            let expiry = self.index.logged_expiry(from.expiry).ok()??;
            visit_subject(expiry.space.subject(&expiry.key), &mut visit);
            return Some(to);
        }
        let commit_end = self.visit_keys(from.commit, from.hint, &mut visit)?;
        Some(Position { hint: Some(commit_end), ..to })
    }

    /// The first commit from `from` on that may change one of `keys`, as far as one summary shows.
    ///
    /// Returns `from` if no summary covers it. It may then build a summary for the next call, and adds the
    /// number of its keys to `work`, the count by which the poll of a watch limits itself.
    ///
    /// For example, commit 300 lies in the block `256..384`. If a summary of `256..290` exists, the call
    /// builds one that begins at 290. That one may end before 300 too, and a later call then builds the next.
    pub(super) fn skip_commits(&self, keys: &WatchedKeys, from: Sequence, work: &mut usize) -> Sequence {
        let block_start = Sequence(from.0 - from.0 % SUMMARY_COMMITS);
        let block_end = Sequence(block_start.0 + SUMMARY_COMMITS);
        // Only a block that later commits have completed gets summaries.
        let is_block_past = block_end <= self.published.sequence();
        if !is_block_past || self.wakeups.watches() < SUMMARY_WATCHES_MIN {
            return from;
        }
        // `find` gives the last summary that begins at or before `from`. A new summary must begin after it.
        let uncovered_start = match self.key_summaries.find(from) {
            Some(summary) if summary.commits.contains(&from) => return summary.next_change(keys, from),
            Some(summary) => summary.commits.end.max(block_start),
            None => block_start,
        };
        // Pruned commits cannot be read.
        let start = uncovered_start.max(self.batches.oldest_or_next());
        if start <= from && !self.key_summaries.is_full() {
            let summary = self.summarise(start..block_end);
            *work += summary.changes.len();
            self.key_summaries.insert(summary, self.environment.clock.monotonic_ns());
        }
        from
    }

    /// A summary of these commits, or of as many of the first ones as fit.
    fn summarise(&self, commits: Range<Sequence>) -> KeySummary {
        let mut changes = Vec::new();
        let mut bytes = size_of::<KeySummary>();
        let mut next = commits.start;
        let mut hint = None;
        let mut incomplete = None;
        while next < commits.end && bytes < SUMMARY_BYTES && incomplete.is_none() {
            hint = self.visit_keys(next, hint, &mut |keyspace, key| {
                if bytes < SUMMARY_BYTES_MAX {
                    bytes += key.len() + KEY_OVERHEAD_BYTES;
                    changes.push((keyspace.number(), Box::from(key), next));
                }
            });
            // No watch skips an incomplete commit, and the summary ends with it.
            let must_be_read = hint.is_none() || bytes >= SUMMARY_BYTES_MAX;
            if must_be_read {
                incomplete = Some(next);
            }
            next = next.next();
        }
        changes.sort_unstable();
        changes.shrink_to_fit();
        KeySummary { commits: commits.start..next, changes, incomplete, bytes }
    }

    /// Visits the keys that a commit changes, and returns the end of its frame. `None` if the commit is
    /// unreadable or drops a namespace, so that the visited keys do not tell which watches it affects.
    fn visit_keys(
        &self,
        commit: Sequence,
        hint: Option<PositionHint>,
        visit: Visit<'_>,
    ) -> Option<PositionHint> {
        let location = self.find_in_log(commit, hint).ok()??;
        let segment = self.log.segments.get(location.segment)?;
        let map = segment.map().ok()?;
        let mut frames =
            FrameReader::up_to(&segment, &map, self.log.identity.alignment.bytes(), segment.end());
        let mut lists = DeletedKeyLists::default();
        let mut drops_namespace = false;
        let read = frames.entries(location.offset, &location.header, &mut |entry_header, layout| {
            lists.note(entry_header, layout);
            drops_namespace |=
                matches!(entry_header.subject, Subject::System(key) if key.starts_with(DROPPED));
            visit_subject(entry_header.subject, visit);
        });
        read.ok()?;
        // The keys that range tombstones deleted have no entries. The frame records them in lists.
        for &offset in &lists.offsets {
            let encoded = self.deleted_key_list(&segment, offset).ok()?;
            let list = DeletedKeys::new(&encoded)?;
            let keyspace = Keyspace::numbered(list.namespace).unwrap_or(Keyspace::OWN);
            list.each(|key| {
                visit(keyspace, key);
                ControlFlow::Continue(())
            })?;
        }
        (!drops_namespace).then(|| (location.segment, location.end()))
    }
}

/// Visits the key of an entry. Does nothing for a system entry, or an entry that has only a hash.
fn visit_subject(subject: Subject<'_>, visit: Visit<'_>) {
    let keyspace = if let Subject::Named(full) = subject { Keyspace::of_full(full) } else { Keyspace::OWN };
    if let Some(key) = subject.key_in(keyspace) {
        visit(keyspace, key);
    }
}
