//! Watches: the changes of a keyspace as a stream.
//!
//! A caller passes a [`WatchRequest`] to `Keyspace::watch`, and gets a [`Watch`], which is a stream of [`Event`]s.
//! Each backend implements that stream.
//!
//! A store retains only its recent commits, and prunes the older ones. A watch that begins too far back, or falls
//! too far behind, therefore misses commits. [`WatchRequest::skip_lost`] decides what happens then.
//!
//! Invariant: a watch reports each commit once and in order, or says that commits were lost.

use bytes::Bytes;
use futures_util::Stream;
use pentad_core::WatchFilter;

use crate::error::Result;

/// A request for changes. The default watches the new commits of all keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchRequest {
    /// The keys to watch.
    pub filter: WatchFilter,
    /// The sequence of the first commit to report; `None` starts at the store's next commit. A sequence
    /// beyond that next commit is refused as invalid input.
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
        /// The sequence of the last commit before the expiry.
        sequence: u64,
    },
    /// Commits were pruned before the watch could report them. The watch continues at this sequence.
    Lost(u64),
    /// Every commit before this sequence was reported. A cluster sends this event every few seconds.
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

/// A stream of events.
///
/// The stream ends without an error only after the last commit of a store that cannot change. If it ends for
/// any other reason, an error is its last item. For example, that error is
/// [`ErrorKind::KeyNotFound`](crate::ErrorKind) after the watched namespace was dropped.
pub trait Watch: Stream<Item = Result<Event>> + Send + Unpin {
    /// The sequence at which another watch can resume. This watch has reported every earlier commit.
    fn resume_at(&self) -> u64;

    /// Whether the next polls have so much to read that they should not run on a thread that answers calls.
    #[doc(hidden)]
    fn is_far_behind(&mut self) -> bool {
        false
    }
}
