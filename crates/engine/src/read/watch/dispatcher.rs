//! Reads the keys of each commit once for all watches: new commits to wake the idle watches of their keys, and past
//! commits to summarise them for the watches that catch up.
//!
//! A writer only checks a counter and wakes the watch task, which wakes the watches. For asynchronous watches
//! it runs the *dispatcher*, which reads each commit once and wakes only the affected ones. A dropped
//! namespace wakes all. A thread that blocks in a watch of the engine wakes at every commit.
//!
//! Invariant: if the keys of a commit are unreadable, every watch reads that commit itself, and reports the error.

use std::ops::{ControlFlow, Range};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::task::{Wake, Waker};

use super::record::PositionHint;
use crate::format::entry::Subject;
use crate::format::keyspace::Keyspace;
use crate::format::range::DeletedKeys;
use crate::log::frame_reader::FrameReader;
use crate::numbers::Sequence;
use crate::read::deleted_keys::DeletedKeyLists;
use crate::state::idle_watches::Position;
use crate::state::key_summaries::{KEY_OVERHEAD_BYTES, KeySummary};
use crate::state::namespaces::DROPPED;
use crate::state::store_state::StoreState;
use crate::state::wakeups::wake_all;
use crate::state::watched_keys::WatchedKeys;

/// The dispatcher waits for commits like a watch with this number, which no watch has.
const DISPATCHER: u64 = 0;
/// With fewer watches than this, reading the log costs less than sorting its keys into a summary.
const SUMMARY_WATCHES_MIN: u64 = 8;
/// A summary ends at a multiple of this sequence, or with the commit that takes it beyond this size.
const SUMMARY_COMMITS: u64 = 128;
const SUMMARY_BYTES: usize = 256 << 10;
/// A summary leaves out the keys beyond this size.
const SUMMARY_BYTES_MAX: usize = 4 << 20;

type Visit<'v> = &'v mut dyn FnMut(Keyspace, &[u8]);

struct Dispatcher(Weak<StoreState>);

impl Wake for Dispatcher {
    fn wake(self: Arc<Self>) {
        let Some(state) = self.0.upgrade().filter(|state| !state.idle_watches.is_empty()) else { return };
        // Later events cause another call, so this one ends even under constant writes.
        state.wakeups.register(DISPATCHER, &self.into());
        if state.lifecycle.check_open().is_err() || state.lifecycle.is_replaced.load(Ordering::Acquire) {
            return wake_all(state.idle_watches.take_all());
        }
        let end = Position {
            commit: state.published.sequence().next(),
            hint: None,
            expiry: state.index.expiry_log_end(),
        };
        while let Some(wakers) =
            state.idle_watches.step(end, |from, to, wakers| state.dispatch(from, to, wakers))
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

    /// Passes the expiry or the commit at `from`, and adds the wakers of the watches that it affects. Returns the next
    /// position, or `None` if the affected keys are unknown.
    fn dispatch(&self, from: Position, to: Position, wakers: &mut Vec<Waker>) -> Option<Position> {
        let mut visit = |keyspace, key: &[u8]| self.idle_watches.take_affected(keyspace, key, wakers);
        if from.expiry < to.expiry {
            let expiry = self.index.logged_expiry(from.expiry).ok()??;
            visit_subject(expiry.space.subject(&expiry.key), &mut visit);
            return Some(to);
        }
        Some(Position { hint: Some(self.visit_keys(from.commit, from.hint, &mut visit)?), ..to })
    }

    /// The first commit from `from` on that may change one of `keys`, as far as one summary shows. Builds a missing
    /// summary for the next call, and adds the number of its keys to `work`.
    pub(super) fn skip_commits(&self, keys: &WatchedKeys, from: Sequence, work: &mut usize) -> Sequence {
        let block_start = Sequence(from.0 - from.0 % SUMMARY_COMMITS);
        let block_end = Sequence(block_start.0 + SUMMARY_COMMITS);
        if block_end > self.published.sequence() || self.wakeups.watches() < SUMMARY_WATCHES_MIN {
            return from;
        }
        let start = match self.key_summaries.find(from) {
            Some(summary) if summary.commits.contains(&from) => return summary.next_change(keys, from),
            Some(summary) => summary.commits.end.max(block_start),
            None => block_start,
        };
        let start = start.max(self.batches.oldest_or_next());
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
            incomplete = (hint.is_none() || bytes >= SUMMARY_BYTES_MAX).then_some(next);
            next = next.next();
        }
        changes.sort_unstable();
        changes.shrink_to_fit();
        KeySummary { commits: commits.start..next, changes, incomplete, bytes }
    }

    /// Visits the keys that a commit changes, and returns its end. `None` if it is unreadable, or drops a namespace.
    fn visit_keys(
        &self,
        commit: Sequence,
        hint: Option<PositionHint>,
        visit: Visit<'_>,
    ) -> Option<PositionHint> {
        let place = self.find_commit(commit, hint).ok()??;
        let segment = self.log.segments.get(place.segment)?;
        let map = segment.map().ok()?;
        let mut frames =
            FrameReader::up_to(&segment, &map, self.log.identity.alignment.bytes(), segment.end());
        let mut lists = DeletedKeyLists::default();
        let mut drops_namespace = false;
        let read = frames.entries(place.offset, &place.header, &mut |head, layout| {
            lists.note(head, layout);
            drops_namespace |= matches!(head.subject, Subject::System(key) if key.starts_with(DROPPED));
            visit_subject(head.subject, visit);
        });
        read.ok()?;
        for &offset in &lists.offsets {
            let encoded = self.deleted_key_list(&segment, offset).ok()?;
            let list = DeletedKeys::new(&encoded)?;
            let keyspace = Keyspace::numbered(list.namespace).unwrap_or(Keyspace::OWN);
            list.each(|key| {
                visit(keyspace, key);
                ControlFlow::Continue(())
            })?;
        }
        (!drops_namespace).then(|| (place.segment, place.end()))
    }
}

fn visit_subject(subject: Subject<'_>, visit: Visit<'_>) {
    let keyspace = if let Subject::Named(full) = subject { Keyspace::of_full(full) } else { Keyspace::OWN };
    if let Some(key) = subject.key_in(keyspace) {
        visit(keyspace, key);
    }
}
