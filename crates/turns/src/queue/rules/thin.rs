//! `ThinLock`: the lock of an exclusive transaction that is alone in the queue.
//!
//! It needs none of the tables. Any other call first *inflates* it, by repeating its steps under the full rules
//! (D. Bacon and others, "Thin locks", 1998). The timer does that too, so a long lock meets all time limits.
//!
//! Invariant: the tables are empty while a thin lock exists.

use std::sync::Arc;

use super::Rules;
use super::exclusive::Exclusive;
use crate::queue::index::Keys;
use crate::retries::Claim;

#[derive(Debug)]
pub(in crate::queue) struct ThinLock {
    pub(in crate::queue) id: u64,
    /// The number of the lock's turn. Its commit has the next number.
    pub(in crate::queue) number: u64,
    claim: Claim,
    /// Set by the first poll.
    running: Option<Exclusive>,
    /// Set while the commit of the transaction is in flight.
    commit: Option<Commit>,
}

#[derive(Debug)]
struct Commit {
    has_fence: bool,
}

impl ThinLock {
    /// Whether the transaction runs, and has not begun its commit.
    pub(in crate::queue) fn is_intact(&self) -> bool {
        self.running.is_some() && self.commit.is_none()
    }

    pub(in crate::queue) fn start(&mut self, rules: &Rules) {
        if self.running.is_none() {
            self.running = self.claim.lease().map(|lease| Exclusive::new(lease, (rules.now)()));
        }
    }

    /// Returns the number of the commit.
    pub(in crate::queue) fn begin_commit(&mut self, has_fence: bool) -> u64 {
        self.commit = Some(Commit { has_fence });
        self.number + 1
    }

    pub(in crate::queue) fn has_commit(&self, number: u64) -> bool {
        self.commit.is_some() && number == self.number + 1
    }
}

impl Rules {
    /// `None` unless the claim locks one namespace, and the queue is empty.
    pub(in crate::queue) fn thin_lock(&mut self, id: u64, claim: &Claim) -> Option<ThinLock> {
        if !claim.is_exclusive() || !self.table.is_empty() || claim.namespaces().nth(1).is_some() {
            return None;
        }
        let number = self.table.last_number + 1;
        self.table.last_number += 2;
        Some(ThinLock { id, number, claim: claim.clone(), running: None, commit: None })
    }

    /// Enters a thin lock into the tables, by repeating its steps under the full rules.
    pub(in crate::queue) fn inflate(&mut self, thin: ThinLock) {
        let ThinLock { id, number, claim, running, commit } = thin;
        let keys = Keys::new(claim.keys().clone());
        self.table.last_number = number - 1;
        self.add_turn(id, Arc::clone(&keys), &claim);
        self.advance_all();
        if let Some(exclusive) = running {
            self.start(number);
            self.exclusive.insert(number, exclusive);
        }
        if let Some(Commit { has_fence }) = commit {
            self.add_write(keys, Some(id), has_fence);
        }
    }
}
