//! Reads everything from an open store, whatever it contains. The fuzz targets call this after they have
//! edited the files of a store.
//!
//! A single read may fail, because a damaged value must report itself. An error is *permitted* if damaged
//! bytes on a working disk can cause it; any other error is a panic.
//!
//! Properties: two ways to the same answer agree, and nothing panics or loops for ever.

use std::io::Read as _;
use std::path::Path;

use super::seeds::{Image, STORE};
use crate::api::store::Store;
use crate::env::sim::SimDisk;
use crate::error::{Error, ErrorKind, Result};
use crate::format::keyspace::key_hash;
use crate::format::names;
use crate::numbers::Sequence;
use crate::value::Value;

/// The most batches to read one by one, because sequences in a forged file may be far apart.
const BATCHES_MAX: usize = 64;

/// Reads all of `store`. Returns the number of rows in a scan of all keys, or `None` if a row is damaged.
pub(super) fn read_all(store: &Store) -> Option<usize> {
    // Both directions of a scan must give the same rows, and each row must agree with the point reads.
    let forward: Vec<_> = store.range::<&[u8]>(..).collect();
    let mut backward: Vec<_> = store.range::<&[u8]>(..).rev().collect();
    backward.reverse();
    assert_eq!(forward.len(), backward.len(), "rows forwards and backwards");
    let mut are_all_readable = true;
    for (row, backward_row) in forward.iter().zip(&backward) {
        match (row, backward_row) {
            (Ok((key, value)), Ok((same_key, same_value))) => {
                assert_eq!((key, &value[..]), (same_key, &same_value[..]));
                read_key(store, key, value);
            }
            (Err(error), Err(_)) => {
                check_error(error);
                are_all_readable = false;
            }
            _ => panic!("a row is damaged in one direction alone: {row:?} {backward_row:?}"),
        }
    }

    // The keys of the readable rows ascend, and one call finds them all.
    let keys: Vec<_> = forward.iter().flatten().map(|(key, _)| key).collect();
    assert!(keys.windows(2).all(|pair| pair[0] < pair[1]), "keys in order: {keys:?}");
    if let Some(values) = permitted(store.get_many(&keys)) {
        assert!(values.iter().all(Option::is_some), "a key of a range is there");
    }

    // The remaining ways to read a store.
    permitted(store.last_entry());
    let stats = store.stats();
    assert_eq!(stats.sequence, store.sequence());
    if let Some(snapshot) = permitted(store.snapshot()) {
        assert_eq!(snapshot.range::<&[u8]>(..).count(), forward.len(), "rows of a snapshot");
    }
    read_commits(store);
    permitted(store.verify(&mut |_| {}));
    are_all_readable.then_some(forward.len())
}

/// Reads a key in every way, and compares each result with the `value` that a scan has returned for it.
fn read_key(store: &Store, key: &[u8], value: &Value) {
    let assert_same_value = |found: Result<Option<Value>>| match permitted(found) {
        Some(found) => assert_eq!(found.as_deref(), Some(&value[..]), "{key:?}"),
        None => panic!("the value of {key:?} was readable before"),
    };
    assert_same_value(store.get(key));
    assert_eq!(permitted(store.contains_key(key)), Some(true), "{key:?}");
    let info = permitted(store.entry_info(key)).flatten().expect("a key of a range has its facts");
    assert_eq!((info.length, info.key_hash), (value.len() as u64, key_hash(key)), "{key:?}");

    // A damaged entry with the same hash may fail `contains_hash`, but then it must fail `get_hashed` too.
    let is_damaged = permitted(store.get_hashed(key_hash(key))).is_none();
    match permitted(store.contains_hash(key_hash(key))) {
        Some(is_found) => assert!(is_found, "{key:?}"),
        None => assert!(is_damaged, "{key:?}"),
    }
    assert_same_value(store.get_with_hashed(key));
    if let Some(Some(mut reader)) = permitted(store.reader(key)) {
        let mut bytes = Vec::new();
        reader.read_to_end(&mut bytes).expect("the value was readable before");
        assert_eq!(bytes, value[..], "{key:?}");
    }
}

/// Reads the oldest commits that the store retains: first through the iterator, then each by its sequence.
fn read_commits(store: &Store) {
    let Some(oldest) = store.oldest_batch() else { return };
    assert!(oldest <= store.sequence(), "the oldest batch is one of the store's");
    if let Some(commits) = permitted(store.commits(oldest)) {
        for commit in commits.take(BATCHES_MAX) {
            permitted(commit);
        }
    }
    for number in (oldest.0..=store.sequence().0).take(BATCHES_MAX) {
        permitted(store.batch(Sequence(number)));
    }
}

/// The result, or `None` for a permitted error.
pub(super) fn permitted<T>(result: Result<T>) -> Option<T> {
    match result {
        Ok(value) => Some(value),
        Err(error) => {
            check_error(&error);
            None
        }
    }
}

/// Checks that an error is permitted. Unless it is about a commit that is not retained, it must name the
/// path.
pub(super) fn check_error(error: &Error) {
    let expected = matches!(error.kind(), ErrorKind::Damaged | ErrorKind::NotAStore | ErrorKind::NotRetained);
    assert!(expected, "{:?} is no answer to bytes of a file: {error}", error.kind());
    assert!(error.kind() == ErrorKind::NotRetained || error.to_string().contains(STORE), "where? {error}");
}

/// Checks that a refused open for writing has changed nothing, except that it may restore the lock file.
pub(super) fn check_unchanged(disk: &SimDisk, before: &Image, refusal: &Error) {
    let mut after = disk.image();
    let lock = Path::new(STORE).join(names::LOCK);
    if !before.contains_key(&lock) {
        after.remove(&lock);
    }
    assert_eq!(after, *before, "a refused open changed a file: {refusal}");
}
