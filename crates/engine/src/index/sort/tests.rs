//! Compares the in-memory sort and the external sort with a plain sort.

use std::cell::Cell;
use std::cmp::Reverse;

use proptest::prelude::*;

use super::{Sorter, sort_positions};
use crate::env::Scratch;
use crate::format::address::Address;
use crate::index::{ScannedEntry, VersionKind};
use crate::numbers::{Sequence, Timestamp};

fn check(keys: Vec<Vec<u8>>) {
    let mut expected = Vec::from_iter(0..keys.len());
    expected.sort_by_key(|at| (&keys[*at], Reverse(*at)));
    let sorted = sort_positions(0..keys.len(), |at| &keys[at]);
    assert_eq!(Vec::from_iter(sorted.iter().map(|(_, at)| *at)), expected);
    assert!(sorted.is_sorted_by(|one, next| keys[one.1] != keys[next.1] || one.0 == next.0));
    check_in_batches(keys);
}

/// An entry with numbers of all lengths.
fn met(place: u64) -> ScannedEntry {
    let wide = u64::MAX >> (place * 13 % 64);
    let deadline = place.is_multiple_of(2).then_some(Timestamp(wide));
    let kind = if place.is_multiple_of(3) { VersionKind::Tombstone } else { VersionKind::Value { deadline } };
    let ordinal = u32::MAX >> (place % 32);
    ScannedEntry {
        size: place,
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
    let reads = Cell::new(0);
    let mut sorter = Sorter::new(0, Scratch::unbounded());
    let mut expected = Vec::from_iter(keys.iter().cloned().zip((1..).map(met)));
    for (key, met) in expected.iter() {
        sorter.push(key, *met);
    }
    let sorted = sorter.finish();
    let mut found = Vec::new();
    let key_of = |met: &ScannedEntry| {
        reads.update(|reads| reads + usize::from(is_kept(met)));
        Ok::<_, ()>(is_kept(met).then(|| keys[usize::try_from(met.address.get()).unwrap() - 1].clone()))
    };
    let show = |key: &[u8], met| {
        found.extend(is_kept(&met).then(|| (key.to_vec(), met)));
        Ok(())
    };
    sorted.merge(key_of, show).unwrap();
    assert_eq!(sorted.len(), expected.len());
    assert!(expected.iter().all(|(key, _)| key.starts_with(&sorted.prefix)));
    expected.retain(|(_, met)| is_kept(met));
    expected.sort_by_key(|(key, met)| (key.clone(), Reverse((met.sequence, met.ordinal, met.address))));
    assert_eq!(found, expected);
    reads.get()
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
    for prefix in [&b""[..], b"a", b"seven..", b"eight...", b"nine.....", b"sixteen bytes..."] {
        for zeros in [0, 1, 2, 7, 8, 9, 16, 17] {
            keys.push([prefix, &vec![0; zeros]].concat());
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
    let prefix = prop_oneof![Just(0), Just(1), Just(7), Just(8), Just(9), Just(16), Just(40), Just(300)];
    let byte = prop_oneof![4 => Just(0u8), 2 => Just(1u8), 1 => any::<u8>()];
    (prefix, any::<bool>(), prop::collection::vec(byte, 0..20)).prop_map(|(length, is_zero, rest)| {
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
