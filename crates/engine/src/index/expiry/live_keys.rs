//! Counts the live keys, adds up their sizes, and keeps the deadlines of the keys that expire.
//!
//! A commit collects its changes in [`Deltas`], and [`LiveKeys::apply_deltas`] applies them at once. A
//! *plain* key, one without a deadline, only changes a count and a size. A key with a deadline passes through
//! three states:
//!
//! 1. It counts as live, and its [`Deadline`] is in the set `deadlines`.
//! 2. After its deadline it is *reaped*: it leaves the count, and moves to the set `expired`. Older views may
//!    still see its version.
//! 3. Garbage collection takes it from `expired` when it has expired for every view.
//!
//! A commit that replaces the key takes it out of either set. The sets hold no keys, only their deadlines,
//! hashes and keyspaces. Two keys that agree in all three are counted twice but not distinguished, because
//! they expire together.
//!
//! Invariant: a count is the number of keys whose newest version is a value outside every deleted range,
//! minus the reaped keys. Every such key with a deadline is in `deadlines` exactly once until it is reaped. A
//! commit is counted as a whole. Time only moves forward: a query for an earlier time gets the answer for the
//! latest time queried.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::counts::{Count, KeyCounts, Step};
use super::log::ExpiryLog;
use super::multiset::{Multiset, Snapshot, ascending};
use super::sizes::Sizes;
use crate::env::{Scratch, Slab};
use crate::format::bytes::length_u64;
use crate::format::keyspace::Keyspace;
use crate::format::space::Space;
use crate::index::version::{Version, VersionKind, View};
use crate::numbers::{Sequence, Timestamp};

/// Between commits, the buffer for new deadlines keeps memory for this many.
const BUFFER_CAPACITY_KEPT: usize = 16;

/// The deadline of a key, with the hash and the keyspace of the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Deadline {
    pub(crate) at: Timestamp,
    pub(crate) hash: u64,
    pub(crate) keyspace: Keyspace,
}

impl Deadline {
    /// The form in which the sets and checkpoints store a deadline. It sorts by time first.
    fn words(self) -> [u64; 3] {
        [self.at.0, self.hash, self.keyspace.number().into()]
    }

    fn of_words([at, hash, keyspace]: [u64; 3]) -> Self {
        Self { at: Timestamp(at), hash, keyspace: keyspace_of(keyspace) }
    }
}

/// The keyspace with the number `word`. A number that is no namespace means the default keyspace.
fn keyspace_of(word: u64) -> Keyspace {
    u32::try_from(word).ok().and_then(Keyspace::numbered).unwrap_or(Keyspace::OWN)
}

#[derive(Debug)]
pub(crate) struct LiveKeys {
    pub(crate) counts: KeyCounts,
    pub(crate) sizes: Sizes,
    /// The deadline, the hash and the keyspace of each live key that expires.
    pub(crate) deadlines: Multiset<3>,
    /// A buffer for the new deadlines of a commit. It is empty between commits.
    added: Vec<[u64; 3]>,
    /// The deadline, the hash, the keyspace and the bytes on disk of each reaped version that garbage
    /// collection has not taken yet.
    pub(crate) expired: Multiset<4>,
    /// The total bytes on disk of the versions in `expired`.
    expired_bytes: u64,
    /// The last commit that was counted.
    last_commit: Sequence,
    /// The recent expiries, for watches.
    pub(crate) expiry_log: ExpiryLog,
}

/// A copy of the live keys for a checkpoint. Reaped keys that may still be in the index count as live, so
/// that they are reaped and collected again after an open.
#[derive(Debug)]
pub(crate) struct FrozenLiveKeys {
    /// The keys of all keyspaces.
    pub(crate) live: u64,
    pub(crate) sizes: Sizes,
    /// The counts without the reaped keys.
    counts: Vec<(Keyspace, Count)>,
    deadlines: Snapshot<3>,
    expired: Snapshot<4>,
    /// The reaped keys that have moved on from `expired` to the garbage queue, ascending.
    waiting: Vec<[u64; 3]>,
}

