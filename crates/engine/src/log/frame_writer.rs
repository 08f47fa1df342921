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
//! parts of the buffer. The writer queues these parts, and hashes many of them in one call.
//!
//! This frame has an entry with a short value, and an entry with a long one. Dots stand for padding:
//!
//! ```text
//! in the segment   | header | header . | short | . header . | long value | . |
//! in the buffer    | header | header . | short | . header . |            | . |
//! queued parts              |--------|       |----------|            |---|
//! ```
//!
//! So an *offset* in the segment and an *index* in the buffer differ by the start of the first frame, and by
//! the long values before them.
//!
//! Invariant: an entry never takes more than [`FrameEntry::bytes_max`], so the space that the caller reserved
//! suffices.

use std::io::IoSlice;
use std::ops::Range;

use super::checkpoint::page_sums::PageSums;
use super::frame_entry::{FrameEntry, FrameValue};
use crate::env::{File, reserve_large};
use crate::format::checksum::{self, Nonce, finish_salted};
use crate::format::entry::{Layout, PlainHeader, PlainName, Subject};
use crate::format::frame::{self, FrameHeader};
use crate::format::{CHUNK_SIZE, CHUNKED_ABOVE, UNIT, align_up};

/// Values up to this length are copied into the buffer, which costs less than a further piece of the write.
/// Longer ones are written from their own memory.
const COPIED_BYTES_MAX: usize = 2 << 10;

/// A long write is split into calls of about this length, so that the disk works on one while the system
/// copies the next.
const WRITE_BYTES_MAX: usize = 8 << 20;

