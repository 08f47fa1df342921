//! `View`: one state of a cluster, which several reads can share.
//!
//! Invariant: a view shows no key that had expired when the view was taken. An expiry takes no sequence, and a
//! node reads a commit at the time of that commit. So the view carries its own time, and
//! [`Keys`](crate::Keys) drops the keys whose deadline lies between the two.

use crate::wire::ExtentResponse;

/// A commit, and the store time at which deadlines are judged; see [`Keys::view`](crate::Keys::view).
///
/// A view holds nothing on the nodes. It is readable in every namespace and at every node that retains its commit.
/// The views of `Client::keyspace` are held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct View {
    sequence: u64,
    /// 0 for the time of the commit.
    time_ns: u64,
}

impl View {
    /// The state right after the commit `sequence`, at the time of that commit.
    pub fn of_commit(sequence: u64) -> Self {
        Self { sequence, time_ns: 0 }
    }

    #[doc(hidden)]
    pub fn new(sequence: u64, time_ns: u64) -> Self {
        Self { sequence, time_ns }
    }

    pub(crate) fn of_extent(extent: &ExtentResponse) -> Self {
        Self { sequence: extent.sequence, time_ns: extent.now_ns }
    }

    /// The last commit that the view includes; 0 in a cluster without commits.
    pub fn sequence(self) -> u64 {
        self.sequence
    }

    pub(crate) fn time_ns(self) -> u64 {
        self.time_ns
    }

    /// Whether the view may be later than its commit.
    pub(crate) fn has_own_time(self) -> bool {
        self.time_ns > 0
    }

    /// Whether a key that is live at the commit is still live in the view.
    pub(crate) fn is_live(self, deadline_ns: Option<u64>) -> bool {
        deadline_ns.is_none_or(|deadline_ns| deadline_ns > self.time_ns)
    }
}
