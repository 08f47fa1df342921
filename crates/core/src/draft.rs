//! Drafts: the reads and writes of a transaction before its commit.
//!
//! | item | job |
//! | --- | --- |
//! | `Writes` | buffers the writes in a `Log`, and finds them again |
//! | `Reads` | records the keys and ranges on which the commit depends |
//! | `Merge` | merges the stored rows of a `Source` with an `Overlay` of the writes |
//! | `Draft` | joins the three for one namespace |
//!
//! The module reads no store and commits nothing. `docs/internals/transactions.md` has the design.

mod aligned;
mod kept_rows;
mod key_index;
mod log;
mod merge;
mod namespace_draft;
mod overlay;
mod reads;
mod skipper;
mod spans;
#[cfg(test)]
mod tests;
mod unread_puts;
mod writes;

#[doc(hidden)]
pub use self::{
    log::{Change, Entry, HeldValue, Log, OwnValue, Value, Write},
    merge::{Merge, Source},
    namespace_draft::Draft,
    reads::{Dependency, Keys, Reads},
    spans::{End, Spans, encloses, intersection, prefix_span},
    writes::{CountChange, Memory, Writes},
};