impl FrozenLiveKeys {
    /// Whether the deadlines are free of damage. Reads those that are in files.
    pub(crate) fn is_intact(&self) -> bool {
        self.deadlines.is_intact() && self.expired.is_intact()
    }

    /// The deadline, the hash and the keyspace of each expiring key, ascending.
    pub(crate) fn deadlines(&self) -> impl Iterator<Item = [u64; 3]> {
        let sources: Vec<Box<dyn Iterator<Item = [u64; 3]> + '_>> = vec![
            Box::new(self.deadlines.iter()),
            Box::new(self.expired()),
            Box::new(self.waiting.iter().copied()),
        ];
        ascending(sources)
    }

    /// For each keyspace with keys, ascending: its number, its keys, and its keys with a deadline.
    pub(crate) fn counts(&self) -> impl Iterator<Item = [u64; 3]> {
        let mut counts: BTreeMap<_, _> = self.counts.iter().copied().collect();
        for reaped in self.expired().chain(self.waiting.iter().copied()) {
            let count = counts.entry(Deadline::of_words(reaped).keyspace).or_default();
            count.live += 1;
            count.expiring += 1;
        }
        counts.retain(|_, count| count.live > 0);
        counts.into_iter().map(|(keyspace, count)| [keyspace.number().into(), count.live, count.expiring])
    }

    /// The items of `expired` without their bytes.
    fn expired(&self) -> impl Iterator<Item = [u64; 3]> {
        self.expired.iter().map(|[deadline @ .., _]| deadline)
    }
}

/// The changes of a commit to the live keys, collected while the commit is applied.
#[derive(Debug, Default)]
pub(crate) struct Deltas {
    /// The added plain keys minus the removed ones, in the keyspace whose count changed last. Most commits
    /// change one keyspace, and so allocate nothing.
    ///
    /// A sum of zero still counts as a change. If commit 11 adds a key and commit 12 of the same group
    /// removes it, a view at 11 sees one key more, so the counts must not answer it with the unchanged
    /// number.
    last_count_change: Option<(Keyspace, i64)>,
    /// The earlier values of `last_count_change`, in order.
    earlier_count_changes: Vec<(Keyspace, i64)>,
    /// The change in the total size of the plain keys, in the keyspace whose size changed last. An overwrite
    /// changes the size, but no count.
    last_size_change: Option<(Keyspace, i64)>,
    /// The earlier values of `last_size_change`, in order.
    earlier_size_changes: Vec<(Keyspace, i64)>,
    /// The added and removed keys with a deadline, in order.
    expiring: Vec<(Deadline, Transition)>,
}

/// A version becomes the newest of its key, or stops being that. `size` is what it counts towards a size
/// bound, and `bytes` is what it takes on disk.
#[derive(Clone, Copy, Debug)]
enum Transition {
    Added { size: u64 },
    Removed { size: u64, bytes: u64 },
}

