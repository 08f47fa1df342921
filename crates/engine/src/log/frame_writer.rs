//! Encodes a series of frames into a buffer, so that a few large writes suffice. The log writer uses it for
//! each group of commits; compaction, recovery and backups use it too.
//!
//! A frame is a header and a body of entries. One frame takes three steps, which [`FrameWriter::frame`]
//! combines:
//!
//! 1. [`FrameWriter::open`] leaves space for the header.
//! 2. [`FrameWriter::append`] adds an entry. A short value is copied into the buffer. A long value stays in
//!    the caller's memory, and the writer only remembers where it belongs.
//! 3. [`FrameWriter::close`] fills in the header, with the length and the checksum of the body.
//!
//! [`FrameWriter::write_to`] then writes the buffer, with the long values in their places.
//!
//! The body checksum covers a *salt*, which ties the frame to its segment and offset, and then the body
//! without the values. Each value has its own checksum in its header. So the checksummed bytes are many short
//! parts of the buffer. The writer gathers these parts, and hashes many of them in one call.
//!
//! This frame has an entry with a short value, and an entry with a long one. Dots stand for padding:
//!
//! ```text
//! in the segment   | header | header . | short | . header . | long value | . |
//! in the buffer    | header | header . | short | . header . |            | . |
//! hashed parts              |--------|       |----------|            |---|
//! ```
//!
//! So an *offset* in the segment and an *index* in the buffer differ by the start of the first frame, and by
//! the long values before them.
//!
//! Invariant: an entry never takes more than [`FrameEntry::bytes_max`], so the space that the caller reserved
//! suffices.

mod reused_buffer;

use std::io::IoSlice;

use self::reused_buffer::ReusedBuffer;
use super::checkpoint::page_sums::PageSums;
use super::frame_entry::{FrameEntry, FrameValue};
use crate::env::File;
use crate::format::bytes::copy_short;
use crate::format::checksum::{self, Nonce, finish_salted};
use crate::format::entry::{KeyRevision, Layout, PlainHeader, PlainName, Subject};
use crate::format::frame::{self, FrameHeader};
use crate::format::{CHUNK_SIZE, CHUNKED_ABOVE, UNIT, align_up};
use crate::likely::require;
use crate::numbers::Timestamp;

/// Values up to this length are copied into the buffer, which costs less than a further piece of the write.
/// Longer ones are written from their own memory.
const COPIED_BYTES_MAX: usize = 2 << 10;

/// A long write is split into calls of about this length, so that the disk works on one while the system
/// copies the next.
const WRITE_BYTES_MAX: usize = 8 << 20;

/// The gathered parts of the buffer are hashed when they have this many bytes.
const GATHERED_BYTES_MAX: usize = 4 << 10;

/// [`UNIT`] as a length in memory.
const WORD: usize = size_of::<u64>();

#[cfg_attr(optimized, inline(always))]
fn zero_last_word(bytes: &mut [u8]) {
    *bytes.last_chunk_mut().expect("a header is longer than a word") = [0; WORD];
}

/// The checksums of the 64-KiB chunks of a value. Empty for a value that is stored in one piece.
#[inline]
fn chunk_sums(value: &[u8]) -> Vec<u32> {
    if value.len() as u64 <= CHUNKED_ABOVE {
        return Vec::new();
    }
    value.chunks(CHUNK_SIZE).map(checksum::plain).collect()
}

/// The position of a written entry in its segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EntryPosition {
    pub(crate) start: u64,
    pub(crate) end: u64,
    /// The length of its value if that is in a linked segment; otherwise 0.
    pub(crate) linked_bytes: u32,
}

/// The buffers of a frame writer. They are reused for the next group, which saves page faults.
#[derive(Debug, Default)]
pub(crate) struct Buffers {
    bytes: ReusedBuffer,
    hash_buffer: ReusedBuffer,
}

impl Buffers {
    /// Larger buffers are freed after their group, and not reused.
    const BUSY_BYTES_MAX: usize = 16 << 20;
    /// An idle log frees larger buffers. A group of a few thousand rows fits into this size.
    pub(crate) const IDLE_BYTES_MAX: usize = 512 << 10;

    /// Frees the buffers if they are larger than `bytes`.
    pub(crate) fn trim(&mut self, bytes: usize) {
        if self.bytes.capacity() > bytes {
            *self = Self::default();
        }
    }
}

/// Frames that will be written to a segment at one offset.
#[derive(Debug)]
pub(crate) struct FrameWriter<'a> {
    nonce: Nonce,
    alignment: u64,
    /// The offset in the segment at which the first frame begins.
    start: u64,
    /// Everything except long values.
    buffer: ReusedBuffer,
    /// The values that are not copied into `buffer`, in order.
    long_values: Vec<LongValue<'a>>,
    /// Their total length.
    long_value_bytes: u64,
    /// Joins the salt and the parts of the body checksum, because a checksum call has a high fixed cost.
    hash_buffer: ReusedBuffer,
}

