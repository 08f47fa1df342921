//! Answers reads from a store.
//!
//! Invariant: a response reflects one commit and names it, and it fits into a message. The caller has to make
//! sure that the store satisfies the consistency of the request. Writes are not handled here.

mod answer;
mod bounds;
mod failure;
mod log;
mod namespaces;
mod newest_first;
mod pages;
mod points;
mod token;
mod view;
mod watching;
mod whole_log;

pub(crate) use answer::answer;
pub(crate) use bounds::engine_bounds;
pub(crate) use failure::{failure_in, failure_of};
pub(crate) use namespaces::{keyspace, no_namespace};
pub(crate) use newest_first::NewestFirst;
pub(crate) use view::{ANSWER_BYTES_MAX, check_answer};
pub(crate) use watching::Watching;
