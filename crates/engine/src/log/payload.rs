//! Reads values in memory maps and verifies their checksums. A payload may be compressed.
//!
//! There are two readers:
//!
//! - [`MappedValue`] serves the fast paths. It borrows a payload in one piece, and returns `None` for any
//!   damage.
//! - [`PayloadRef`] serves the general path. It keeps its segment alive, reads any payload, and explains
//!   damage.
//!
//! The general path finds a payload in one of three places:
//!
//! | place | *chunked* |
//! | --- | --- |
//! | in its entry | if it is over 1 MiB |
//! | in a stream segment | always |
//! | in a linked segment | never |
//!
//! A chunked payload has a table after it, with a checksum for each 64 KiB. So a reader can verify and return
//! one chunk at a time. Other payloads are verified as a whole.
//!
//! A segment remembers its verified parts in a bitmap, so that by default only the first read computes a
//! checksum. A *part* is a chunk, or an entry from its start to the end of its payload.
//!
//! Invariant: no byte is returned before it has been verified since the store was opened, unless
//! [`VerifyReads`] says otherwise.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use super::frame_lookup::sequence_at;
use super::segment::Segment;
use super::segment::verified_values::SHORT_BYTES;
use crate::compression;
use crate::env::lock::OnceLock;
use crate::env::{StoreMap, will_read_long, will_read_now, will_read_value};
use crate::error::{Error, Result, escape_key};
use crate::format::segment_header::SegmentKind;
use crate::format::{CHUNK_BYTES, CHUNKED_ABOVE, checksum};
use crate::likely::likely_some;
use crate::numbers::Sequence;
use crate::options::VerifyReads;
use crate::value::Value;

/// The pages of a value of at least this length are requested from the disk together.
pub(crate) const LONG_BYTES: usize = 16 << 10;
/// The length of one checksum in the table of a chunked payload.
const SUM_BYTES: usize = 4;

/// The position of a value, and the checksums that it must match.
#[derive(Clone, Debug)]
pub(crate) struct PayloadRef {
    /// The segment of the entry. For a value in a stream segment, that stream segment.
    pub(crate) segment: Arc<Segment>,
    /// The linked segment that has the payload, if the entry only refers to it.
    pub(crate) linked: Option<Arc<Segment>>,
    /// The map of the file that has the payload.
    pub(crate) map: StoreMap,
    /// Offset of the payload in the map.
    pub(crate) start: u64,
    /// The length of the payload, which differs from that of the value if the value is compressed.
    pub(crate) length: u64,
    /// The checksum of the whole payload.
    pub(crate) checksum: u32,
    /// Offset of the table of chunk checksums, if the payload is chunked.
    pub(crate) table: Option<u64>,
    /// The offset of the entry, under which `segment` remembers that a payload without chunks was verified.
    pub(crate) entry_start: u64,
    pub(crate) policy: VerifyReads,
    /// The alignment of values in this store.
    pub(crate) alignment: u64,
    /// The commit that wrote the entry, if it is already known.
    pub(crate) sequence: Option<Sequence>,
    /// The key or the hash of the entry, for messages.
    pub(crate) name: Vec<u8>,
    pub(crate) key_hash: u64,
    /// Set once this reader has verified `checksum`: against the table of a chunked payload, or, in spite of
    /// the name, against the bytes of a linked payload over 1 MiB, which has no table.
    pub(crate) table_verified: OnceLock<()>,
    pub(crate) form: Encoding,
}

/// The relation between the stored bytes and the value.
#[derive(Clone, Debug)]
pub(crate) enum Encoding {
    /// The payload is the value.
    Plain,
    /// The payload is compressed. Reads return the stored bytes, as compaction needs them.
    Compressed,
    /// The payload is compressed. Reads return this verified and expanded value.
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
    /// The offset of the entry, under which the segment remembers that the value was verified.
    pub(crate) entry_start: u64,
    /// If the value is compressed, the other fields describe the stored bytes.
    pub(crate) is_compressed: bool,
}

