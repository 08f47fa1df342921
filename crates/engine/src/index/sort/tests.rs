//! Compares two sorts with a plain sort: `sort_positions`, which sorts in memory, and the external
//! [`Sorter`].

use std::cell::Cell;
use std::cmp::Reverse;

use proptest::prelude::*;

use super::{Sorter, sort_positions};
use crate::env::Scratch;
use crate::format::address::Address;
use crate::index::{ScannedEntry, VersionKind};
use crate::numbers::{Sequence, Timestamp};

/// Checks both sorts on these keys.
fn check(keys: Vec<Vec<u8>>) {
    // Of equal keys, the last position comes first.
    let mut expected = Vec::from_iter(0..keys.len());
    expected.sort_by_key(|at| (&keys[*at], Reverse(*at)));
    let sorted = sort_positions(0..keys.len(), |at| &keys[at]);
    assert_eq!(Vec::from_iter(sorted.iter().map(|(_, at)| *at)), expected);
    // Each position comes with a word, which must be equal for equal keys.
    assert!(
        sorted.is_sorted_by(|(word, at), (next_word, next)| keys[*at] != keys[*next] || word == next_word)
    );
    check_in_batches(keys);
}

/// The entry at the address `number`. The shifts vary its fields, so that their varints have many lengths.
fn entry_at(number: u64) -> ScannedEntry {
    let wide = u64::MAX >> (number * 13 % 64);
    let deadline = number.is_multiple_of(2).then_some(Timestamp(wide));
    let kind =
        if number.is_multiple_of(3) { VersionKind::Tombstone } else { VersionKind::Value { deadline } };
    ScannedEntry {
        size: number,
        address: Address::new(number),
        sequence: Sequence(u64::MAX >> (number % 4 * 21)),
        ordinal: u32::MAX >> (number % 32),
        bytes: wide,
        kind,
    }
}

/// Checks the external sort. As a rebuild may, it drops some entries during the merge: here every fifth.
/// Returns the number of keys that the merge had to ask for, each of which would be a read of the log.
fn check_in_batches(keys: Vec<Vec<u8>>) -> usize {
    let is_kept = |entry: &ScannedEntry| !entry.address.get().is_multiple_of(5);

    // Addresses begin at 1, so `keys[n]` has the address `n + 1`.
    let mut expected = Vec::from_iter(keys.iter().cloned().zip((1..).map(entry_at)));
    let mut sorter = Sorter::new(0, Scratch::unbounded());
    for (key, entry) in expected.iter() {
        sorter.push(key, *entry);
    }
    let sorted = sorter.finish();

    let reads = Cell::new(0_usize);
    let mut found = Vec::new();
    let key_of = |entry: &ScannedEntry| -> Result<Option<Vec<u8>>, ()> {
        if !is_kept(entry) {
            return Ok(None);
        }
        reads.update(|reads| reads + 1);
        let at = usize::try_from(entry.address.get()).unwrap() - 1;
        Ok(Some(keys[at].clone()))
    };
    let show = |key: &[u8], entry: ScannedEntry| {
        if is_kept(&entry) {
            found.push((key.to_vec(), entry));
        }
        Ok(())
    };
    sorted.merge(key_of, show).unwrap();

    assert_eq!(sorted.len(), expected.len());
    assert!(expected.iter().all(|(key, _)| key.starts_with(&sorted.prefix)));
    // The entries come by key, and the entries of one key newest first.
    expected.retain(|(_, entry)| is_kept(entry));
    expected
        .sort_by_key(|(key, entry)| (key.clone(), Reverse((entry.sequence, entry.ordinal, entry.address))));
    assert_eq!(found, expected);
    reads.get()
}

/// The sorter copies at most 256 bytes of keys for each item, on average. These keys have 604 bytes.
#[test]
fn very_long_keys_stay_in_the_log_unless_they_begin_alike() {
    // 2,000 numbers in a scattered order, of which 1,500 are different. 7919 is a prime.
    let numbers = || (0..2000_u32).map(|number| (number * 7919 % 1500).to_be_bytes());

    // The keys differ in their first bytes, so front coding saves little. Of the 1,600 kept entries, at least
    // half have no copy of their key.
    let reads = check_in_batches(numbers().map(|number| [&number[..], &[7; 600]].concat()).collect());
    assert!((800..=1600).contains(&reads), "{reads} reads");

    // The keys differ in their last bytes, so they take little space once one key of a batch is copied.
    let reads = check_in_batches(numbers().map(|number| [&[7; 600][..], &number].concat()).collect());
    // The first two keys of each batch are not copied, because only three items together may copy 604 bytes.
    assert!(reads < 500, "{reads} reads");
}

/// The sorts compare eight bytes at a time, and pad a key with zeros. They must not confuse those with real
/// zeros. The lengths lie around the multiples of eight.
#[test]
fn keys_that_are_others_with_zeros_behind_them_come_after_those() {
    let mut keys: Vec<Vec<u8>> = Vec::new();
    for prefix in [&b""[..], b"a", b"seven..", b"eight...", b"nine.....", b"sixteen bytes..."] {
        for zeros in [0, 1, 2, 7, 8, 9, 16, 17] {
            keys.push([prefix, &vec![0; zeros]].concat());
        }
    }
    // Each key comes twice.
    check(keys.iter().rev().chain(&keys).cloned().collect());
}

#[test]
fn nothing_and_one_key_are_sorted() {
    check(Vec::new());
    check(vec![b"alone".to_vec()]);
    check(vec![Vec::new(); 3]);
}

/// A key of few different bytes. Such keys share prefixes of all lengths, are prefixes of each other, and
/// repeat.
fn key() -> impl Strategy<Value = Vec<u8>> {
    let prefix_length =
        prop_oneof![Just(0), Just(1), Just(7), Just(8), Just(9), Just(16), Just(40), Just(300)];
    let byte = prop_oneof![4 => Just(0u8), 2 => Just(1u8), 1 => any::<u8>()];
    (prefix_length, any::<bool>(), prop::collection::vec(byte, 0..20)).prop_map(
        |(length, is_zero, suffix)| {
            let mut key = vec![if is_zero { 0 } else { b's' }; length];
            key.extend(suffix);
            key
        },
    )
}

proptest! {
    #[test]
    fn any_keys_come_in_the_order_of_a_plain_sort(keys in prop::collection::vec(key(), 0..200)) {
        check(keys);
    }
}
