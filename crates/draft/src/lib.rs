//! Drafts: the reads and writes of a transaction before its commit.
//!
//! Start with `pentad-any`, whose code runs on a directory, a cluster and a bucket. This crate only serves
//! the other crates of Pentad: programs call `transact`. Its items are hidden, and may change in any version.
//!
//! | item | job |
//! | --- | --- |
//! | `Writes` | buffers the writes in a `Log`, and finds them again |
//! | `Reads` | records the keys and ranges on which the commit depends |
//! | `Merge` | merges the stored rows of a `Source` with the writes |
//! | `Draft` | joins the three for one namespace |
//!
//! The crate reads no store and commits nothing. `docs/internals/transactions.md` has the design.

#![forbid(unsafe_code)]

mod aligned;
mod draft;
mod key_index;
mod log;
mod merge;
mod reads;
mod spans;
#[cfg(test)]
mod tests;
mod writes;

#[doc(hidden)]
pub use self::{
    draft::Draft,
    log::{Change, Entry, HeldValue, Log, OwnValue, Value, Write},
    merge::{Merge, Source},
    reads::{Dependency, Keys, Reads},
    spans::{End, Spans, encloses, intersection, prefix_span},
    writes::{CountChange, Memory, Writes},
};
