//! Creates and drops namespaces, counts their entries, and removes the rows of dropped namespaces.
//!
//! A namespace has these kinds of rows in SlateDB:
//!
//! | kind | contents |
//! | --- | --- |
//! | `NAME` | the number that belongs to the name |
//! | `TOTAL` | the number of its entries; this row also shows that the namespace exists |
//! | `WITHIN` | its entries, and their rows in the indexes by hash and by age |
//! | `GARBAGE` | the *mark* that the namespace was dropped |
//!
//! A drop has two phases:
//!
//! 1. One small commit deletes the rows `NAME` and `TOTAL`, and writes the mark. Handles and watches of the
//!    namespace then fail with `KeyNotFound`. Older views keep their entries.
//! 2. The purge removes the entries, and last the mark. The committer runs it in small steps between its
//!    other jobs.
//!
//! Invariants: a drop changes three rows, however large the namespace is. No entry is written to a namespace
//! after its drop. The mark stays until the last row of the namespace is gone, so the next writer of the
//! store continues the purge.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use pentad_keyspace::{Batch, Step, escape_key};
use slatedb::IterationOrder;

use super::{Commit, Writer};
use crate::error::{Error, ErrorKind, Result};
use crate::store::layout::{self, FORMAT_WITH_NAMESPACES, Fields, Space};
use crate::store::reading::{self, beginning_with};

/// The longest name of a namespace, in bytes.
const NAME_BYTES_MAX: usize = 255;

/// The progress of the purge. It keeps each step from scanning over the rows that earlier steps have deleted.
///
/// After a failed step the committer is left with the default. That purge is not due until the next drop or
/// [`Purge::retry_if_failed`], and then reads all marks again.
#[derive(Default)]
pub(in crate::store) struct Purge {
    /// Whether the committer should run another step.
    is_due: bool,
    /// The numbers of the namespaces that are known to have a mark.
    dropped_numbers: BTreeSet<u64>,
    /// Whether `dropped_numbers` includes the marks that were stored before this purge began.
    knows_all_marks: bool,
    /// The namespace of the last step, and the key of the last row that this step has read.
    cursor: Option<(Space, Bytes)>,
}

impl Purge {
    /// A purge that first looks for the marks of earlier writers.
    pub(in crate::store) fn resumed() -> Self {
        Self { is_due: true, ..Self::default() }
    }

    /// A purge for a store that has no marks.
    pub(in crate::store) fn finished() -> Self {
        Self { knows_all_marks: true, ..Self::default() }
    }

    pub(in crate::store) fn is_due(&self) -> bool {
        self.is_due
    }

    /// Makes a failed purge due again. Such a purge has forgotten its marks, and its next step reads them.
    pub(in crate::store) fn retry_if_failed(&mut self) {
        if !self.knows_all_marks {
            self.is_due = true;
        }
    }

    /// Adds a namespace after the commit of its drop.
    pub(in crate::store) fn add(&mut self, space: Space) {
        self.dropped_numbers.insert(space.0);
        self.is_due = true;
    }
}

/// The refusal of a batch that uses a namespace which does not exist.
fn missing_namespace(cause: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::KeyNotFound, format!("{cause}; nothing was written"))
}

impl Commit {
    /// Makes `space` the current namespace, for `step`. If the batch has dropped that namespace, it refuses
    /// all steps but conditions and drops.
    pub(super) fn enter(&mut self, space: Space, step: &Step) -> Result<()> {
        self.space = space;
        // Conditions were evaluated before the drop, and a drop names its own namespace.
        let is_valid_anywhere =
            matches!(step, Step::DropNamespace(_) | Step::When { .. } | Step::WhenRange { .. });
        if self.dropped.contains(&space) && !is_valid_anywhere {
            return Err(missing_namespace("the batch uses a namespace after dropping it"));
        }
        Ok(())
    }
}

