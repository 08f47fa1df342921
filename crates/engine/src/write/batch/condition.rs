//! The condition of a batch on one key. `reads.rs` has the conditions on ranges.

use super::Expect;
use super::operation::{Span, StoreKeyspace};

#[derive(Clone, Debug)]
pub(crate) struct Condition {
    /// The keyspace of the key; `None` for that of the committing handle.
    pub(crate) place: Option<StoreKeyspace>,
    pub(crate) key: Span,
    pub(crate) expect: Expect,
    pub(crate) if_unmet: IfUnmet,
}

/// The result of a commit whose condition does not hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IfUnmet {
    /// It fails with an error.
    Fail,
    /// It succeeds, but is not applied.
    Skip,
}
