//! `Retries` and `Claim`: the turn that a transaction asks for after each conflict.
//!
//! `transact` keeps one [`Retries`] for all *runs* (attempts) of a transaction:
//!
//! 1. It runs the transaction, calls [`Retries::begin_commit`], and commits.
//! 2. After a conflict it calls [`Retries::lose`], which makes the next claim.
//! 3. It waits for the turn of [`Retries::claim`], calls [`Retries::begin_run`], and starts over.
//!
//! Each claim has the keys of the earlier claims, and those of the run that was just lost. Some turns are locks:
//! the commit then relies on the turn in place of its conditions on keys that may expire, and fails unless the turn
//! has kept all other writes away.
//!
//! | run | keys of its turn | lock |
//! | --- | --- | --- |
//! | 1 | no turn | |
//! | 2 | the keys of the first run; in a directory only those that it read | no |
//! | 3, 4 | also the unread rest of its ranges | yes |
//! | 5 | likewise | no |
//! | 6 and later | also the keys between those keys, because each run seems to use others | in even runs |
//!
//! Odd runs from the fifth on take no lock, because a stalled write would fail every lock on its keys.
//!
//! A turn lasts three times as long as the lost run, between a second and a minute. A transaction that has
//! outlasted four turns gets no more, and a transaction fails after a hundred runs.
//!
//! An exclusive transaction does not follow the table. It claims a lock on whole namespaces before its first run.
//! Its claim has a lease, through which the queue sees whether the transaction is still active.

use std::cell::Cell;
use std::ops::RangeBounds;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::turns::key_set::KeySet;
use crate::turns::lease::Lease;
use crate::turns::span::{Cut, Span};

/// A transaction fails after this many conflicts.
const RUNS_MAX: u32 = 100;
/// The first run whose turn is a lock, and has whole ranges.
const FIRST_LOCKED_RUN: u32 = 3;
/// The first run whose turn has the keys between the transaction's keys.
const FIRST_JOINED_RUN: u32 = 6;
/// A turn lasts this many times as long as the lost run, within the limits below.
const LENGTH_FACTOR: u32 = 3;
const LENGTH_MIN: Duration = Duration::from_secs(1);
const LENGTH_MAX: Duration = Duration::from_secs(60);
/// A transaction that has outlasted this many turns gets no more. It is too slow for its store, or it waits
/// for a write that its own turn holds back.
const OVERRUNS_MAX: u32 = 4;

/// A request for a turn.
#[derive(Clone, Debug)]
pub struct Claim {
    keys: Arc<KeySet>,
    length: Duration,
    is_lock: bool,
    /// Tells the queue whether the transaction is active. Only an exclusive transaction has a lease.
    lease: Option<Arc<Lease>>,
    /// Whether the turn leaves the queue, and does not wait, behind a long exclusive transaction.
    is_impatient: bool,
}

impl Claim {
    /// The longest turn that a server grants. A write with the default deadline can wait longer than that.
    pub const SERVED_LENGTH_MAX: Duration = Duration::from_secs(7);

    /// A claim on `keys`. `length` is clamped to between a second and a minute.
    pub fn new(mut keys: KeySet, length: Duration) -> Self {
        keys.sort();
        Self {
            keys: Arc::new(keys),
            length: length.clamp(LENGTH_MIN, LENGTH_MAX),
            is_lock: false,
            lease: None,
            is_impatient: false,
        }
    }

    /// Asks for a turn that is a lock.
    #[must_use]
    pub fn into_lock(self) -> Self {
        Self { is_lock: true, ..self }
    }

    /// The shortest claim on one range of a namespace, without a lock.
    pub fn of_range<K: AsRef<[u8]>>(namespace: &str, range: &impl RangeBounds<K>) -> Self {
        let mut keys = KeySet::default();
        keys.add(namespace, Cut::span(range));
        Self::new(keys, LENGTH_MIN)
    }