impl Deltas {
    /// Records that the newest version of a key changed from `before` to `after`. `None` means no counted
    /// version.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn replace(
        &mut self,
        keyspace: Keyspace,
        hash: u64,
        before: Option<&Version>,
        after: Option<&Version>,
    ) {
        let plain_size = |version: Option<&Version>| match version {
            Some(version) if version.is_lasting() => version.size.cast_signed(),
            _ => 0,
        };
        self.add_size_change(keyspace, plain_size(after).wrapping_sub(plain_size(before)));
        if before.is_some_and(Version::is_lasting) && after.is_some_and(Version::is_lasting) {
            // An overwrite without deadlines changes nothing else.
            return;
        }
        if let Some(&Version { kind, size, bytes, .. }) = before {
            self.add_transition(keyspace, hash, kind, Transition::Removed { size, bytes });
        }
        if let Some(&Version { kind, size, .. }) = after {
            self.add_transition(keyspace, hash, kind, Transition::Added { size });
        }
    }

    /// Records that a version of this `kind` comes or goes.
    #[cfg_attr(optimized, inline(always))]
    fn add_transition(&mut self, keyspace: Keyspace, hash: u64, kind: VersionKind, transition: Transition) {
        match kind {
            VersionKind::Value { deadline: Some(at) } => {
                self.expiring.push((Deadline { at, hash, keyspace }, transition));
            }
            VersionKind::Value { deadline: None } => {
                let keys = if matches!(transition, Transition::Added { .. }) { 1 } else { -1 };
                self.add_count_change(keyspace, keys);
            }
            VersionKind::Tombstone => {}
        }
    }

    /// Appends the changes of `later`.
    pub(crate) fn add(&mut self, later: Self) {
        for (keyspace, keys) in later.count_changes() {
            self.add_count_change(keyspace, keys);
        }
        for (keyspace, bytes) in later.size_changes() {
            self.add_size_change(keyspace, bytes);
        }
        self.expiring.extend(later.expiring);
    }

    #[inline]
    fn add_size_change(&mut self, keyspace: Keyspace, bytes: i64) {
        if bytes == 0 {
            return;
        }
        if let Some((last_keyspace, sum)) = &mut self.last_size_change
            && *last_keyspace == keyspace
        {
            *sum = sum.saturating_add(bytes);
            return;
        }
        let previous = self.last_size_change.replace((keyspace, bytes));
        self.earlier_size_changes.extend(previous);
    }

    fn size_changes(&self) -> impl Iterator<Item = (Keyspace, i64)> {
        self.earlier_size_changes.iter().copied().chain(self.last_size_change)
    }

    #[inline]
    fn add_count_change(&mut self, keyspace: Keyspace, keys: i64) {
        if let Some((last_keyspace, sum)) = &mut self.last_count_change
            && *last_keyspace == keyspace
        {
            *sum += keys;
            return;
        }
        let previous = self.last_count_change.replace((keyspace, keys));
        self.earlier_count_changes.extend(previous);
    }

    fn count_changes(&self) -> impl Iterator<Item = (Keyspace, i64)> {
        self.earlier_count_changes.iter().copied().chain(self.last_count_change)
    }
}

impl LiveKeys {
    pub(crate) fn new(scratch: &Scratch) -> Self {
        Self {
            counts: KeyCounts::default(),
            sizes: Sizes::default(),
            deadlines: Multiset::new(Slab::default(), scratch),
            added: Vec::new(),
            expired: Multiset::new(Slab::default(), scratch),
            expired_bytes: 0,
            last_commit: Sequence::default(),
            expiry_log: ExpiryLog::default(),
        }
    }

    /// Restores the `counts` and `deadlines` that [`FrozenLiveKeys`] gave to a checkpoint. Returns `None` if
    /// they contradict each other.
    pub(crate) fn restore(counts: &[[u64; 3]], deadlines: Slab<u64>, scratch: &Scratch) -> Option<Self> {
        // Each expiring key must have exactly three words in `deadlines`.
        let mut uncounted_words = length_u64(deadlines.len());
        let mut restored = Self { deadlines: Multiset::new(deadlines, scratch), ..Self::new(scratch) };
        for &[keyspace, live, expiring] in counts {
            uncounted_words = uncounted_words.checked_sub(expiring.checked_mul(3)?)?;
            // Refuse counts whose total would overflow.
            restored.counts.total().checked_add(live)?;
            let plain_keys = i64::try_from(live.checked_sub(expiring)?).ok()?;
            let expiring_keys = i64::try_from(expiring).ok()?;
            let keyspace = keyspace_of(keyspace);
            restored.counts.apply(keyspace, Step::Plain(plain_keys), None);
            restored.counts.apply(keyspace, Step::Expiring(expiring_keys), None);
        }
        (uncounted_words == 0).then_some(restored)
    }

    /// Drops everything but the counts, when the store is closed.
    pub(crate) fn release(&mut self, scratch: &Scratch) {
        *self = Self { counts: std::mem::take(&mut self.counts), ..Self::new(scratch) };
    }

