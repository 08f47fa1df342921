//! Reads values in memory maps and verifies their checksums.
//!
//! Invariant: no byte is returned before it has been verified since the store was opened, unless
//! [`VerifyReads`] says otherwise.

mod stored_checksum;

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use self::stored_checksum::stored_checksum;
use super::frame_lookup::sequence_at;
use super::segment::Segment;
use super::segment::verified_values::SHORT_BYTES;
use crate::compression;
use crate::env::lock::OnceLock;
use crate::env::{StoreMap, will_read_now, will_read_value};
use crate::error::{Error, Result, escape_key};
use crate::format::{CHUNK_BYTES, CHUNKED_ABOVE, checksum};
use crate::likely::likely_some;
use crate::numbers::Sequence;
use crate::options::VerifyReads;
use crate::value::Value;

/// The pages of a value of this length are requested from the disk together.
pub(crate) const LONG_BYTES: usize = 16 << 10;

/// The position of a value, and the checksums that it must match.
#[derive(Clone, Debug)]
pub(crate) struct PayloadRef {
    /// The segment of the entry, or the stream.
    pub(crate) segment: Arc<Segment>,
    /// The segment of the payload, if the entry only refers to it.
    pub(crate) linked: Option<Arc<Segment>>,
    pub(crate) map: StoreMap,
    /// Offset of the payload in the map.
    pub(crate) start: u64,
    pub(crate) length: u64,
    pub(crate) checksum: u32,
    /// Offset of the table of chunk checksums, which long values have.
    pub(crate) table: Option<u64>,
    /// The offset under which the segment remembers that the value was verified. Values with a table remember
    /// each chunk.
    pub(crate) entry_start: u64,
    pub(crate) policy: VerifyReads,
    /// The alignment of values in this store.
    pub(crate) alignment: u64,
    /// The commit that wrote the entry, if it is already known.
    pub(crate) sequence: Option<Sequence>,
    /// The key or the hash of the entry, for messages.
    pub(crate) name: Vec<u8>,
    pub(crate) key_hash: u64,
    /// Set when the table, or a long value without one, has matched the checksum of the whole value.
    pub(crate) table_verified: OnceLock<()>,
    pub(crate) form: Encoding,
}

/// The relation between the stored bytes and the value.
#[derive(Clone, Debug)]
pub(crate) enum Encoding {
    Plain,
    /// Reads return the stored bytes, as compaction needs them.
    Compressed,
    Expanded(Value),
}

/// A value in one piece, in a segment that stays mapped. It may not have been verified yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MappedValue<'a> {
    pub(crate) segment: &'a Segment,
    pub(crate) map: &'a StoreMap,
    /// Offset of the payload in the segment.
    pub(crate) start: u64,
    pub(crate) length: u64,
    pub(crate) checksum: u32,
    /// The offset under which the segment remembers that the value was verified.
    pub(crate) entry_start: u64,
    /// If the value is compressed, the other fields describe the stored bytes.
    pub(crate) is_compressed: bool,
}

impl<'a> MappedValue<'a> {
    /// The value in place. `None` if it is compressed or fails its checksum; the general path reports the error.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn verified(&self, policy: VerifyReads) -> Option<&'a [u8]> {
        if self.is_compressed { None } else { self.stored(policy) }
    }

    /// The value, expanded if necessary. `None` if it is damaged.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn to_value(self, policy: VerifyReads, alignment: u64) -> Option<Value> {
        let stored = self.stored(policy)?;
        if self.is_compressed {
            expand(self.segment, stored, alignment)
        } else {
            Some(Value::new(self.map, self.start, self.length))
        }
    }

    /// The length of the value, without a verification.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn length_hint(&self) -> Option<u64> {
        if !self.is_compressed {
            return Some(self.length);
        }
        compression::expanded_length(self.map.slice(self.start, self.length)?).map(|length| length as u64)
    }

    /// The stored bytes, if they match their checksum.
    #[cfg_attr(optimized, inline(always))]
    fn stored(&self, policy: VerifyReads) -> Option<&'a [u8]> {
        let bytes = likely_some!(self.map.slice(self.start, self.length));
        will_read_value(bytes);
        let is_trusted = match policy {
            VerifyReads::FirstTouch => {
                self.segment.verified_values().contains(self.entry_start..self.start + self.length)
            }
            VerifyReads::Always => false,
            VerifyReads::Never => true,
        };
        if !is_trusted
            && !verify(self.segment, bytes, self.checksum, self.entry_start..self.start + self.length)
        {
            std::hint::cold_path();
            return None;
        }
        Some(bytes)
    }
}