    /// The claim of an exclusive transaction: a lock on whole namespaces, for as long as its holder is active.
    #[doc(hidden)]
    pub fn exclusive<'n>(namespaces: impl IntoIterator<Item = &'n str>) -> Self {
        Self {
            keys: keys_of_namespaces(namespaces),
            length: LENGTH_MAX,
            is_lock: true,
            lease: Some(Lease::of_this_thread()),
            is_impatient: false,
        }
    }

    /// Replaces the lease. With a lease the claim is exclusive, and its length is the time for which its
    /// holder may be idle.
    #[doc(hidden)]
    #[must_use]
    pub fn with_lease(self, lease: Option<Arc<Lease>>) -> Self {
        Self { lease, ..self }
    }

    #[doc(hidden)]
    pub fn lease(&self) -> Option<&Arc<Lease>> {
        self.lease.as_ref()
    }

    /// Sets whether a long exclusive transaction may turn this claim away; see
    /// [`Ticket::make_impatient`](crate::turns::Ticket::make_impatient).
    #[doc(hidden)]
    #[must_use]
    pub fn impatient(self, is_impatient: bool) -> Self {
        Self { is_impatient, ..self }
    }

    #[doc(hidden)]
    pub fn is_impatient(&self) -> bool {
        self.is_impatient
    }

    #[doc(hidden)]
    pub fn is_exclusive(&self) -> bool {
        self.lease.is_some()
    }

    /// Changes the claim into one for a turn that ends only with its commit or its drop.
    #[doc(hidden)]
    #[must_use]
    pub fn without_time_limit(self) -> Self {
        Self { length: Duration::MAX, ..self }
    }

    #[doc(hidden)]
    pub fn keys(&self) -> &KeySet {
        &self.keys
    }

    /// The namespaces and their ranges, in order.
    pub fn namespaces(&self) -> impl Iterator<Item = (&str, &[Span])> {
        self.keys.namespaces()
    }

    /// Whether the claim has all keys of `span`.
    pub fn covers(&self, namespace: &str, span: &Span) -> bool {
        self.keys.covers(namespace, span)
    }

    /// How long the turn lasts if no commit ends it. For an exclusive claim, how long its holder may be idle.
    pub fn length(&self) -> Duration {
        self.length
    }

    /// Whether the turn is a lock, so that the commit may have a [fence](crate::turns::FENCE).
    pub fn is_lock(&self) -> bool {
        self.is_lock
    }
}

fn keys_of_namespaces<'n>(namespaces: impl IntoIterator<Item = &'n str>) -> Arc<KeySet> {
    thread_local! {
        /// The previous result on this thread. A thread usually locks the same namespace again.
        static LAST_KEYS: Cell<Option<Arc<KeySet>>> = const { Cell::new(None) };
    }
    let mut namespaces = namespaces.into_iter().peekable();
    let first_name = namespaces.next();
    let only_name = if namespaces.peek().is_none() { first_name } else { None };

    // `try_with` fails on a thread that is ending. Such a thread does without the cache.
    let last_keys = LAST_KEYS.try_with(Cell::take).ok().flatten();
    let keys = match (last_keys, only_name) {
        (Some(last_keys), Some(name)) if last_keys.has_only(name) => last_keys,
        _ => {
            let mut keys = KeySet::default();
            for name in first_name.into_iter().chain(namespaces) {
                keys.add_namespace(name);
            }
            keys.sort();
            Arc::new(keys)
        }
    };
    LAST_KEYS.try_with(|last| last.set(Some(Arc::clone(&keys)))).ok();
    keys
}

/// Whether a run that took `run_time` has outlasted the turn of `claim`.
fn is_overrun(claim: &Claim, run_time: Duration) -> bool {
    // A server may have cut the turn to this length, so the shorter length is assumed everywhere.
    let granted_length = claim.length.min(Claim::SERVED_LENGTH_MAX);
    // The turn began a little before the run, so nine tenths of its length count as all of it.
    run_time >= granted_length * 9 / 10
}

/// Whether the turn of this run is a lock: in the runs 3, 4, 6, 8 and so on.
fn is_locked_run(run: u32) -> bool {
    run == FIRST_LOCKED_RUN || (run > FIRST_LOCKED_RUN && run.is_multiple_of(2))
}

/// How much of a transaction's range counts among its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RangeExtent {
    /// The part on which the commit depends.
    PartRead,
    /// Also the keys that the range has not reached.
    Whole,
}

