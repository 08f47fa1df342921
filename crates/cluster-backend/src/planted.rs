//! Deliberate bugs, which show that the simulation of a cluster can fail.
//!
//! The code of a node calls `planted` at the place of each bug, and misbehaves if the answer is true.
//! A test plants one bug for its thread, runs the simulation, and demands that a check notices the bug. So
//! read each such call in this crate as `false`.
//!
//! Only the unit tests of this crate can plant a bug. In every other build [`planted`] is the constant
//! `false`.

/// A mistake that a node could make.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    /// A node grants its vote before the vote is durable.
    VoteNotSynced,
    /// A node votes for a candidate with a shorter log.
    VoteIgnoresLog,
    /// A node acknowledges entries before they are durable.
    AcknowledgedBeforeSync,
    /// The leader takes a refused append for an accepted one.
    ConflictCountsAsMatch,
    /// A follower votes for another candidate while the lease of its leader lasts.
    LeaseWithoutVoteRefusal,
    /// A leader trusts its lease while it is being removed.
    LeaseOfLeavingLeader,
    /// A leader trusts its lease after its machine was suspended.
    SuspensionIgnored,
    /// A leader serves linearizable reads without asking a majority.
    LeaderReadsUnconfirmed,
    /// A follower serves linearizable reads without asking the leader.
    FollowerReadsAlone,
    /// A read does not wait until the store has reached the read index.
    ReadBeforeApply,
    /// A replica reads its own clock when it applies an entry.
    ClockReadInApply,
    /// A replica applies a repeated request again.
    RetryAppliedTwice,
    /// A restarted replica does not know the requests that it has applied.
    RequestsNotLoaded,
    /// The store commits a write without recording which entry of the Raft log it has applied.
    PositionNotCommitted,
    /// The replay of a partly stored bundle, an entry with several writes, applies all of its writes.
    BundleAppliedAgain,
    /// The leader gives the results of a bundle to the wrong callers.
    BundleResultsSwapped,
    /// A node reports a write that ran out of time as not applied.
    TimeoutCalledRefusal,
    /// A transaction checks only its first condition.
    FirstConditionOnly,
    /// The leader removes the fence of a commit whose lock has ended.
    FenceAlwaysLifted,
    /// The file `current`, which names the node's store, still names the old store after a snapshot has
    /// replaced it.
    InstalledStoreNotNamed,
    /// A small file gets its name before its contents are durable.
    RenamedBeforeSync,
    /// A new member gets the id of a removed one.
    IdReused,
    /// A change of members counts as committed before it is durable, so the next change overtakes it.
    ChangeOvertaken,
    /// A node keeps a snapshot that is older than the beginning of its log.
    SnapshotOlderThanPurge,
    /// A leader that is no member any more begins another change of members.
    RemovedLeaderChangesMembers,
    /// No leader completes a change of members that a former leader has left in its joint configuration.
    HalfChangeLeft,
    /// The time of the cluster is the wall clock of the leader, instead of advancing by measured durations.
    WallClockLeads,
    /// The leader proposes no entries that advance the time, so keys do not expire without writes.
    NoClockEntries,
    /// A watch that continues on another node skips the commits in between.
    #[cfg(test)]
    WatchResumesAtPresent,
    /// A node starts with log entries that contradict its store.
    ConflictingLogKept,
    /// A node takes itself for removed when it sees the members from before it joined.
    OlderMembersMeanRemoval,
    /// A leader chooses an id before its store knows all former members.
    IdFromLaggingStore,
    /// A leader never sends entries again that a follower has acknowledged and lost.
    LostEntriesNotResent,
    /// A node that has lost acknowledged entries compares a candidate only with the log that it still has.
    VoteIgnoresLostEntries,
    /// A leader sends a refused snapshot again without a pause.
    SnapshotResentAtOnce,
    /// A learner becomes a voter when it has the log, whether it has applied it or not.
    PromotedBeforeApply,
    /// A leader counts as working while a majority answers it, whether it commits or not.
    AnswersCountAsCommits,
    /// A node tells a member of its removal before that is committed.
    UncommittedRemovalReported,
    /// A node refuses the messages of a member whose removal is not committed.
    LeavingMemberRefused,
    /// A node keeps believing a report of its removal, although a leader still treats it as a member.
    FalseRemovalKept,
    /// A leader stays the leader while its disk hangs.
    StalledLeaderStays,
    /// A node takes part in the next election as soon as its slow disk has saved a vote.
    ElectionIgnoresDisk,
    /// A leader hands over after a long sync, although the other disks are slow too.
    HandsOverToSlowDisk,
    /// Writes wait for the size of a hung store, and no entry reveals the stall.
    MeasurementHidesStall,
    /// A node whose store hangs stands for election.
    StalledNodeCampaigns,
    /// A node knows of a new leader only after it has synced its vote for that leader.
    LeaderKnownAfterSync,
    /// A call keeps waiting for a leader that has been replaced.
    WaitsForFormerLeader,
    /// An empty node founds a cluster although other nodes of its `join` list are silent.
    SilenceCountsAsEmpty,
    /// The other voters campaign while the target of a handover saves its vote.
    HandoverIgnoresDisk,
    /// A leader purges the log that a member needs after its snapshot.
    PurgeIgnoresTransfer,
    /// A member receives files of a snapshot that it already has.
    SnapshotFilesNotReused,
}

#[cfg(test)]
thread_local! {
    /// The bug of the simulation on this thread.
    pub(crate) static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

#[cfg(test)]
pub(crate) fn planted(bug: Bug) -> bool {
    PLANTED.get() == Some(bug)
}

/// This build contains no planted bugs.
#[cfg(not(test))]
pub(crate) const fn planted(_bug: Bug) -> bool {
    false
}
