//! The workloads that need transactions: an application's [`calls`] and [`puts`], the large [`transactions`] of
//! redb's benchmark, typed [`tables`] and a [`steady`] load. A [`run`] measures one of them on one store,
//! in a process of its own.
//!
//! Invariant: the rows follow each other without a warm-up. Only the steady load and the settled rows wait for
//! background work.

mod calls;
mod keys;
mod puts;
mod run;
mod steady;
mod tables;
mod transactions;

pub(crate) use calls::OWNED_LIST;
pub(crate) use run::{INDEX, perform};
