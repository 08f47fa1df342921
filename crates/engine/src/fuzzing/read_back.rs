//! Reads everything from an open store, whatever it contains.
//!
//! Errors of single reads are permitted, because a damaged value must report itself. Properties: two ways to
//! the same answer agree, and nothing panics or loops for ever.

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
const BATCHES_MAX: u64 = 64;

/// Reads all of `store`. Returns the number of its live keyed entries, if it can be determined.
pub(super) fn read_all(store: &Store) -> Option<usize> {
    let forward: Vec<_> = store.range::<&[u8]>(..).collect();
    let mut backward: Vec<_> = store.range::<&[u8]>(..).rev().collect();
    backward.reverse();
    assert_eq!(forward.len(), backward.len(), "rows forwards and backwards");
    let mut whole = true;
    for (row, again) in forward.iter().zip(&backward) {
        match (row, again) {
            (Ok((key, value)), Ok((same_key, same_value))) => {
                assert_eq!((key, &value[..]), (same_key, &same_value[..]));
                read_key(store, key, value);
            }
            (Err(error), Err(_)) => {
                check_error(error);
                whole = false;
            }
            _ => panic!("a row is damaged in one direction alone: {row:?} {again:?}"),
        }
    }
    let keys: Vec<_> = forward.iter().flatten().map(|(key, _)| key).collect();
    assert!(keys.windows(2).all(|pair| pair[0] < pair[1]), "keys in order: {keys:?}");
    let many = permitted(store.get_many(&keys));
    assert!(many.is_none_or(|many| many.iter().all(Option::is_some)), "a key of a range is there");
    permitted(store.last_entry());
    let stats = store.stats();
    assert_eq!(stats.sequence, store.sequence());
    if let Some(snapshot) = permitted(store.snapshot()) {
        assert_eq!(snapshot.range::<&[u8]>(..).count(), forward.len(), "rows of a snapshot");
    }
    read_log(store);
    permitted(store.verify(&mut |_| {}));
    whole.then_some(forward.len())
}

/// Reads a key in every way. A range has returned it with `value`.
fn read_key(store: &Store, key: &[u8], value: &Value) {
    let same = |found: Result<Option<Value>>| match permitted(found) {
        Some(found) => assert_eq!(found.as_deref(), Some(&value[..]), "{key:?}"),
        None => panic!("the value of {key:?} was readable before"),
    };
    same(store.get(key));
    assert_eq!(permitted(store.contains_key(key)), Some(true), "{key:?}");
    let info = permitted(store.entry_info(key)).flatten().expect("a key of a range has its facts");
    assert_eq!((info.length, info.key_hash), (value.len() as u64, key_hash(key)), "{key:?}");
    // A damaged entry with the same hash fails both calls.
    let is_damaged = permitted(store.get_hashed(key_hash(key))).is_none();
    assert!(permitted(store.contains_hash(key_hash(key))).unwrap_or(is_damaged), "{key:?}");
    same(store.get_with_hashed(key));
    if let Some(Some(mut reader)) = permitted(store.reader(key)) {
        let mut bytes = Vec::new();
        reader.read_to_end(&mut bytes).expect("the value was readable before");
        assert_eq!(bytes, value[..], "{key:?}");
    }
}

/// Reads the batch log in both forms.
fn read_log(store: &Store) {
    let Some(oldest) = store.oldest_batch() else { return };
    assert!(oldest <= store.sequence(), "the oldest batch is one of the store's");
    if let Some(commits) = permitted(store.commits(oldest)) {
        for commit in commits.take(usize::try_from(BATCHES_MAX).expect("a small number")) {
            permitted(commit);
        }
    }
    for number in (oldest.0..=store.sequence().0).take(usize::try_from(BATCHES_MAX).expect("a small number"))
    {
        permitted(store.batch(Sequence(number)));
    }
}

/// The result, or `None` for a permitted error.
pub(super) fn permitted<T>(result: Result<T>) -> Option<T> {
    result.map_err(|error| check_error(&error)).ok()
}

/// Checks that an error names the file, and that damaged bytes on a working disk can cause it.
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
