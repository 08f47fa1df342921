//! Watches: the changes of a keyspace as a stream.
//!
//! Invariant: a watch reports each commit once and in order, or says that commits were lost.

use bytes::Bytes;
use futures_util::Stream;

use crate::error::Result;
use crate::range::KeyRange;

/// The keys of a watch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum WatchFilter {
    /// All keys.
    #[default]
    All,
    /// One key.
    Key(Bytes),
    /// The keys with a prefix.
    Prefix(Bytes),
}

impl WatchFilter {
    /// One key.
    pub fn key(key: impl AsRef<[u8]>) -> Self {
        Self::Key(Bytes::copy_from_slice(key.as_ref()))
    }

    /// The keys that start with `prefix`.
    pub fn prefix(prefix: impl AsRef<[u8]>) -> Self {
        Self::Prefix(Bytes::copy_from_slice(prefix.as_ref()))
    }

    pub(crate) fn range(&self) -> KeyRange {
        match self {
            Self::All => KeyRange::ALL,
            Self::Key(key) => KeyRange::only(key.clone()),
            Self::Prefix(prefix) => KeyRange::prefix(prefix.clone()),
        }
    }

    /// Whether `key` is watched.
    pub fn matches(&self, key: &[u8]) -> bool {
        match self {
            Self::All => true,
            Self::Key(only) => key == only,
            Self::Prefix(prefix) => key.starts_with(prefix),
        }
    }
}

/// A request for changes. The default watches the new commits of all keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchRequest {
    /// The keys.
    pub filter: WatchFilter,
    /// The first commit; `None` for the next one. A later one than the next is refused as invalid input.
    pub from: Option<u64>,
    /// Whether changes have their previous values.
    pub previous: bool,
    /// Whether the watch continues with [`Event::Lost`] when commits are no longer retained. Otherwise the
    /// call or the stream fails with [`ErrorKind::NotRetained`](crate::ErrorKind).
    pub skip_lost: bool,
}

/// An event of a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A whole commit that changed at least one of the watched keys.
    Commit(Commit),
    /// A watched key has expired. An expiry takes no sequence, so the log does not have it.
    Expired {
        /// The key.
        key: Bytes,
        /// The deadline of the key.
        deadline: u64,
        /// The commit that this event follows.
        sequence: u64,
    },
    /// The commits before this one were pruned before they were reported.
    Lost(u64),
    /// Every commit before this one was reported. A cluster says so every few seconds.
    Progress(u64),
}

/// A commit with its changes to the watched keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commit {
    /// The sequence of the commit.
    pub sequence: u64,
    /// The time of the commit.
    pub time: u64,
    /// The changes, in the order of the batch.
    pub changes: Vec<Change>,
}

/// A change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The key.
    pub key: Bytes,
    /// The new value; `None` for a delete.
    pub value: Option<Bytes>,
    /// When the new value expires.
    pub deadline: Option<u64>,
    /// The value before the commit, if there was one and the watch asked for it.
    pub previous: Option<Bytes>,
}

/// A stream of events. It ends after the last commit of a store that cannot change. If it ends for any other
/// reason, an error is its last item: [`ErrorKind::KeyNotFound`](crate::ErrorKind) after the drop of its namespace.
pub trait Watch: Stream<Item = Result<Event>> + Send + Unpin {
    /// The commit at which another watch can resume: every earlier one was reported.
    fn resume_at(&self) -> u64;

    /// Whether the next polls have too much to read for a thread that answers calls.
    #[doc(hidden)]
    fn is_far_behind(&mut self) -> bool {
        false
    }
}
