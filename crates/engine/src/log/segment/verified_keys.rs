//! Verifies keys at their first read, in a segment that the open took from a checkpoint.
//!
//! An open does not read the frames that a checkpoint covers. The first read of an entry compares its pages
//! with the checksums in the checkpoint. If a page has no checksum or a different one, the read verifies the
//! frames that overlap the page.
//!
//! If a key turns out to be damaged, the engine does not guess it. A range returns an error for every key
//! that it could have been. Runs whose order depends on that key are no longer merged, and a page of the hash
//! index that depends on its hash is not split.
//!
//! Invariant: the head and the key of an entry are used only after their pages or their frame were verified.
//! A damaged frame fails again at every read. Frames that the open read, and frames written since, count as
//! verified.

use std::ops::Range;

use super::Segment;
use super::verified_values::Bitmap;
use crate::format::entry::{EntryHead, Plain};
use crate::format::{UNIT, checksum};
use crate::log::checkpoint::page_sums::{PAGE, page_start};
use crate::log::frame_reader::{FrameReader, FrameStatus, VerifyDepth};
use crate::planted::{Bug, planted};

/// The pages of a segment whose keys are verified.
#[derive(Debug)]
pub(crate) struct VerifiedKeys {
    /// The end of the part that the checkpoint covers. Everything after it was read at open.
    pub(super) end: u64,
    /// The pages whose heads and keys are valid.
    heads: Bitmap,
    /// The pages into which only valid frames reach.
    frames: Bitmap,
}

impl VerifiedKeys {
    /// Nothing before `end` is verified yet.
    pub(in crate::log) fn new(end: u64) -> Self {
        Self { end, heads: Bitmap::new(end, PAGE), frames: Bitmap::new(end, PAGE) }
    }

    /// Notes that all frames from `start` to `end` are valid.
    fn note(&self, start: u64, end: u64) {
        let last = if end >= self.end { self.end.div_ceil(PAGE) } else { end / PAGE };
        for page in start.div_ceil(PAGE)..last {
            self.heads.insert(page * PAGE);
            self.frames.insert(page * PAGE);
        }
    }
}

impl Segment {
    /// Whether the head and the key of the entry at `offset` are valid.
    #[inline]
    pub(crate) fn verify_key(&self, offset: u64, alignment: u64) -> bool {
        if self.verified_keys().is_none_or(|verified_keys| offset >= verified_keys.end) {
            return true;
        }
        let verified_end = self.verified_end(offset);
        let fixed_part = self.kept_map().and_then(|map| map.slice(offset, Plain::BYTES));
        let head_length = fixed_part.and_then(|bytes| EntryHead::head_length_of(bytes).ok());
        self.verify_head(offset..offset + head_length.unwrap_or(Plain::BYTES), verified_end, alignment)
    }

    /// Must be called before the head at `offset` is read. Returns how far heads and keys are known to be
    /// valid from there on.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn verified_end(&self, offset: u64) -> u64 {
        let Some(verified_keys) = self.verified_keys().filter(|verified_keys| offset < verified_keys.end)
        else {
            return u64::MAX;
        };
        if verified_keys.heads.contains(offset) {
            return (offset / PAGE + 1) * PAGE;
        }
        self.before_first_read(offset);
        offset
    }

    /// [`Self::verify_key`] for a caller that has read the length of the head. The first page proves that
    /// length. `verified_end` is the result of [`Self::verified_end`].
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn verify_head(&self, head: Range<u64>, verified_end: u64, alignment: u64) -> bool {
        head.end <= verified_end
            || self
                .verified_keys()
                .is_none_or(|verified_keys| self.verify_head_pages(verified_keys, head, alignment))
    }

    /// Whether all heads and keys in the frame around `offset` are valid.
    pub(crate) fn verify_frame(&self, offset: u64, alignment: u64) -> bool {
        self.verified_keys().is_none_or(|verified_keys| {
            offset >= verified_keys.end
                || verified_keys.frames.contains(offset)
                || self.verify_frames_at(verified_keys, offset, alignment)
        })
    }

    /// Verifies pages before their first read. If a page fails here, that read verifies its frames.
    pub(crate) fn verify_pages(&self, bytes: Range<u64>) {
        let Some(verified_keys) = self.verified_keys() else { return };
        for page in bytes.start / PAGE..bytes.end / PAGE {
            if !verified_keys.heads.contains(page * PAGE) {
                self.verify_page(verified_keys, page);
            }
        }
    }

    #[cold]
    fn verify_head_pages(&self, verified_keys: &VerifiedKeys, head: Range<u64>, alignment: u64) -> bool {
        let is_valid =
            |page| verified_keys.heads.contains(page * PAGE) || self.verify_page(verified_keys, page);
        let mut pages = head.start / PAGE..head.end.div_ceil(PAGE);
        pages.all(is_valid) || self.verify_frame(head.start, alignment)
    }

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
            verified_keys.heads.insert(page * PAGE);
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
        let page = offset / PAGE * PAGE;
        // Frames that end before the page are skipped.
        let mut at = self.frame_starts().before(page);
        // The start of the unbroken series of valid frames that ends at `at`.
        let mut valid_from = None;
        let mut is_valid = false;
        while at < end && at < page + PAGE {
            // A frame with a damaged header reaches to the next valid header. The search stops at the end of
            // the page, because frames after it prove nothing about this one and may no longer exist.
            let Ok(Some((header, _))) = frames.header(at) else {
                frames.end = end.min(page + PAGE);
                let found = frames.find_header(at + UNIT);
                at = match found {
                    Ok(Some((next, _))) => next,
                    _ => frames.end,
                };
                valid_from = None;
                frames.end = end;
                continue;
            };
            let next = at + header.frame_length();
            if next > page {
                if header.frame_length() > 4 * PAGE && header.body_length < u64::from(header.entries) * PAGE {
                    // Every page has a key. One request replaces a page fault for each.
                    map.fetch(at, header.frame_length());
                }
                let is_frame_valid = matches!(
                    frames.verify(at, VerifyDepth::Keys),
                    Ok(FrameStatus::Valid(_) | FrameStatus::BadPayloads(..))
                );
                valid_from = if is_frame_valid { valid_from.or(Some(at)) } else { None };
                is_valid |= is_frame_valid && (at..next).contains(&offset);
            }
            at = next;
        }
        if let Some(start) = valid_from {
            verified_keys.note(if start <= SEGMENT_START { 0 } else { start }, at);
        }
        is_valid
    }
}

/// The offset of the first frame in a segment. No address refers to anything before it.
const SEGMENT_START: u64 = crate::format::segment_header::LENGTH;
