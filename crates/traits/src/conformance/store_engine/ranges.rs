//! The rules of the `StoreEngine` suite about `range_scan`: its bounds, order, limit and cost.
//!
//! A scan takes a start, an end, a limit and a direction. Both ends are included, and an empty end means that
//! there is no upper bound.
//!
//! `put` commits pairs.

use bytes::Bytes;

use super::StoreEngineFactory;
use super::puts::{pairs, put};
use crate::StoreEngine;
use crate::conformance::check::{Check, Unmet, ensure, equal, skip, works};

/// The values of the argument `forward`.
const FORWARD: bool = true;
const BACKWARD: bool = false;

fn keys_of_scan<S: StoreEngine>(
    store: &S,
    start: &[u8],
    end: &[u8],
    limit: usize,
    forward: bool,
) -> Result<Vec<Bytes>, Unmet> {
    let rows = works("range_scan", store.range_scan(start, end, limit, forward))?;
    Ok(rows.into_iter().map(|(key, _)| key).collect())
}

/// Checks that a forward scan of the range returns the keys `ascending`, and a backward scan their reverse.
fn range_has<S: StoreEngine>(store: &S, start: &str, end: &str, ascending: &[&str]) -> Check {
    let mut wanted: Vec<Bytes> = ascending.iter().map(|key| Bytes::copy_from_slice(key.as_bytes())).collect();
    for forward in [FORWARD, BACKWARD] {
        let found = keys_of_scan(store, start.as_bytes(), end.as_bytes(), usize::MAX, forward)?;
        equal(format_args!("range_scan({start:?}, {end:?}, forward: {forward})"), found, wanted.clone())?;
        wanted.reverse();
    }
    Ok(())
}

/// A store with the keys "b" to "f" and the values "2" to "6". They are written out of order, in two commits.
fn create_with_letters<F: StoreEngineFactory>(factory: &F) -> Result<F::Store, Unmet> {
    let store = factory.create();
    put(&store, &pairs([("d", "4"), ("b", "2"), ("f", "6")]))?;
    put(&store, &pairs([("c", "3"), ("e", "5")]))?;
    Ok(store)
}

pub(super) fn start_and_end_are_inclusive<F: StoreEngineFactory>(factory: &F) -> Check {
    let store = create_with_letters(factory)?;
    range_has(&store, "c", "e", &["c", "d", "e"])?;
    range_has(&store, "c", "c", &["c"])?;
    range_has(&store, "bb", "ee", &["c", "d", "e"])?;
    range_has(&store, "cc", "cd", &[])?;
    range_has(&store, "a", "z", &["b", "c", "d", "e", "f"])
}

pub(super) fn an_empty_end_is_unbounded<F: StoreEngineFactory>(factory: &F) -> Check {
    let store = create_with_letters(factory)?;
    range_has(&store, "e", "", &["e", "f"])?;
    range_has(&store, "g", "", &[])?;

    // A store that replaces the empty end with a few 0xff bytes misses this key.
    let high_key = Bytes::from(vec![0xff; 40]);
    put(&store, &[(high_key.clone(), Bytes::from("v"))])?;
    for forward in [FORWARD, BACKWARD] {
        let found = keys_of_scan(&store, b"g", b"", 10, forward)?;
        equal("the keys from \"g\" on", found, std::slice::from_ref(&high_key))?;
    }
    Ok(())
}

pub(super) fn an_empty_start_is_the_beginning<F: StoreEngineFactory>(factory: &F) -> Check {
    let store = create_with_letters(factory)?;
    range_has(&store, "", "c", &["b", "c"])?;
    range_has(&store, "", "", &["b", "c", "d", "e", "f"])?;

    // The empty key is the lowest key, and is included.
    put(&store, &pairs([("", "0"), ("\0", "1")]))?;
    range_has(&store, "", "b", &["", "\0", "b"])
}

pub(super) fn start_above_end_is_empty<F: StoreEngineFactory>(factory: &F) -> Check {
    let store = create_with_letters(factory)?;
    range_has(&store, "e", "c", &[])?;
    range_has(&store, "c\0", "c", &[])
}

pub(super) fn limit_zero_is_empty<F: StoreEngineFactory>(factory: &F) -> Check {
    let store = create_with_letters(factory)?;
    for forward in [FORWARD, BACKWARD] {
        equal("the rows", keys_of_scan(&store, b"", b"", 0, forward)?, Vec::<Bytes>::new())?;
    }
    Ok(())
}

pub(super) fn forward_takes_the_lowest_rows_ascending<F: StoreEngineFactory>(factory: &F) -> Check {
    let store = create_with_letters(factory)?;
    let found = keys_of_scan(&store, b"c", b"", 2, FORWARD)?;
    equal("two rows from \"c\" on", found, ["c", "d"].map(Bytes::from))?;
    let found = keys_of_scan(&store, b"c", b"e", 2, FORWARD)?;
    equal("two rows from \"c\" to \"e\"", found, ["c", "d"].map(Bytes::from))?;
    let found = keys_of_scan(&store, b"c", b"e", 3, FORWARD)?;
    equal("three of three rows", found, ["c", "d", "e"].map(Bytes::from))
}

