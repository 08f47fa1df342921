//! Seeks in a run of a checkpoint that has not been loaded, and verifies only the parts that the caller reads.
//!
//! Such a run has no separators, because those are built from all its keys. The checkpoint has *fences* instead: a
//! small run with the key of every 128th record. The records from one fence to the next are a *stripe*. A seek finds its
//! stripe among the fences, verifies it, and searches its blocks.
//!
//! Invariant: a seek verifies all that it reads, but goes on after damage. So a reader must call [`Run::verify`] for the
//! records that it wants, and then [`Run::has_met_damage`], before it uses any result.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::builder::RunBuilder;
use super::front_coding::{BLOCK, KeyDecoder};
use super::pointer::KeyChange;
use super::seek::{Approach, Target};
use super::separators::Descent;
use super::sorted_run::Run;
use crate::env::{Scratch, will_read};
use crate::format::bytes::length_u64;
use crate::format::checkpoint::SectionKind;
use crate::index::binary_search::partition;
use crate::index::version::VersionKind;
use crate::log::checkpoint::reader::Checkpoint;

/// The blocks in a stripe. Checkpoints depend on this number.
const STRIPE_BLOCKS: usize = 8;
const STRIPE_RECORDS: usize = STRIPE_BLOCKS * BLOCK;
/// A seek from the end of a stripe reads the keys of this many further blocks.
const BLOCKS_AFTER: usize = 3;

/// The state of a run that is verified stripe by stripe.
#[derive(Debug)]
pub(super) struct Unverified {
    checkpoint: Arc<Checkpoint>,
    section: usize,
    fences: Run,
    /// Whether each stripe was found intact. Relaxed, because the bytes never change.
    is_verified: Box<[AtomicBool]>,
}

/// The bytes that these words take in a section.
fn word_bytes(words: Range<usize>) -> Range<u64> {
    8 * length_u64(words.start)..8 * length_u64(words.end)
}

impl Run {
    /// The fences that a checkpoint stores after this run; `None` if the run is too short to need any.
    pub(crate) fn fences(&self, scratch: &Scratch) -> Option<Self> {
        if self.len() <= STRIPE_RECORDS {
            return None;
        }
        let stripes = self.len().div_ceil(STRIPE_RECORDS);
        let mut builder = RunBuilder::new(stripes, self.key_bytes() / STRIPE_RECORDS, scratch);
        // Only the keys matter. Any valid address will do.
        let address = self.pointer(0).address();
        for stripe in 0..stripes {
            let key = self.keys.first_key(stripe * STRIPE_BLOCKS);
            builder.push_stored((key, address, VersionKind::Tombstone), KeyChange::New);
        }
        Some(builder.finish())
    }

    /// Maps the run in a section, and verifies its fences, or the whole run if it has none. Returns `None` after damage.
    pub(crate) fn unverified(checkpoint: &Arc<Checkpoint>, section: usize) -> Option<Self> {
        if !checkpoint.of_kind(SectionKind::Fences).any(|fences| fences == section + 1) {
            return Self::verified(checkpoint, section);
        }
        let mut run = Self::mapped(checkpoint, section)?;
        let stripes = run.len().div_ceil(STRIPE_RECORDS);
        let fences = Self::verified(checkpoint, section + 1).filter(|fences| fences.len() == stripes)?;
        let is_verified = (0..stripes).map(|_| AtomicBool::new(false)).collect();
        run.unverified =
            Some(Box::new(Unverified { checkpoint: Arc::clone(checkpoint), section, fences, is_verified }));
        Some(run)
    }

    /// Whether the run is unverified, and any reader has found damage in its checkpoint.
    pub(crate) fn has_met_damage(&self) -> bool {
        self.unverified.as_ref().is_some_and(|unverified| unverified.checkpoint.damage.get().is_some())
    }

    /// Verifies these records, if the run is unverified.
    pub(crate) fn verify(&self, records: &Range<usize>) {
        let Some(unverified) = &self.unverified else { return };
        let mut stripes = records.start / STRIPE_RECORDS..records.end.div_ceil(STRIPE_RECORDS);
        let is_verified = |stripe: usize| unverified.is_verified[stripe].load(Ordering::Relaxed);
        while !stripes.is_empty() && is_verified(stripes.start) {
            self.will_read_stripe(stripes.start);
            stripes.start += 1;
        }
        if !records.is_empty() && !stripes.is_empty() && self.are_stripes_intact(unverified, &stripes) {
            for flag in &unverified.is_verified[stripes] {
                flag.store(true, Ordering::Relaxed);
            }
        }
    }

