//! Chooses a dictionary for each segment of an output, and compresses the short values with it.
//!
//! A short value hardly repeats itself, but it repeats its neighbours. So a compaction samples about a
//! thousand kept entries of each input, and sorts them by key. At the start of each output segment it takes
//! the samples whose keys will land there. One half of them fills a dictionary of 16 KiB, and the other half
//! shows whether that pays. The segment then has a copy of the dictionary at each end, and its values of 24
//! bytes to 4 KiB use it. Each such value is decoded once before it is written.
//!
//! A later compaction expands these values, and compresses them with a new dictionary. It does so without the
//! option too, because the store would grow otherwise. On a nearly full disk, the copy of a single segment
//! keeps the old dictionary, so that it cannot outgrow its input.
//!
//! Invariant: a value that used the dictionary of its input is always coded again, also if the store was opened without
//! compression. Such an open compresses no other value.

use std::sync::Arc;

use super::sample::{Sampled, Trial, sample};
use super::scan::Scan;
use crate::compression::{Compression, DICTIONARY_LENGTHS, Encoder, expanded_length, uses_dictionary};
use crate::error::{Error, Result};
use crate::format::address::Address;
use crate::format::entry::{Place, Subject};
use crate::format::space::Space;
use crate::format::{checksum, dictionary};
use crate::index::{IndexKey, KeyBuffer};
use crate::log::segment::Segment;
use crate::maintenance::rate_limiter::RateLimiter;
use crate::numbers::SegmentId;
use crate::state::store_state::StoreState;

/// A dictionary would not pay in a shorter segment, and the values that have one would grow.
pub(super) const SEGMENT_BYTES_MIN: u64 = 4 * dictionary::LENGTH;
/// The sampled entries of each input, and of all inputs together.
const SAMPLES_PER_INPUT: u64 = 1024;
const SAMPLES_MAX: u64 = 1 << 18;
/// The sample is sorted by this many bytes of each key.
const KEY_BYTES: usize = 128;

/// The dictionaries of one compaction.
#[derive(Debug)]
pub(super) struct Dictionaries<'a> {
    state: &'a StoreState,
    /// In key order, like the output.
    sample: Vec<Sampled>,
    /// On a full disk, a single input passes its dictionary on. With a new dictionary, its values might grow.
    inherited: Option<&'a [u8]>,
    /// The dictionary of the current segment.
    pub(super) encoder: Option<Encoder>,
    /// The input whose value could not be expanded.
    pub(super) damaged: Option<SegmentId>,
}

impl<'a> Dictionaries<'a> {
    /// Samples the inputs. Returns `None` if neither they nor the output can have a dictionary.
    pub(super) fn new(
        state: &'a StoreState,
        inputs: &'a [Arc<Segment>],
        scan: Option<&Scan>,
        limiter: &RateLimiter<'_>,
    ) -> Result<Option<Self>> {
        let live_bytes: u64 = inputs.iter().map(|input| input.live_bytes()).sum();
        let compresses = state.compression != Compression::None
            && live_bytes.min(state.options.segment_bytes / 2) > dictionary::LENGTH;
        let mut sources = inputs.to_vec();
        sources.retain(|input| compresses || input.dictionary_bytes() > 0);
        if sources.is_empty() {
            return Ok(None);
        }
        let count = SAMPLES_PER_INPUT.min(SAMPLES_MAX.div_ceil(sources.len() as u64));
        let mut sample = sample(state, &sources, scan, count, limiter)?;
        sample.sort_by_cached_key(|sampled| key_at(state, sampled.address));
        let is_disk_full = || state.log.reserve.free_bytes().is_some_and(|free| free < 2 * live_bytes);
        let inherited = match inputs {
            [input] if input.dictionary_bytes() > 0 && is_disk_full() => input.dictionary(),
            _ => None,
        };
        Ok(Some(Self { state, sample, inherited, encoder: None, damaged: None }))
    }

    /// The dictionary for a segment that begins with this entry, if one pays.
    pub(super) fn choose(&self, first: Subject<'_>, segment_bytes: u64) -> Option<Encoder> {
        let mut key_buffer = KeyBuffer::default();
        let (space, key) = IndexKey::encode(first, &mut key_buffer);
        let first = Some(sort_key(space, key));
        let start = self.sample.partition_point(|sampled| key_at(self.state, sampled.address) < first);
        // The end of the samples that represent the next `input_bytes` of the inputs.
        let end_after = |input_bytes: u64| {
            let mut end = start;
            let mut bytes = 0;
            while end < self.sample.len() && bytes < input_bytes {
                bytes += self.sample[end].bytes;
                end += 1;
            }
            end
        };
        let trial_up_to = |end: usize| Trial::run(self.state, &self.sample[start..end], self.inherited);
        let end = end_after(segment_bytes);
        let mut trial = trial_up_to(end);
        // The more the values shrink, the more of them the segment takes.
        if end < self.sample.len() && trial.saved_bytes() > segment_bytes / 8 {
            let shrunk_bytes = segment_bytes.saturating_sub(trial.saved_bytes()).max(segment_bytes / 16);
            trial = trial_up_to(end_after(segment_bytes * segment_bytes / shrunk_bytes));
        }
        trial.pays().then_some(trial.encoder)
    }

    /// The new form of a compressed value from this address; `None` if it stays as it is.
    pub(super) fn recode(&mut self, stored: &[u8], from: Address) -> Result<Option<(Place, Vec<u8>)>> {
        let must_change = uses_dictionary(stored);
        let may_shrink = self.encoder.is_some()
            && self.state.compression != Compression::None
            && expanded_length(stored).is_some_and(|length| DICTIONARY_LENGTHS.contains(&length));
        if !must_change && !may_shrink {
            return Ok(None);
        }
        let table = self.state.log.segments.now();
        let input = table.in_slot(from.segment_slot()).expect("only this compaction removes its inputs");
        let value = match input.expand(stored, 1) {
            Ok(value) => value,
            Err(why) => {
                self.damaged = Some(input.id);
                return Err(Error::damaged(&input.path, from.offset(), format!("a value {why}")));
            }
        };
        let (place, bytes) = compress(self.encoder.as_ref(), &value).unwrap_or_else(|| {
            (Place::Inline { length: value.len() as u64, checksum: checksum::plain(&value) }, value.to_vec())
        });
        Ok((must_change || bytes.len() < stored.len()).then_some((place, bytes)))
    }
}

/// The stored form of a value, if compression pays.
pub(super) fn compress(encoder: Option<&Encoder>, value: &[u8]) -> Option<(Place, Vec<u8>)> {
    let stored =
        encoder.and_then(|encoder| encoder.apply(value)).or_else(|| Compression::Lz4.apply(value))?;
    Some((Place::Compressed { length: stored.len() as u64, checksum: checksum::plain(&stored) }, stored))
}

fn key_at(state: &StoreState, address: Address) -> Option<(Space, Vec<u8>)> {
    state.index.show(address, |entry| sort_key(entry.space, entry.key))
}

fn sort_key(space: Space, key: &[u8]) -> (Space, Vec<u8>) {
    (space, key[..key.len().min(KEY_BYTES)].to_vec())
}
