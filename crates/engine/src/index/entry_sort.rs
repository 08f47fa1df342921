//! Sorts the entries of a log by key for a rebuild, without a second read of the log.
//!
//! It is an external merge sort. Batches of entries are sorted in memory and appended, with their keys, to one
//! array that [`Scratch`] may put into a file. One merge reads each batch from its beginning to its end. So the
//! time follows the size of the log, also if the log is larger than memory.
//!
//! A record has the numbers of its entry as varints, and the bytes in which its key differs from the previous
//! copied key. Invariant: the array holds at most [`KEY_BYTES`] of keys for each entry. The other keys stay in
//! the log, and the merge reads each of them there once.

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::ops::Range;

use super::key::Space;
use super::key_order::{KeyPiece, sort};
use super::runs::{Keys, Missing, shared};
use super::version::VersionKind;
use crate::address::Address;
use crate::format::bytes::{length_u64, put_varint, take_varint};
use crate::numbers::{Sequence, Timestamp};
use crate::seams::{Growing, Scratch, will_read_now};

/// See the module.
const KEY_BYTES: usize = 256;
/// A batch may take this fraction of the array in memory, so the number of batches grows logarithmically.
const BATCH_SHARE: usize = 8;
/// The merge asks the disk for this much of a batch at a time, one step ahead.
const STEP_BYTES: usize = 64 << 10;

const TOMBSTONE: u8 = 1;
const HAS_DEADLINE: u8 = 2;
const HAS_KEY: u8 = 4;

/// An entry that was met in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Met {
    pub(crate) address: Address,
    /// Its commit, or of a system entry its frame: see [`Rank`](super::Rank).
    pub(crate) sequence: Sequence,
    pub(crate) ordinal: u32,
    /// Its size on disk.
    pub(crate) bytes: u64,
    pub(crate) kind: VersionKind,
}

impl Met {
    /// Orders the versions of a key, newest first.
    fn age(&self) -> impl Ord + use<> {
        Reverse((self.sequence, self.ordinal, self.address))
    }

    fn encode(&self, has_key: bool, out: &mut Vec<u8>) {
        let (kind, deadline) = match self.kind {
            VersionKind::Tombstone => (TOMBSTONE, None),
            VersionKind::Value { deadline } => (deadline.map_or(0, |_| HAS_DEADLINE), deadline),
        };
        out.push(if has_key { kind | HAS_KEY } else { kind });
        let numbers = [self.address.get(), self.sequence.0, self.ordinal.into(), self.bytes];
        numbers.into_iter().chain(deadline.map(|at| at.0)).for_each(|number| put_varint(out, number));
    }

    /// Takes an entry from the beginning of `bytes`, and tells whether its key follows.
    fn decode(bytes: &mut &[u8]) -> Option<(Self, bool)> {
        let flags = *bytes.split_off_first()?;
        let mut number = || take_varint(bytes, 10);
        let (address, sequence) = (Address::checked(number()?)?, Sequence(number()?));
        let (ordinal, bytes) = (u32::try_from(number()?).ok()?, number()?);
        let deadline = if flags & HAS_DEADLINE == 0 { None } else { Some(Timestamp(number()?)) };
        let kind =
            if flags & TOMBSTONE == 0 { VersionKind::Value { deadline } } else { VersionKind::Tombstone };
        Some((Self { address, sequence, ordinal, bytes, kind }, flags & HAS_KEY != 0))
    }
}

/// The entries that were met, in any order.
#[derive(Debug)]
pub(crate) struct MetEntries {
    spaces: [OfSpace; Space::ALL.len()],
    /// The sorted batches.
    records: Growing<u8>,
    /// The memory of the entries that are in no batch yet, and how much of it makes a batch at least.
    unsorted_bytes: usize,
    batch_bytes: usize,
}

#[derive(Debug, Default)]
struct OfSpace {
    unsorted: Unsorted,
    batches: Vec<Range<usize>>,
    count: usize,
    /// All keys begin with these bytes.
    prefix: Vec<u8>,
}