impl<'a> MappedValue<'a> {
    /// The value in place. `None` if it is compressed or fails its checksum; the general path reports the
    /// error.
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
            VerifyReads::FirstTouch => self.segment.verified_values().contains(self.part()),
            VerifyReads::Always => false,
            VerifyReads::Never => true,
        };
        if !is_trusted && !verify_outlined(self.segment, bytes, self.checksum, self.part()) {
            std::hint::cold_path();
            return None;
        }
        Some(bytes)
    }

    /// The part of the segment that counts as verified once this value is.
    #[cfg_attr(optimized, inline(always))]
    fn part(&self) -> Range<u64> {
        self.entry_start..self.start + self.length
    }
}

#[cold]
fn expand(segment: &Segment, stored: &[u8], alignment: u64) -> Option<Value> {
    segment.expand(stored, alignment).ok()
}

#[inline(never)]
fn verify_outlined(segment: &Segment, bytes: &[u8], checksum: u32, part: Range<u64>) -> bool {
    verify_and_remember(segment, bytes, checksum, part)
}

/// Verifies a value, and remembers that for `part` of the segment.
#[cfg_attr(optimized, inline(always))]
pub(crate) fn verify_and_remember(segment: &Segment, bytes: &[u8], checksum: u32, part: Range<u64>) -> bool {
    let is_valid = checksum::plain(with_read_ahead(segment, bytes)) == checksum;
    if is_valid {
        segment.verified_values().insert(part);
    }
    is_valid
}

/// Whether the checksum of a chunk equals the one in the table.
fn chunk_is_valid(chunk: &[u8], table: &[u8], index: usize) -> bool {
    let at = index * SUM_BYTES;
    let recorded_sum = table.get(at..at + SUM_BYTES);
    let actual_sum = checksum::plain(chunk).to_le_bytes();
    recorded_sum == Some(&actual_sum[..])
}

/// Returns `bytes`. If they are long, first requests all their pages from the disk at once, because page
/// faults would read them one by one.
#[inline]
fn with_read_ahead<'b>(segment: &Segment, bytes: &'b [u8]) -> &'b [u8] {
    if bytes.len() >= LONG_BYTES {
        std::hint::cold_path();
        // This process has written the rest of the log, or has read it at the open. So that is usually cached.
        let is_new = segment.kind == SegmentKind::Log && !segment.is_covered();
        if is_new { will_read_long(bytes) } else { will_read_now(bytes) }
    }
    bytes
}

