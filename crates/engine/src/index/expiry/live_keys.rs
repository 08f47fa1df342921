//! Counts the live keys, and keeps the deadlines of the keys that expire.
//!
//! An expiring key is stored as its deadline and its hash, 16 bytes. Two keys with the same hash and deadline
//! are counted twice but not distinguished, because they expire together. *Reaping* a key removes it from the
//! count after its deadline.
//!
//! Invariant: `live` is the number of keys whose newest version is a value, minus the reaped keys. Every key
//! with a deadline is in `deadlines` exactly once until it is reaped. A commit is counted as a whole. Time
//! only moves forward: a query for an earlier time gets the answer for the latest time queried.

use bytes::Bytes;

use super::log::ExpiryLog;
use super::multiset::{Multiset, Snapshot, ascending};
use crate::env::{Scratch, Slab};
use crate::format::space::Space;
use crate::index::memory::bytes_of;
use crate::index::version::{Version, VersionKind};
use crate::numbers::{Sequence, Timestamp};

/// The deadline of a key, and the hash of the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Deadline {
    pub(crate) at: Timestamp,
    pub(crate) hash: u64,
}

impl Deadline {
    fn words(self) -> [u64; 2] {
        [self.at.0, self.hash]
    }
}

/// The live keys of the default keyspace, or of all namespaces together.
#[derive(Debug)]
pub(crate) struct LiveKeys {
    live: u64,
    /// Pairs of a deadline and a hash.
    pub(crate) deadlines: Multiset<2>,
    /// The deadline, hash and size of each reaped version that may still be in the index.
    pub(crate) expired: Multiset<3>,
    /// The total size of the versions in `expired`.
    expired_bytes: u64,
    /// The last commit that was counted.
    last_commit: Sequence,
    /// How many deltas were applied.
    deltas: u64,
    /// The latest deadline that was reaped.
    last_reaped: Timestamp,
    pub(crate) expiry_log: ExpiryLog,
}

/// The number of live keys between two expiries.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyCount {
    live: u64,
    deltas: u64,
    from: Timestamp,
    until: Option<Timestamp>,
}

impl KeyCount {
    /// The number, if it is the one at `time`.
    pub(crate) fn at(&self, time: Timestamp) -> Option<u64> {
        (self.from <= time && self.until.is_none_or(|until| time < until)).then_some(self.live)
    }

    /// Whether only expiries lie between the two counts.
    pub(crate) fn has_same_commits(&self, other: &Self) -> bool {
        self.deltas == other.deltas
    }
}

/// A copy of the live keys for a checkpoint. Reaped keys that may still be in the index count as live.
#[derive(Debug)]
pub(crate) struct FrozenLiveKeys {
    pub(crate) live: u64,
    deadlines: Snapshot<2>,
    expired: Snapshot<3>,
    waiting: Vec<[u64; 2]>,
}

impl FrozenLiveKeys {
    /// See [`Slab::is_intact`].
    pub(crate) fn is_intact(&self) -> bool {
        self.deadlines.is_intact() && self.expired.is_intact()
    }

    /// Pairs of a deadline and a hash, ascending.
    pub(crate) fn deadlines(&self) -> impl Iterator<Item = [u64; 2]> {
        let expired = self.expired.iter().map(|[at, hash, _]| [at, hash]);
        ascending::<_, Box<dyn Iterator<Item = _>>>(vec![
            Box::new(self.deadlines.iter()),
            Box::new(expired),
            Box::new(self.waiting.iter().copied()),
        ])
    }
}

/// The changes of a commit to the live keys, collected while the commit is applied.
#[derive(Debug, Default)]
pub(crate) struct Delta {
    /// The number of added keys without a deadline, minus the removed ones.
    plain: i64,
    /// The added and removed keys with a deadline, in order.
    expiring: Vec<(Deadline, Transition)>,
}

/// The deltas of a commit for the default keyspace and for the namespaces.
#[derive(Debug, Default)]
pub(crate) struct Deltas {
    pub(crate) own: Delta,
    pub(crate) named: Delta,
}

