//! The workloads that need transactions: an application's [`calls`], and the large [`transactions`] of redb's
//! benchmark. A [`run`] measures one of them on one of the [`stores`], in a process of its own.
//!
//! Invariant: the rows follow each other without a warm-up, and without a wait for background work.

mod calls;
mod keys;
mod run;
mod stores;
mod transactions;

pub(crate) use calls::OWNED_LIST;
pub(crate) use run::{INDEX, perform};