#[cold]
fn expand(segment: &Segment, stored: &[u8], alignment: u64) -> Option<Value> {
    segment.expand(stored, alignment).ok()
}

/// Verifies a value, and remembers that for `part` of the segment.
#[inline(never)]
fn verify(segment: &Segment, bytes: &[u8], checksum: u32, part: Range<u64>) -> bool {
    let is_valid = stored_checksum(requested(bytes)) == checksum;
    if is_valid {
        segment.verified_values().insert(part);
    }
    is_valid
}

/// Whether the checksum of a chunk equals the one in the table.
fn chunk_is_valid(chunk: &[u8], table: &[u8], index: usize) -> bool {
    table.get(index * 4..index * 4 + 4) == Some(&stored_checksum(chunk).to_le_bytes()[..])
}

/// Requests all pages of a long value from the disk at once. Page faults would read them one by one.
fn requested(bytes: &[u8]) -> &[u8] {
    if bytes.len() >= LONG_BYTES {
        will_read_now(bytes);
    }
    bytes
}

impl PayloadRef {
    /// Verifies and expands a compressed value.
    pub(crate) fn expanded(mut self) -> Result<Self> {
        if let Encoding::Compressed = self.form {
            let value = self.segment.expand(self.piece(0)?, self.alignment).map_err(|why| {
                let text = format!("the value of {} {why}", escape_key(&self.name));
                Error::damaged(self.path(), self.start, text)
            })?;
            self.form = Encoding::Expanded(value);
        }
        Ok(self)
    }

    /// The file that has the payload.
    pub(crate) fn path(&self) -> &Path {
        &self.linked.as_ref().unwrap_or(&self.segment).path
    }

    pub(crate) fn length(&self) -> u64 {
        if let Encoding::Expanded(value) = &self.form { value.len() as u64 } else { self.length }
    }

    /// The checksum of the bytes that [`Self::value`] returns.
    pub(crate) fn value_checksum(&self) -> u32 {
        if let Encoding::Expanded(value) = &self.form { checksum::plain(value) } else { self.checksum }
    }

    fn bytes(&self, start: u64, length: u64) -> Result<&[u8]> {
        self.map.slice(start, length).ok_or_else(|| {
            let text =
                format!("{length} bytes of the value of {} are not in the file", escape_key(&self.name));
            Error::damaged(self.path(), start, text)
        })
    }

    /// The whole value, verified.
    pub(crate) fn value(self) -> Result<Value> {
        if let Encoding::Expanded(value) = self.form {
            return Ok(value.with_key_hash(self.key_hash));
        }
        let bytes = self.bytes(self.start, self.length)?;
        // Longer values may not fit into memory, and their readers may want only a part.
        if self.length <= CHUNKED_ABOVE {
            will_read_value(bytes);
        }
        if self.table.is_some() {
            let mut at = 0;
            while at < self.length {
                at += self.piece(at)?.len() as u64;
            }
        } else {
            self.verify_whole()?;
        }
        Ok(Value::new(&self.map, self.start, self.length).with_key_hash(self.key_hash))
    }

