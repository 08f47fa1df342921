//! Compares the in-memory sort and the external sort with a plain sort.

use std::cell::Cell;
use std::cmp::Reverse;

use proptest::prelude::*;

use super::by_key::sort;
use super::external::Sorter;
use crate::env::Scratch;
use crate::format::address::Address;
use crate::index::ordered::run::{Keys, Missing};
use crate::index::{KeyWord, ScannedEntry, VersionKind};
use crate::numbers::{Sequence, Timestamp};

/// Keys by their position in a list, and the number of reads.
#[derive(Debug)]
struct List(Vec<Vec<u8>>, Cell<usize>);

impl Keys for List {
    fn key<R>(&self, address: Address, read: impl FnOnce(&[u8]) -> R) -> Result<R, Missing> {
        let place = usize::try_from(address.get()).unwrap() - 1;
        self.1.update(|reads| reads + 1);
        self.0.get(place).map(|key| read(key)).ok_or(Missing::Gone)
    }
}

/// The sorted keys, each with the flag that says that it equals the previous key.
fn sorted(keys: Vec<Vec<u8>>) -> Vec<(Vec<u8>, bool)> {
    let mut entries: Vec<(Address, KeyWord)> =
        keys.iter().zip(1..).map(|(key, place)| (Address::new(place), KeyWord::of(key))).collect();
    let list = List(keys, Cell::new(0));
    sort(&mut entries, &list, |entry| entry.0, |entry| &mut entry.1);
    let key = |address| list.key(address, <[u8]>::to_vec).expect("it is in the list");
    entries.into_iter().map(|(address, key_word)| (key(address), key_word.is_same_key())).collect()
}

fn check(keys: Vec<Vec<u8>>) {
    let mut plain = keys.clone();
    plain.sort();
    let same = |at: usize| at > 0 && plain[at - 1] == plain[at];
    let expected: Vec<_> = (0..plain.len()).map(|at| (plain[at].clone(), same(at))).collect();
    assert_eq!(sorted(keys.clone()), expected);
    check_in_batches(keys);
}

/// An entry with numbers of all lengths.
fn met(place: u64) -> ScannedEntry {
    let wide = u64::MAX >> (place * 13 % 64);
    let deadline = place.is_multiple_of(2).then_some(Timestamp(wide));
    let kind = if place.is_multiple_of(3) { VersionKind::Tombstone } else { VersionKind::Value { deadline } };
    let ordinal = u32::MAX >> (place % 32);
    ScannedEntry {
        address: Address::new(place),
        sequence: Sequence(u64::MAX >> (place % 4 * 21)),
        ordinal,
        bytes: wide,
        kind,
    }
}

/// Sorts as a rebuild does, and drops every fifth entry. Returns the reads of the log.
fn check_in_batches(keys: Vec<Vec<u8>>) -> usize {
    let is_kept = |met: &ScannedEntry| !met.address.get().is_multiple_of(5);
    let (list, mut sorter) = (List(keys, Cell::new(0)), Sorter::new(0, Scratch::unbounded()));
    let mut expected = Vec::from_iter(list.0.iter().cloned().zip((1..).map(met)));
    expected.iter().for_each(|(key, met)| sorter.push(key, *met));
    let (sorted, mut found) = (sorter.finish(), Vec::new());
    let key_of = |met: &ScannedEntry| is_kept(met).then(|| list.key(met.address, <[u8]>::to_vec)).transpose();
    let show = |key: &[u8], met| {
        found.extend(is_kept(&met).then(|| (key.to_vec(), met)));
        Ok(())
    };
    sorted.merge(key_of, show).unwrap();
    assert_eq!(sorted.len(), expected.len());
    assert!(expected.iter().all(|(key, _)| key.starts_with(sorted.prefix())));
    expected.retain(|(_, met)| is_kept(met));
    expected.sort_by_key(|(key, met)| (key.clone(), Reverse((met.sequence, met.ordinal, met.address))));
    assert_eq!(found, expected);
    list.1.get()
}

#[test]
fn very_long_keys_stay_in_the_log_unless_they_begin_alike() {
    let numbers = || (0..2000_u32).map(|number| (number * 7919 % 1500).to_be_bytes());
    let reads = check_in_batches(numbers().map(|number| [&number[..], &[7; 600]].concat()).collect());
    assert!((800..=1600).contains(&reads), "{reads} reads");
    let reads = check_in_batches(numbers().map(|number| [&[7; 600][..], &number].concat()).collect());
    // The first two keys of each batch find no credit yet.
    assert!(reads < 500, "{reads} reads");
}

#[test]
fn keys_that_are_others_with_zeros_behind_them_come_after_those() {
    let mut keys: Vec<Vec<u8>> = Vec::new();
    for block_prefix in [&b""[..], b"a", b"seven..", b"eight...", b"nine.....", b"sixteen bytes..."] {
        for zeros in [0, 1, 2, 7, 8, 9, 16, 17] {
            keys.push([block_prefix, &vec![0; zeros]].concat());
        }
    }
    check(keys.iter().rev().chain(&keys).cloned().collect());
}

#[test]
fn nothing_and_one_key_are_sorted() {
    check(Vec::new());
    check(vec![b"alone".to_vec()]);
    check(vec![Vec::new(); 3]);
}

/// Few bytes and many of the same, so that keys share prefixes of all lengths, are prefixes of each other and
/// come twice.
fn key() -> impl Strategy<Value = Vec<u8>> {
    let block_prefix =
        prop_oneof![Just(0), Just(1), Just(7), Just(8), Just(9), Just(16), Just(40), Just(300)];
    let byte = prop_oneof![4 => Just(0u8), 2 => Just(1u8), 1 => any::<u8>()];
    (block_prefix, any::<bool>(), prop::collection::vec(byte, 0..20)).prop_map(|(length, is_zero, rest)| {
        let mut key = vec![if is_zero { 0 } else { b's' }; length];
        key.extend(rest);
        key
    })
}

proptest! {
    #[test]
    fn any_keys_come_in_the_order_of_a_plain_sort(keys in prop::collection::vec(key(), 0..200)) {
        check(keys);
    }
}