/// The entries of the next batch, each with the place of its key.
#[derive(Debug, Default)]
struct Unsorted {
    entries: Vec<(Met, Range<usize>)>,
    keys: Vec<u8>,
}

impl MetEntries {
    pub(crate) fn new(scratch: &Scratch) -> Self {
        let (spaces, records) = (Default::default(), Growing::new(scratch));
        Self { spaces, records, unsorted_bytes: 0, batch_bytes: scratch.least() }
    }

    pub(crate) fn push(&mut self, space: Space, key: &[u8], met: Met) {
        let OfSpace { unsorted, count, prefix, .. } = &mut self.spaces[space as usize];
        if *count == 0 {
            prefix.extend_from_slice(key);
        }
        prefix.truncate(shared(prefix, key));
        *count += 1;
        unsorted.entries.push((met, unsorted.keys.len()..unsorted.keys.len() + key.len()));
        unsorted.keys.extend_from_slice(key);
        self.unsorted_bytes += size_of::<(Met, Range<usize>, Address, KeyPiece)>() + key.len();
        if self.unsorted_bytes >= self.batch_bytes.max(self.records.len() / BATCH_SHARE) {
            self.end_batch();
        }
    }

    fn end_batch(&mut self) {
        for space in self.spaces.iter_mut().filter(|space| !space.unsorted.entries.is_empty()) {
            let start = self.records.len();
            space.unsorted.write_sorted(&mut self.records);
            space.batches.push(start..self.records.len());
            space.unsorted.entries.clear();
            space.unsorted.keys.clear();
        }
        self.unsorted_bytes = 0;
    }

    /// Sorts the last batch.
    pub(super) fn sorted(mut self) -> SortedEntries {
        self.end_batch();
        self.spaces.iter_mut().for_each(|space| space.unsorted = Unsorted::default());
        // Otherwise a page fault reads up to megabytes of one batch, and evicts the pages of the others.
        self.records.read_here_and_there();
        SortedEntries(self)
    }
}

/// Tests get batches of a few entries.
#[cfg(test)]
impl<'k> FromIterator<(Space, &'k [u8], Met)> for MetEntries {
    fn from_iter<I: IntoIterator<Item = (Space, &'k [u8], Met)>>(entries: I) -> Self {
        let mut all = Self { batch_bytes: 1500, ..Self::new(Scratch::unbounded()) };
        entries.into_iter().for_each(|(space, key, met)| all.push(space, key, met));
        all
    }
}

impl Unsorted {
    /// For the sort of a batch, the address of an entry is its position, counted from 1.
    fn at(&self, position: Address) -> (&Met, &[u8]) {
        let (met, key) = &self.entries[usize::try_from(position.get()).expect("it is in memory") - 1];
        (met, &self.keys[key.clone()])
    }

    fn write_sorted(&self, records: &mut Growing<u8>) {
        let positions = (1..=length_u64(self.entries.len())).map(Address::new);
        let mut order: Vec<_> = positions.map(|at| (at, KeyPiece::of(self.at(at).1))).collect();
        sort(&mut order, self, |entry| entry.0, |entry| &mut entry.1);
        for versions in order.chunk_by_mut(|_, next| next.1.is_same_key()) {
            versions.sort_unstable_by_key(|(at, _)| self.at(*at).0.age());
        }
        let (mut record, mut copied, mut credit) = (Vec::new(), &b""[..], 0);
        for (met, key) in order.iter().map(|(at, _)| self.at(*at)) {
            let (common, own) = key.split_at(shared(copied, key));
            credit += KEY_BYTES;
            let has_key = own.len() <= credit;
            record.clear();
            met.encode(has_key, &mut record);
            if has_key {
                put_varint(&mut record, length_u64(common.len()));
                put_varint(&mut record, length_u64(own.len()));
                record.extend_from_slice(own);
                (copied, credit) = (key, credit - own.len());
            }
            records.extend_from_slice(&record);
        }
    }
}

impl Keys for Unsorted {
    fn key<R>(&self, position: Address, read: impl FnOnce(&[u8]) -> R) -> Result<R, Missing> {
        Ok(read(self.at(position).1))
    }
}

