//! `Revisions`: converts between the sequences of commits and etcd's revisions.
//!
//! A restored store uses the sequences of its lost commits again. A client that has seen those would take new writes
//! for old ones. So the revisions of such a store count from the time of its restore, in microseconds.
//!
//! Invariant: every revision from before a restore counts as compacted, unless the store has made more than one
//! commit per microsecond since an earlier restore.

use pentad_keyspace::View;
use pentad_server::Guest;

/// The numbering of one store.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Revisions {
    /// The revision of an empty store.
    first: i64,
}

impl Revisions {
    /// The numbering of the store that the node has now.
    pub(crate) fn of_node(caller: &Guest) -> Self {
        Self::after_restore(caller.restored_at())
    }

    pub(crate) fn of_view(view: &dyn View) -> Self {
        Self::after_restore(view.restored_at())
    }

    /// Microseconds stay below 2^53, so clients in JavaScript can count them.
    fn after_restore(time_ns: Option<u64>) -> Self {
        Self { first: 1 + (time_ns.unwrap_or(0) / 1_000).cast_signed() }
    }

    pub(crate) fn revision(self, sequence: u64) -> i64 {
        self.first.saturating_add_unsigned(sequence)
    }

    /// The commit of a revision; 0 for one before the first commit.
    pub(crate) fn sequence(self, revision: i64) -> u64 {
        u64::try_from(revision.saturating_sub(self.first)).unwrap_or(0)
    }

    /// Whether a revision is from before the restore.
    pub(crate) fn is_lost(self, revision: i64) -> bool {
        (1..self.first).contains(&revision)
    }
}

pub(crate) fn revision_of(view: &dyn View) -> i64 {
    Revisions::of_view(view).revision(view.sequence())
}