impl PayloadRef {
    /// Verifies and expands a compressed value.
    pub(crate) fn expanded(mut self) -> Result<Self> {
        if let Encoding::Compressed = self.form {
            // A compressed payload is never chunked, so its first piece is all of it.
            let stored = self.piece(0)?;
            let value = self.segment.expand(stored, self.alignment).map_err(|why| {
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

    /// The length of the bytes that [`Self::value`] returns.
    pub(crate) fn length(&self) -> u64 {
        if let Encoding::Expanded(value) = &self.form { value.len() as u64 } else { self.length }
    }

    pub(crate) fn value_checksum(&self) -> u32 {
        if let Encoding::Expanded(value) = &self.form { checksum::plain(value) } else { self.checksum }
    }

    /// Bytes of the map, without a verification.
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
        // Only a value up to 1 MiB is read ahead. Longer values may not fit into memory, and their readers
        // may want only a part.
        if self.length <= CHUNKED_ABOVE {
            will_read_value(bytes);
        }
        if self.table.is_some() {
            // Reading each piece verifies it.
            let mut at = 0;
            while at < self.length {
                at += self.piece(at)?.len() as u64;
            }
        } else {
            self.verify_whole()?;
        }
        Ok(Value::new(&self.map, self.start, self.length).with_key_hash(self.key_hash))
    }

    /// The verified bytes from `position` in the value to the end of their chunk, or to the end of a value
    /// without chunks. Empty at the end of the value.
    pub(crate) fn piece(&self, position: u64) -> Result<&[u8]> {
        if let Encoding::Expanded(value) = &self.form {
            let start = usize::try_from(position).unwrap_or(usize::MAX);
            return Ok(value.get(start..).unwrap_or_default());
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
        let bytes = self.verified_chunk(chunk)?;
        let skipped = usize::try_from(position - chunk_start).expect("a chunk is short");
        Ok(&bytes[skipped..])
    }

    /// The bytes of the chunk with this number.
    fn verified_chunk(&self, chunk: u64) -> Result<&[u8]> {
        let offset = self.start + chunk * CHUNK_BYTES;
        let length = self.chunk_length(chunk);
        let bytes = self.bytes(offset, length)?;
        if self.must_verify(offset..offset + length) {
            let table = self.table_bytes()?;
            let index = usize::try_from(chunk).unwrap_or(usize::MAX);
            // A stream segment has no kept map, and the system reads ahead in it by itself.
            let is_stream = self.segment.kept_map().is_none();
            let bytes = if is_stream { bytes } else { with_read_ahead(&self.segment, bytes) };
            if !chunk_is_valid(bytes, table, index) {
                return Err(self.corruption_error(offset));
            }
            self.segment.verified_values().insert(offset..offset + length);
        }
        Ok(bytes)
    }

    /// Only the last chunk may be shorter than [`CHUNK_BYTES`].
    fn chunk_length(&self, chunk: u64) -> u64 {
        CHUNK_BYTES.min(self.length - chunk * CHUNK_BYTES)
    }

    /// Verifies a payload without chunks, if the policy requires that.
    fn verify_whole(&self) -> Result<()> {
        // A linked payload lies in another file, so its part in `segment` is only the beginning of its entry.
        let part_end =
            if self.linked.is_some() { self.entry_start + SHORT_BYTES } else { self.start + self.length };
        let part = self.entry_start..part_end;
        if !self.must_verify(part.clone()) || self.table_verified.get().is_some() {
            return Ok(());
        }
        let bytes = with_read_ahead(
            self.linked.as_ref().unwrap_or(&self.segment),
            self.bytes(self.start, self.length)?,
        );
        if checksum::plain(bytes) != self.checksum {
            return Err(self.corruption_error(self.start));
        }
        // The bitmap takes memory, and only this policy reads it. Compaction, for example, reads each value
        // once.
        if self.policy == VerifyReads::FirstTouch {
            self.segment.verified_values().insert(part);
        }
        // Without this, a reader would verify all of a long value again for each piece.
        if self.length > CHUNKED_ABOVE {
            self.table_verified.get_or_init(|| ());
        }
        Ok(())
    }

    /// The table of chunk checksums, verified against the checksum of the whole value. Each reader verifies
    /// the table only once: that takes time in proportion to the table, so verifying it for each chunk would
    /// take quadratic time.
    fn table_bytes(&self) -> Result<&[u8]> {
        let Some(at) = self.table else { return Ok(&[]) };
        let chunks = self.length.div_ceil(CHUNK_BYTES);
        let table = self.bytes(at, chunks * SUM_BYTES as u64)?;
        if self.table_verified.get().is_none() {
            // The checksums and lengths of the chunks combine into the checksum of the whole payload.
            let sums = table.as_chunks::<SUM_BYTES>().0.iter().copied().map(u32::from_le_bytes);
            let sums_and_lengths = sums.zip((0..).map(|chunk| self.chunk_length(chunk)));
            if checksum::combine(sums_and_lengths) != self.checksum {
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
        let sequence = self.sequence.or_else(|| sequence_at(&self.segment, self.alignment, self.entry_start));
        let sequence_text = sequence.map_or_else(|| "unknown".to_owned(), |sequence| sequence.to_string());
        let what = format!("the value of {name} (sequence {sequence_text}) fails its checksum");
        Error::damaged(self.path(), offset, what)
    }
}
