//! `Chunk`: as many rows as one commit of a migration may have. `NewRow`: a converted row, and its staged form.
//!
//! The keys here lack the start of their table, so that one interval applies to the source, the target and the
//! staged rows.

use std::ops::Bound;

use futures_util::TryStreamExt as _;
use pentad_keyspace::{Bytes, Error, ErrorKind, KeyRange, Result, Row, Scan, Values, View, escape_key};

/// A chunk ends at this many rows, or with the row that reaches this many bytes.
const ROWS_MAX: usize = 2_000;
const BYTES_MAX: usize = 1 << 20;

pub(super) fn stored_key(start: &[u8], key: &[u8]) -> Vec<u8> {
    [start, key].concat()
}

/// The keys from `first` on, and before `end`.
pub(super) struct Interval {
    pub(super) first: Bytes,
    /// `None` reaches to the end of the table.
    pub(super) end: Option<Bytes>,
}

impl Interval {
    pub(super) fn has_passed(&self, key: &Bytes) -> bool {
        self.end.as_ref().is_none_or(|end| key < end)
    }

    pub(super) fn holds(&self, key: &Bytes) -> bool {
        self.first <= *key && self.has_passed(key)
    }

    /// Its stored keys in the table that begins with `start`.
    pub(super) fn in_table(&self, start: &[u8]) -> KeyRange {
        let end = match &self.end {
            Some(end) => Bound::Excluded(stored_key(start, end).into()),
            None => KeyRange::prefix(start).end,
        };
        KeyRange { start: Bound::Included(stored_key(start, &self.first).into()), end }
    }
}

/// The request for a chunk.
pub(super) struct Chunks<'c> {
    pub(super) view: &'c dyn View,
    pub(super) first: &'c Bytes,
    /// Each halves the chunk, so that rows that keep expiring cannot fail the condition on its range for ever.
    pub(super) failures: u32,
}

pub(super) struct Chunk<T> {
    /// The keys in their order, and what `read` has made of their rows.
    pub(super) rows: Vec<(Bytes, T)>,
    /// The key of the next row; `None` if there is none.
    pub(super) end: Option<Bytes>,
}

impl Chunks<'_> {
    /// Reads the table that begins with `start`. `make` gets each row with its short key, and returns an item and
    /// the bytes that a commit would write for it.
    pub(super) async fn read<T, E: From<Error>>(
        &self,
        start: &[u8],
        values: Values,
        mut make: impl FnMut(Bytes, Row) -> Result<(T, usize), E>,
    ) -> Result<Chunk<T>, E> {
        let rows_max = ROWS_MAX.unbounded_shr(self.failures).max(1);
        let range = Interval { first: self.first.clone(), end: None }.in_table(start);
        let deadlines = values != Values::None;
        let mut stored = self.view.scan(Scan { values, deadlines, limit: rows_max + 1, ..Scan::new(range) });
        let mut rows = Vec::new();
        let mut bytes = 0;
        while let Some(row) = stored.try_next().await? {
            let key = row.key.slice(start.len()..);
            if rows.len() == rows_max || bytes >= BYTES_MAX {
                return Ok(Chunk { rows, end: Some(key) });
            }
            let read_bytes = row.key.len() + row.value.as_ref().map_or(0, Bytes::len);
            let (item, written_bytes) = make(key.clone(), row)?;
            bytes += read_bytes.max(written_bytes);
            rows.push((key, item));
        }
        Ok(Chunk { rows, end: None })
    }

    pub(super) async fn keys<T: Default>(&self, start: &[u8]) -> Result<Chunk<T>> {
        self.read(start, Values::None, |_, _| Ok((T::default(), 0))).await
    }
}

/// A converted row.
pub(super) struct NewRow {
    pub(super) key: Bytes,
    pub(super) value: Bytes,
    pub(super) deadline: Option<u64>,
    /// The key of the old row. It tells a collision from a row that is converted again.
    pub(super) origin: Bytes,
}

impl NewRow {
    pub(super) fn bytes(&self) -> usize {
        self.key.len() + self.origin.len() + self.value.len()
    }

    /// The length of the origin in two bytes, the origin, and the value.
    pub(super) fn staged_value(&self) -> Vec<u8> {
        let length = u16::try_from(self.origin.len()).expect("a stored key has at most 65,535 bytes");
        [&length.to_be_bytes()[..], &self.origin, &self.value].concat()
    }

    pub(super) fn from_staged(key: Bytes, mut staged: Bytes, deadline: Option<u64>) -> Result<Self> {
        let length = staged.first_chunk().map(|length| usize::from(u16::from_be_bytes(*length)));
        let Some(header) = length.map(|length| size_of::<u16>() + length).filter(|it| *it <= staged.len())
        else {
            let text =
                format!("the staged row {} was changed; restore the store from a backup", escape_key(&key));
            return Err(Error::new(ErrorKind::Damaged, text));
        };
        let origin = staged.split_to(header).slice(size_of::<u16>()..);
        Ok(Self { key, value: staged, deadline, origin })
    }
}