/// The entries that were met, in sorted batches.
#[derive(Debug)]
pub(super) struct SortedEntries(MetEntries);

impl SortedEntries {
    /// The number of entries of a space, and the common prefix of their keys.
    pub(super) fn shape(&self, space: Space) -> (usize, &[u8]) {
        let space = &self.0.spaces[space as usize];
        (space.count, &space.prefix)
    }

    /// Shows the entries of a space in key order, the versions of one key newest first. `readdress` replaces
    /// their addresses, and drops those that get none. `log` has the keys at the new addresses.
    pub(super) fn merge(
        &self,
        space: Space,
        readdress: &impl Fn(Address) -> Option<Address>,
        log: &impl Keys,
        mut show: impl FnMut(&[u8], Met),
    ) {
        let OfSpace { batches, prefix, .. } = &self.0.spaces[space as usize];
        let begin = |batch: &Range<usize>| {
            let mut reader = Reader::new(&self.0.records[batch.clone()]);
            let met = reader.next(readdress, log)?;
            Some(Head { piece: KeyPiece::of(&reader.key()[prefix.len()..]), met, reader })
        };
        let mut heads: BinaryHeap<Box<Head<'_>>> = batches.iter().filter_map(begin).map(Box::new).collect();
        while let Some(mut head) = heads.peek_mut() {
            show(head.reader.key(), head.met);
            match head.reader.next(readdress, log) {
                Some(met) => (head.met, head.piece) = (met, KeyPiece::of(&head.reader.key()[prefix.len()..])),
                None => drop(PeekMut::pop(head)),
            }
        }
    }
}

/// Reads one batch.
#[derive(Debug)]
struct Reader<'r> {
    rest: &'r [u8],
    /// The end of the batch, which the disk was not asked for yet.
    unrequested: &'r [u8],
    /// The last copied key.
    copied: Vec<u8>,
    /// The current key, if it was not copied.
    from_log: Option<Vec<u8>>,
}

impl<'r> Reader<'r> {
    fn new(batch: &'r [u8]) -> Self {
        Self { rest: batch, unrequested: batch, copied: Vec::new(), from_log: None }
    }

    fn key(&self) -> &[u8] {
        self.from_log.as_deref().unwrap_or(&self.copied)
    }

    /// Goes to the next entry that gets an address.
    fn next(&mut self, readdress: &impl Fn(Address) -> Option<Address>, log: &impl Keys) -> Option<Met> {
        while !self.rest.is_empty() {
            if self.rest.len() < self.unrequested.len() + STEP_BYTES {
                let (step, behind) = self.unrequested.split_at(STEP_BYTES.min(self.unrequested.len()));
                will_read_now(step);
                self.unrequested = behind;
            }
            let (met, has_key) = self.record().expect("the records were written a moment ago");
            let Some(address) = readdress(met.address) else { continue };
            let read =
                || log.key(address, <[u8]>::to_vec).expect("segments do not go while a store is opened");
            self.from_log = (!has_key).then(read);
            return Some(Met { address, ..met });
        }
        None
    }

    fn record(&mut self) -> Option<(Met, bool)> {
        let (met, has_key) = Met::decode(&mut self.rest)?;
        if has_key {
            let mut length = || usize::try_from(take_varint(&mut self.rest, 3)?).ok();
            let (common, own) = (length()?, length()?);
            self.copied.truncate(common);
            self.copied.extend_from_slice(self.rest.split_off(..own)?);
        }
        Some((met, has_key))
    }
}

/// The next entry of a batch. The greatest head comes first.
#[derive(Debug)]
struct Head<'r> {
    /// The first bytes of its key behind the common prefix.
    piece: KeyPiece,
    met: Met,
    reader: Reader<'r>,
}

impl Ord for Head<'_> {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let by_key = other.piece.cmp(&self.piece).then_with(|| other.reader.key().cmp(self.reader.key()));
        by_key.then_with(|| other.met.age().cmp(&self.met.age()))
    }
}

impl PartialOrd for Head<'_> {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Head<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Head<'_> {}