pub(super) fn backward_takes_the_highest_rows_descending<F: StoreEngineFactory>(factory: &F) -> Check {
    let store = create_with_letters(factory)?;
    let found = keys_of_scan(&store, b"", b"", 2, BACKWARD)?;
    equal("two rows of all", found, ["f", "e"].map(Bytes::from))?;
    let found = keys_of_scan(&store, b"", b"e", 2, BACKWARD)?;
    equal("two rows up to \"e\"", found, ["e", "d"].map(Bytes::from))?;
    let found = keys_of_scan(&store, b"c", b"e", 3, BACKWARD)?;
    equal("three of three rows", found, ["e", "d", "c"].map(Bytes::from))
}

pub(super) fn keys_are_ordered_as_unsigned_bytes<F: StoreEngineFactory>(factory: &F) -> Check {
    let store = factory.create();
    let sorted: [&[u8]; 11] =
        [&b""[..], b"\0", b"\0\0", b"\x01", b"A", b"a", b"a\0", b"aa", b"\x7f", b"\x80", b"\xff\x00"];
    let batch: Vec<(Bytes, Bytes)> =
        sorted.iter().rev().map(|key| (Bytes::copy_from_slice(key), Bytes::from("v"))).collect();
    put(&store, &batch)?;

    equal("the keys in order", keys_of_scan(&store, b"", b"", 100, FORWARD)?, sorted)?;
    let descending: Vec<&[u8]> = sorted.into_iter().rev().collect();
    equal("the keys in reverse order", keys_of_scan(&store, b"", b"", 100, BACKWARD)?, descending)?;
    equal(
        "the keys from 0x7f to 0x80",
        keys_of_scan(&store, b"\x7f", b"\x80", 100, FORWARD)?,
        [&b"\x7f"[..], b"\x80"],
    )
}

pub(super) fn rows_are_the_live_keys_with_their_newest_values<F: StoreEngineFactory>(factory: &F) -> Check {
    let store = create_with_letters(factory)?;

    // Overwrite "c" and delete "d". Delete "e", and write it again.
    put(&store, &pairs([("c", "new")]))?;
    works("delete_batch", store.delete_batch(&[b"d", b"missing"]))?;
    put(&store, &pairs([("e", "gone")]))?;
    works("delete_batch", store.delete_batch(&[b"e"]))?;
    put(&store, &pairs([("e", "back")]))?;

    let mut wanted = pairs([("b", "2"), ("c", "new"), ("e", "back"), ("f", "6")]);
    equal("range_scan", works("range_scan", store.range_scan(b"", b"", 10, FORWARD))?, wanted.clone())?;
    wanted.reverse();
    equal("range_scan backward", works("range_scan", store.range_scan(b"", b"", 10, BACKWARD))?, wanted)?;

    // Deleted keys do not count towards the limit.
    equal("three rows", keys_of_scan(&store, b"", b"", 3, FORWARD)?, ["b", "c", "e"].map(Bytes::from))
}

/// Compares scans of one row with scans of all rows of the same range. The full scan returns ten thousand
/// times as many rows, so a threshold of a tenth of its work leaves a wide margin on both sides.
pub(super) fn cost_follows_the_rows_answered<F: StoreEngineFactory>(factory: &F) -> Check {
    const KEYS: usize = 10_000;
    let store = factory.create();
    if factory.read_work(&store).is_none() {
        return skip("the factory does not count the work of reads");
    }

    // Fill the store, in batches that are within its limit.
    let keys: Vec<usize> = (0..KEYS).collect();
    for chunk in keys.chunks(factory.limits().batch_operations_max.min(1_000)) {
        let batch: Vec<(Bytes, Bytes)> = chunk
            .iter()
            .map(|key| (Bytes::from(format!("key {key:06}")), Bytes::from_static(&[b'v'; 64])))
            .collect();
        put(&store, &batch)?;
    }

    // Scans `limit` rows of a range that has all keys, and returns the work that the factory has counted.
    let work_of = |limit, forward| {
        let before = factory.read_work(&store).unwrap_or(0);
        let rows = works("range_scan", store.range_scan(b"key", b"key z", limit, forward))?;
        equal("the number of rows", rows.len(), limit)?;
        Ok::<_, Unmet>(factory.read_work(&store).unwrap_or(0).saturating_sub(before))
    };

    // The first scan may have to sort the keys, so its work does not count.
    work_of(KEYS, FORWARD)?;
    for forward in [FORWARD, BACKWARD] {
        let work_of_all = work_of(KEYS, forward)?;
        let work_of_one = work_of(1, forward)?;
        ensure(
            work_of_one * 10 < work_of_all,
            format_args!(
                "one row of {KEYS} took {work_of_one} units of work, all of them {work_of_all} \
                 (forward: {forward})"
            ),
        )?;
    }
    Ok(())
}
