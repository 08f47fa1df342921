//! Scans that need no values: keys, counts, and the check of a transaction that a range is unchanged.
//!
//! These scans seldom read the log. A record of the ordered index has the key of its version, and says
//! whether that version is a tombstone or has a deadline. Its address tells the commit: exactly in a log
//! segment, and as an upper bound in a compacted segment. So a scan reads an entry only if that bound is not
//! enough, or if the key is so long that the record has only its beginning.
//!
//! `Index::scan_keys` lists the live keys, and `Index::is_unchanged_between` looks for a later write. Both
//! use [`Index::decide_keys`], and differ in the callback that judges a version. Besides the versions, both
//! consult the range tombstones.
//!
//! Invariants:
//! - `scan_keys` finds the same keys as [`Index::scan`]. It also finds the key of a damaged entry if the
//!   record is enough, because it then never reads that entry.
//! - The check of a range misses no version that is newer than the view.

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
    /// Calls `visit` with the live keys of a view between the bounds, in key order, until it breaks. Only the
    /// key, the kind and the damage of each entry are meaningful.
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
            let visited = match entry.visibility(view, &range_deletes) {
                Visibility::TooNew => Visited::TooNew,
                Visibility::Dead => Visited::Dead,
                // A tombstone looks live only if its entry is damaged. Its key is then unknown, so the walk
                // must not remember that key as dead.
                Visibility::Live if row.is_tombstone => Visited::Continue,
                Visibility::Live => match visit(row.address, entry) {
                    ControlFlow::Continue(()) => Visited::Continue,
                    ControlFlow::Break(()) => Visited::Stop,
                },
            };
            Some(visited)
        });
    }

    /// Whether no key between the bounds was written after `view`, which must be in use. Visits every key in
    /// the range, except in empty spans.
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
                // A later commit has written the key, or has deleted a range around it.
                Visibility::Live | Visibility::TooNew => Visited::Stop,
            };
            is_unchanged = visited != Visited::Stop;
            Some(visited)
        });
        is_unchanged
    }

    /// Passes the versions of each key to `decide`, newest first, until it decides the key. `decide` gets the
    /// record as a `Row`, and the entry that was built from the record or read from the log.
    ///
    /// | answer | what `decide` gets next |
    /// | --- | --- |
    /// | `None`: ignore this version | the next older version |
    /// | `TooNew` | an older version; the walk may skip others that are too new |
    /// | `Continue`: the key is decided | the next key |
    /// | `Dead`: the key is decided, and may become part of an empty span | the next key |
    /// | `Stop` | nothing |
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
            last_key: None,
        };
        let RecordScan { space, view, .. } = scan;
        self.ordered(space).walk(Some(&view), bounds, direction, &self.keys_of(space), &mut visitor);
        self.wake_merger_if_requested(space);
    }
}

/// The parameters of a scan.
#[derive(Clone, Copy)]
struct RecordScan {
    space: Space,
    view: View,
    /// Whether the scan seeks only live keys, or also the keys that were written after its view.
    sought: Sought,
    /// Whether range tombstones may apply. They hide only earlier versions, so the scan must know more than
    /// that the view includes a commit.
    needs_exact_commits: bool,
}

impl RecordScan {
    /// Whether the scan can use the latest commit that an address allows in place of the true commit.
    #[inline]
    fn is_bound_enough(&self, latest: CommitPosition) -> bool {
        let is_exact = matches!(latest, CommitPosition::Offset(_));
        is_exact || (self.view.includes(latest) && !self.needs_exact_commits)
    }
}

/// The visitor of a walk that builds entries from the records where it can, and passes them to `decide`.
struct RecordVisitor<'a, E, L, D> {
    entries: &'a E,
    reader: L,
    scan: RecordScan,
    decide: D,
    /// Whether a version has decided the current key.
    is_decided: bool,
    /// The last decided key that was readable. If the walk must start again, it resumes after this key.
    last_key: Option<Vec<u8>>,
}

impl<E: Entries, L: LogReader, D: FnMut(&Row, &Entry<'_>) -> Option<Visited>> RecordVisitor<'_, E, L, D> {
    /// Passes one version to `decide`, and notes whether the answer decides the key.
    #[inline]
    fn judge(&mut self, row: &Row, entry: &Entry<'_>) -> Visited {
        let Some(visited) = (self.decide)(row, entry) else { return Visited::Continue };
        if visited == Visited::TooNew {
            return visited;
        }
        self.is_decided = true;
        if !entry.is_damaged {
            entry.key.clone_into(self.last_key.get_or_insert_default());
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
        // A reader may miss the entries that were written or moved after its creation.
        if !self.reader.is_current() {
            self.reader.renew();
        }
        let row = step.row;
        if let Some(commit_position) = self.reader.latest_position(row.address)
            && self.scan.is_bound_enough(commit_position)
            && let Some((key, kind)) = step.record()
        {
            // The record is enough. The fields that only the log could supply stay empty.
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
            return self.judge(&row, &entry);
        }
        self.entries.show(row.address, |entry| self.judge(&row, entry)).unwrap_or(Visited::Missing)
    }

    fn sought(&self) -> Sought {
        self.scan.sought
    }

    fn is_too_new(&self, address: Address) -> bool {
        is_too_new(self.entries, &self.reader, address, self.scan.view)
    }

    fn last_finished_key(&mut self) -> Option<&[u8]> {
        self.is_decided = false;
        self.last_key.as_deref()
    }
}
