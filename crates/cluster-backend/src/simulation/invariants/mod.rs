//! The invariants of a cluster, one in each file. `observe` checks them whenever a node appends or applies an
//! entry, against the `ledger` of everything that any node has done.

mod durability;
mod election_safety;
mod equal_digests;
mod leader_completeness;
mod ledger;
mod log_matching;
mod membership;
mod observe;
mod one_lease;
mod sequences;
mod state_machine_safety;

pub(super) use ledger::{Changes, Ledger};
pub(super) use observe::observe_store;
pub(crate) use observe::{observe_append, observe_apply};
