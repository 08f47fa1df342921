//! Scans that need no values: keys, counts, and the check of a transaction that a range is unchanged.
//!
//! A record has the key and the deadline, and its address bounds the commit. So these scans read the log only for
//! long keys, and for compacted entries that the bound does not decide.
//!
//! Invariants: they find the same keys as [`Index::scan`], and also the short keys of damaged entries. The check of
//! a range misses no version that is newer than the view.

use std::ops::ControlFlow;

use super::is_too_new;
use crate::format::address::Address;
use crate::format::space::Space;
use crate::index::entries::{Entries, Entry, LogReader};
use crate::index::ordered::{Bounds, Direction, Row, Sought, Step, Visited, Visitor};
use crate::index::state::Index;
use crate::index::version::{CommitPosition, View};
use crate::index::visibility::Visibility;

impl<E: Entries> Index<E> {
    /// Calls `visit` with the live keys of a view between the bounds, in key order, until it breaks. Only the key, the kind
    /// and the damage of each entry are meaningful.
    pub(crate) fn scan_keys(
        &self,
        space: Space,
        bounds: Bounds<'_>,
        view: View,
        direction: Direction,
        mut visit: impl FnMut(Address, &Entry<'_>) -> ControlFlow<()>,
    ) {
        let range_deletes = self.range_tombstones().for_scan(space, bounds, view);
        let scan =
            RecordScan { space, view, sought: Sought::Rows, needs_exact_commits: !range_deletes.is_empty() };
        self.decide_keys(scan, bounds, direction, |row, entry| {
            match entry.visibility(view, &range_deletes) {
                Visibility::TooNew => Some(Visited::TooNew),
                Visibility::Dead => Some(Visited::Dead),
                // The entry is damaged, so its key is unknown.
                Visibility::Live if row.is_tombstone => Some(Visited::Continue),
                Visibility::Live if visit(row.address, entry).is_break() => Some(Visited::Stop),
                Visibility::Live => Some(Visited::Continue),
            }
        });
    }

    /// Whether no key between the bounds was written after `view`, which must be in use. Visits every key in
    /// the range, except in known gaps.
    pub(crate) fn is_unchanged_between(&self, space: Space, bounds: Bounds<'_>, view: View) -> bool {
        let range_deletes = self.range_tombstones();
        let mut is_unchanged = true;
        let scan = RecordScan {
            space,
            view,
            sought: Sought::Changes,
            needs_exact_commits: !range_deletes.is_empty(),
        };
        self.decide_keys(scan, bounds, Direction::Forward, |_, entry| {
            // A damaged entry may belong to another key, so the newest version of this key may follow.
            if entry.is_damaged {
                return None;
            }
            let is_deleted_since = || range_deletes.since(space, entry.key, entry.commit_position, view);
            let visited = match entry.visibility(view, &range_deletes) {
                Visibility::Dead => Visited::Dead,
                Visibility::Live if !is_deleted_since() => Visited::Continue,
                Visibility::Live | Visibility::TooNew => Visited::Stop,
            };
            is_unchanged = visited != Visited::Stop;
            Some(visited)
        });
        is_unchanged
    }

    /// Passes the versions of each key to `decide`, until it gives an answer other than [`Visited::TooNew`].
    fn decide_keys(
        &self,
        scan: RecordScan,
        bounds: Bounds<'_>,
        direction: Direction,
        decide: impl FnMut(&Row, &Entry<'_>) -> Option<Visited>,
    ) {
        let mut visitor = RecordVisitor {
            entries: &self.entries,
            reader: self.entries.reader(),
            scan,
            decide,
            is_decided: false,
            key: None,
        };
        let RecordScan { space, view, .. } = scan;
        self.ordered(space).walk(Some(&view), bounds, direction, &self.keys_of(space), &mut visitor);
        self.wake_merger_if_requested(space);
    }
}

#[derive(Clone, Copy)]
struct RecordScan {
    space: Space,
    view: View,
    sought: Sought,
    /// Range tombstones need more than the fact that the view includes a commit.
    needs_exact_commits: bool,
}

struct RecordVisitor<'a, E, L, D> {
    entries: &'a E,
    reader: L,
    scan: RecordScan,
    decide: D,
    /// Whether the current key has its answer.
    is_decided: bool,
    /// The last key with an answer.
    key: Option<Vec<u8>>,
}

impl<E: Entries, L: LogReader, D: FnMut(&Row, &Entry<'_>) -> Option<Visited>> RecordVisitor<'_, E, L, D> {
    #[inline]
    fn show(&mut self, row: &Row, entry: &Entry<'_>) -> Visited {
        let Some(visited) = (self.decide)(row, entry) else { return Visited::Continue };
        if visited == Visited::TooNew {
            return visited;
        }
        self.is_decided = true;
        if !entry.is_damaged {
            entry.key.clone_into(self.key.get_or_insert_default());
        }
        visited
    }
}

impl<E: Entries, L: LogReader, D: FnMut(&Row, &Entry<'_>) -> Option<Visited>> Visitor
    for RecordVisitor<'_, E, L, D>
{
    const READS_ENTRIES: bool = false;

    #[inline]
    fn version(&mut self, step: Step<'_>) -> Visited {
        if self.is_decided && !step.is_new_key {
            return Visited::Older;
        }
        self.is_decided = false;
        if !self.reader.is_current() {
            self.reader.renew();
        }
        let row = step.row;
        if let Some(commit_position) = self.reader.latest_position(row.address)
            && (matches!(commit_position, CommitPosition::Offset(_))
                || self.scan.view.includes(commit_position) && !self.scan.needs_exact_commits)
            && let Some((key, kind)) = step.record()
        {
            let space = self.scan.space;
            let entry = Entry {
                space,
                key,
                kind,
                commit_position,
                bytes: 0,
                stored_length: 0,
                revision: None,
                value: None,
                is_damaged: false,
            };
            return self.show(&row, &entry);
        }
        self.entries.show(row.address, |entry| self.show(&row, entry)).unwrap_or(Visited::Missing)
    }

    fn sought(&self) -> Sought {
        self.scan.sought
    }

    fn is_too_new(&self, address: Address) -> bool {
        is_too_new(self.entries, &self.reader, address, self.scan.view)
    }

    fn reached(&mut self) -> Option<&[u8]> {
        self.is_decided = false;
        self.key.as_deref()
    }
}
