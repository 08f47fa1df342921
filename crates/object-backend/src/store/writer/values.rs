//! Stores long values in pieces, and counts the entries and commits that refer to them.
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
    /// Writes the pieces of a long value, with this number of references. Returns the value and its checksum.
    pub(super) async fn keep(&mut self, content: &Content, references: u32) -> Result<(Stored, u32)> {
        let bytes = match content {
            Content::Staged(staged) => {
                let staged = Staged::of_receipt(staged, self.ids)?;
                return Ok((self.adopt(staged, references).await?, staged.checksum));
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
        self.refer(long, references)?;
        Ok((Stored::Long(long), checksum))
    }

    /// Adds references to a staged value. Its clones can be put more than once.
    async fn adopt(&mut self, staged: &Staged, references: u32) -> Result<Stored> {
        if let Some(short) = &staged.short {
            return Ok(Stored::Inline(short.clone()));
        }
        let value = Stored::Long(staged.long);
        let unfinished = layout::numbered(layout::UNFINISHED, staged.long.id);
        if reading::get(self.rows, &unfinished).await?.is_some() {
            self.refer(staged.long, references)?;
            self.delete_row(&unfinished)?;
            return Ok(value);
        }
        let reference_count = layout::numbered(layout::REFERENCES, staged.long.id);
        if reading::get(self.rows, &reference_count).await?.is_some() {
            self.share(&value, references).await?;
        } else {
            let text = "the staged value was put before and has been removed since; nothing was written";
            return Err(Error::new(ErrorKind::InvalidInput, text));
        }
        Ok(value)
    }

    /// Records how many entries and commits refer to a long value.
    fn refer(&mut self, long: Long, references: u32) -> Result<()> {
        self.put_row(&layout::numbered(layout::REFERENCES, long.id), &references.to_le_bytes())
    }

    async fn references(&self, long: Long) -> Result<u32> {
        let row = self.row(&layout::numbered(layout::REFERENCES, long.id)).await?;
        let row =
            row.ok_or_else(|| layout::damaged(format!("nothing refers to the long value {}", long.id)))?;
        layout::Fields(row).u32()
    }

    /// Removes a reference to a value. If that was the last reference, it also removes the pieces.
    pub(super) async fn release(&mut self, value: &Stored) -> Result<()> {
        let Stored::Long(long) = value else { return Ok(()) };
        match self.references(*long).await? {
            0 | 1 => {
                self.delete_row(&layout::numbered(layout::REFERENCES, long.id))?;
                for number in 0..pieces_of(long.length) {
                    self.delete_row(&piece_row(long.id, number))?;
                }
                Ok(())
            }
            references => self.refer(*long, references - 1),
        }
    }

    /// Adds references to a stored value.
    pub(super) async fn share(&mut self, value: &Stored, references: u32) -> Result<()> {
        let Stored::Long(long) = value else { return Ok(()) };
        let present = self.references(*long).await?;
        self.refer(*long, present + references)
    }
}

/// The row of a piece of a long value.
pub(in crate::store) fn piece_row(id: u64, number: u32) -> Vec<u8> {
    layout::row(layout::PIECE, &[&id.to_be_bytes(), &number.to_be_bytes()])
}

fn pieces_of(length: u64) -> u32 {
    u32::try_from(length.div_ceil(PIECE_BYTES as u64)).unwrap_or(u32::MAX)
}
