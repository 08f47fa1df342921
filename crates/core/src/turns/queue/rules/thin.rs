//! `ThinLock`: a fast path for the lock of an exclusive transaction that is alone in the queue.
//!
//! The full rules enter each turn and each write into tables, to find out who waits for whom. A lock without rivals
//! needs none of that. So the queue only notes its three steps here:
//!
//! 1. `Rules::thin_lock`: the transaction asks for the lock.
//! 2. `ThinLock::start`: its first poll starts the turn.
//! 3. `ThinLock::begin_commit`: it commits. The queue drops the thin lock when the commit ends.
//!
//! A call that needs the tables first inflates the lock: `Rules::inflate` repeats the steps so far under the full
//! rules (D. Bacon and others, "Thin locks", 1998). The queue's timer inflates the lock too, so all time limits
//! apply to a long lock.
//!
//! Invariant: the tables are empty while a thin lock exists.

use std::sync::Arc;

use super::Rules;
use super::exclusive::Exclusive;
use crate::turns::queue::index::Keys;
use crate::turns::retries::Claim;

#[derive(Debug)]
pub(in crate::turns::queue) struct ThinLock {
    /// The random id by which the commit names the turn.
    pub(in crate::turns::queue) id: u64,
    /// The number that the turn gets in the tables. Its commit gets the next number.
    pub(in crate::turns::queue) number: u64,
    /// The transaction's request for the lock.
    claim: Claim,
    /// The state of the running turn. The first poll sets it.
    running: Option<Exclusive>,
    /// Set while the commit of the transaction is in flight.
    commit: Option<Commit>,
}

#[derive(Debug)]
struct Commit {
    /// Whether the commit has the condition that lets it succeed only under an intact lock.
    has_fence: bool,
}

impl ThinLock {
    /// Whether the transaction runs, and has not begun its commit.
    pub(in crate::turns::queue) fn is_intact(&self) -> bool {
        self.running.is_some() && self.commit.is_none()
    }

    /// Starts the turn, unless it runs already. `rules` only supplies the clock.
    pub(in crate::turns::queue) fn start(&mut self, rules: &Rules) {
        if self.running.is_none() {
            self.running = self.claim.lease().map(|lease| Exclusive::new(lease, (rules.now)()));
        }
    }

    /// Notes that the commit is in flight, and returns its number.
    pub(in crate::turns::queue) fn begin_commit(&mut self, has_fence: bool) -> u64 {
        self.commit = Some(Commit { has_fence });
        self.number + 1
    }

    /// Whether the commit of this lock is in flight and has this number.
    pub(in crate::turns::queue) fn has_commit(&self, number: u64) -> bool {
        self.commit.is_some() && number == self.number + 1
    }
}

impl Rules {
    /// Makes a thin lock for `claim`. `None` unless the claim is exclusive, it locks at most one namespace,
    /// and the queue is empty.
    pub(in crate::turns::queue) fn thin_lock(&mut self, id: u64, claim: &Claim) -> Option<ThinLock> {
        if !claim.is_exclusive() || !self.table.is_empty() {
            return None;
        }
        let has_second_namespace = claim.namespaces().nth(1).is_some();
        if has_second_namespace {
            return None;
        }
        // Reserve two numbers: for the turn and for its commit.
        let number = self.table.last_number + 1;
        self.table.last_number += 2;
        Some(ThinLock { id, number, claim: claim.clone(), running: None, commit: None })
    }

    /// Enters a thin lock into the tables, by repeating its steps under the full rules.
    pub(in crate::turns::queue) fn inflate(&mut self, thin: ThinLock) {
        let ThinLock { id, number, claim, running, commit } = thin;
        let keys = Keys::new(claim.keys().clone());

        // Rewind the counter, so that the turn and its commit get the reserved numbers, which their tickets
        // hold.
        self.table.last_number = number - 1;
        self.add_turn(id, Arc::clone(&keys), &claim);
        self.advance_all();
        if let Some(exclusive) = running {
            self.start(number);
            // `start` has begun to time the lock anew. Restore the state that has the real start time.
            self.exclusive.insert(number, exclusive);
        }
        if let Some(Commit { has_fence }) = commit {
            self.add_write(keys, Some(id), has_fence);
        }
    }
}