/// The runs of one transaction.
#[derive(Debug)]
pub struct Retries {
    /// The number of the current run, from 1.
    run: u32,
    /// How many runs have outlasted their turns.
    overruns: u32,
    /// When the current run began.
    began: Instant,
    /// How long the current run took until its commit began. Set only for a run without a turn, because its
    /// commit may wait for the turns of others, and that wait must not count.
    time: Option<Duration>,
    /// The claim of the current run.
    claim: Option<Claim>,
}

impl Default for Retries {
    fn default() -> Self {
        Self { run: 1, overruns: 0, began: Instant::now(), time: None, claim: None }
    }
}

impl Retries {
    /// The retries of a transaction whose first run has the turn of `claim` already.
    #[doc(hidden)]
    pub fn with_claim(claim: Claim) -> Self {
        Self { claim: Some(claim), ..Self::default() }
    }

    /// Records that the current run has the turn of `claim` already.
    #[doc(hidden)]
    pub fn set_claim(&mut self, claim: Claim) {
        self.claim = Some(claim);
    }

    /// Records a conflict, and makes the claim of the next run. `add_keys` adds the keys of the lost run to a set.
    /// Its second argument says how much of each range to add.
    ///
    /// # Errors
    ///
    /// The message for the caller, after a hundred runs.
    pub fn lose(&mut self, add_keys: impl FnOnce(&mut KeySet, RangeExtent)) -> Result<(), String> {
        if self.run >= RUNS_MAX {
            return Err(format!(
                "the transaction conflicted with other commits {RUNS_MAX} times; nothing was written"
            ));
        }
        let run_time = self.time.take().unwrap_or_else(|| self.began.elapsed());
        // From here on, `self.run` is the number of the next run, for which the claim is made.
        self.run += 1;
        let lost_claim = self.claim.take();
        if lost_claim.as_ref().is_some_and(|claim| is_overrun(claim, run_time)) {
            self.overruns += 1;
        }
        if self.overruns >= OVERRUNS_MAX {
            // The next run has no claim.
            return Ok(());
        }

        let mut keys = lost_claim.map(|claim| Arc::unwrap_or_clone(claim.keys)).unwrap_or_default();
        let extent = if self.run >= FIRST_LOCKED_RUN { RangeExtent::Whole } else { RangeExtent::PartRead };
        add_keys(&mut keys, extent);
        let mut claim = Claim::new(keys, run_time * LENGTH_FACTOR);
        claim.is_lock = is_locked_run(self.run);
        if self.run >= FIRST_JOINED_RUN {
            // All neighbours share a prefix of 0 bytes, so this leaves one range in each namespace.
            Arc::make_mut(&mut claim.keys).join_neighbours(0);
        }
        self.claim = Some(claim);
        Ok(())
    }

    /// The claim of the current run. `None` if the run gets no turn.
    pub fn claim(&self) -> Option<&Claim> {
        self.claim.as_ref()
    }

    /// Stops the clock of a run without a turn, because its commit may wait for the turns of others. With a
    /// turn the clock goes on, because the turn has to last through the commit.
    pub fn begin_commit(&mut self) {
        self.time = self.claim.is_none().then(|| self.began.elapsed());
    }

    /// Starts the clock of the run, after the wait for its turn.
    pub fn begin_run(&mut self) {
        self.began = Instant::now();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Loses runs that take these `seconds`. Returns the turn after each: its seconds, and whether it is a
    /// lock.
    fn turns<const N: usize>(seconds: [u64; N]) -> [Option<(u64, bool)>; N] {
        let mut retries = Retries::default();
        seconds.map(|seconds| {
            retries.time = Some(Duration::from_secs(seconds));
            retries.lose(|_, _| {}).unwrap();
            retries.claim().map(|claim| (claim.length().as_secs(), claim.is_lock()))
        })
    }

    #[test]
    fn f32_only_a_transaction_that_outlasts_its_turns_gets_no_more() {
        // Runs of 2 s always get turns of 6 s. Of the runs 2 to 7, the runs 3, 4 and 6 are locked.
        assert_eq!(turns([2; 6]), [false, true, true, false, true, false].map(|is_lock| Some((6, is_lock))));

        // Each run after the first uses up its turn. The fourth such run gets no further turn.
        let lengths = turns([0, 1, 3, 9, 27]).map(|turn| turn.map(|(seconds, _)| seconds));
        assert_eq!(lengths, [Some(1), Some(3), Some(9), Some(27), None]);
    }
}