/// How many queued parts of the buffer are hashed in one call.
const HASHED_PARTS: usize = 64;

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
    bytes: Vec<u8>,
    unhashed: Vec<Range<usize>>,
    hash_buffer: Vec<u8>,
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
    buffer: Vec<u8>,
    /// The values that are not copied into `buffer`, in order.
    long_values: Vec<LongValue<'a>>,
    /// Their total length.
    long_value_bytes: u64,
    /// The queued parts of `buffer`, which the body checksum of the current frame has yet to take.
    unhashed: Vec<Range<usize>>,
    /// The index in `buffer` at which the next part for `unhashed` begins. Moving it past a value leaves that
    /// value out of the checksum.
    hash_from: usize,
    /// Joins the salt and the queued parts, because a checksum call has a high fixed cost.
    hash_buffer: Vec<u8>,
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
        let Buffers { bytes: mut buffer, unhashed, hash_buffer } = buffers;
        buffer.clear();
        Self {
            nonce,
            alignment,
            start,
            buffer,
            long_values: Vec::new(),
            long_value_bytes: 0,
            unhashed,
            hash_buffer,
            hash_from: 0,
        }
    }

    /// Allocates the buffer at once if the group has very many entries, and otherwise does nothing. `bytes`
    /// may be too many, because it may count long values, which take no space in the buffer.
    pub(crate) fn reserve(&mut self, entries: usize, bytes: u64) {
        const LARGE_ENTRIES: usize = 1 << 17;
        if entries >= LARGE_ENTRIES {
            reserve_large(&mut self.buffer, usize::try_from(bytes).expect("a segment is mapped as a whole"));
        }
    }

    /// Returns the buffers for reuse.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn into_buffers(self) -> Buffers {
        let mut buffers =
            Buffers { bytes: self.buffer, unhashed: self.unhashed, hash_buffer: self.hash_buffer };
        buffers.trim(Buffers::BUSY_BYTES_MAX);
        buffers
    }

    /// The offset in the segment after all bytes so far. Between frames, the next frame begins there.
    pub(crate) fn position(&self) -> u64 {
        self.start + self.buffer.len() as u64 + self.long_value_bytes
    }

    /// Appends zeros up to an offset in the segment, which is at most 64 bytes ahead.
    #[cfg_attr(optimized, inline(always))]
    fn pad_to(&mut self, position: u64) {
        const ZEROS: [u8; 64] = [0; 64];
        let padding = usize::try_from(position - self.position()).expect("padding is short");
        let end = self.buffer.len() + padding;
        // Append too many zeros, and cut off the surplus. A copy of a fixed length needs no call of `memcpy`.
        if padding <= 8 {
            self.buffer.extend_from_slice(&ZEROS[..8]);
        } else {
            self.buffer.extend_from_slice(&ZEROS);
        }
        self.buffer.truncate(end);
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
            self.buffer.extend_from_slice(entry_header);
            let position = self.value_after_header(start, value, &chunk_sums(value), &mut frame.hasher);
            placed(position);
            frame.header.entries += 1;
        }
        self.close(&mut frame);
    }

    /// Appends a frame whose body has no entries. Its length must be a multiple of 8 bytes.
    pub(crate) fn plain_frame(&mut self, header: FrameHeader, body: &[u8]) {
        let mut frame = self.open(header);
        self.buffer.extend_from_slice(body);
        self.close(&mut frame);
    }

    /// Begins a frame, and leaves space for its header.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn open(&mut self, header: FrameHeader) -> OpenFrame {
        let offset = self.position();
        let buffer_index = self.buffer.len();
        self.buffer.extend_from_slice(&[0; frame::BYTES]);
        // The body checksum begins with the salt, and skips the header.
        self.hash_from = self.buffer.len();
        self.hash_buffer.extend_from_slice(&header.salt(self.nonce, offset).bytes());
        let hasher = checksum::new_hasher();
        OpenFrame { header: FrameHeader { entries: 0, ..header }, offset, buffer_index, hasher }
    }

    /// Ends a frame, and fills in its header.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn close(&mut self, frame: &mut OpenFrame) {
        let OpenFrame { header, offset, buffer_index, hasher } = frame;
        self.queue_for_checksum(hasher);
        self.hash_queued_parts(hasher);
        header.body_length = self.position() - *offset - frame::LENGTH;
        let body_checksum = finish_salted(hasher.clone());
        header.encode(&mut self.buffer[*buffer_index..], body_checksum, self.nonce, *offset);
    }

    /// Queues the bytes from `hash_from` on for the body checksum. They are hashed later, because reading
    /// them right after they were written would stall the processor.
    #[cfg_attr(optimized, inline(always))]
    fn queue_for_checksum(&mut self, hasher: &mut crc32fast::Hasher) {
        self.unhashed.push(self.hash_from..self.buffer.len());
        self.hash_from = self.buffer.len();
        if self.unhashed.len() == HASHED_PARTS {
            self.hash_queued_parts(hasher);
        }
    }

    #[cfg_attr(optimized, inline(always))]
    fn hash_queued_parts(&mut self, hasher: &mut crc32fast::Hasher) {
        for part in &self.unhashed {
            // Most parts are short, and a copy of a fixed length needs no call of `memcpy`.
            match self.buffer[part.start..].first_chunk::<64>() {
                Some(chunk) if part.end - part.start <= chunk.len() => {
                    let end = self.hash_buffer.len() + (part.end - part.start);
                    self.hash_buffer.extend_from_slice(chunk);
                    self.hash_buffer.truncate(end);
                }
                _ => self.hash_buffer.extend_from_slice(&self.buffer[part.clone()]),
            }
        }
        hasher.update(&self.hash_buffer);
        self.unhashed.clear();
        self.hash_buffer.clear();
    }

    /// Adds an entry to the open frame.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn append(&mut self, frame: &mut OpenFrame, entry: &FrameEntry<'a>) -> EntryPosition {
        frame.header.entries += 1;
        let hasher = &mut frame.hasher;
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
            && bytes.len() <= COPIED_BYTES_MAX
            && entry.moved.is_none()
        {
            return self.plain_entry(name, bytes, entry, hasher);
        }
        // `any_entry` gets a copy. A reference to the original would force the entry into memory on the fast
        // path too.
        let copy = *entry;
        self.any_entry(&copy, hasher)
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
        entry.header_with(checksum).encode(&mut self.buffer);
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
        // Without a value, the current part of the checksum simply goes on into the next entry.
        if !bytes.is_empty() {
            self.queue_for_checksum(hasher);
            self.append_value(bytes);
            self.pad_to(align_up(value_start + payload_length, UNIT));
            self.buffer.extend(chunk_sums.iter().flat_map(|sum| sum.to_le_bytes()));
            self.pad_to(end);
        }
        EntryPosition { start, end, linked_bytes: 0 }
    }

    /// The fast path of `Self::append`. It must produce the same bytes as `Self::any_entry` would.
    #[cfg_attr(optimized, inline(always))]
    fn plain_entry(
        &mut self,
        name: PlainName<'_>,
        bytes: &[u8],
        entry: &FrameEntry<'_>,
        hasher: &mut crc32fast::Hasher,
    ) -> EntryPosition {
        let start = self.position();
        let entry_header = PlainHeader {
            name,
            deadline: entry.deadline,
            revision: entry.revision,
            payload_length: u32::try_from(bytes.len()).expect("the value is short"),
            checksum: checksum::plain(bytes),
        };
        entry_header.encode(&mut self.buffer);
        let alignment = if bytes.is_empty() { UNIT } else { self.alignment };
        let value_start = align_up(self.position(), alignment);
        let end = align_up(value_start + bytes.len() as u64, UNIT);
        self.pad_to(value_start);
        // The body checksum takes the header and its padding, and skips the value.
        self.queue_for_checksum(hasher);
        self.buffer.extend_from_slice(bytes);
        self.hash_from = self.buffer.len();
        self.pad_to(end);
        EntryPosition { start, end, linked_bytes: 0 }
    }

    /// Appends a value, and leaves it out of the body checksum. The caller has queued the bytes before it.
    fn append_value(&mut self, bytes: &'a [u8]) {
        if bytes.len() <= COPIED_BYTES_MAX {
            self.buffer.extend_from_slice(bytes);
            self.hash_from = self.buffer.len();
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
