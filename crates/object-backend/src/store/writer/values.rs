//! Stores long values in pieces, and counts the entries and commits that refer to them.
//!
//! A short value is *inline*: it stands in the row of its entry. A long value has these rows:
//!
//! | kind of row | contents |
//! | --- | --- |
//! | `PIECE` | up to 1 MiB of the value |
//! | `REFERENCES` | how many entries, and commits in the batch log, refer to the value |
//! | `UNFINISHED` | the mark of a staged value: a stream has written pieces, but no commit has put it |
//!
//! A put calls [`Writer::store_value`]. A rename or a new deadline adds references, and copies no piece. The
//! removal of an entry, or of a commit from the batch log, removes a reference.
//!
//! Invariant: the write that removes the last reference removes the pieces.

use std::sync::atomic::Ordering;

use pentad_keyspace::Content;

use super::Writer;
use crate::error::{Error, ErrorKind, Result};
use crate::store::layout::{self, Long, Stored};
use crate::store::reading;
use crate::store::stream::Staged;

/// The row of an entry contains a value of up to this length. Longer values are stored in pieces.
pub(in crate::store) const INLINE_BYTES_MAX: usize = 16 << 10;
/// Length of a piece of a long value.
pub(in crate::store) const PIECE_BYTES: usize = 1 << 20;

/// The references that a put to a key adds to a long value: one from the entry, and one from the batch log.
pub(super) const ENTRY_AND_LOG: u32 = 2;
/// The references that a put under a hash adds. The batch log omits entries without a key.
pub(super) const ENTRY_ONLY: u32 = 1;

impl Writer<'_> {
    /// Prepares the value of a put. Returns the form in which an entry holds the value, and its checksum. A
    /// long value gets `references` references, and its pieces are written unless it is staged.
    pub(super) async fn store_value(&mut self, content: &Content, references: u32) -> Result<(Stored, u32)> {
        let bytes = match content {
            Content::Staged(receipt) => {
                let staged = Staged::of_receipt(receipt, self.ids)?;
                let value = self.adopt_staged(staged, references).await?;
                return Ok((value, staged.checksum));
            }
            Content::Bytes(bytes) => bytes,
        };
        let checksum = crc32fast::hash(bytes);
        if bytes.len() <= INLINE_BYTES_MAX {
            return Ok((Stored::Inline(bytes.clone()), checksum));
        }
        let long = Long { id: self.ids.fetch_add(1, Ordering::Relaxed), length: bytes.len() as u64 };
        for (number, piece) in (0_u32..).zip(bytes.chunks(PIECE_BYTES)) {
            self.put_row(&piece_row(long.id, number), piece)?;
        }
        self.write_reference_count(long, references)?;
        Ok((Stored::Long(long), checksum))
    }

    /// Adds references to a staged value. The user may hold clones of it, and so put it more than once.
    async fn adopt_staged(&mut self, staged: &Staged, references: u32) -> Result<Stored> {
        if let Some(short) = &staged.short {
            return Ok(Stored::Inline(short.clone()));
        }
        let value = Stored::Long(staged.long);

        // The first put replaces the mark by a reference count.
        let unfinished_row = layout::numbered(layout::UNFINISHED, staged.long.id);
        let is_first_put = reading::get(self.rows, &unfinished_row).await?.is_some();
        if is_first_put {
            self.write_reference_count(staged.long, references)?;
            self.delete_row(&unfinished_row)?;
            return Ok(value);
        }

        // A later put shares the pieces, unless they have lost their last reference meanwhile.
        let count_row = layout::numbered(layout::REFERENCES, staged.long.id);
        let is_removed = reading::get(self.rows, &count_row).await?.is_none();
        if is_removed {
            let text = "the staged value was put before and has been removed since; nothing was written";
            return Err(Error::new(ErrorKind::InvalidInput, text));
        }
        self.add_references(&value, references).await?;
        Ok(value)
    }

    /// Records how many entries and commits refer to a long value.
    fn write_reference_count(&mut self, long: Long, references: u32) -> Result<()> {
        self.put_row(&layout::numbered(layout::REFERENCES, long.id), &references.to_le_bytes())
    }

    /// How many entries and commits refer to a long value. A missing count is damage.
    async fn read_reference_count(&self, long: Long) -> Result<u32> {
        let row = self.row(&layout::numbered(layout::REFERENCES, long.id)).await?;
        let row =
            row.ok_or_else(|| layout::damaged(format!("nothing refers to the long value {}", long.id)))?;
        layout::Fields(row).u32()
    }

    /// Removes one reference to a long value, and the pieces with the last reference. Does nothing for an
    /// inline value.
    pub(super) async fn remove_reference(&mut self, value: &Stored) -> Result<()> {
        let Stored::Long(long) = value else { return Ok(()) };
        match self.read_reference_count(*long).await? {
            0 | 1 => {
                self.delete_row(&layout::numbered(layout::REFERENCES, long.id))?;
                for number in 0..piece_count(long.length) {
                    self.delete_row(&piece_row(long.id, number))?;
                }
                Ok(())
            }
            references => self.write_reference_count(*long, references - 1),
        }
    }

    /// Adds references to a long value that has a reference count. Does nothing for an inline value.
    pub(super) async fn add_references(&mut self, value: &Stored, references: u32) -> Result<()> {
        let Stored::Long(long) = value else { return Ok(()) };
        let count = self.read_reference_count(*long).await?;
        self.write_reference_count(*long, count + references)
    }
}

/// The key of the row with the piece `number` of the long value `id`.
pub(in crate::store) fn piece_row(id: u64, number: u32) -> Vec<u8> {
    layout::row(layout::PIECE, &[&id.to_be_bytes(), &number.to_be_bytes()])
}

fn piece_count(length: u64) -> u32 {
    u32::try_from(length.div_ceil(PIECE_BYTES as u64)).unwrap_or(u32::MAX)
}
