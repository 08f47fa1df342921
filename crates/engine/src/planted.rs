//! Planted bugs: deliberate defects that prove that the crash tests would notice real ones.
//!
//! 1. [`Bug`] and `NewerBug` list the defects.
//! 2. At the place of a defect, the engine asks `planted(bug)`, or uses `inject!`, and then does the wrong
//!    thing.
//! 3. A test runs its scenarios within [`with`], which plants one bug. One test plants each of [`names`] in
//!    turn, and demands that the scenarios catch it.
//!
//! Invariant: without the feature `sim`, `planted` is the constant `false`, so only test builds can contain a
//! bug. With the feature, a bug exists only within [`with`], on the calling thread.

/// Declares an enum of bugs together with its list `ALL`, so that no bug can be missing from the tests. Each
/// variant also converts into its name, by which the bugs of both enums are planted.
macro_rules! bugs {
    ($(#[$attribute:meta])+ $visibility:vis enum $name:ident: $($(#[doc = $what:literal])+ $bug:ident,)+) => {
        $(#[$attribute])+
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        $visibility enum $name {
            $($(#[doc = $what])+ $bug,)+
        }

        #[cfg(feature = "sim")]
        impl $name {
            /// Every variant.
            $visibility const ALL: &[Self] = &[$(Self::$bug,)+];
        }

        impl From<$name> for &'static str {
            fn from(bug: $name) -> Self {
                [$(stringify!($bug),)+][bug as usize]
            }
        }
    };
}

bugs! {
    /// A deliberate defect. Programs may match all variants, so the enum gains none.
    pub enum Bug:
    /// Acknowledges a `Disk` commit without a sync.
    AckBeforeSync,
    /// Leaves the nonce of the segment out of frame checksums, so frames of another segment verify here.
    UnsaltedChecksum,
    /// Accepts a header of zeros, so an unwritten end of the file is read as log.
    ZerosValid,
    /// Accepts a frame with a lower epoch after one with a higher epoch.
    StaleFramesValid,
    /// Does not sync directories after creating or renaming files.
    NoDirectorySync,
    /// Renames a new catalog into place before its bytes are durable.
    NoSyncBeforeRename,
    /// Ends the log at any bad frame during recovery, even an acknowledged one.
    TrimOnAnyError,
    /// Treats every bad frame as corruption and refuses the store, even after an unfinished write.
    RefuseOnAnyGap,
    /// Publishes a commit before its frame is written, and does not undo that if the write fails.
    PublishBeforeWrite,
    /// Enters a commit into the indexes before its frame is in the log, and does not undo that if the write
    /// fails.
    IndexBeforeLog,
    /// Does not record at close how far the log is durable.
    LostMark,
    /// Continues in the old epoch when a store is opened for writing.
    ReusedEpoch,
    /// Uses the catalog with the lower generation.
    CatalogOldGeneration,
    /// Seals a segment in the catalog before the segment is synced.
    SealedBeforeSynced,
    /// Removes files that the catalog does not list before the open has succeeded.
    OrphanRemovedTooEarly,
    /// Drops an expired entry in a compaction while an older version of its key is still in the log.
    ExpiredUncoversOlder,
    /// Publishes undecided frames after recovery without writing and syncing them again.
    NoSyncAfterRecovery,
    /// Begins a new segment while the old one has unsynced frames, which later syncs do not cover.
    RollWithoutSync,
    /// Drops tombstones in a compaction of some segments while other segments still have older entries of
    /// their keys.
    PartLosesTombstones,
    /// Drops versions in a compaction that a live snapshot sees.
    CompactionDropsPinned,
    /// Prunes beyond live snapshots.
    PrunePastReader,
    /// Drops versions in a merge of index runs that a live snapshot sees.
    MergeDropsPinned,
    /// Does not update the address of a compacted entry in the ordered index.
    RelocationLost,
    /// Removes a tombstone from the hash index while a live snapshot still sees the deleted entry.
    TombstoneForgottenEarly,
    /// Drops versions that only the history needs.
    HistoryNotHeld,
    /// Computes key revisions from the state before the group, although the group may write a key several
    /// times.
    CountFromBeforeTheGroup,
    /// Starts a watch with live changes, without the commits between its position and the newest one.
    WatchGap,
    /// Reports a commit twice when a watch catches up.
    WatchRepeat,
    /// Lets a commit refer to a stream segment that is not durable.
    StreamNotSynced,
    /// Uses entries that a checkpoint covers without verifying their frames.
    CoveredKeysBelieved,
    /// Uses a checkpoint although its segments have been compacted.
    StaleCheckpointBelieved,
    /// Names a checkpoint before the frames that it covers are durable.
    CheckpointAboveMark,
    /// Ignores the checksums of a checkpoint's chunks.
    ChunkSumsIgnored,
    /// Commits a transaction although a key was added to a range that it read.
    PhantomMissed,
    /// Commits a transaction although a key that it read was deleted since.
    DeleteMissed,
    /// Writes the system entries of a commit in a separate frame, so a crash can keep one without the other.
    SystemEntriesApart,
    /// Assigns the number of a dropped namespace to a new one.
    NamespaceNumberReused,
    /// Removes the entries of a dropped namespace that a live snapshot sees.
    NamespaceSweptTooEarly,
    /// Writes the manifest of a backup before the names of its files are durable.
    BackupRecordFirst,
    /// Does not log the truncation of a record log.
    TruncationNotLogged,
    /// Removes segments of a record log before their small records are durable elsewhere.
    CutBeforeSmall,
    /// Leaves out small records that are replaced only after a purge or a truncation.
    SmallLeftOut,
    /// Ignores a damaged key or value in the registration of a namespace.
    RegistrationPassedOver,
}

bugs! {
    /// A deliberate defect that came after version 0.1.0. New ones go here.
    pub(crate) enum NewerBug:
    /// Does not read the versions that only older views see, in ranges of such views.
    PastNotRead,
    /// Skips keys in ranges of older views that were still live for them.
    SpanHidesOlder,
    /// Keeps skipping an empty span after a key in it was written.
    SpanOutlivesPut,
    /// Lets the first key of a block share bytes with the previous block, which seeks do not read.
    BlockWithoutRestart,
    /// Sorts a new version behind the older ones in the write buffer.
    BufferOldestFirst,
    /// Removes the entries under a range tombstone that a live snapshot sees.
    RangeSweptTooEarly,
    /// Removes a range tombstone from the log while a segment still has entries that it hides.
    RangeRetiredTooEarly,
    /// Ignores range tombstones at open.
    RangeForgotten,
    /// Writes packed entries without their feature flag, so that older programs take them for damage.
    PackingNotAnnounced,
    /// Leaves the items of a growing array behind when it moves into a file.
    SpillLosesItems,
    /// Drops tombstones in the merge of a sort while other segments still have older entries of their keys.
    SortLosesTombstones,
    /// Cuts synced frames off a segment of a record log, although a store has values in them.
    LinkedSegmentCut,
    /// Removes the inputs of a pending compaction, which the catalog on disk still lists.
    ObsoleteRemovedEarly,
    /// Removes a range tombstone from the log although a crash can undo the compaction of its entries.
    RangeRetiredWhilePending,
    /// Seals a full segment in the background without syncing it.
    FullSegmentNotSynced,
    /// Acknowledges a `Disk` commit in a segment that the catalog does not list, after full ones without a sync.
    SyncSkipsFullSegments,
    /// Ends the log with the last listed segment after a crash.
    UnlistedSegmentIgnored,
    /// Lists the unlisted segments after a crash without writing and syncing them again.
    UnlistedSegmentNotSettled,
    /// Syncs the closed file of a stream through a new descriptor, without writing it again.
    StreamNotWrittenAgain,
}

#[cfg(feature = "sim")]
mod active {
    use std::cell::Cell;

    use super::{Bug, NewerBug};

    thread_local! {
        /// The name of the bug that is planted on this thread.
        static PLANTED: Cell<Option<&'static str>> = const { Cell::new(None) };
    }

    /// Plants the earlier bug again, or none, when the work has finished or panicked.
    struct Planted {
        before: Option<&'static str>,
    }

    impl Drop for Planted {
        fn drop(&mut self) {
            PLANTED.set(self.before);
        }
    }

    /// Runs `f` with `bug` planted in every store that works on this thread.
    pub fn with<R>(bug: Bug, f: impl FnOnce() -> R) -> R {
        with_named(bug.into(), f)
    }

    /// The names of all bugs, including those that [`Bug`] lacks.
    pub fn names() -> impl Iterator<Item = &'static str> {
        Bug::ALL.iter().map(|&bug| bug.into()).chain(NewerBug::ALL.iter().map(|&bug| bug.into()))
    }

    /// Runs `f` with the bug of this name planted on this thread. [`names`] lists the names.
    ///
    /// # Panics
    ///
    /// If no bug has this name.
    pub fn with_named<R>(name: &str, f: impl FnOnce() -> R) -> R {
        let bug = names().find(|known| *known == name).unwrap_or_else(|| panic!("there is no bug {name:?}"));
        let _planted = Planted { before: PLANTED.replace(Some(bug)) };
        f()
    }

    /// Whether `bug` is planted on this thread.
    pub(crate) fn planted(bug: impl Into<&'static str>) -> bool {
        PLANTED.get().is_some_and(|planted| planted == bug.into())
    }
}

#[cfg(feature = "sim")]
pub(crate) use active::planted;
#[cfg(feature = "sim")]
pub use active::{names, with, with_named};

/// This build contains no planted bugs.
#[cfg(not(feature = "sim"))]
pub(crate) const fn planted(_bug: impl Into<&'static str> + Copy) -> bool {
    false
}

/// Plants a bug in one line, beside code that reads as if it had none: `inject!(bug, effect)` runs `effect`
/// only while `bug` is planted.
macro_rules! inject {
    ($bug:expr, $effect:expr) => {
        if $crate::planted::planted($bug) {
            $effect;
        }
    };
}
pub(crate) use inject;

#[cfg(all(test, feature = "sim"))]
mod tests {
    use super::{Bug, planted, with};

    #[test]
    fn a_bug_is_there_within_and_gone_after_even_a_panic() {
        assert!(!planted(Bug::ZerosValid));
        // A nested `with` replaces the outer bug for its duration, and the panic must remove the outer bug.
        let result = std::panic::catch_unwind(|| {
            with(Bug::ZerosValid, || {
                assert!(planted(Bug::ZerosValid) && !planted(Bug::LostMark));
                with(Bug::LostMark, || assert!(planted(Bug::LostMark)));
                assert!(planted(Bug::ZerosValid));
                panic!("a scenario that fails");
            });
        });
        assert!(result.is_err());
        assert!(!planted(Bug::ZerosValid));
    }
}
