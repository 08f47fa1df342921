//! Versions of keys, and the views that decide which version a reader sees.
//!
//! A [`Version`] describes one entry: its address, its effect on the key, and its [`CommitPosition`]. A
//! [`View`] includes the versions of its commit and of all earlier commits.
//!
//! Invariant: the index holds only addresses. A lookup builds each version from its entry in the log.

use std::sync::atomic::{AtomicU64, Ordering};

use super::entries::Entry;
use crate::format::address::Address;
use crate::format::entry::EntryHeader;
use crate::numbers::{LogOffset, Sequence, Timestamp};

/// The position of an entry in the order of commits.
///
/// The log is written in commit order, so the offset of an entry is enough until compaction moves it. A moved
/// entry carries the sequence of its commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommitPosition {
    /// The entry is still at this offset of the log.
    Offset(LogOffset),
    /// Compaction moved the entry. This commit wrote it.
    Sequence(Sequence),
}

/// The state that a reader sees. It names its last commit in two ways, because an entry has either an offset
/// or a sequence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct View {
    /// The last commit that the view includes.
    pub(crate) sequence: Sequence,
    /// The frames of the included commits end at or before this offset of the log.
    pub(crate) tail: LogOffset,
    /// An entry whose deadline is at or before this time is absent.
    pub(crate) time: Timestamp,
}

impl View {
    /// Whether this view has all commits of `other`, and the same or a later time.
    #[inline]
    pub(crate) fn is_at_or_above(&self, other: &Self) -> bool {
        self.sequence >= other.sequence && self.tail >= other.tail && self.time >= other.time
    }

    /// The maximum of both views in each field.
    pub(crate) fn max(self, other: Self) -> Self {
        Self {
            sequence: self.sequence.max(other.sequence),
            tail: self.tail.max(other.tail),
            time: self.time.max(other.time),
        }
    }

    /// Whether the commit of an entry is one of those that the view includes.
    #[inline]
    pub(crate) fn includes(&self, commit_position: CommitPosition) -> bool {
        match commit_position {
            CommitPosition::Offset(offset) => offset < self.tail,
            CommitPosition::Sequence(sequence) => sequence <= self.sequence,
        }
    }
}

/// The effect of an entry on its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VersionKind {
    /// Sets a value, until the deadline if there is one.
    Value { deadline: Option<Timestamp> },
    /// Deletes the key.
    Tombstone,
}

impl VersionKind {
    /// The effect of the entry with this header.
    pub(crate) fn of(header: &EntryHeader<'_>) -> Self {
        if header.is_tombstone() { Self::Tombstone } else { Self::Value { deadline: header.deadline } }
    }

    #[inline]
    pub(crate) fn deadline(self) -> Option<Timestamp> {
        if let Self::Value { deadline } = self { deadline } else { None }
    }

    /// Whether this is a value that has not expired at `time`.
    #[inline]
    pub(crate) fn is_live_at(self, time: Timestamp) -> bool {
        self.is_live(|| time)
    }

    /// Whether this is a value that has not expired at the time from `now`, which is called only if there is
    /// a deadline.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn is_live(self, now: impl FnOnce() -> Timestamp) -> bool {
        match self {
            Self::Value { deadline } => deadline.is_none_or(|deadline| deadline > now()),
            Self::Tombstone => false,
        }
    }
}

/// A view that threads share without a lock. Its sequence, tail and time each never move back. They are
/// separate atomics, so a reader may get them from different raises.
#[derive(Debug, Default)]
pub(super) struct Watermark {
    sequence: AtomicU64,
    tail: AtomicU64,
    time: AtomicU64,
}

impl Watermark {
    /// Raises each field to at least its value in `view`.
    pub(super) fn raise(&self, view: View) {
        let fields =
            [(&self.sequence, view.sequence.0), (&self.tail, view.tail.0), (&self.time, view.time.0)];
        for (field, value) in fields {
            // Load first, because a write would take the cache line away from the readers. The value often
            // stays the same for many commits, while the store keeps a history for older views.
            if field.load(Ordering::Acquire) < value {
                field.fetch_max(value, Ordering::AcqRel);
            }
        }
    }

