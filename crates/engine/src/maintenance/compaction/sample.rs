//! Samples the values of segments, builds a compression dictionary from them, and estimates what it saves.
//!
//! A compaction uses this to choose its dictionaries, and an idle store to find the segments that would
//! shrink.
//!
//! 1. `sample` draws entries from each segment. Each has a *weight*, the number of entries that it
//!    represents. If a segment has 10,000 entries and 100 are wanted, about every 100th is drawn, with the
//!    weight 100.
//! 2. `Trial::run` splits the sample in two. The *training* half fills a dictionary, which is just a row of
//!    values; a training algorithm would not improve it for LZ4. The *testing* half is compressed with and
//!    without that dictionary. The weighted sums estimate the sizes of all values.
//!
//! Invariants: a sample has only values that a compaction keeps, so a new dictionary holds no deleted data.
//! An estimate uses other values than its dictionary. Damaged values are left out, because their copy reports
//! them.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::scan::Scan;
use crate::compression::{Compression, DICTIONARY_LENGTHS, Encoder};
use crate::error::Result;
use crate::format::address::Address;
use crate::format::dictionary;
use crate::format::keyspace::key_hash;
use crate::format::space::Space;
use crate::index::Entry;
use crate::log::segment::Segment;
use crate::maintenance::rate_limiter::RateLimiter;
use crate::options::VerifyReads;
use crate::state::store_state::StoreState;
use crate::value::Value;

/// A dictionary must save its own length, and a margin for the error of the estimate.
pub(super) const DICTIONARY_COST_BYTES: u64 = dictionary::LENGTH * 5 / 4;
/// A dictionary takes at most this much of one value, so that it has room for many.
const PART_BYTES: usize = 1024;
/// A trial reads up to about this many values.
const TRIAL_VALUES: usize = 2048;
/// The rate limiter's cost for one sampled entry, whose read may need a page from the disk.
const ENTRY_COST_BYTES: u64 = 4096;

/// A dictionary slows compactions down, so it must also save the compressed bytes divided by this number.
const SLOWDOWN_DIVISOR: u64 = 32;
/// A sampled value needs no alignment in memory.
const NO_ALIGNMENT: u64 = 1;

#[derive(Clone, Copy, Debug)]
pub(super) struct Sampled {
    pub(super) address: Address,
    /// The number of entries that this one represents.
    weight: u64,
    /// The bytes of the represented entries on the disk.
    pub(super) bytes: u64,
}

/// Calls `visit` with the address of each entry that `scan` keeps as it is. Without a scan, it passes every
/// address in the index, whatever its segment.
fn each_address(state: &StoreState, scan: Option<&Scan>, visit: &mut dyn FnMut(Address)) {
    match scan {
        Some(scan) => {
            for kept in scan.kept().filter(|kept| !kept.as_tombstone) {
                visit(kept.address);
            }
        }
        None => {
            for space in Space::ALL {
                state.index.each_address(space, &mut *visit);
            }
        }
    }
}

/// Draws about `count` addresses from each segment. Returns them in ascending order, each with its weight.
fn draw_addresses(
    state: &StoreState,
    segments: &[Arc<Segment>],
    scan: Option<&Scan>,
    count: u64,
) -> Vec<(Address, u64)> {
    // The first pass counts the entries of each segment. An address names its segment by a slot.
    let mut entries_by_slot =
        BTreeMap::from_iter(segments.iter().map(|segment| (segment.slot() as usize, 0_u64)));
    each_address(state, scan, &mut |address| {
        if let Some(entries) = entries_by_slot.get_mut(&address.segment_slot()) {
            *entries += 1;
        }
    });

    // The second pass draws one in `weight` entries.
    let mut drawn = Vec::new();
    each_address(state, scan, &mut |address| {
        let Some(entries) = entries_by_slot.get(&address.segment_slot()) else { return };
        let weight = (entries / count).max(1);
        // A hash decides, because a fixed step could miss one of two kinds of rows that alternate.
        if key_hash(&address.get().to_le_bytes()).is_multiple_of(weight) {
            drawn.push((address, weight));
        }
    });
    drawn.sort_unstable();
    drawn
}

/// Samples about `count` entries of each segment, and returns them in the order of their addresses. They come
/// from `scan`, a partial compaction's list of the entries to keep, or without a scan from the index.
pub(super) fn sample(
    state: &StoreState,
    segments: &[Arc<Segment>],
    scan: Option<&Scan>,
    count: u64,
    limiter: &RateLimiter<'_>,
) -> Result<Vec<Sampled>> {
    let drawn = draw_addresses(state, segments, scan, count);
    let oldest = state.index.oldest_snapshot();
    let mut sampled = Vec::new();
    for (address, weight) in drawn {
        let bytes_if_kept = |entry: &Entry<'_>| {
            // System entries are never compressed, and a compaction drops the keys of a dropped namespace.
            if entry.space == Space::System
                || state.namespaces.is_unreachable(entry.space.keyspace(entry.key), oldest.sequence)
            {
                return None;
            }
            // A scan lists only kept entries. The index also lists dead versions, until a merge removes them.
            let is_seen_in = |view| {
                let found = state.index.find(entry.space, entry.key, entry.hash(), view);
                found.is_some_and(|version| version.address == address)
            };
            let is_kept = scan.is_some() || is_seen_in(oldest) || is_seen_in(state.view());
            is_kept.then_some(entry.bytes)
        };
        if let Some(bytes) = state.index.show(address, bytes_if_kept).flatten() {
            sampled.push(Sampled { address, weight, bytes: weight * bytes });
        }
        limiter.step(ENTRY_COST_BYTES)?;
    }
    Ok(sampled)
}