    /// Hints at the read of a stripe. Its pages may have been evicted since its verification.
    fn will_read_stripe(&self, stripe: usize) {
        let blocks = self.blocks_of(&(stripe..stripe + 1));
        will_read(&self.keys.starts[blocks.start..self.keys.starts.len().min(blocks.end + 1)]);
        will_read(
            &self.pointers[(stripe * STRIPE_RECORDS).saturating_sub(1)..self.len().min(blocks.end * BLOCK)],
        );
        will_read(
            self.keys
                .bytes()
                .get(self.keys.start(blocks.start)..self.keys.start(blocks.end))
                .unwrap_or_default(),
        );
    }

    /// The blocks that seeks in these stripes read.
    fn blocks_of(&self, stripes: &Range<usize>) -> Range<usize> {
        stripes.start * STRIPE_BLOCKS..self.keys.starts.len().min(stripes.end * STRIPE_BLOCKS + BLOCKS_AFTER)
    }

    /// Verifies only the entry pointers of these records, if the run is unverified.
    pub(crate) fn verify_pointers(&self, records: &Range<usize>) {
        if let Some(unverified) = &self.unverified {
            let pointers = self.pointer_bytes(records);
            unverified.checkpoint.will_read(unverified.section, &pointers);
            unverified.checkpoint.is_intact(unverified.section, &pointers);
        }
    }

    /// The place of the pointers of some records in the section, with one more on each side. Those tell where the
    /// versions of a key end.
    fn pointer_bytes(&self, records: &Range<usize>) -> Range<u64> {
        word_bytes(records.start.saturating_sub(1)..self.len().min(records.end + 1))
    }

    /// Verifies the parts of the three arrays that belong to some stripes, and those next to them that readers look at.
    fn are_stripes_intact(
        &self,
        Unverified { checkpoint, section, .. }: &Unverified,
        stripes: &Range<usize>,
    ) -> bool {
        let block_count = self.keys.starts.len();
        let blocks = self.blocks_of(stripes);
        let pointers = self.pointer_bytes(&(stripes.start * STRIPE_RECORDS..stripes.end * STRIPE_RECORDS));
        let starts = word_bytes(self.len() + blocks.start..self.len() + block_count.min(blocks.end + 1));
        checkpoint.will_read(*section, &starts);
        checkpoint.will_read(*section, &pointers);
        if !checkpoint.is_intact(*section, &starts) {
            return false;
        }
        let key_offset = |block| length_u64(8 * (self.len() + block_count) + self.keys.start(block));
        let keys = key_offset(blocks.start)..key_offset(blocks.end);
        checkpoint.will_read(*section, &keys);
        checkpoint.is_intact(*section, &pointers) && checkpoint.is_intact(*section, &keys)
    }

    /// Takes a seek in an unverified run up to its block.
    #[cold]
    pub(super) fn approach_by_fences(&self, unverified: &Unverified, target: Target<'_>) -> Approach {
        let stripe = unverified.fences.seek(target).saturating_sub(1);
        self.verify(&(stripe * STRIPE_RECORDS..stripe * STRIPE_RECORDS + 1));
        let later_blocks =
            stripe * STRIPE_BLOCKS + 1..self.keys.starts.len().min((stripe + 1) * STRIPE_BLOCKS);
        let next_block = partition(later_blocks, |block| target.follows(self.keys.first_key(block)));
        Approach::Within(Descent { height: 0, number: next_block - 1 })
    }

    /// The fence at which `stripes` stripes end for a forward scan, which starts at the key `from` or else at the first key.
    /// It lies after `from`. Returns `None` if the run ends before that, or is verified.
    pub(crate) fn fence_after(&self, from: Option<&[u8]>, stripes: usize) -> Option<Vec<u8>> {
        let fences = &self.unverified.as_ref()?.fences;
        let next = from.map_or(1, |key| fences.seek(Target { key, is_after: true }));
        fences.stored_key(next + stripes - 1)
    }

    /// [`Self::fence_after`] for a backward scan.
    pub(crate) fn fence_before(&self, from: Option<&[u8]>, stripes: usize) -> Option<Vec<u8>> {
        let fences = &self.unverified.as_ref()?.fences;
        let earlier = from.map_or(fences.len(), |key| fences.seek(Target { key, is_after: false }));
        fences.stored_key(earlier.checked_sub(stripes)?)
    }

    /// The stored part of the key of a record, if the run has that record.
    fn stored_key(&self, record: usize) -> Option<Vec<u8>> {
        if record >= self.len() {
            return None;
        }
        let mut decoder = KeyDecoder::default();
        decoder.decode(&self.keys, record);
        Some(decoder.key().to_vec())
    }
}
