//! `Addresses`: the new addresses of members that have moved, until the membership has them.
//!
//! 1. A member sends a message from an address that the membership does not list. The receiver records a
//!    *claim* (`claim`).
//! 2. A background task takes the claims (`take_claims`), and checks each of them.
//! 3. If the member has really moved, the task records the *move* (`note`).
//! 4. From then on, `now` translates the old address to the new address.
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
    /// Maps the id of a member and an address that it has left to the address that it moved to.
    moves: HashMap<(u32, String), String>,
    /// The unchecked claims: the id of a member, and the address that it claims to have.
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
        let mut id_and_address = (id, address.to_owned());
        // The member may have moved several times, so follow the chain of its moves.
        while let Some(next_address) = state.moves.get(&id_and_address) {
            let (_, address) = &mut id_and_address;
            address.clone_from(next_address);
        }
        let (_, address) = id_and_address;
        address
    }

    /// Records that the member `id` has moved from one address to another.
    pub(crate) fn note(&self, id: u32, from: &str, to: &str) {
        let mut state = self.state();
        // A member may return to an old address. Forget the move away from that address, because `now` would
        // otherwise follow a cycle for ever.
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

    /// Removes and returns all unchecked claims.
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

        // Member 1 moves twice. Member 2 is not affected.
        addresses.note(1, "a:1", "b:1");
        addresses.note(1, "b:1", "c:1");
        assert_eq!((addresses.now(1, "a:1"), addresses.now(2, "a:1")), ("c:1".into(), "a:1".into()));

        // Member 1 returns to its first address.
        addresses.note(1, "c:1", "a:1");
        for was in ["a:1", "b:1", "c:1"] {
            assert_eq!(addresses.now(1, was), "a:1", "from {was}");
        }
    }
}