    pub(super) fn get(&self) -> View {
        View {
            sequence: Sequence(self.sequence.load(Ordering::Acquire)),
            tail: LogOffset(self.tail.load(Ordering::Acquire)),
            time: Timestamp(self.time.load(Ordering::Acquire)),
        }
    }
}

/// The address of an entry, and its size on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Extent {
    pub(crate) address: Address,
    pub(crate) bytes: u64,
}

/// One entry of one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Version {
    pub(crate) address: Address,
    /// The size on disk of the whole entry.
    pub(crate) bytes: u64,
    /// The bytes with which the entry counts towards a size bound of the store: see
    /// [`entry_size`](super::entry_size).
    pub(crate) size: u64,
    pub(crate) kind: VersionKind,
    pub(crate) commit_position: CommitPosition,
}

impl Version {
    #[inline]
    pub(crate) fn of(address: Address, entry: &Entry<'_>) -> Self {
        Self {
            address,
            bytes: entry.bytes,
            size: entry.size(),
            kind: entry.kind,
            commit_position: entry.commit_position,
        }
    }

    /// Whether the entry was readable. A damaged entry has 0 bytes, and only its address is valid.
    pub(crate) fn is_readable(&self) -> bool {
        self.bytes > 0
    }

    pub(crate) fn extent(&self) -> Extent {
        Extent { address: self.address, bytes: self.bytes }
    }

    /// Whether the entry is a value without a deadline.
    #[inline]
    pub(crate) fn is_lasting(&self) -> bool {
        matches!(self.kind, VersionKind::Value { deadline: None })
    }

    #[inline]
    pub(crate) fn is_tombstone(&self) -> bool {
        self.kind == VersionKind::Tombstone
    }

    pub(crate) fn deadline(&self) -> Option<Timestamp> {
        match self.kind {
            VersionKind::Value { deadline } => deadline,
            VersionKind::Tombstone => None,
        }
    }

    /// Whether the entry is a value that has not expired at `time`.
    #[inline]
    pub(crate) fn is_live_at(&self, time: Timestamp) -> bool {
        self.kind.is_live_at(time)
    }
}

#[cfg(test)]
mod tests {
    use super::{CommitPosition, Version, VersionKind, View};
    use crate::format::address::Address;
    use crate::numbers::{LogOffset, Sequence, Timestamp};

    fn version(kind: VersionKind) -> Version {
        Version {
            address: Address::new(1),
            bytes: 1,
            size: 1,
            kind,
            commit_position: CommitPosition::Sequence(Sequence(1)),
        }
    }

    #[test]
    fn an_entry_is_gone_at_its_deadline_and_not_a_nanosecond_before() {
        let expiring = version(VersionKind::Value { deadline: Some(Timestamp(100)) });
        assert!(expiring.is_live_at(Timestamp(99)));
        assert!(!expiring.is_live_at(Timestamp(100)));
        assert!(version(VersionKind::Value { deadline: None }).is_live_at(Timestamp(u64::MAX)));
        assert!(!version(VersionKind::Tombstone).is_live_at(Timestamp(0)));
    }

    #[test]
    fn a_view_includes_what_was_written_before_its_tail_or_moved_from_there() {
        let view = View { sequence: Sequence(5), tail: LogOffset(1000), time: Timestamp(0) };
        assert!(view.includes(CommitPosition::Offset(LogOffset(999))));
        assert!(!view.includes(CommitPosition::Offset(LogOffset(1000))));
        // An entry that compaction has moved is compared by its sequence.
        assert!(view.includes(CommitPosition::Sequence(Sequence(5))));
        assert!(!view.includes(CommitPosition::Sequence(Sequence(6))));
    }
}
