//! How many keys are live, and when they end.
//!
//! A key that ends is known here by its deadline and its hash. Two keys with one hash and one deadline are counted, not told
//! apart: they end in the same moment.
//!
//! Invariant: `live` is the number of keys whose newest settled version is a value, less those that were reaped; a
//! key with a deadline that has not been reaped is in `deadlines` exactly once. A commit is settled as a whole, so
//! nobody counts half of one. Time only moves forward here: a question about an earlier time is answered for the
//! latest that was asked about.

use bytes::Bytes;

use super::log::ExpiryLog;
use super::multiset::{Multiset, Snapshot, ascending};
use crate::env::{Scratch, Slab};
use crate::format::space::Space;
use crate::index::memory::bytes_of;
use crate::index::version::{Version, VersionKind};
use crate::numbers::{Sequence, Timestamp};

/// When a key ends, and its hash.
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

/// See the module.
#[derive(Debug)]
pub(crate) struct Accounts {
    live: u64,
    /// Pairs of a deadline and a hash.
    pub(crate) deadlines: Multiset<2>,
    /// The same of reaped keys whose expired version may still stand in the index, with the size of that.
    pub(crate) expired: Multiset<3>,
    /// The sizes of these versions.
    expired_bytes: u64,
    /// The last commit that was settled, and what expired behind which.
    settled: Sequence,
    pub(crate) expiry_log: ExpiryLog,
}

/// The accounts as a checkpoint holds them. Reaped keys that may still be in the index count as live.
#[derive(Debug)]
pub(crate) struct AccountsImage {
    pub(crate) live: u64,
    deadlines: Snapshot<2>,
    expired: Snapshot<3>,
    waiting: Vec<[u64; 2]>,
}

impl AccountsImage {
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

/// The changes to the accounts that a commit makes, collected while it is applied.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// Keys without a deadline that came, less those that went.
    plain: i64,
    /// The others, in the order in which it happened.
    expiring: Vec<(Deadline, Move)>,
}

/// The changes that a commit makes to both accounts.
#[derive(Debug, Default)]
pub(crate) struct Ledgers {
    pub(crate) own: Ledger,
    pub(crate) named: Ledger,
}

impl Ledgers {
    /// Notes that the newest version of a key with this hash changed. System entries are in no account.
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
enum Move {
    Comes,
    Goes,
}

impl Ledgers {
    /// Adds what others hold.
    pub(crate) fn add(&mut self, others: Self) {
        for (ledger, other) in [(&mut self.own, others.own), (&mut self.named, others.named)] {
            ledger.plain += other.plain;
            ledger.expiring.extend(other.expiring);
        }
    }
}

impl Ledger {
    /// Notes that the newest version of a key with this hash changed.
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
        note(before, -1, Move::Goes);
        note(after, 1, Move::Comes);
    }
}

impl Accounts {
    /// Accounts with this many live keys. `deadlines` has pairs of a deadline and a hash, ascending.
    pub(crate) fn new(live: u64, deadlines: Slab<u64>, scratch: &Scratch) -> Self {
        Self {
            live,
            deadlines: Multiset::new(deadlines, scratch),
            expired: Multiset::new(Slab::default(), scratch),
            expired_bytes: 0,
            settled: Sequence::default(),
            expiry_log: ExpiryLog::default(),
        }
    }

    /// Takes a commit's changes over. Logarithmic for each deadline that comes or goes.
    pub(crate) fn settle(&mut self, commit: Sequence, ledger: Ledger) {
        self.settled = self.settled.max(commit);
        self.add(ledger.plain);
        for (deadline, direction) in ledger.expiring {
            match direction {
                Move::Comes => {
                    self.deadlines.insert(deadline.words());
                    self.add(1);
                }
                // If it is not there, it was reaped and is not counted any more.
                Move::Goes => {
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

    /// Whether something has expired at `now` that is counted still.
    pub(crate) fn is_due(&self, now: Timestamp) -> bool {
        self.next_deadline().is_some_and(|first| first <= now)
    }

    /// Takes about `limit` keys that have expired at `now` out of the count, and returns them. Equal ones come
    /// in one call. Each is to be handed to [`Accounts::lapse`].
    pub(crate) fn reap(&mut self, now: Timestamp, limit: usize) -> Vec<Deadline> {
        let mut reaped: Vec<Deadline> = Vec::new();
        while (reaped.len() < limit || self.deadlines.first() == reaped.last().map(|last| last.words()))
            && let Some([at, hash]) = self.deadlines.pop_until(now.0)
        {
            self.add(-1);
            reaped.push(Deadline { at: Timestamp(at), hash });
        }
        reaped
    }

    /// Notes a reaped key whose version, of so many bytes, may still stand in the index.
    pub(crate) fn lapse(&mut self, deadline: Deadline, bytes: u64) {
        self.expired_bytes += bytes;
        self.expired.insert([deadline.at.0, deadline.hash, bytes]);
    }

    /// Tells that a key has expired, behind the last commit that was settled.
    pub(crate) fn tell(&mut self, key: (Space, Bytes), deadline: Deadline) {
        self.expiry_log.tell(key, deadline.at, self.settled);
    }

    /// Deadlines of reaped keys, `limit` at most, which are at or before `time`; each is handed out once.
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

    /// The sizes of the versions that have expired and were not handed out yet.
    pub(crate) fn expired_bytes(&self) -> u64 {
        self.expired_bytes
    }

    pub(crate) fn live(&self) -> u64 {
        self.live
    }

    /// The accounts for a checkpoint. `waiting` supplies the reaped keys in the garbage queue.
    pub(crate) fn image(&self, waiting: impl Iterator<Item = Deadline>) -> AccountsImage {
        let mut waiting: Vec<_> = waiting.map(Deadline::words).collect();
        waiting.sort_unstable();
        let (deadlines, expired) = (self.deadlines.snapshot(), self.expired.snapshot());
        let live = self.live + bytes_of(waiting.len() + expired.len(), 1);
        AccountsImage { live, deadlines, expired, waiting }
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.deadlines.memory_bytes() + self.expired.memory_bytes()
    }

    fn add(&mut self, step: i64) {
        self.live = self.live.checked_add_signed(step).expect("every key that goes has come before");
    }
}

#[cfg(test)]
mod tests {
    use super::{Accounts, Scratch, Timestamp};

    /// Otherwise a watch would hear twice of each key that shares its hash and its deadline.
    #[test]
    fn a_slice_does_not_end_between_equal_deadlines() {
        let pairs = [[1, 7], [2, 7], [2, 7], [2, 7], [2, 8], [3, 7]];
        let mut accounts = Accounts::new(6, pairs.as_flattened().to_vec().into(), Scratch::unbounded());
        assert_eq!([(); 3].map(|()| accounts.reap(Timestamp(2), 2).len()), [4, 1, 0]);
        assert_eq!(accounts.live(), 1);
    }
}
