//! Chooses a compression dictionary for each segment that a compaction writes, and compresses values with it.
//!
//! A short value hardly repeats itself, but it repeats its neighbours. So the values of 24 bytes to 4 KiB in
//! a segment share a dictionary of 16 KiB, of which the segment has a copy at each end.
//!
//! 1. `Dictionaries::new` samples about a thousand kept entries of each input, and sorts them by key.
//! 2. At the start of each output segment, `Dictionaries::choose` takes the samples whose keys will land
//!    there, and runs a *trial*. One half of the samples fills a dictionary, and the other half shows whether
//!    it pays.
//! 3. The output passes plain values to `compress`, and compressed ones to `Dictionaries::recode`. That
//!    expands a value with the dictionary of its input, and compresses it with the new one.
//!
//! On a nearly full disk, the copy of a single segment keeps the old dictionary, so that it cannot outgrow
//! its input.
//!
//! Invariant: a value that used the dictionary of its input is always coded again. That holds also if the
//! store was opened without compression, because the store would grow otherwise. Such an open compresses no
//! other value.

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

/// An output with dictionaries lets its segments grow to at least this length. In a shorter segment a
/// dictionary would not pay, and the values that had one in their input would grow.
pub(super) const SEGMENT_BYTES_MIN: u64 = 4 * dictionary::LENGTH;
/// The number of sampled entries of each input.
const SAMPLES_PER_INPUT: u64 = 1024;
/// The most sampled entries of all inputs together.
const SAMPLES_MAX: u64 = 1 << 18;
/// The sample is sorted by this many bytes of each key.
const KEY_BYTES: usize = 128;
/// An expanded value needs no alignment in memory, because it is only compressed or copied again.
const NO_ALIGNMENT: u64 = 1;

/// The dictionaries of one compaction.
#[derive(Debug)]
pub(super) struct Dictionaries<'a> {
    state: &'a StoreState,
    /// The sampled entries of the inputs, in key order like the output.
    sample: Vec<Sampled>,
    /// The dictionary of a single input on a nearly full disk. The output reuses it, because with a new
    /// dictionary the values might grow.
    inherited: Option<&'a [u8]>,
    /// The encoder with the dictionary of the current output segment; `None` if that segment has none.
    pub(super) encoder: Option<Encoder>,
    /// The input whose value could not be expanded.
    pub(super) damaged: Option<SegmentId>,
}

impl<'a> Dictionaries<'a> {
    /// Samples the inputs: from their `scan` if there is one, and otherwise from the index. Returns `None` if
    /// neither the inputs nor the output can have a dictionary.
    pub(super) fn new(
        state: &'a StoreState,
        inputs: &'a [Arc<Segment>],
        scan: Option<&Scan>,
        limiter: &RateLimiter<'_>,
    ) -> Result<Option<Self>> {
        let live_bytes: u64 = inputs.iter().map(|input| input.live_bytes()).sum();
        // Both the data and half a segment must be longer than the two copies of a dictionary.
        let is_long_enough = live_bytes.min(state.options.segment_bytes / 2) > dictionary::LENGTH;
        let compresses = state.compression != Compression::None && is_long_enough;
        // Otherwise only the inputs that have a dictionary already need a new one.
        let mut sampled_inputs = inputs.to_vec();
        sampled_inputs.retain(|input| compresses || input.dictionary_bytes() > 0);
        if sampled_inputs.is_empty() {
            return Ok(None);
        }

        let count_per_input = SAMPLES_PER_INPUT.min(SAMPLES_MAX.div_ceil(sampled_inputs.len() as u64));
        let mut sample = sample(state, &sampled_inputs, scan, count_per_input, limiter)?;
        sample.sort_by_cached_key(|sampled| key_at(state, sampled.address));

        let is_space_tight = || state.log.reserve.free_bytes().is_some_and(|free| free < 2 * live_bytes);
        let inherited = match inputs {
            [input] if input.dictionary_bytes() > 0 && is_space_tight() => input.dictionary(),
            _ => None,
        };
        Ok(Some(Self { state, sample, inherited, encoder: None, damaged: None }))
    }

