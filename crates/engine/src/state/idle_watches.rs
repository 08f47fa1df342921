//! Reads each commit once for all waiting tasks that watch a key or a prefix, and wakes only the affected ones.
//!
//! The dispatcher waits in [`super::wakeups`] like a single watch. If it cannot read a commit, it wakes all
//! watches, and they report the error.
//!
//! Invariant: an idle watch has no event between its own position and the position of the dispatcher.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError, Weak};
use std::task::{Wake, Waker};

use super::namespaces::DROPPED;
use super::store_state::StoreState;
use super::wakeups::wake_all;
use crate::env::lock::{Mutex, MutexGuard};
use crate::format::entry::Subject;
use crate::format::keyspace::Keyspace;
use crate::format::range::DELETED_KEYS;
use crate::log::frame_reader::FrameReader;
use crate::numbers::{SegmentId, Sequence};

/// No watch has this number.
const DISPATCHER: u64 = 0;

/// The next commit and the next expiry.
pub(crate) type Position = (Sequence, u64);

/// The hash of a key or a prefix, and the length of a prefix. A collision only causes a needless wakeup.
pub(crate) type Interest = (u64, Option<usize>);

#[derive(Debug, Default)]
pub(crate) struct IdleWatches(Mutex<Registry>);

#[derive(Debug, Default)]
struct Registry {
    position: Position,
    hint: Option<(SegmentId, u64)>,
    idle: BTreeMap<u64, (Interest, Waker)>,
    by_interest: BTreeSet<(Interest, u64)>,
    prefix_lengths: BTreeSet<usize>,
    /// The position of the dispatcher when it last woke each watch.
    woken: BTreeMap<u64, Position>,
}

impl IdleWatches {
    fn registry(&self) -> MutexGuard<'_, Registry> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The position up to which a watch may skip.
    pub(crate) fn position_of(&self, watch: u64) -> Position {
        let registry = self.registry();
        if registry.idle.contains_key(&watch) {
            registry.position
        } else {
            registry.woken.get(&watch).copied().unwrap_or_default()
        }
    }

    /// Returns the waker, because its drop must not run under the lock.
    pub(crate) fn remove(&self, watch: u64) -> Option<Waker> {
        let mut registry = self.registry();
        let waker = registry.take(watch);
        registry.woken.remove(&watch);
        waker
    }
}

impl StoreState {
    /// Stores the waker of a watch, unless the watch has more to read. The caller must then check for that.
    pub(crate) fn register_idle(
        self: &Arc<Self>,
        watch: u64,
        interest: Interest,
        position: Position,
        waker: Waker,
    ) {
        let mut registry = self.idle_watches.registry();
        if registry.idle.is_empty() {
            (registry.position, registry.hint) = (position, None);
            registry.prefix_lengths.clear();
        } else if position.0 < registry.position.0 || position.1 < registry.position.1 {
            return;
        }
        registry.by_interest.insert((interest, watch));
        registry.prefix_lengths.extend(interest.1);
        let _replaced = registry.idle.insert(watch, (interest, waker));
        drop(registry);
        self.wakeups.register(DISPATCHER, &Arc::new(Dispatcher(Arc::downgrade(self))).into());
    }
}

struct Dispatcher(Weak<StoreState>);

impl Wake for Dispatcher {
    fn wake(self: Arc<Self>) {
        let Some(state) = self.0.upgrade().filter(|state| !state.idle_watches.registry().idle.is_empty())
        else {
            return;
        };
        // Later events cause another call, so this one ends even under constant writes.
        state.wakeups.register(DISPATCHER, &self.into());
        let end = (state.published.sequence().next(), state.index.expiry_log_end());
        let mut has_more = true;
        while has_more {
            let (mut registry, mut wakers) = (state.idle_watches.registry(), Vec::new());
            let stepped = registry.step(&state, end, &mut wakers);
            while stepped.is_none()
                && let Some((&watch, _)) = registry.idle.first_key_value()
            {
                wakers.extend(registry.take(watch));
            }
            has_more = stepped == Some(true) && !registry.idle.is_empty();
            drop(registry);
            wake_all(wakers);
        }
    }
}

impl Registry {
    fn take(&mut self, watch: u64) -> Option<Waker> {
        let (interest, waker) = self.idle.remove(&watch)?;
        self.by_interest.remove(&(interest, watch));
        self.woken.insert(watch, self.position);
        Some(waker)
    }

    /// Passes one expiry or commit. Returns `false` at `end`, and `None` if all watches must look for themselves.
    fn step(&mut self, state: &StoreState, end: Position, wakers: &mut Vec<Waker>) -> Option<bool> {
        if state.lifecycle.check_open().is_err() || state.lifecycle.is_replaced.load(Ordering::Acquire) {
            return None;
        }
        let (sequence, expiries) = self.position;
        if expiries < end.1 {
            let expiry = state.index.logged_expiry(expiries).ok()??;
            self.take_affected(expiry.space.subject(&expiry.key), wakers);
            self.position.1 += 1;
            return Some(true);
        }
        if sequence >= end.0 {
            return Some(false);
        }
        let place = state.find_commit(sequence, self.hint).ok()??;
        let segment = state.log.segments.get(place.segment)?;
        let mut frames = FrameReader::up_to(
            &segment,
            segment.kept_map()?,
            state.log.identity.alignment.bytes(),
            segment.end(),
        );
        let mut deletes_many = false;
        let read = frames.entries(place.offset, &place.header, &mut |head, _| match head.subject {
            Subject::System(key) => deletes_many |= key == DELETED_KEYS || key.starts_with(DROPPED),
            subject => self.take_affected(subject, wakers),
        });
        read.ok().filter(|()| !deletes_many)?;
        (self.position.0, self.hint) = (sequence.next(), Some((place.segment, place.end())));
        Some(true)
    }

    fn take_affected(&mut self, subject: Subject<'_>, wakers: &mut Vec<Waker>) {
        let keyspace =
            if let Subject::Named(full) = subject { Keyspace::of_full(full) } else { Keyspace::OWN };
        let Some(key) = subject.key_in(keyspace) else { return };
        let lengths = self.prefix_lengths.range(..=key.len()).copied().map(Some).chain([None]);
        let interests = lengths.map(|length| (keyspace.hash(&key[..length.unwrap_or(key.len())]), length));
        let found =
            interests.flat_map(|interest| self.by_interest.range((interest, 0)..=(interest, u64::MAX)));
        for watch in Vec::from_iter(found.map(|(_, watch)| *watch)) {
            wakers.extend(self.take(watch));
        }
    }
}
