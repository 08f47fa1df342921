//! `ReadConsistencyPolicy`: the consistency of a read.
//!
//! The policies differ only in a cluster; a single node always reads its latest commit.

/// The consistency of a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum ReadConsistencyPolicy {
    /// Reads the latest commit, as long as the leader holds its lease. Needs no round trip to the other
    /// nodes, and is correct while all clocks run at about the same speed.
    LeaseRead,
    /// Reads the latest commit after a majority has confirmed it. Correct whatever the clocks do.
    #[default]
    LinearizableRead,
    /// Reads the state of the contacted node. Fastest, but may lag behind the writes of other handles.
    EventualConsistency,
}
