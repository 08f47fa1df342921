//! A cache of the key revisions that the frames of a segment imply.
//!
//! The first version of a key stores no key revision, because the header of its frame implies it. So the first
//! overwrite of each key would have to find that header. This cache has one word for each page. It describes the
//! frame in which the page begins:
//!
//! | bits | meaning |
//! | --- | --- |
//! | 0 to 9 | how far the frame reaches into this page, in units of [`UNIT`] bytes |
//! | 10 to 19 | how far it reaches back into the page before |
//! | 20 to 63 | its commit, or 0 if its key revisions are unknown |
//!
//! Invariant: a word is 0, or comes from the valid header of its frame.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::env::lock::OnceLock;
use crate::env::{prefetch, zeroed_words};
use crate::format::UNIT;
use crate::format::entry::KeyRevision;
use crate::numbers::Sequence;

const PAGE: u64 = 4096;
const REACH_BITS: u32 = 10;
const REACH_MASK: u64 = (1 << REACH_BITS) - 1;

#[derive(Debug, Default)]
pub(crate) struct FrameRevisions {
    /// Allocated at the first insert.
    // Relaxed: a word is complete in itself, and its frame never changes.
    words: OnceLock<Box<[AtomicU64]>>,
}

impl FrameRevisions {
    /// The key revision that the frame around `offset` implies, if it is cached.
    #[cfg_attr(optimized, inline(always))]
    pub(in crate::log) fn get(&self, offset: u64) -> Option<KeyRevision> {
        let words = self.words.get()?;
        let page = usize::try_from(offset / PAGE).ok()?;
        let mut word = words.get(page)?.load(Ordering::Relaxed);
        if offset % PAGE >= (word & REACH_MASK) * UNIT {
            word = words.get(page + 1)?.load(Ordering::Relaxed);
            if PAGE - offset % PAGE > (word >> REACH_BITS & REACH_MASK) * UNIT {
                return None;
            }
        }
        let commit = word >> (2 * REACH_BITS);
        Some(if commit == 0 { KeyRevision::UNKNOWN } else { KeyRevision::first(Sequence(commit)) })
    }

    /// Prefetches the word that [`Self::get`] reads first.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn prefetch(&self, offset: u64) {
        if let Some(words) = self.words.get()
            && let Some(word) = usize::try_from(offset / PAGE).ok().and_then(|page| words.get(page))
        {
            prefetch(word);
        }
    }

    /// Caches the `revision` of the frame at the offsets `frame`, in a segment of at most `segment_bytes`.
    pub(in crate::log) fn insert(&self, frame: Range<u64>, revision: KeyRevision, segment_bytes: u64) {
        let commit = revision.known().map_or(0, |(created, _)| created.0);
        let Some(commit_bits) = commit.checked_mul(1 << (2 * REACH_BITS)) else { return };
        let index = |page: u64| usize::try_from(page).expect("a segment is mapped as a whole");
        for page in frame.start.div_ceil(PAGE)..frame.end.div_ceil(PAGE) {
            let words = self.words.get_or_init(|| zeroed_words(index(segment_bytes.div_ceil(PAGE))));
            let reach = (frame.end - page * PAGE).min(PAGE) / UNIT;
            let reach_back = (page * PAGE - frame.start).min(PAGE) / UNIT;
            let Some(word) = words.get(index(page)) else { return };
            word.store(commit_bits | reach_back << REACH_BITS | reach, Ordering::Relaxed);
        }
    }

    /// The heap bytes, including the pages in which no word was set yet.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.words.get().map_or(0, |words| size_of_val(&**words) as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::{FrameRevisions, KeyRevision, PAGE, Sequence};

    #[test]
    fn each_offset_gets_the_revision_of_its_own_frame_or_none() {
        // Frames within a page, across one boundary, up to a boundary, from a boundary, and over several pages.
        let ends = [128, 1024, PAGE + 8, 2 * PAGE, 2 * PAGE + 80, 3 * PAGE - 8, 6 * PAGE + 800, 7 * PAGE + 8];
        let revision_of = |number: u64| match number {
            3 => KeyRevision::UNKNOWN,
            // This commit is too large for a word.
            6 => KeyRevision::first(Sequence(1 << 44)),
            _ => KeyRevision::first(Sequence(number + 1)),
        };
        let frames = Vec::from_iter(ends.windows(2).map(|pair| pair[0]..pair[1]).zip(0..));
        let cache = FrameRevisions::default();
        for (frame, number) in &frames {
            cache.insert(frame.clone(), revision_of(*number), 8 * PAGE);
        }
        for (frame, number) in frames {
            let expected = [1, 3, 5].contains(&number).then(|| revision_of(number));
            for offset in frame.step_by(8) {
                assert_eq!(cache.get(offset), expected, "{offset}");
            }
        }
    }
}