    /// The encoder for a segment of `segment_bytes` whose first entry has the key `first`, if a dictionary
    /// pays.
    pub(super) fn choose(&self, first: Subject<'_>, segment_bytes: u64) -> Option<Encoder> {
        let mut key_buffer = KeyBuffer::default();
        let (space, key) = IndexKey::encode(first, &mut key_buffer);
        let first_key = Some(sort_key(space, key));
        let start = self.sample.partition_point(|sampled| key_at(self.state, sampled.address) < first_key);
        let trial_up_to = |end: usize| Trial::run(self.state, &self.sample[start..end], self.inherited);

        // The first trial assumes that the entries keep their size.
        let end = self.end_of_samples(start, segment_bytes);
        let mut trial = trial_up_to(end);

        // The more the values shrink, the more of them the segment takes. If they shrink by over an eighth, a
        // second trial takes more samples in that proportion: twice as many for half the size, and at most
        // sixteen times as many.
        let has_more_samples = end < self.sample.len();
        if has_more_samples && trial.saved_bytes() > segment_bytes / 8 {
            let shrunk_bytes = segment_bytes.saturating_sub(trial.saved_bytes()).max(segment_bytes / 16);
            let input_bytes = segment_bytes * segment_bytes / shrunk_bytes;
            trial = trial_up_to(self.end_of_samples(start, input_bytes));
        }
        trial.pays().then_some(trial.encoder)
    }

    /// The end of the samples from position `start` on that represent the next `input_bytes` of the inputs.
    fn end_of_samples(&self, start: usize, input_bytes: u64) -> usize {
        let mut end = start;
        let mut bytes = 0;
        while end < self.sample.len() && bytes < input_bytes {
            bytes += self.sample[end].bytes;
            end += 1;
        }
        end
    }

    /// Codes the compressed value `stored`, of the entry at `from`, for the current output segment. Returns
    /// its new description and its new bytes, which may be plain. Returns `None` if the value stays as it is.
    pub(super) fn recode(&mut self, stored: &[u8], from: Address) -> Result<Option<(Place, Vec<u8>)>> {
        // The dictionary of the input will be gone.
        let must_change = uses_dictionary(stored);
        let offers_dictionary = self.encoder.is_some() && self.state.compression != Compression::None;
        let may_shrink = offers_dictionary
            && expanded_length(stored).is_some_and(|length| DICTIONARY_LENGTHS.contains(&length));
        if !must_change && !may_shrink {
            return Ok(None);
        }

        let table = self.state.log.segments.now();
        let input = table.in_slot(from.segment_slot()).expect("only this compaction removes its inputs");
        let value = match input.expand(stored, NO_ALIGNMENT) {
            Ok(value) => value,
            Err(why) => {
                self.damaged = Some(input.id);
                return Err(Error::damaged(&input.path, from.offset(), format!("a value {why}")));
            }
        };
        let (place, bytes) = compress(self.encoder.as_ref(), &value).unwrap_or_else(|| {
            (Place::Inline { length: value.len() as u64, checksum: checksum::plain(&value) }, value.to_vec())
        });
        let has_shrunk = bytes.len() < stored.len();
        Ok(if must_change || has_shrunk { Some((place, bytes)) } else { None })
    }
}

/// Compresses a value with the dictionary of `encoder` if that pays, and otherwise with plain LZ4. Returns
/// the description and the bytes of the result, or `None` if neither method pays.
pub(super) fn compress(encoder: Option<&Encoder>, value: &[u8]) -> Option<(Place, Vec<u8>)> {
    let with_dictionary = encoder.and_then(|encoder| encoder.apply(value));
    let stored = with_dictionary.or_else(|| Compression::Lz4.apply(value))?;
    Some((Place::Compressed { length: stored.len() as u64, checksum: checksum::plain(&stored) }, stored))
}

/// The `sort_key` of the entry at `address`; `None` if its segment is gone.
fn key_at(state: &StoreState, address: Address) -> Option<(Space, Vec<u8>)> {
    state.index.show(address, |entry| sort_key(entry.space, entry.key))
}

/// The order of the samples: first by the kind of key, as in the output, and then by the beginning of the
/// key.
fn sort_key(space: Space, key: &[u8]) -> (Space, Vec<u8>) {
    (space, key[..key.len().min(KEY_BYTES)].to_vec())
}