impl Writer<'_> {
    /// The namespace of each step of a batch that begins in `home`. All of them must exist.
    pub(super) async fn spaces_of(&self, home: Space, batch: &Batch) -> Result<Vec<Space>> {
        if reading::total(self.rows, &self.state, home).await?.is_none() {
            return Err(missing_namespace("the namespace was dropped"));
        }
        let mut space = home;
        let mut spaces = Vec::with_capacity(batch.steps.len());
        for step in &batch.steps {
            if let Step::InNamespace(name) = step {
                let no_such_namespace = || {
                    missing_namespace(format_args!("there is no namespace {}", escape_key(name.as_bytes())))
                };
                space = reading::namespace(self.rows, name).await?.ok_or_else(no_such_namespace)?;
            }
            spaces.push(space);
        }
        Ok(spaces)
    }

    /// Adds `delta` to the number of entries in `space`. Does nothing for a dropped namespace, which has no
    /// counter.
    pub(super) async fn add_to_entry_count(&mut self, space: Space, delta: i64) -> Result<()> {
        let Some(total) = reading::total(self.rows, &self.state, space).await? else { return Ok(()) };
        let total = total.checked_add_signed(delta);
        let total =
            total.ok_or_else(|| layout::damaged("a keyspace has more entries than its counter says"))?;
        // The main keyspace has its count among the counters of the store, and no row `TOTAL`.
        if space == Space::OWN {
            self.state.entries = total;
            return Ok(());
        }
        self.put_row(&layout::numbered(layout::TOTAL, space.0), &total.to_le_bytes())
    }

    /// Creates an empty namespace. The caller has checked that no namespace has this name.
    pub(in crate::store) fn create_namespace(&mut self, name: &str) -> Result<Space> {
        if name.len() > NAME_BYTES_MAX {
            let shown = escape_key(name.as_bytes());
            let length = name.len();
            let text = format!(
                "the name of a namespace must have 1 to {NAME_BYTES_MAX} bytes, but {shown} has \
                     {length}"
            );
            return Err(Error::new(ErrorKind::InvalidInput, text));
        }
        let number = self.ids.fetch_add(1, Ordering::Relaxed);
        self.put_row(&layout::row(layout::NAME, &[name.as_bytes()]), &number.to_le_bytes())?;
        self.put_row(&layout::numbered(layout::TOTAL, number), &0_u64.to_le_bytes())?;
        // The first format of a store has no namespaces.
        self.state = self.state.raised_to(FORMAT_WITH_NAMESPACES);
        Ok(Space(number))
    }

    /// Drops the namespace `name`, if there is one. The empty name, which means the main keyspace, drops
    /// nothing.
    pub(super) async fn drop_namespace(&mut self, commit: &mut Commit, name: &str) -> Result<()> {
        let found = reading::namespace(self.rows, name).await?;
        let Some(space) = found.filter(|space| *space != Space::OWN) else { return Ok(()) };
        self.delete_row(&layout::row(layout::NAME, &[name.as_bytes()]))?;
        self.delete_row(&layout::numbered(layout::TOTAL, space.0))?;
        self.put_row(&layout::numbered(layout::GARBAGE, space.0), b"")?;
        commit.dropped.push(space);
        self.dropped.push(space);
        commit.outcome.deleted += 1;
        commit.takes_sequence = true;
        Ok(())
    }

    /// Runs one step of the purge: reads up to `count` rows of a dropped namespace, and removes the entries
    /// among them. Returns the progress for the next step, or `None` if no dropped namespace is left.
    pub(in crate::store) async fn purge(&mut self, mut purge: Purge, count: usize) -> Result<Option<Purge>> {
        if !purge.knows_all_marks {
            let bounds = beginning_with(vec![layout::GARBAGE]);
            let mut marks = reading::scan_few(self.rows, bounds, IterationOrder::Ascending).await?;
            while let Some((number, _)) = reading::next(&mut marks).await? {
                purge.dropped_numbers.insert(u64::from_be_bytes(Fields(number).array()?));
            }
            purge.knows_all_marks = true;
        }

        let Some(&number) = purge.dropped_numbers.first() else { return Ok(None) };
        let space = Space(number);
        let (mut start, end) = beginning_with(layout::numbered(layout::WITHIN, number));
        if let Some((cursor_space, cursor_row)) = purge.cursor.take()
            && cursor_space == space
        {
            start = Bound::Excluded(cursor_row.into());
        }
        // `last_row` is `None` if the scan has reached the end of the namespace.
        let (entries, last_row) = reading::some_entries(self.rows, (start, end), count).await?;
        for (entry_key, entry) in entries {
            self.remove(&entry_key, &entry).await?;
        }
        if last_row.is_none() {
            self.delete_row(&layout::numbered(layout::GARBAGE, number))?;
            purge.dropped_numbers.remove(&number);
        }
        purge.cursor = last_row.map(|row| (space, row));
        Ok(Some(purge))
    }
}
