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
use crate::write::evaluate::Rows;
use crate::write::item::{Item, ItemValue};

/// Adds a change for each entry of a commit. Their ranks and their places in the log are still missing.
#[cfg_attr(optimized, inline(always))]
pub(super) fn add_changes<'s>(rows: &Rows<'s>, changes: &mut Vec<Change<'s>>) {
    rows.each_blind_put(
        #[inline(always)]
        |name, value, deadline| {
            let size = size_in(name.space, name.key, value.len() as u64);
            push_in_place(changes, || unplaced(name, VersionKind::Value { deadline }, size, Some(value)));
        },
    );
    if !rows.items.is_empty() {
        add_items(rows.items, changes);
    }
}

#[inline(never)]
fn add_items<'s>(items: &'s [Item<'_>], changes: &mut Vec<Change<'s>>) {
    for item in items {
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
#[cfg_attr(optimized, inline(always))]
pub(super) fn number_changes(
    changes: &mut [Change<'_>],
    first: usize,
    header: &FrameHeader,
    time: Timestamp,
    repeats: &mut Repeats,
) {
    for (change, ordinal) in changes[first..].iter_mut().zip(0..) {
        let commit = if change.space.is_versioned() {
            header.sequence
        } else {
            std::hint::cold_path();
            header.rank_of(change.subject())
        };
        change.rank = (commit, ordinal);
        change.revision = next_revision(change, change.before.as_ref(), change.revision, header, time);
    }
    if repeats.are_possible() {
        continue_repeats(changes, first, header, time, repeats);
    }
}

/// Lets each change from `first` on continue the key revision of the group's last earlier change of its key.
#[inline(never)]
fn continue_repeats(
    changes: &mut [Change<'_>],
    first: usize,
    header: &FrameHeader,
    time: Timestamp,
    repeats: &mut Repeats,
) {
    repeats.note_all(changes, first, |change, earlier| {
        if !planted(Bug::CountFromBeforeTheGroup) {
            change.revision = next_revision(change, Some(&earlier.version), earlier.revision, header, time);
        }
    });
}

/// The key revision of `change`, if the `newest` version of its key has `revision`.
#[cfg_attr(optimized, inline(always))]
fn next_revision(
    change: &Change<'_>,
    newest: Option<&Version>,
    revision: KeyRevision,
    header: &FrameHeader,
    time: Timestamp,
) -> KeyRevision {
    let is_live = newest.is_some_and(|newest| newest.is_live_at(time));
    let continues = is_live && header.records_revisions && change.counts_versions();
    if continues { revision.next() } else { KeyRevision::first(header.sequence) }
}