    /// The verified bytes from `position` to the end of its piece. Empty at the end of the value.
    pub(crate) fn piece(&self, position: u64) -> Result<&[u8]> {
        if let Encoding::Expanded(value) = &self.form {
            return Ok(usize::try_from(position)
                .ok()
                .and_then(|start| value.get(start..))
                .unwrap_or_default());
        }
        if position >= self.length {
            return Ok(&[]);
        }
        if self.table.is_none() {
            self.verify_whole()?;
            return self.bytes(self.start + position, self.length - position);
        }
        let chunk = position / CHUNK_BYTES;
        let chunk_start = chunk * CHUNK_BYTES;
        let chunk_length = CHUNK_BYTES.min(self.length - chunk_start);
        let bytes = self.bytes(self.start + chunk_start, chunk_length)?;
        let chunk_at = self.start + chunk_start;
        if self.must_verify(chunk_at..chunk_at + chunk_length) {
            let table = self.table_bytes()?;
            let index = usize::try_from(chunk).unwrap_or(usize::MAX);
            // The system reads ahead in streams by itself.
            let bytes = if self.segment.kept_map().is_some() { requested(bytes) } else { bytes };
            if !chunk_is_valid(bytes, table, index) {
                return Err(self.corruption_error(chunk_at));
            }
            self.segment.verified_values().insert(chunk_at..chunk_at + chunk_length);
        }
        let skipped = usize::try_from(position - chunk_start).expect("a chunk is short");
        Ok(&bytes[skipped..])
    }

    fn verify_whole(&self) -> Result<()> {
        let end =
            if self.linked.is_some() { self.entry_start + SHORT_BYTES } else { self.start + self.length };
        let part = self.entry_start..end;
        if self.must_verify(part.clone()) && self.table_verified.get().is_none() {
            if stored_checksum(requested(self.bytes(self.start, self.length)?)) != self.checksum {
                return Err(self.corruption_error(self.start));
            }
            // The bitmap takes memory, and compaction reads each value once.
            if self.policy == VerifyReads::FirstTouch {
                self.segment.verified_values().insert(part);
            }
            // Otherwise a reader would verify all of a long value for each piece.
            if self.length > CHUNKED_ABOVE {
                self.table_verified.get_or_init(|| ());
            }
        }
        Ok(())
    }

    /// The table of chunk checksums, verified against the checksum of the whole value. Each reader verifies
    /// the table only once: that takes time in proportion to the table, so verifying it for each chunk would
    /// take quadratic time.
    fn table_bytes(&self) -> Result<&[u8]> {
        let Some(at) = self.table else { return Ok(&[]) };
        let chunks = self.length.div_ceil(CHUNK_BYTES);
        let table = self.bytes(at, chunks * 4)?;
        if self.table_verified.get().is_none() {
            let sums = table.chunks_exact(4).zip(0..).map(|(sum, index): (&[u8], u64)| {
                let sum = u32::from_le_bytes(sum.try_into().expect("four bytes"));
                (sum, CHUNK_BYTES.min(self.length - index * CHUNK_BYTES))
            });
            if checksum::combine(sums) != self.checksum {
                return Err(self.corruption_error(at));
            }
            self.table_verified.get_or_init(|| ());
        }
        Ok(table)
    }

    fn must_verify(&self, part: Range<u64>) -> bool {
        match self.policy {
            VerifyReads::FirstTouch => !self.segment.verified_values().contains(part),
            VerifyReads::Always => true,
            VerifyReads::Never => false,
        }
    }

    fn corruption_error(&self, offset: u64) -> Error {
        let name = escape_key(&self.name);
        let known = self.sequence.or_else(|| sequence_at(&self.segment, self.alignment, self.entry_start));
        let sequence = known.map_or_else(|| "unknown".to_owned(), |sequence| sequence.to_string());
        let what = format!("the value of {name} (sequence {sequence}) fails its checksum");
        Error::damaged(self.path(), offset, what)
    }
}
