//! Verifies keys at their first read, in a segment that the open took from a checkpoint.
//!
//! An open does not read the frames that a checkpoint covers. So a reader must verify the header of an entry,
//! with its key, before it trusts the header:
//!
//! 1. A header after the covered part is valid. The open has read its frame, or the frame was written since.
//! 2. A header is valid if a bitmap says that its pages were verified before.
//! 3. Otherwise the reader compares these pages with their checksums in the checkpoint.
//! 4. If a page has no checksum or a different one, the reader verifies the frames that overlap the first
//!    page of the header. The header is valid if its own frame is.
//!
//! `Segment::verify_key` runs all steps. A caller that decodes the header itself calls
//! `Segment::verified_end` before it reads the header, and `Segment::verify_header` afterwards.
//!
//! A caller that relies on a whole frame calls `Segment::verify_frame`, which runs only step 4. It has a
//! bitmap of its own, because the checksum of a page proves nothing about the parts of a frame on other
//! pages.
//!
//! If a key turns out to be damaged, the engine does not guess it. A range returns an error for every key
//! that it could have been. Runs whose order depends on that key are no longer merged, and a page of the hash
//! index that depends on its hash is not split.
//!
//! Invariant: the header and the key of an entry are used only after their pages or their frame were
//! verified. A damaged frame fails again at every read.

use std::ops::Range;

use super::Segment;
use super::verified_values::Bitmap;
use crate::format::entry::{EntryHeader, Plain};
use crate::format::{UNIT, checksum};
use crate::log::checkpoint::page_sums::{PAGE, page_start};
use crate::log::frame_reader::{FrameReader, FrameStatus, VerifyDepth};
use crate::planted::{Bug, planted};

/// The offset of the first frame in a segment. No address refers to anything before it.
const SEGMENT_START: u64 = crate::format::segment_header::LENGTH;
/// A frame must be longer than this to be requested from the disk as a whole.
const LONG_FRAME_BYTES: u64 = 4 * PAGE;

/// The pages of a segment whose keys are verified.
#[derive(Debug)]
pub(crate) struct VerifiedKeys {
    /// The end of the part that the checkpoint covers. Everything after it was read at open.
    pub(super) end: u64,
    /// The pages whose headers and keys are valid.
    headers: Bitmap,
    /// The pages into which only valid frames reach.
    frames: Bitmap,
}

impl VerifiedKeys {
    /// Nothing before `end` is verified yet.
    pub(in crate::log) fn new(end: u64) -> Self {
        Self { end, headers: Bitmap::new(end, PAGE), frames: Bitmap::new(end, PAGE) }
    }

    /// Notes that all frames from `start` to `end` are valid, and marks the pages that lie wholly between
    /// them.
    fn note_valid_frames(&self, start: u64, end: u64) {
        // A page in which the covered part ends counts as whole, because the rest of it needs no
        // verification.
        let end_page = if end >= self.end { self.end.div_ceil(PAGE) } else { end / PAGE };
        for page in start.div_ceil(PAGE)..end_page {
            self.headers.insert(page * PAGE);
            self.frames.insert(page * PAGE);
        }
    }
}

impl Segment {
    /// Whether the header and the key of the entry at `offset` are valid.
    #[inline]
    pub(crate) fn verify_key(&self, offset: u64, alignment: u64) -> bool {
        if self.verified_keys().is_none_or(|verified_keys| offset >= verified_keys.end) {
            return true;
        }
        let verified_end = self.verified_end(offset);
        // The fixed part of a header gives the length of the whole header. If the fixed part does not decode,
        // only its own pages are verified.
        let fixed_part = self.kept_map().and_then(|map| map.slice(offset, Plain::BYTES));
        let header_length = fixed_part.and_then(|bytes| EntryHeader::header_length_of(bytes).ok());
        let header_end = offset + header_length.unwrap_or(Plain::BYTES);
        self.verify_header(offset..header_end, verified_end, alignment)
    }