/// A dictionary, and the estimated bytes of all short values that its sample represents.
#[derive(Debug)]
pub(super) struct Trial {
    pub(super) encoder: Encoder,
    /// The bytes of the values as they are stored now.
    present_bytes: u64,
    /// The bytes of the values after LZ4 without the dictionary.
    bytes_without: u64,
    /// The bytes of the values after LZ4 with the dictionary.
    bytes_with: u64,
    /// The bytes that the dictionary saves in those values that no dictionary has shrunk yet.
    first_saved_bytes: u64,
}

/// A sampled value for which a dictionary may help.
struct ShortValue {
    /// The value, expanded if it was compressed.
    value: Value,
    /// Its present length on the disk.
    stored_bytes: u64,
    /// The number of values that it represents.
    weight: u64,
}

impl Trial {
    /// Builds a dictionary from half of the values, unless one is `given`, and tries it on the other half.
    pub(super) fn run(state: &StoreState, sample: &[Sampled], given: Option<&[u8]>) -> Self {
        // A large sample is thinned out to one in `thinning` entries.
        let thinning = sample.len().div_ceil(TRIAL_VALUES).max(1) as u64;
        let mut training = Vec::new();
        let mut testing = Vec::new();
        for sampled in sample {
            // The lowest bit of a hash chooses the half, and the other bits do the thinning. The byte order
            // makes this hash independent of the one that drew the sample.
            let hash = key_hash(&sampled.address.get().to_be_bytes());
            if (hash / 2).is_multiple_of(thinning) {
                let half = if hash.is_multiple_of(2) { &mut testing } else { &mut training };
                // Each half stands for all entries by itself.
                let weight = sampled.weight * 2 * thinning;
                half.extend(short_value(state, sampled.address, weight));
            }
        }

        let dictionary = match given {
            Some(dictionary) => dictionary.to_vec(),
            None => build_dictionary(&training),
        };
        let encoder = Encoder::new(dictionary);
        let mut trial =
            Self { encoder, present_bytes: 0, bytes_without: 0, bytes_with: 0, first_saved_bytes: 0 };
        for tested in &testing {
            trial.add_to_estimate(tested);
        }
        trial
    }

    /// Compresses a value with and without the dictionary, and adds its lengths to the estimate.
    fn add_to_estimate(&mut self, tested: &ShortValue) {
        let ShortValue { value, stored_bytes, weight } = tested;
        // If a method does not pay, the value keeps the length that it has without that method.
        let length_without = Compression::Lz4.apply(value).map_or(value.len(), |stored| stored.len());
        let length_with = self.encoder.apply(value).map_or(length_without, |stored| stored.len());
        self.present_bytes += weight * stored_bytes;
        self.bytes_without += weight * length_without as u64;
        self.bytes_with += weight * length_with as u64;
        // Only a dictionary makes a stored value shorter than plain LZ4 does.
        let lacks_dictionary = *stored_bytes >= length_without as u64;
        if lacks_dictionary {
            self.first_saved_bytes += weight * stored_bytes.saturating_sub(length_with as u64);
        }
    }

    /// Whether the dictionary saves clearly more than its own length, and enough for the slower compactions.
    pub(super) fn pays(&self) -> bool {
        let cost = self.bytes_without / SLOWDOWN_DIVISOR + DICTIONARY_COST_BYTES;
        self.bytes_with + cost < self.bytes_without
    }

    /// The bytes saved in the values that no dictionary has shrunk yet. Only this saving justifies a rewrite;
    /// a better dictionary for the other values does not.
    pub(super) fn first_saved_bytes(&self) -> u64 {
        self.first_saved_bytes.min(self.saved_bytes())
    }

    /// By how much the values would shrink from their present form.
    pub(super) fn saved_bytes(&self) -> u64 {
        self.present_bytes.saturating_sub(self.bytes_with)
    }
}

/// Reads and verifies the value at `address`. `None` unless it is intact, and of a length for which a
/// dictionary helps.
fn short_value(state: &StoreState, address: Address, weight: u64) -> Option<ShortValue> {
    let is_short = |length| usize::try_from(length).is_ok_and(|length| DICTIONARY_LENGTHS.contains(&length));
    let read = |entry: &Entry<'_>| {
        let place = entry.value.filter(|place| place.length_hint().is_some_and(is_short))?;
        Some(ShortValue {
            value: place.to_value(VerifyReads::Always, NO_ALIGNMENT)?,
            stored_bytes: place.length,
            weight,
        })
    };
    state.index.show(address, read)?
}

/// Takes values at even distances, so that each kind of value gets its share of the dictionary.
///
/// The loop takes a value whenever the dictionary lags behind. For example, after a third of the weighted
/// bytes of all values, a third of the dictionary should be filled.
fn build_dictionary(values: &[ShortValue]) -> Vec<u8> {
    let parts =
        || values.iter().map(|short| (&short.value[..short.value.len().min(PART_BYTES)], short.weight));
    let total_bytes: u64 = parts().map(|(part, weight)| weight * part.len() as u64).sum();
    let mut bytes = Vec::new();
    let mut passed_bytes = 0;
    for (part, weight) in parts() {
        passed_bytes += weight * part.len() as u64;
        let target_length = passed_bytes * dictionary::BYTES as u64 / total_bytes;
        if (bytes.len() as u64) < target_length {
            bytes.extend_from_slice(part);
        }
    }
    // A dictionary has a fixed length.
    bytes.resize(dictionary::BYTES, 0);
    bytes
}
