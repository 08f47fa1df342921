//! `Retries`: the turn that a transaction asks for after each conflict.
//!
//! | run | its turn |
//! | --- | --- |
//! | 1 | none |
//! | 2 | the keys of the first run; in a directory only those that it read |
//! | 3 | also the unread rest of its ranges; the turn is a lock |
//! | 5, 7, … | no lock, because a stalled write keeps every lock on its keys from being intact |
//! | 6 | also the keys between those keys, because each run seems to use others |

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::key_set::KeySet;
use crate::lease::Lease;
use crate::span::Span;

const RUNS_MAX: u32 = 100;
const FIRST_LOCKED_RUN: u32 = 3;
const FIRST_JOINED_RUN: u32 = 6;
/// A turn lasts this many times as long as the lost run, within the limits below.
const LENGTH_FACTOR: u32 = 3;
const LENGTH_MIN: Duration = Duration::from_secs(1);
const LENGTH_MAX: Duration = Duration::from_secs(60);
/// A transaction that has outlasted this many turns gets no more. It is too slow for its place, or it waits for a
/// write that its own turn holds back.
const OVERRUNS_MAX: u32 = 4;

/// A request for a turn.
#[derive(Clone, Debug)]
pub struct Claim {
    keys: Arc<KeySet>,
    length: Duration,
    is_lock: bool,
    /// Only an exclusive transaction has a lease.
    lease: Option<Arc<Lease>>,
    is_impatient: bool,
}

impl Claim {
    /// The longest turn that a server grants. A write with the default deadline outlasts it.
    pub const SERVED_LENGTH_MAX: Duration = Duration::from_secs(7);

    /// A claim on `keys`. Its length is at least a second, and at most a minute.
    pub fn new(mut keys: KeySet, length: Duration, is_lock: bool) -> Self {
        keys.sort();
        Self {
            keys: Arc::new(keys),
            length: length.clamp(LENGTH_MIN, LENGTH_MAX),
            is_lock,
            lease: None,
            is_impatient: false,
        }
    }

    /// The claim of an exclusive transaction: a lock on whole namespaces, for as long as its holder is active.
    #[doc(hidden)]
    pub fn exclusive<'n>(namespaces: impl IntoIterator<Item = &'n str>) -> Self {
        thread_local! {
            /// A thread usually locks the same namespace again.
            static LAST_KEYS: Cell<Option<Arc<KeySet>>> = const { Cell::new(None) };
        }
        let mut namespaces = namespaces.into_iter().peekable();
        let first = namespaces.next();
        let is_same =
            |keys: &Arc<KeySet>| namespaces.peek().is_none() && first.is_some_and(|name| keys.has_only(name));
        let last_keys = LAST_KEYS.try_with(Cell::take).ok().flatten();
        let keys = last_keys.filter(is_same).unwrap_or_else(|| {
            let mut keys = KeySet::default();
            for name in first.into_iter().chain(namespaces) {
                keys.add_namespace(name);
            }
            keys.sort();
            Arc::new(keys)
        });
        // A thread that is ending keeps nothing.
        LAST_KEYS.try_with(|last| last.set(Some(Arc::clone(&keys)))).ok();
        Self {
            keys,
            length: LENGTH_MAX,
            is_lock: true,
            lease: Some(Lease::of_this_thread()),
            is_impatient: false,
        }
    }

    /// With a lease the claim is exclusive, and its length is the time for which its holder may be idle.
    #[doc(hidden)]
    #[must_use]
    pub fn with_lease(self, lease: Option<Arc<Lease>>) -> Self {
        Self { lease, ..self }
    }

    #[doc(hidden)]
    pub fn lease(&self) -> Option<&Arc<Lease>> {
        self.lease.as_ref()
    }

    /// Whether the claim is exclusive, and its place keeps the lock of an active holder. The commit then needs only a
    /// fence, so neither an expiry nor an eviction can fail it.
    #[doc(hidden)]
    pub fn is_honoured(&self) -> bool {
        self.lease.as_ref().is_some_and(|lease| lease.is_honoured())
    }

    /// See [`Ticket::make_impatient`](crate::Ticket::make_impatient).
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

    /// How long the turn lasts without its commit.
    pub fn length(&self) -> Duration {
        self.length
    }

    /// Whether the commit may have a [fence](crate::FENCE).
    pub fn is_lock(&self) -> bool {
        self.is_lock
    }
}

/// The runs of one transaction.
#[derive(Debug)]
pub struct Retries {
    run: u32,
    overruns: u32,
    began: Instant,
    /// The time of a run without a turn, before its commit may wait for the turns of others.
    time: Option<Duration>,
    claim: Option<Claim>,
}

impl Default for Retries {
    fn default() -> Self {
        Self { run: 1, overruns: 0, began: Instant::now(), time: None, claim: None }
    }
}

impl Retries {
    /// A first run that has a turn already.
    #[doc(hidden)]
    pub fn with_claim(claim: Claim) -> Self {
        Self { claim: Some(claim), ..Self::default() }
    }

    /// Gives the current run a turn that it has already.
    #[doc(hidden)]
    pub fn set_claim(&mut self, claim: Claim) {
        self.claim = Some(claim);
    }

    /// Records a conflict. `add_keys` adds the keys of the lost run, and gets `true` if it should add whole ranges.
    ///
    /// # Errors
    ///
    /// The message for the caller, after a hundred runs.
    pub fn lose(&mut self, add_keys: impl FnOnce(&mut KeySet, bool)) -> Result<(), String> {
        if self.run >= RUNS_MAX {
            return Err(format!(
                "the transaction conflicted with other commits {RUNS_MAX} times; nothing was written"
            ));
        }
        let time = self.time.take().unwrap_or_else(|| self.began.elapsed());
        self.run += 1;
        // The turn began a little before the run.
        let is_overrun = |claim: &Claim| time >= claim.length.min(Claim::SERVED_LENGTH_MAX) * 9 / 10;
        if self.claim.as_ref().is_some_and(is_overrun) {
            self.overruns += 1;
        }
        let mut keys = self.claim.take().map(|claim| Arc::unwrap_or_clone(claim.keys)).unwrap_or_default();
        if self.overruns < OVERRUNS_MAX {
            let is_lock =
                self.run == FIRST_LOCKED_RUN || (self.run > FIRST_LOCKED_RUN && self.run.is_multiple_of(2));
            add_keys(&mut keys, self.run >= FIRST_LOCKED_RUN);
            let claim = self.claim.insert(Claim::new(keys, time * LENGTH_FACTOR, is_lock));
            if self.run >= FIRST_JOINED_RUN {
                Arc::make_mut(&mut claim.keys).join_neighbours(0);
            }
        }
        Ok(())
    }

    /// The claim of the current run.
    pub fn claim(&self) -> Option<&Claim> {
        self.claim.as_ref()
    }

    /// Stops the clock of a run without a turn.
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

    /// The seconds of the turn after each lost run, and whether it is a lock.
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
        assert_eq!(turns([2; 6]), [false, true, true, false, true, false].map(|is_lock| Some((6, is_lock))));
        assert_eq!(
            turns([0, 1, 3, 9, 27]).map(|turn| turn.unzip().0),
            [Some(1), Some(3), Some(9), Some(27), None]
        );
    }
}
