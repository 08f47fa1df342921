//! The arguments of the calls that `pairs` times. Keys are 16 hexadecimal digits, because one trait takes only text.
//!
//! Invariant: all arguments exist before the clock starts, in the order of their use and in every form that a
//! trait takes. They live as long as the process.

use std::ops::Range;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use pentad_engine::key_hash;
use pentad_ycsb::scramble;

use crate::data::{Random, Values};

const KEY_BYTES: usize = 16;
/// The number of random keys that the reads share.
const DRAWS: u64 = 200_000;

static VALUES: LazyLock<Values> = LazyLock::new(|| Values::new(100));

/// Keys and their values.
#[derive(Debug)]
struct Columns {
    texts: Vec<&'static str>,
    keys: Vec<&'static [u8]>,
    hashes: Vec<u64>,
    pairs: Vec<(&'static [u8], &'static [u8])>,
    shared_keys: Vec<Bytes>,
    shared_pairs: Vec<(Bytes, Bytes)>,
}

impl Columns {
    fn of(numbers: impl IntoIterator<Item = u64>) -> Arc<Self> {
        let numbers = Vec::from_iter(numbers);
        let text: &str = String::from_iter(numbers.iter().map(|it| format!("{:016x}", scramble(*it)))).leak();
        let texts = Vec::from_iter((0..numbers.len()).map(|at| &text[at * KEY_BYTES..][..KEY_BYTES]));
        let keys = Vec::from_iter(texts.iter().map(|text| text.as_bytes()));
        let pairs = Vec::from_iter(keys.iter().zip(numbers).map(|(key, it)| (*key, VALUES.get(it, 0))));
        let shared_keys = Vec::from_iter(keys.iter().copied().map(Bytes::from_owner));
        let values = pairs.iter().map(|(_, value)| Bytes::from_owner(*value));
        let shared_pairs = shared_keys.iter().cloned().zip(values).collect();
        let hashes = keys.iter().map(|key| key_hash(key)).collect();
        Arc::new(Self { texts, keys, hashes, pairs, shared_keys, shared_pairs })
    }
}

/// Hands out the rows of a store, and new ones.
#[derive(Debug)]
pub(super) struct Rows {
    loaded: u64,
    /// A quick run divides all counts by this.
    divisor: usize,
    /// The loaded rows below this number were handed out for changes.
    changed: u64,
    /// The number of the next new row.
    next: u64,
    random: Option<Arc<Columns>>,
}

impl Rows {
    pub(super) fn new(quick: bool) -> Self {
        Self { loaded: 0, divisor: if quick { 10 } else { 1 }, changed: 0, next: 0, random: None }
    }

    /// The first `thousands` batches of a store.
    pub(super) fn load(&mut self, thousands: usize) -> Calls {
        let calls = self.fresh(thousands, 1_000);
        self.loaded = self.next;
        calls
    }

    /// Calls with `width` random keys of the loaded rows each.
    pub(super) fn random(&mut self, count: usize, width: usize) -> Calls {
        let draws = || Columns::of(Random::new(1).draws(DRAWS / self.divisor as u64, self.loaded));
        let columns = Arc::clone(self.random.get_or_insert_with(draws));
        Calls { columns, count: count / self.divisor, width }
    }

    /// Calls with new keys.
    pub(super) fn fresh(&mut self, count: usize, width: usize) -> Calls {
        Calls::take(&mut self.next, count / self.divisor, width)
    }

    /// Calls with loaded rows that no other call has changed.
    pub(super) fn stored(&mut self, count: usize, width: usize) -> Calls {
        let calls = Calls::take(&mut self.changed, count / self.divisor, width);
        assert!(self.changed <= self.loaded, "the calls change more rows than the store has");
        calls
    }

    /// A sample of all keys that were handed out.
    pub(super) fn sample(&self) -> Calls {
        let columns = Columns::of((0..self.next).step_by(97));
        Calls { count: columns.keys.len(), columns, width: 1 }
    }
}

/// The arguments of many calls.
#[derive(Debug)]
pub(super) struct Calls {
    columns: Arc<Columns>,
    pub(super) count: usize,
    /// Keys in one call.
    width: usize,
}

impl Calls {
    fn take(next: &mut u64, count: usize, width: usize) -> Self {
        let first = *next;
        *next += (count * width) as u64;
        Self { columns: Columns::of(first..*next), count, width }
    }

    pub(super) fn part(&self, calls: Range<usize>) -> impl Iterator<Item = Call<'_>> {
        calls.map(|number| Call { columns: &self.columns, at: number * self.width, width: self.width })
    }

    pub(super) fn all(&self) -> impl Iterator<Item = Call<'_>> {
        self.part(0..self.count)
    }
}

/// The arguments of one call.
#[derive(Clone, Copy, Debug)]
pub(super) struct Call<'c> {
    columns: &'c Columns,
    pub(super) at: usize,
    width: usize,
}

impl<'c> Call<'c> {
    pub(super) fn text(self) -> &'static str {
        self.columns.texts[self.at]
    }

    /// A prefix that about 120 of 500,000 keys share.
    pub(super) fn prefix(self) -> &'static str {
        &self.text()[..3]
    }

    pub(super) fn key(self) -> &'static [u8] {
        self.columns.keys[self.at]
    }

    pub(super) fn value(self) -> &'static [u8] {
        self.columns.pairs[self.at].1
    }

    pub(super) fn hash(self) -> u64 {
        self.columns.hashes[self.at]
    }

    pub(super) fn keys(self) -> &'c [&'static [u8]] {
        &self.columns.keys[self.at..][..self.width]
    }

    pub(super) fn hashes(self) -> &'c [u64] {
        &self.columns.hashes[self.at..][..self.width]
    }

    pub(super) fn pairs(self) -> &'c [(&'static [u8], &'static [u8])] {
        &self.columns.pairs[self.at..][..self.width]
    }

    pub(super) fn hashed_pairs(self) -> impl Iterator<Item = (u64, &'static [u8])> {
        self.hashes().iter().zip(self.pairs()).map(|(hash, (_, value))| (*hash, *value))
    }

    pub(super) fn shared_keys(self) -> &'c [Bytes] {
        &self.columns.shared_keys[self.at..][..self.width]
    }

    pub(super) fn shared_pairs(self) -> &'c [(Bytes, Bytes)] {
        &self.columns.shared_pairs[self.at..][..self.width]
    }
}