/// A value that is written from the caller's memory.
#[derive(Clone, Copy, Debug)]
struct LongValue<'a> {
    /// The value belongs right before this index of the writer's buffer.
    buffer_index: usize,
    bytes: &'a [u8],
}

/// A frame that still takes entries.
#[derive(Debug)]
pub(crate) struct OpenFrame {
    header: FrameHeader,
    /// The offset of the header in the segment.
    offset: u64,
    /// The index of the header in the buffer.
    buffer_index: usize,
    /// The body checksum so far.
    hasher: crc32fast::Hasher,
}

impl<'a> FrameWriter<'a> {
    /// Begins without frames, at `start` of a segment.
    pub(crate) fn new(nonce: Nonce, alignment: u64, start: u64) -> Self {
        Self::with_buffers(Buffers::default(), nonce, alignment, start)
    }

    /// Begins without frames, at `start` of a segment, and reuses `buffers`.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn with_buffers(buffers: Buffers, nonce: Nonce, alignment: u64, start: u64) -> Self {
        let Buffers { bytes: mut buffer, hash_buffer } = buffers;
        buffer.clear();
        Self { nonce, alignment, start, buffer, long_values: Vec::new(), long_value_bytes: 0, hash_buffer }
    }

    /// Allocates the buffer at once if the group has very many entries, and otherwise does nothing. `bytes`
    /// may be too many, because it may count long values, which take no space in the buffer.
    pub(crate) fn reserve(&mut self, entries: usize, bytes: u64) {
        const LARGE_ENTRIES: usize = 1 << 17;
        if entries >= LARGE_ENTRIES {
            self.buffer.reserve(usize::try_from(bytes).expect("a segment is mapped as a whole"));
        }
    }

    /// Returns the buffers for reuse.
    pub(crate) fn into_buffers(mut self) -> Buffers {
        let mut buffers = Buffers::default();
        self.return_buffers(&mut buffers);
        buffers
    }

    /// [`Self::into_buffers`] without a move of the writer, which is of no use afterwards.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn return_buffers(&mut self, buffers: &mut Buffers) {
        std::mem::swap(&mut self.buffer, &mut buffers.bytes);
        std::mem::swap(&mut self.hash_buffer, &mut buffers.hash_buffer);
        buffers.trim(Buffers::BUSY_BYTES_MAX);
    }

    #[inline]
    pub(crate) fn alignment(&self) -> u64 {
        self.alignment
    }

    /// The offset in the segment after all bytes so far. Between frames, the next frame begins there.
    pub(crate) fn position(&self) -> u64 {
        self.start + self.buffer.len() as u64 + self.long_value_bytes
    }

    /// Appends bytes that the body checksum covers.
    #[inline]
    fn append_hashed(&mut self, bytes: &[u8]) {
        self.buffer.append(bytes);
        self.hash_buffer.append(bytes);
    }

    /// Appends zeros up to an offset in the segment. The body checksum covers them.
    #[inline]
    fn pad_to(&mut self, position: u64) {
        let padding = usize::try_from(position - self.position()).expect("padding is short");
        if padding > 0 {
            self.buffer.append_stale(padding).fill(0);
            self.hash_buffer.append_stale(padding).fill(0);
        }
    }

    /// Appends a frame with `entries`. Fills in the lengths and the number of entries in `header`. Calls
    /// `placed` with the position of each entry, in order.
    pub(crate) fn frame(
        &mut self,
        header: FrameHeader,
        entries: impl Iterator<Item = FrameEntry<'a>>,
        mut placed: impl FnMut(EntryPosition),
    ) {
        let mut frame = self.open(header);
        for entry in entries {
            placed(self.append(&mut frame, &entry));
        }
        self.close(&mut frame);
    }

    /// Appends a frame whose `entries` consist of an encoded header and a stored value. Calls `placed` with
    /// the position of each entry, in order.
    pub(crate) fn frame_of_encoded(
        &mut self,
        header: FrameHeader,
        entries: impl Iterator<Item = (&'a [u8], &'a [u8])>,
        mut placed: impl FnMut(EntryPosition),
    ) {
        let mut frame = self.open(header);
        for (entry_header, value) in entries {
            let start = self.position();
            self.append_hashed(entry_header);
            let position = self.value_after_header(start, value, &chunk_sums(value), &mut frame.hasher);
            placed(position);
            frame.header.entries += 1;
        }
        self.close(&mut frame);
    }

    /// Appends a frame whose body has no entries. Its length must be a multiple of 8 bytes.
    pub(crate) fn plain_frame(&mut self, header: FrameHeader, body: &[u8]) {
        let mut frame = self.open(header);
        self.append_hashed(body);
        self.close(&mut frame);
    }

    /// Begins a frame, and leaves space for its header.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn open(&mut self, header: FrameHeader) -> OpenFrame {
        let offset = self.position();
        let buffer_index = self.buffer.len();
        self.buffer.append_stale(frame::BYTES);
        // The body checksum begins with the salt, and skips the header.
        self.hash_buffer.append(&header.salt(self.nonce, offset).bytes());
        let hasher = checksum::new_hasher();
        OpenFrame { header: FrameHeader { entries: 0, ..header }, offset, buffer_index, hasher }
    }

    /// Ends a frame, and fills in its header.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn close(&mut self, frame: &mut OpenFrame) {
        let OpenFrame { header, offset, buffer_index, hasher } = frame;
        self.hash_gathered(hasher);
        header.body_length = self.position() - *offset - frame::LENGTH;
        let body_checksum = finish_salted(hasher.clone());
        header.encode(&mut self.buffer[*buffer_index..], body_checksum, self.nonce, *offset);
    }

    /// Keeps the gathered parts short. Call this once for each entry.
    #[cfg_attr(optimized, inline(always))]
    fn hash_if_due(&mut self, hasher: &mut crc32fast::Hasher) {
        if self.hash_buffer.len() >= GATHERED_BYTES_MAX {
            std::hint::cold_path();
            self.hash_gathered(hasher);
        }
    }

    #[cfg_attr(optimized, inline(always))]
    fn hash_gathered(&mut self, hasher: &mut crc32fast::Hasher) {
        hasher.update(&self.hash_buffer);
        self.hash_buffer.clear();
    }

    /// Adds an entry to the open frame.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn append(&mut self, frame: &mut OpenFrame, entry: &FrameEntry<'a>) -> EntryPosition {
        // The usual entry takes a faster path: it has a user's key or hash and a short value, and is not
        // moved.
        let name = match entry.subject {
            Subject::Key(key) => Some(PlainName::Key(key)),
            Subject::Named(full) => Some(PlainName::Named(full)),
            Subject::Hash(hash) => Some(PlainName::Hash(hash)),
            Subject::NamedHash(..) | Subject::System(_) => None,
        };
        if let Some(name) = name
            && let FrameValue::Inline(bytes) = entry.value
            && entry.moved.is_none()
            && let Some(position) = self.append_plain(frame, name, bytes, entry.deadline, entry.revision)
        {
            return position;
        }
        frame.header.entries += 1;
        // `any_entry` gets a copy. A reference to the original would force the entry into memory on the fast
        // path too.
        let copy = *entry;
        self.any_entry(&copy, &mut frame.hasher)
    }

    /// Appends an entry of any form.
    fn any_entry(&mut self, entry: &FrameEntry<'a>, hasher: &mut crc32fast::Hasher) -> EntryPosition {
        let start = self.position();
        let value = entry.inline_value();
        let chunk_sums = chunk_sums(value);
        let checksum = if value.is_empty() {
            0
        } else if chunk_sums.is_empty() {
            checksum::plain(value)
        } else {
            // The checksum of the whole value follows from those of its chunks, without a second pass.
            let lengths = value.chunks(CHUNK_SIZE).map(|chunk| chunk.len() as u64);
            checksum::combine(chunk_sums.iter().copied().zip(lengths))
        };
        entry.header_with(checksum).encode_with(|field| self.append_hashed(field));
        let linked_bytes = if let FrameValue::Linked(place) = entry.value { place.length } else { 0 };
        let position = self.value_after_header(start, value, &chunk_sums, hasher);
        EntryPosition { linked_bytes, ..position }
    }

    /// Ends the entry whose header was just appended at `start`: appends the padded value, and then its
    /// `chunk_sums`.
    #[inline]
    fn value_after_header(
        &mut self,
        start: u64,
        bytes: &'a [u8],
        chunk_sums: &[u32],
        hasher: &mut crc32fast::Hasher,
    ) -> EntryPosition {
        let length = bytes.len() as u64;
        let is_chunked = length > CHUNKED_ABOVE;
        let Layout { payload: value_start, payload_length, end, .. } =
            Layout::new(start, self.position(), length, is_chunked, self.alignment);
        self.pad_to(value_start);
        if !bytes.is_empty() {
            self.append_value(bytes);
            self.pad_to(align_up(value_start + payload_length, UNIT));
            for sum in chunk_sums {
                self.append_hashed(&sum.to_le_bytes());
            }
            self.pad_to(end);
        }
        self.hash_if_due(hasher);
        EntryPosition { start, end, linked_bytes: 0 }
    }

    /// The fast path of [`Self::append`], for a new entry of a user. It produces the same bytes as `any_entry` would.
    /// Appends nothing if the value is too long for the buffer.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn append_plain(
        &mut self,
        frame: &mut OpenFrame,
        name: PlainName<'_>,
        value: &[u8],
        deadline: Option<Timestamp>,
        revision: Option<KeyRevision>,
    ) -> Option<EntryPosition> {
        require!(value.len() <= COPIED_BYTES_MAX);
        // After a call, the compiler would forget what the caller has tested.
        let is_packed_tightly = self.alignment == UNIT;
        frame.header.entries += 1;
        self.hash_if_due(&mut frame.hasher);
        let payload_length = u32::try_from(value.len()).expect("the value is short");
        let header =
            PlainHeader { name, deadline, revision, payload_length, checksum: checksum::plain(value) };
        let start = self.position();
        let padded = |length: usize| (length + WORD - 1) & !(WORD - 1);
        let head_length = padded(header.length());
        let gap = if is_packed_tightly { 0 } else { self.gap_before(start + head_length as u64, value) };
        let length = head_length + gap + padded(value.len());

        // Each padding lies within one word, which is zeroed first and then overwritten in part.
        let entry = self.buffer.append_stale(length);
        zero_last_word(entry);
        let (before_value, rest) = entry.split_at_mut(head_length + gap);
        if gap > 0 {
            before_value.fill(0);
        }
        zero_last_word(before_value);
        header.encode(before_value);
        rest[..value.len()].copy_from_slice(value);

        // The body checksum takes everything but the value.
        let hashed = self.hash_buffer.append_stale(length - value.len());
        zero_last_word(hashed);
        copy_short(hashed, before_value);
        Some(EntryPosition { start, end: start + length as u64, linked_bytes: 0 })
    }

    /// The padding between a header that ends at the unit `head_end`, and its `value`.
    #[cfg_attr(optimized, inline(always))]
    fn gap_before(&self, head_end: u64, value: &[u8]) -> usize {
        std::hint::cold_path();
        let layout = Layout::new(head_end, head_end, value.len() as u64, false, self.alignment);
        usize::try_from(layout.payload - head_end).expect("padding is short")
    }

    /// Appends a value, and leaves it out of the body checksum.
    fn append_value(&mut self, bytes: &'a [u8]) {
        if bytes.len() <= COPIED_BYTES_MAX {
            self.buffer.append(bytes);
        } else {
            self.long_values.push(LongValue { buffer_index: self.buffer.len(), bytes });
            self.long_value_bytes += bytes.len() as u64;
        }
    }

    /// Adds all frames to the checksums of the segment's pages, which checkpoints store.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn sum_pages(&self, sums: &mut PageSums) {
        let mut from = 0;
        let mut offset = self.start;
        for &LongValue { buffer_index, bytes } in &self.long_values {
            sums.append(offset, &self.buffer[from..buffer_index]);
            offset += (buffer_index - from) as u64;
            // The inner pages of a long value hold no key, so only its ends are summed.
            sums.append_ends(offset, bytes);
            offset += bytes.len() as u64;
            from = buffer_index;
        }
        sums.append(offset, &self.buffer[from..]);
    }

    /// Writes all frames to `file`.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn write_to(&self, file: &dyn File) -> std::io::Result<()> {
        if self.long_values.is_empty() && self.buffer.len() <= WRITE_BYTES_MAX {
            return file.write_all_at(&self.buffer, self.start);
        }
        self.write_pieces_to(file)
    }

    /// Writes the pieces with vectored writes, one whenever [`WRITE_BYTES_MAX`] bytes have gathered.
    fn write_pieces_to(&self, file: &dyn File) -> std::io::Result<()> {
        let mut gathered = Vec::with_capacity(2 * self.long_values.len() + 1);
        let mut start = self.start;
        let mut end = start;
        for piece in self.pieces().flat_map(|piece| piece.chunks(WRITE_BYTES_MAX)) {
            gathered.push(IoSlice::new(piece));
            end += piece.len() as u64;
            if end - start >= WRITE_BYTES_MAX as u64 {
                file.write_all_vectored_at(&mut gathered, start)?;
                gathered.clear();
                start = end;
            }
        }
        file.write_all_vectored_at(&mut gathered, start)
    }

    /// All bytes in order: the parts of the buffer, and the long values between them.
    pub(crate) fn pieces(&self) -> impl Iterator<Item = &[u8]> {
        let last_part_start = self.long_values.last().map_or(0, |value| value.buffer_index);
        let mut from = 0;
        let up_to_last_value = self.long_values.iter().flat_map(move |&LongValue { buffer_index, bytes }| {
            let part_before = &self.buffer[from..buffer_index];
            from = buffer_index;
            [part_before, bytes]
        });
        up_to_last_value.chain([&self.buffer[last_part_start..]])
    }
}

#[cfg(test)]
mod tests;
