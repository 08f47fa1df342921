//! The loops that prepare the rows of a commit: one creates them, and one gives them their ranks and key revisions.
//!
//! Invariant: a value continues the count of the newest entry of its key that its commit finds, possibly in
//! the same group or the same commit. If that entry is a tombstone or has expired, the key is new. So
//! key revisions follow from the log alone, and not from the way in which commits were grouped.

use crate::env::push_in_place;
use crate::format::address::Address;
use crate::format::entry::KeyRevision;
use crate::format::frame::FrameHeader;
use crate::index::{Change, CommitPosition, IndexKey, Repeats, Version, VersionKind, size_in};
use crate::numbers::{LogOffset, Sequence, Timestamp};
use crate::planted::{Bug, planted};
use crate::write::evaluate::Plan;
use crate::write::item::ItemValue;

/// Adds a change for each entry of a plan. Their ranks and their places in the log are still missing.
#[cfg_attr(optimized, inline(always))]
pub(super) fn add_changes<'s>(plan: &'s Plan<'_>, changes: &mut Vec<Change<'s>>) {
    plan.each_blind_put(
        #[inline(always)]
        |name, value, deadline| {
            let size = size_in(name.space, name.key, value.len() as u64);
            push_in_place(changes, || unplaced(name, VersionKind::Value { deadline }, size, Some(value)));
        },
    );
    for item in &plan.items {
        let value = if let ItemValue::Borrowed(value) = item.value { Some(value) } else { None };
        let (name, kind, size) = (item.name(), item.kind(), item.size());
        push_in_place(changes, || unplaced(name, kind, size, value));
    }
}

#[cfg_attr(optimized, inline(always))]
fn unplaced<'s>(name: IndexKey<'s>, kind: VersionKind, size: u64, value: Option<&'s [u8]>) -> Change<'s> {
    let commit_position = CommitPosition::Offset(LogOffset(0));
    let version = Version { address: Address::new(1), bytes: 0, size, kind, commit_position };
    Change { value, ..Change::new(name, version, (Sequence(0), 0)) }
}

/// Gives the changes from `first` on their ranks and their key revisions. They are the entries of the frame with
/// `header`, and the changes before them are those of the earlier commits of the group.
#[inline(never)]
pub(super) fn number_changes(
    changes: &mut [Change<'_>],
    first: usize,
    header: &FrameHeader,
    time: Timestamp,
    repeats: &mut Repeats,
) {
    let FrameHeader { sequence, records_revisions, .. } = *header;
    for (at, ordinal) in (first..changes.len()).zip(0..) {
        let (earlier, [change, ..]) = changes.split_at_mut(at) else {
            unreachable!("`at` is below the length")
        };
        let commit = if change.space.is_versioned() { sequence } else { header.rank_of(change.subject()) };
        change.rank = (commit, ordinal);
        // `note` hides an earlier change of the same key and commit from the index.
        let counts_versions = records_revisions && change.counts_versions();
        let next = |newest: Option<&Version>, revision: KeyRevision| {
            let continues = counts_versions && newest.is_some_and(|newest| newest.is_live_at(time));
            if continues { revision.next() } else { KeyRevision::first(sequence) }
        };
        change.revision = match repeats.note(&change.name(), commit, earlier) {
            Some(at) if !planted(Bug::CountFromBeforeTheGroup) => {
                std::hint::cold_path();
                next(Some(&earlier[at].version), earlier[at].revision)
            }
            _ => next(change.before.as_ref(), change.revision),
        };
    }
}
