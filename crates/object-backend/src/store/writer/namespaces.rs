//! Creates and drops namespaces, counts their entries, and removes the rows of dropped ones.
//!
//! A drop is one small commit; the writer removes the entries afterwards. Older views keep their entries.
//! Handles and watches of the dropped namespace fail with `KeyNotFound`.
//!
//! Invariants: a drop changes three rows, however large the namespace is. No entry is written to a namespace
//! after its drop. The marker row of a dropped namespace stays until its last row is gone, so the next writer
//! continues the removal.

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

/// The progress of the removal of dropped namespaces. With it, no scan passes the rows that are deleted already.
///
/// A failure leaves the default, which waits for the next drop and then reads all markers again.
#[derive(Default)]
pub(in crate::store) struct Purge {
    is_due: bool,
    /// The numbers of the namespaces that have a marker row.
    numbers: BTreeSet<u64>,
    /// Whether the markers of earlier writers have been read.
    has_listed: bool,
    /// The namespace of the last step, and the last row that this step has passed.
    last: Option<(Space, Bytes)>,
}

impl Purge {
    /// A purge that first looks for the markers of earlier writers.
    pub(in crate::store) fn resumed() -> Self {
        Self { is_due: true, ..Self::default() }
    }

    /// A purge for a store that has no markers.
    pub(in crate::store) fn finished() -> Self {
        Self { has_listed: true, ..Self::default() }
    }

    pub(in crate::store) fn is_due(&self) -> bool {
        self.is_due
    }

    /// Makes a failed purge due again. It has forgotten its markers, and will list them again.
    pub(in crate::store) fn retry_if_failed(&mut self) {
        self.is_due |= !self.has_listed;
    }

    /// Adds a namespace after the commit of its drop.
    pub(in crate::store) fn add(&mut self, space: Space) {
        self.numbers.insert(space.0);
        self.is_due = true;
    }
}

fn missing(cause: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::KeyNotFound, format!("{cause}; nothing was written"))
}

impl Commit {
    /// Switches to `space`. Refuses an operation there after the batch has dropped it.
    pub(super) fn enter(&mut self, space: Space, step: &Step) -> Result<()> {
        self.space = space;
        let is_valid_anywhere =
            matches!(step, Step::DropNamespace(_) | Step::When { .. } | Step::WhenRange { .. });
        if self.dropped.contains(&space) && !is_valid_anywhere {
            return Err(missing("the batch uses a namespace after dropping it"));
        }
        Ok(())
    }
}

impl Writer<'_> {
    /// The namespace of each step of a batch that begins in `home`. All of them must exist.
    pub(super) async fn spaces_of(&self, home: Space, batch: &Batch) -> Result<Vec<Space>> {
        if reading::total(self.rows, &self.state, home).await?.is_none() {
            return Err(missing("the namespace was dropped"));
        }
        let mut space = home;
        let mut spaces = Vec::with_capacity(batch.steps.len());
        for step in &batch.steps {
            if let Step::InNamespace(name) = step {
                let absent =
                    || missing(format_args!("there is no namespace {}", escape_key(name.as_bytes())));
                space = reading::namespace(self.rows, name).await?.ok_or_else(absent)?;
            }
            spaces.push(space);
        }
        Ok(spaces)
    }

    /// Adds to the number of entries in `space`. A dropped namespace has no number.
    pub(super) async fn count(&mut self, space: Space, added: i64) -> Result<()> {
        let Some(total) = reading::total(self.rows, &self.state, space).await? else { return Ok(()) };
        let total = total.checked_add_signed(added);
        let total =
            total.ok_or_else(|| layout::damaged("a keyspace has more entries than its counter says"))?;
        if space == Space::OWN {
            self.state.entries = total;
            return Ok(());
        }
        self.put_row(&layout::numbered(layout::TOTAL, space.0), &total.to_le_bytes())
    }

    /// Registers a name that no namespace has.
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
        self.state = self.state.raised_to(FORMAT_WITH_NAMESPACES);
        Ok(Space(number))
    }

    /// Drops the namespace `name`, if there is one.
    pub(super) async fn drop_namespace(&mut self, commit: &mut Commit, name: &str) -> Result<()> {
        let found = reading::namespace(self.rows, name).await?;
        let Some(space) = found.filter(|space| *space != Space::OWN) else { return Ok(()) };
        self.delete_row(&layout::row(layout::NAME, &[name.as_bytes()]))?;
        self.delete_row(&layout::numbered(layout::TOTAL, space.0))?;
        self.put_row(&layout::numbered(layout::GARBAGE, space.0), b"")?;
        commit.dropped.push(space);
        self.dropped.push(space);
        commit.outcome.deleted += 1;
        commit.changed = true;
        Ok(())
    }

    /// Removes up to `count` entries of a dropped namespace. Returns `None` if no dropped namespace is left.
    pub(in crate::store) async fn purge(&mut self, mut purge: Purge, count: usize) -> Result<Option<Purge>> {
        if !purge.has_listed {
            let marks = beginning_with(vec![layout::GARBAGE]);
            let mut marks = reading::scan_few(self.rows, marks, IterationOrder::Ascending).await?;
            while let Some((number, _)) = reading::next(&mut marks).await? {
                purge.numbers.insert(u64::from_be_bytes(Fields(number).array()?));
            }
            purge.has_listed = true;
        }
        let Some(space) = purge.numbers.first().copied().map(Space) else { return Ok(None) };
        let (mut start, end) = beginning_with(layout::numbered(layout::WITHIN, space.0));
        if let Some((_, row)) = purge.last.filter(|(last, _)| *last == space) {
            start = Bound::Excluded(row.into());
        }
        let (entries, last) = reading::some_entries(self.rows, (start, end), count).await?;
        for (entry_key, entry) in entries {
            self.remove(&entry_key, &entry).await?;
        }
        if last.is_none() {
            self.delete_row(&layout::numbered(layout::GARBAGE, space.0))?;
            purge.numbers.remove(&space.0);
        }
        purge.last = last.map(|row| (space, row));
        Ok(Some(purge))
    }
}