    /// Applies the changes of a commit. Each added or removed deadline takes logarithmic time.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn apply_deltas(&mut self, commit: Sequence, deltas: &mut Deltas) {
        self.last_commit = self.last_commit.max(commit);
        if deltas.last_size_change.is_some() {
            for (keyspace, bytes) in deltas.size_changes() {
                self.sizes.add(keyspace, bytes);
            }
        }
        if deltas.last_count_change.is_none() && deltas.expiring.is_empty() {
            return;
        }
        // The counts save their old numbers for older views. Those numbers hold until the first deadline from
        // before this commit.
        let next_deadline = self.next_deadline();
        for (keyspace, keys) in deltas.count_changes() {
            self.counts.apply(keyspace, Step::Plain(keys), next_deadline);
        }
        if !deltas.expiring.is_empty() {
            self.apply_expiring(std::mem::take(&mut deltas.expiring), next_deadline);
        }
    }

    /// Applies the changes to keys with a deadline. The new deadlines are collected and inserted together.
    fn apply_expiring(&mut self, changes: Vec<(Deadline, Transition)>, next_deadline: Option<Timestamp>) {
        let mut added = std::mem::take(&mut self.added);
        added.reserve(changes.len());
        // The keys of a bulk load share their keyspace and their deadline, so they change the sums together.
        for alike in
            changes.chunk_by(|(one, _), (next, _)| one.at == next.at && one.keyspace == next.keyspace)
        {
            let mut keys = 0;
            let mut growth = 0_i64;
            for &(deadline, transition) in alike {
                match transition {
                    Transition::Added { size } => {
                        added.push(deadline.words());
                        keys += 1;
                        growth = growth.saturating_add_unsigned(size);
                    }
                    Transition::Removed { size, bytes } => {
                        let was_counted = self.remove_deadline(deadline, &mut added);
                        if was_counted {
                            keys -= 1;
                        } else {
                            self.release_expired(deadline, bytes);
                        }
                        // The size of a reaped key has left the sums already. `add_expiring` below ignores
                        // the growth for a deadline that has been reaped, so nothing is subtracted twice.
                        growth = growth.saturating_sub_unsigned(size);
                    }
                }
            }
            let (Deadline { at, keyspace, .. }, _) = alike[0];
            self.sizes.add_expiring(keyspace, at, growth);
            self.counts.apply(keyspace, Step::Expiring(keys), next_deadline);
        }
        self.deadlines.insert_all(&mut added);
        added.shrink_to(BUFFER_CAPACITY_KEPT);
        self.added = added;
    }

    /// Forgets a reaped version that a commit replaces. Its key has already left the count, and the garbage
    /// queue counts its bytes from now on.
    fn release_expired(&mut self, deadline: Deadline, bytes: u64) {
        let [at, hash, keyspace] = deadline.words();
        if self.expired.remove([at, hash, keyspace, bytes]) {
            self.expired_bytes -= bytes;
        }
    }

    /// Removes a deadline that is in the set, or that the same group of commits has `added`. Returns `false`
    /// if it is in neither, because its key was reaped.
    fn remove_deadline(&mut self, deadline: Deadline, added: &mut Vec<[u64; 3]>) -> bool {
        if self.deadlines.remove(deadline.words()) {
            return true;
        }
        if added.is_empty() {
            return false;
        }
        // `added` is not sorted, so move it into the set and search there.
        self.deadlines.insert_all(added);
        self.deadlines.remove(deadline.words())
    }

    /// The first deadline that was not reaped.
    pub(crate) fn next_deadline(&self) -> Option<Timestamp> {
        self.deadlines.first().map(|[at, ..]| Timestamp(at))
    }

    /// Whether a counted key has expired at `now`.
    pub(crate) fn is_due(&self, now: Timestamp) -> bool {
        self.next_deadline().is_some_and(|first| first <= now)
    }

    /// Removes about `limit` keys that have expired at `now` from the count, and returns them in order. One
    /// call returns all equal deadlines, even beyond `limit`. The caller must pass each to
    /// [`LiveKeys::hold_expired`].
    pub(crate) fn reap(&mut self, now: Timestamp, limit: usize) -> Vec<Deadline> {
        let mut reaped: Vec<Deadline> = Vec::new();
        let next_equals_last = |deadlines: &Multiset<3>, reaped: &[Deadline]| {
            deadlines.first() == reaped.last().map(|last| last.words())
        };
        while reaped.len() < limit || next_equals_last(&self.deadlines, &reaped) {
            let Some(words) = self.deadlines.pop_until(now.0) else { break };
            let deadline = Deadline::of_words(words);
            // Until it was popped, this deadline was the next one. So the old count holds up to this time.
            self.counts.apply(deadline.keyspace, Step::Reaped(deadline.at), Some(deadline.at));
            reaped.push(deadline);
        }
        reaped
    }

    /// Keeps a reaped key until garbage collection takes it. Its version takes `bytes` on disk.
    pub(crate) fn hold_expired(&mut self, deadline: Deadline, bytes: u64) {
        self.expired_bytes += bytes;
        let [at, hash, keyspace] = deadline.words();
        self.expired.insert([at, hash, keyspace, bytes]);
    }

    /// Appends an expiry to the expiry log, after the last counted commit.
    pub(crate) fn log_expiry(&mut self, key: (Space, Bytes), deadline: Deadline) {
        self.expiry_log.log_expiry(key, deadline.at, self.last_commit);
    }

    /// Removes and returns at most `limit` reaped keys whose deadlines are at or before `time`.
    pub(crate) fn take_expired(&mut self, time: Timestamp, limit: usize) -> Vec<Deadline> {
        let mut due = Vec::new();
        while due.len() < limit {
            let Some([deadline @ .., bytes]) = self.expired.pop_until(time.0) else { break };
            self.expired_bytes -= bytes;
            due.push(Deadline::of_words(deadline));
        }
        due
    }

    /// The total size of the expired versions that [`Self::take_expired`] has not returned yet.
    pub(crate) fn expired_bytes(&self) -> u64 {
        self.expired_bytes
    }

    /// The live keys that a view sees in a keyspace, if their number is known.
    pub(crate) fn live_at(&self, keyspace: Keyspace, view: View) -> Option<u64> {
        self.counts.live_at(keyspace, view, self.next_deadline())
    }

    /// Copies the state for a checkpoint. `waiting` supplies the reaped keys in the garbage queue.
    pub(crate) fn freeze(&self, waiting: impl Iterator<Item = Deadline>) -> FrozenLiveKeys {
        let mut waiting: Vec<_> = waiting.map(Deadline::words).collect();
        waiting.sort_unstable();
        let deadlines = self.deadlines.snapshot();
        let expired = self.expired.snapshot();
        let live = self.counts.total() + length_u64(waiting.len() + expired.len());
        FrozenLiveKeys {
            live,
            sizes: self.sizes.clone(),
            counts: self.counts.iter().collect(),
            deadlines,
            expired,
            waiting,
        }
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.counts.memory_bytes() + self.deadlines.memory_bytes() + self.expired.memory_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::{LiveKeys, Scratch, Timestamp};

    /// Otherwise a watch would report keys with the same hash and deadline twice.
    #[test]
    fn a_slice_does_not_end_between_equal_deadlines() {
        // Six keys of the default keyspace, each as deadline, hash and keyspace. Three of them are equal.
        let deadlines = [[1, 7, 0], [2, 7, 0], [2, 7, 0], [2, 7, 0], [2, 8, 0], [3, 7, 0]];
        let deadlines = deadlines.as_flattened().to_vec().into();
        let mut live_keys = LiveKeys::restore(&[[0, 6, 6]], deadlines, Scratch::unbounded()).unwrap();

        // The first slice exceeds the limit to take all three. The key with deadline 3 stays.
        let limit = 2;
        for expected in [4, 1, 0] {
            assert_eq!(live_keys.reap(Timestamp(2), limit).len(), expected);
        }
        assert_eq!(live_keys.counts.total(), 1);
    }
}