impl Deltas {
    /// Records that the newest version of a key changed. System entries are not counted.
    #[inline]
    pub(crate) fn replace(
        &mut self,
        space: Space,
        hash: u64,
        before: Option<Version>,
        after: Option<Version>,
    ) {
        match space {
            Space::Keys | Space::Hashes => self.own.replace(hash, before, after),
            Space::Named | Space::NamedHashes => self.named.replace(hash, before, after),
            Space::System => {}
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Transition {
    Added,
    Removed,
}

impl Deltas {
    /// Appends the changes of `others`.
    pub(crate) fn add(&mut self, others: Self) {
        for (delta, other) in [(&mut self.own, others.own), (&mut self.named, others.named)] {
            delta.plain += other.plain;
            delta.expiring.extend(other.expiring);
        }
    }
}

impl Delta {
    /// Records that the newest version of a key changed.
    #[inline]
    pub(crate) fn replace(&mut self, hash: u64, before: Option<Version>, after: Option<Version>) {
        let mut note = |version: Option<Version>, step, direction| {
            let Some(version) = version else { return };
            match version.kind {
                VersionKind::Value { deadline: Some(at) } => {
                    self.expiring.push((Deadline { at, hash }, direction));
                }
                VersionKind::Value { deadline: None } => self.plain += step,
                VersionKind::Tombstone => {}
            }
        };
        note(before, -1, Transition::Removed);
        note(after, 1, Transition::Added);
    }
}

impl LiveKeys {
    /// Starts with `live` keys. `deadlines` has pairs of a deadline and a hash, ascending.
    pub(crate) fn new(live: u64, deadlines: Slab<u64>, scratch: &Scratch) -> Self {
        Self {
            live,
            deadlines: Multiset::new(deadlines, scratch),
            expired: Multiset::new(Slab::default(), scratch),
            expired_bytes: 0,
            last_commit: Sequence::default(),
            deltas: 0,
            last_reaped: Timestamp::default(),
            expiry_log: ExpiryLog::default(),
        }
    }

    /// Applies the changes of a commit. Each added or removed deadline takes logarithmic time.
    pub(crate) fn apply_deltas(&mut self, commit: Sequence, delta: Delta) {
        self.last_commit = self.last_commit.max(commit);
        self.deltas += 1;
        self.add(delta.plain);
        for (deadline, direction) in delta.expiring {
            match direction {
                Transition::Added => {
                    self.deadlines.insert(deadline.words());
                    self.add(1);
                }
                // A missing deadline was reaped, so its key has already left the count.
                Transition::Removed => {
                    if self.deadlines.remove(deadline.words()) {
                        self.add(-1);
                    }
                }
            }
        }
    }

    /// The first deadline that was not reaped.
    pub(crate) fn next_deadline(&self) -> Option<Timestamp> {
        self.deadlines.first().map(|[at, _]| Timestamp(at))
    }

    /// Whether a counted key has expired at `now`.
    pub(crate) fn is_due(&self, now: Timestamp) -> bool {
        self.next_deadline().is_some_and(|first| first <= now)
    }

    /// Removes about `limit` keys that have expired at `now` from the count, and returns them. One call
    /// returns all equal deadlines. The caller must pass each to [`LiveKeys::hold_expired`].
    pub(crate) fn reap(&mut self, now: Timestamp, limit: usize) -> Vec<Deadline> {
        let mut reaped: Vec<Deadline> = Vec::new();
        while (reaped.len() < limit || self.deadlines.first() == reaped.last().map(|last| last.words()))
            && let Some([at, hash]) = self.deadlines.pop_until(now.0)
        {
            self.add(-1);
            self.last_reaped = self.last_reaped.max(Timestamp(at));
            reaped.push(Deadline { at: Timestamp(at), hash });
        }
        reaped
    }

    /// Records a reaped key whose version, of size `bytes`, may still be in the index.
    pub(crate) fn hold_expired(&mut self, deadline: Deadline, bytes: u64) {
        self.expired_bytes += bytes;
        self.expired.insert([deadline.at.0, deadline.hash, bytes]);
    }

    /// Appends an expiry to the expiry log, after the last counted commit.
    pub(crate) fn log_expiry(&mut self, key: (Space, Bytes), deadline: Deadline) {
        self.expiry_log.log_expiry(key, deadline.at, self.last_commit);
    }

    /// Removes and returns at most `limit` reaped keys whose deadlines are at or before `time`.
    pub(crate) fn take_expired(&mut self, time: Timestamp, limit: usize) -> Vec<Deadline> {
        let mut due = Vec::new();
        while due.len() < limit
            && let Some([at, hash, bytes]) = self.expired.pop_until(time.0)
        {
            self.expired_bytes -= bytes;
            due.push(Deadline { at: Timestamp(at), hash });
        }
        due
    }

    /// The total size of the expired versions that [`Self::take_expired`] has not returned yet.
    pub(crate) fn expired_bytes(&self) -> u64 {
        self.expired_bytes
    }

    pub(crate) fn live(&self) -> u64 {
        self.live
    }

    pub(crate) fn count(&self) -> KeyCount {
        KeyCount { live: self.live, deltas: self.deltas, from: self.last_reaped, until: self.next_deadline() }
    }

    /// Copies the state for a checkpoint. `waiting` supplies the reaped keys in the garbage queue.
    pub(crate) fn freeze(&self, waiting: impl Iterator<Item = Deadline>) -> FrozenLiveKeys {
        let mut waiting: Vec<_> = waiting.map(Deadline::words).collect();
        waiting.sort_unstable();
        let (deadlines, expired) = (self.deadlines.snapshot(), self.expired.snapshot());
        let live = self.live + bytes_of(waiting.len() + expired.len(), 1);
        FrozenLiveKeys { live, deadlines, expired, waiting }
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.deadlines.memory_bytes() + self.expired.memory_bytes()
    }

    fn add(&mut self, step: i64) {
        self.live = self.live.checked_add_signed(step).expect("a removed key was counted");
    }
}

#[cfg(test)]
mod tests {
    use super::{LiveKeys, Scratch, Timestamp};

    /// Otherwise a watch would report keys with the same hash and deadline twice.
    #[test]
    fn a_slice_does_not_end_between_equal_deadlines() {
        let pairs = [[1, 7], [2, 7], [2, 7], [2, 7], [2, 8], [3, 7]];
        let mut live_keys = LiveKeys::new(6, pairs.as_flattened().to_vec().into(), Scratch::unbounded());
        assert_eq!([(); 3].map(|()| live_keys.reap(Timestamp(2), 2).len()), [4, 1, 0]);
        assert_eq!(live_keys.live(), 1);
    }
}
