//! Samples the values of segments, builds a dictionary from them, and estimates what it saves.
//!
//! A dictionary is a row of whole values: training would not improve it for LZ4.
//!
//! Invariants: a sample has only values that a compaction keeps, so a new dictionary holds no deleted data. An
//! estimate uses other values than its dictionary. Damaged values are left out, because their copy reports them.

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
/// The rate limiter's cost for one entry: a page.
const ENTRY_COST_BYTES: u64 = 4096;

/// An entry of a sample.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sampled {
    pub(super) address: Address,
    /// The number of entries that this one represents.
    weight: u64,
    /// The bytes of the represented entries on the disk.
    pub(super) bytes: u64,
}

/// Draws about `count` addresses from each segment. Returns them in ascending order, each with the number of
/// entries that it represents.
fn draw_addresses(
    state: &StoreState,
    segments: &[Arc<Segment>],
    scan: Option<&Scan>,
    count: u64,
) -> Vec<(Address, u64)> {
    let each_address = |visit: &mut dyn FnMut(Address)| match scan {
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
    };
    let mut entries_by_slot =
        BTreeMap::from_iter(segments.iter().map(|segment| (segment.slot() as usize, 0_u64)));
    each_address(&mut |address| {
        if let Some(entries) = entries_by_slot.get_mut(&address.segment_slot()) {
            *entries += 1;
        }
    });
    let mut drawn = Vec::new();
    each_address(&mut |address| {
        let Some(entries) = entries_by_slot.get(&address.segment_slot()) else { return };
        let weight = (entries / count).max(1);
        // A fixed step could miss one of two kinds of rows that alternate.
        if key_hash(&address.get().to_le_bytes()).is_multiple_of(weight) {
            drawn.push((address, weight));
        }
    });
    drawn.sort_unstable();
    drawn
}

/// About `count` entries of each segment, by address. They come from `scan`, or without one from the index.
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
        let kept_bytes = |entry: &Entry<'_>| {
            let is_seen_in = |view| {
                let found = state.index.find(entry.space, entry.key, entry.hash(), view);
                found.is_some_and(|version| version.address == address)
            };
            let is_kept = entry.space != Space::System
                && !state.namespaces.is_unreachable(entry.space.keyspace(entry.key), oldest.sequence)
                && (scan.is_some() || is_seen_in(oldest) || is_seen_in(state.view()));
            is_kept.then_some(entry.bytes)
        };
        if let Some(bytes) = state.index.show(address, kept_bytes).flatten() {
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
    /// The saving of the values that no dictionary has shrunk yet.
    first_saved_bytes: u64,
}

/// A sampled value for which a dictionary may help.
struct ShortValue {
    value: Value,
    stored_bytes: u64,
    weight: u64,
}

impl Trial {
    /// Builds a dictionary from half of the values, unless one is given, and tries it on the other half.
    pub(super) fn run(state: &StoreState, sample: &[Sampled], given: Option<&[u8]>) -> Self {
        let step = sample.len().div_ceil(TRIAL_VALUES).max(1) as u64;
        let mut training = Vec::new();
        let mut testing = Vec::new();
        for sampled in sample {
            // A fixed step could miss one of two kinds of rows that alternate.
            let hash = key_hash(&sampled.address.get().to_be_bytes());
            if (hash / 2).is_multiple_of(step) {
                let half = if hash.is_multiple_of(2) { &mut testing } else { &mut training };
                half.extend(short_value(state, sampled.address, sampled.weight * 2 * step));
            }
        }
        let encoder = Encoder::new(given.map_or_else(|| build_dictionary(&training), <[u8]>::to_vec));
        let mut trial =
            Self { encoder, present_bytes: 0, bytes_without: 0, bytes_with: 0, first_saved_bytes: 0 };
        for ShortValue { value, stored_bytes, weight } in &testing {
            let without = Compression::Lz4.apply(value).map_or(value.len(), |stored| stored.len());
            let with = trial.encoder.apply(value).map_or(without, |stored| stored.len());
            trial.present_bytes += weight * stored_bytes;
            trial.bytes_without += weight * without as u64;
            trial.bytes_with += weight * with as u64;
            if *stored_bytes >= without as u64 {
                trial.first_saved_bytes += weight * stored_bytes.saturating_sub(with as u64);
            }
        }
        trial
    }

    /// Whether the dictionary saves clearly more than its own length, and enough for the slower compactions.
    pub(super) fn pays(&self) -> bool {
        self.bytes_with + self.bytes_without / 32 + DICTIONARY_COST_BYTES < self.bytes_without
    }

    /// The saving of the values that no dictionary has shrunk yet. A better dictionary is not worth a rewrite.
    pub(super) fn first_saved_bytes(&self) -> u64 {
        self.first_saved_bytes.min(self.saved_bytes())
    }

    /// By how much the values would shrink from their present form.
    pub(super) fn saved_bytes(&self) -> u64 {
        self.present_bytes.saturating_sub(self.bytes_with)
    }
}

fn short_value(state: &StoreState, address: Address, weight: u64) -> Option<ShortValue> {
    let is_short = |length| usize::try_from(length).is_ok_and(|length| DICTIONARY_LENGTHS.contains(&length));
    let read = |entry: &Entry<'_>| {
        let place = entry.value.filter(|place| place.length_hint().is_some_and(is_short))?;
        Some(ShortValue {
            value: place.to_value(VerifyReads::Always, 1)?,
            stored_bytes: place.length,
            weight,
        })
    };
    state.index.show(address, read)?
}

/// Takes values at even distances, so that each kind of value gets its share of the dictionary.
fn build_dictionary(values: &[ShortValue]) -> Vec<u8> {
    let parts = || values.iter().map(|it| (&it.value[..it.value.len().min(PART_BYTES)], it.weight));
    let total: u64 = parts().map(|(part, weight)| weight * part.len() as u64).sum();
    let mut bytes = Vec::new();
    let mut passed = 0;
    for (part, weight) in parts() {
        passed += weight * part.len() as u64;
        if (bytes.len() as u64) < passed * dictionary::BYTES as u64 / total {
            bytes.extend_from_slice(part);
        }
    }
    bytes.resize(dictionary::BYTES, 0);
    bytes
}
