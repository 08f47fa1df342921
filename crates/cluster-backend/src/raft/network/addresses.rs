//! The new addresses of members that have moved, until the membership has them.
//!
//! Invariant: a new address is accepted only after a check that the member no longer responds at the old one.
//! Any other node that uses a member's identity from a different address is treated as a copy of its
//! directory.

use std::collections::{HashMap, HashSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The moves of members.
#[derive(Debug, Default)]
pub(crate) struct Addresses(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Maps the id and an address of a member to its next address.
    moves: HashMap<(u32, String), String>,
    /// Members that claim a new address, not yet checked.
    claims: HashSet<(u32, String)>,
}

/// The most unchecked claims. Further claims are dropped, because members repeat them.
const CLAIMS_MAX: usize = 64;

impl Addresses {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The present address of the member `id`, which was at `address`.
    pub(crate) fn now(&self, id: u32, address: &str) -> String {
        let state = self.state();
        let mut key = (id, address.to_owned());
        while let Some(next) = state.moves.get(&key) {
            let (_, address) = &mut key;
            address.clone_from(next);
        }
        let (_, address) = key;
        address
    }

    /// Records that the member `id` has moved from one address to another.
    pub(crate) fn note(&self, id: u32, from: &str, to: &str) {
        let mut state = self.state();
        // A member may return to an old address. Without this, `now` would loop for ever.
        state.moves.remove(&(id, to.to_owned()));
        if from != to {
            state.moves.insert((id, from.to_owned()), to.to_owned());
        }
    }

    /// Records that a node at `address` claims to be the member `id`.
    pub(crate) fn claim(&self, id: u32, address: &str) {
        let mut state = self.state();
        if state.claims.len() < CLAIMS_MAX {
            state.claims.insert((id, address.to_owned()));
        }
    }

    /// The claims since the last call.
    pub(crate) fn take_claims(&self) -> HashSet<(u32, String)> {
        std::mem::take(&mut self.state().claims)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_followed_through_all_its_moves_and_back() {
        let addresses = Addresses::default();
        assert_eq!(addresses.now(1, "a:1"), "a:1");
        addresses.note(1, "a:1", "b:1");
        addresses.note(1, "b:1", "c:1");
        assert_eq!((addresses.now(1, "a:1"), addresses.now(2, "a:1")), ("c:1".into(), "a:1".into()));
        addresses.note(1, "c:1", "a:1");
        for was in ["a:1", "b:1", "c:1"] {
            assert_eq!(addresses.now(1, was), "a:1", "from {was}");
        }
    }
}
