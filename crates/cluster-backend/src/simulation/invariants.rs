//! The invariants of a cluster, one in each file. `observe` checks them whenever a node appends or applies an
//! entry, against the `ledger` of everything that any node has done.
//!
//! A finding names its check. The first nine are the files of `invariants/`.
//!
//! | check | invariant |
//! | --- | --- |
//! | election safety | A term begins once, after a majority has synced its votes. |
//! | log matching | Logs that share an entry are equal up to it. |
//! | leader completeness | A new leader has every committed entry. |
//! | state machine safety | All nodes apply the same entry at an index, with the same result. |
//! | durability | A majority would keep an applied entry in a power cut. No node reports lost entries, unless a script has rolled one back. |
//! | equal digests | Stores at the same index have the same contents, deadlines and system entries. |
//! | sequences | Commits are numbered without gaps. |
//! | one lease | After an election no earlier leader serves a lease read. |
//! | membership | Members change one step at a time, and no id returns. A node takes itself for removed only after a committed removal. |
//! | linearizability | Puts, deletes, swaps, linearizable reads and lease reads of a key fit one order. Writes of unknown outcome stay open. |
//! | serializability | Transactions that append to several lists fit one order that agrees with real time. |
//! | reads of one commit | Every read, also an eventual one, returns the value at the commit that it names. |
//! | watches | A watch that moves between nodes gets each retained commit once, in order and whole. |
//! | bursts | Writes that a client sends together, and repeats, each take place once and get their own result. |
//! | expiry | An expired key never returns. In an idle cluster, a key expires in time. |
//! | nodes run | A node fails only after an error of its disk, and starts again. |
//! | progress, no panic | The cluster recovers in time, and no task spins or panics. |
//!
//! Durability is checked for one entry in ten, by recovering copies of the disks. Digests are compared at
//! every fourth index, and at the end. In seeds without drift and without node starts, no key may expire more
//! than 100 ms early.
//!
//! `pentad_traits::conformance::history` has the checkers for linearizability and list-append, with tests on
//! known anomalies.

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