    /// The offset up to which headers are known to be valid, from `offset` on. Returns `offset` itself if its
    /// page is not verified yet.
    ///
    /// Call this before reading the header at `offset`, because it reports a first read to the preload.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn verified_end(&self, offset: u64) -> u64 {
        if let Some(end) = self.known_verified_end(offset) {
            return end;
        }
        self.before_first_read(offset);
        offset
    }

    /// [`Self::verified_end`], if the page of `offset` is verified.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn known_verified_end(&self, offset: u64) -> Option<u64> {
        match self.verified_keys() {
            Some(keys) if offset < keys.end => {
                keys.headers.contains(offset).then(|| (offset / PAGE + 1) * PAGE)
            }
            _ => Some(u64::MAX),
        }
    }

    /// Whether the headers at these offsets are known to be valid. `false` may also mean that they span three pages.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn is_known_verified(&self, offsets: Range<u64>) -> bool {
        let Some(end) = self.known_verified_end(offsets.start) else { return false };
        if end == u64::MAX || offsets.end <= end {
            return true;
        }
        std::hint::cold_path();
        self.known_verified_end(end).is_some_and(|end| offsets.end <= end)
    }

    /// Whether the header that lies at the offsets `entry_header` is valid. `verified_end` is the result of
    /// [`Self::verified_end`].
    ///
    /// The caller has read the length of the header from unverified bytes. That is safe, because these bytes
    /// are at the start of the header, and this call verifies them too.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn verify_header(&self, entry_header: Range<u64>, verified_end: u64, alignment: u64) -> bool {
        if entry_header.end <= verified_end {
            return true;
        }
        let Some(verified_keys) = self.verified_keys() else { return true };
        self.verify_header_pages(verified_keys, entry_header, alignment)
    }

    /// Whether all headers and keys in the frame around `offset` are valid.
    pub(crate) fn verify_frame(&self, offset: u64, alignment: u64) -> bool {
        let Some(verified_keys) = self.verified_keys() else { return true };
        if offset >= verified_keys.end || verified_keys.frames.contains(offset) {
            return true;
        }
        self.verify_frames_at(verified_keys, offset, alignment)
    }

    /// Verifies the pages in `bytes` in advance, for a preload. A page that fails stays unverified, so its
    /// first read verifies its frames.
    pub(crate) fn verify_pages(&self, bytes: Range<u64>) {
        let Some(verified_keys) = self.verified_keys() else { return };
        for page in bytes.start / PAGE..bytes.end / PAGE {
            if !verified_keys.headers.contains(page * PAGE) {
                self.verify_page(verified_keys, page);
            }
        }
    }

    /// Verifies a header by the checksums of its pages, or by its frame if one of the pages fails.
    #[cold]
    fn verify_header_pages(
        &self,
        verified_keys: &VerifiedKeys,
        entry_header: Range<u64>,
        alignment: u64,
    ) -> bool {
        for page in entry_header.start / PAGE..entry_header.end.div_ceil(PAGE) {
            if verified_keys.headers.contains(page * PAGE) {
                continue;
            }
            if !self.verify_page(verified_keys, page) {
                return self.verify_frame(entry_header.start, alignment);
            }
        }
        true
    }

    /// Compares the page with the number `page` with its checksum, and marks the page if they match. Returns
    /// `false` also for a page that has no checksum, or that the checkpoint covers only in part.
    fn verify_page(&self, verified_keys: &VerifiedKeys, page: u64) -> bool {
        let start = page_start(page);
        let end = (page + 1) * PAGE;
        let Some(sum) = self.page_sums().get(page) else { return false };
        if end > verified_keys.end {
            return false;
        }
        let bytes = self.kept_map().and_then(|map| map.slice(start, end - start));
        let is_valid = bytes.map(checksum::plain) == Some(sum);
        if is_valid {
            verified_keys.headers.insert(page * PAGE);
        }
        is_valid
    }

    /// Verifies the frames that reach into the page of `offset`. Returns whether the frame at `offset` is
    /// valid.
    #[cold]
    fn verify_frames_at(&self, verified_keys: &VerifiedKeys, offset: u64, alignment: u64) -> bool {
        if planted(Bug::CoveredKeysBelieved) {
            return true;
        }
        let Some(map) = self.kept_map() else { return false };
        let end = verified_keys.end.min(map.length());
        let mut frames = FrameReader::up_to(self, map, alignment, end);
        let page_begin = offset / PAGE * PAGE;
        let page_end = end.min(page_begin + PAGE);
        // The walk begins at a remembered frame start, which may lie before the page.
        let mut frame_start = self.frame_starts().before(page_begin);
        // The start of the unbroken series of valid frames that ends at `frame_start`.
        let mut valid_from = None;
        let mut is_offset_valid = false;
        while frame_start < page_end {
            let Ok(Some((header, _))) = frames.header(frame_start) else {
                // A frame with a damaged header reaches to the next valid header. The search stops at the end
                // of the page, because frames after it prove nothing about this page and may no longer exist.
                frames.end = page_end;
                frame_start = match frames.find_header(frame_start + UNIT) {
                    Ok(Some((next_start, _))) => next_start,
                    _ => page_end,
                };
                frames.end = end;
                valid_from = None;
                continue;
            };
            let frame_end = frame_start + header.frame_length();
            if frame_end <= page_begin {
                frame_start = frame_end;
                continue;
            }

            // If the entries are shorter than a page on average, the verification reads about every page of
            // the frame. One request then replaces a page fault for each.
            let has_short_entries = header.body_length < u64::from(header.entries) * PAGE;
            if header.frame_length() > LONG_FRAME_BYTES && has_short_entries {
                map.fetch(frame_start, header.frame_length());
            }
            let status = frames.verify(frame_start, VerifyDepth::Keys);
            if matches!(status, Ok(FrameStatus::Valid(_) | FrameStatus::BadPayloads(..))) {
                valid_from = valid_from.or(Some(frame_start));
                is_offset_valid |= (frame_start..frame_end).contains(&offset);
            } else {
                valid_from = None;
            }
            frame_start = frame_end;
        }
        // Only the last series of valid frames is noted. So this walk never marks a page into which a damaged
        // frame reaches.
        if let Some(first_valid) = valid_from {
            // The header of the segment counts as valid too. Otherwise the first page could never be marked.
            let start = if first_valid <= SEGMENT_START { 0 } else { first_valid };
            verified_keys.note_valid_frames(start, frame_start);
        }
        is_offset_valid
    }
}
