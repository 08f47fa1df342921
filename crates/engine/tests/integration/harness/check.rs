//! Compares everything that a store shows with the model.
//!
//! Every function panics at the first difference, with `context` in front of the message.

use std::ops::Bound;

use pentad_engine::env::sim::Rng;
use pentad_engine::{Sequence, Store, Timestamp, key_hash};

use super::historical_reads::check_older;
use super::history::History;
use super::model::State;
use super::request::{Change, Request};

/// Checks single keys, ranges in both directions, sizes and the batch log.
pub(crate) fn check_all(store: &Store, past: &History, window: u64, probes: &[Vec<u8>], context: &str) {
    let now = store.now().0;
    assert_eq!(store.sequence().0, past.sequence(), "{context}: sequence");
    check_points(store, past.state(), now, probes, context);
    check_ranges(store, past.state(), now, context);
    check_batches(store, past, window, context);
    check_older(store, past, context);
}

/// Checks every key on its own, including the absent ones in `probes`, and the hash-only entries.
pub(crate) fn check_points(store: &Store, state: &State, now: u64, probes: &[Vec<u8>], context: &str) {
    for key in state.keyed.keys().chain(probes) {
        let shown = pentad_engine::escape_key(key);
        let expected = state.get(key, now);
        let value = store.get(key).unwrap_or_else(|error| panic!("{context}: get {shown}: {error}"));
        assert_eq!(value.as_deref(), expected.map(|entry| &entry.value[..]), "{context}: value of {shown}");
        assert_eq!(store.contains_key(key).unwrap(), expected.is_some(), "{context}: presence of {shown}");
        let info = store.entry_info(key).unwrap();
        let revision = info.map(|info| (info.created.map(|created| created.0), info.versions));
        let reported = info.map(|info| (info.sequence, info.length, info.deadline, info.key_hash));
        let model = expected.map(|entry| {
            let deadline = entry.deadline.map(Timestamp);
            (Sequence(entry.stamp.0), entry.value.len() as u64, deadline, key_hash(key))
        });
        assert_eq!(reported, model, "{context}: sequence, length, deadline, hash of {shown}");
        let model = expected.map(|entry| (Some(entry.revision.0), Some(entry.revision.1)));
        assert_eq!(revision, model, "{context}: creation and number of versions of {shown}");
        let hash = key_hash(key);
        let either =
            expected.into_iter().chain(state.get_hash_only(hash, now)).max_by_key(|entry| entry.stamp);
        let value = store.get_with_hashed(key).unwrap();
        let model = either.map(|entry| &entry.value[..]);
        assert_eq!(value.as_deref(), model, "{context}: value of {shown} or its hash");
        check_hash(store, state, now, hash, context);
    }
    for &hash in state.hashed.keys() {
        check_hash(store, state, now, hash, context);
    }
    let keys: Vec<&Vec<u8>> = state.keyed.keys().chain(probes).collect();
    let many = store.get_many(&keys).unwrap();
    for (key, value) in keys.iter().zip(&many) {
        let expected = state.get(key, now).map(|entry| &entry.value[..]);
        let shown = pentad_engine::escape_key(key);
        assert_eq!(value.as_deref(), expected, "{context}: value of {shown} among many");
    }
    assert_eq!(many.len(), keys.len(), "{context}: answers to get_many");
    assert_eq!(store.len(), state.len(now), "{context}: len");
    let last = store.last_entry().unwrap();
    assert_eq!(last.as_deref(), state.last(now).map(|entry| &entry.value[..]), "{context}: last entry");
}

fn check_hash(store: &Store, state: &State, now: u64, hash: u64, context: &str) {
    let expected = state.get_hashed(hash, now).map(|entry| &entry.value[..]);
    let value = store.get_hashed(hash).unwrap();
    assert_eq!(value.as_deref(), expected, "{context}: newest value under hash {hash:016x}");
    assert_eq!(store.contains_hash(hash).unwrap(), expected.is_some(), "{context}: hash {hash:016x}");
}

/// Checks the whole keyspace in both directions.
pub(crate) fn check_ranges(store: &Store, state: &State, now: u64, context: &str) {
    let model: Vec<_> = state.rows(now).map(|(key, entry)| (&key[..], &entry.value[..])).collect();
    let seen = rows(store.range::<&[u8]>(..), context);
    assert_eq!(borrowed(&seen), model, "{context}: rows");
    let mut seen = rows(store.range::<&[u8]>(..).rev(), context);
    seen.reverse();
    assert_eq!(borrowed(&seen), model, "{context}: rows from the back");
}

/// Checks a random part of the keyspace from a random end.
pub(crate) fn check_some_range(store: &Store, state: &State, keys: &[Vec<u8>], rng: &mut Rng, context: &str) {
    let now = store.now().0;
    let mut bound = || {
        let key = keys[rng.index(keys.len())].clone();
        match rng.below(4) {
            0 => Bound::Unbounded,
            1 => Bound::Excluded(key),
            _ => Bound::Included(key),
        }
    };
    let bounds = (bound(), bound());
    let within = |key: &[u8]| {
        let after = match &bounds.0 {
            Bound::Unbounded => true,
            Bound::Included(start) => key >= &start[..],
            Bound::Excluded(start) => key > &start[..],
        };
        after
            && match &bounds.1 {
                Bound::Unbounded => true,
                Bound::Included(end) => key <= &end[..],
                Bound::Excluded(end) => key < &end[..],
            }
    };
    let live = state.rows(now).filter(|(key, _)| within(key));
    let mut model: Vec<_> = live.map(|(key, entry)| (&key[..], &entry.value[..])).collect();
    let range = store.range(bounds.clone());
    let seen = if rng.chance(500) {
        model.reverse();
        rows(range.rev(), context)
    } else {
        rows(range, context)
    };
    assert_eq!(borrowed(&seen), model, "{context}: rows within {bounds:?}");
    let prefix = &keys[rng.index(keys.len())];
    let live = state.rows(now).filter(|(key, _)| key.starts_with(prefix));
    let model: Vec<_> = live.map(|(key, entry)| (&key[..], &entry.value[..])).collect();
    let seen = rows(store.prefix(prefix), context);
    assert_eq!(borrowed(&seen), model, "{context}: rows with prefix {prefix:?}");
}

/// Checks that the batch log has exactly the commits that it must retain.
pub(crate) fn check_batches(store: &Store, past: &History, window: u64, context: &str) {
    let owed = past.oldest_owed(window);
    let last = past.sequence();
    for sequence in 0..=last + 1 {
        let batch = store
            .batch(Sequence(sequence))
            .unwrap_or_else(|error| panic!("{context}: batch {sequence}: {error}"));
        let retained = sequence >= past.retention_watermark.max(1) && sequence <= last;
        match batch {
            None => assert!(!retained || sequence < owed, "{context}: batch {sequence} is missing"),
            Some(pairs) => {
                assert!(
                    retained,
                    "{context}: batch {sequence} is there; {} to {last} are",
                    past.retention_watermark
                );
                let seen: Vec<_> = pairs.iter().map(|(key, value)| (&key[..], &value[..])).collect();
                let commit = &past.commits[usize::try_from(sequence - 1).unwrap()];
                let model: Vec<_> = commit.pairs.iter().map(|(key, value)| (&key[..], &value[..])).collect();
                assert_eq!(seen, model, "{context}: batch {sequence}");
            }
        }
    }
    let oldest = store.oldest_batch().map(|sequence| sequence.0);
    match oldest {
        None => assert!(owed > last, "{context}: no oldest batch, but {owed} is owed"),
        Some(oldest) => {
            assert!(
                oldest <= owed && oldest >= past.retention_watermark,
                "{context}: oldest batch {oldest}, owed {owed}"
            );
            check_commits(store, past, oldest, context);
        }
    }
}

/// Checks the batch log through `Store::commits`.
fn check_commits(store: &Store, past: &History, oldest: u64, context: &str) {
    let mut next = oldest;
    let mut time = Timestamp(0);
    for record in store.commits(Sequence(oldest)).unwrap() {
        let record = record.unwrap_or_else(|error| panic!("{context}: commit {next}: {error}"));
        assert_eq!(record.sequence.0, next, "{context}: the next commit");
        assert!(record.time >= time, "{context}: commit {next} is before the one before it");
        let put = record.changes.iter().filter_map(|(key, value)| Some((&key[..], value.as_deref()?)));
        let commit = &past.commits[usize::try_from(next - 1).unwrap()];
        let model = commit.pairs.iter().map(|(key, value)| (&key[..], &value[..]));
        assert!(put.eq(model), "{context}: changes of commit {next}: {:?}", record.changes);
        time = record.time;
        next += 1;
    }
    assert_eq!(next, past.sequence() + 1, "{context}: the commits end early");
    assert!(time <= store.now(), "{context}: a commit from the future");
}

/// Checks that `verify` finds no damage.
pub(crate) fn check_sound(store: &Store, context: &str) {
    let report = store.verify(&mut |_| {}).unwrap_or_else(|error| panic!("{context}: verify: {error}"));
    assert!(report.damage.is_empty(), "{context}: verify found {:?}", report.damage);
    assert_eq!(report.torn_tail, None, "{context}: an open store has no torn tail");
}

type Rows = Vec<(bytes::Bytes, pentad_engine::Value)>;

pub(crate) fn rows(
    range: impl Iterator<Item = pentad_engine::Result<(bytes::Bytes, pentad_engine::Value)>>,
    context: &str,
) -> Rows {
    range.map(|row| row.unwrap_or_else(|error| panic!("{context}: row: {error}"))).collect()
}

pub(crate) fn borrowed(rows: &Rows) -> Vec<(&[u8], &[u8])> {
    rows.iter().map(|(key, value)| (&key[..], &value[..])).collect()
}

/// Checks the keys of a request right after it.
pub(crate) fn check_touched(store: &Store, state: &State, request: &Request, context: &str) {
    let now = store.now().0;
    for change in &request.changes {
        let keys = match change {
            Change::Put { key, .. }
            | Change::PutStreamed { key, .. }
            | Change::Delete { key }
            | Change::DeleteWithHashed { key }
            | Change::Increment { key, .. } => vec![key],
            Change::Rename { from, to } => vec![from, to],
            Change::PutHashed { .. } | Change::DeleteHashed { .. } => vec![],
        };
        for key in keys {
            let seen = store.get(key).unwrap_or_else(|error| panic!("{context}: get: {error}"));
            let expected = state.get(key, now).map(|entry| &entry.value[..]);
            assert_eq!(seen.as_deref(), expected, "{context}: {key:?} right after {request:?}");
        }
    }
}

/// Checks that the identity has the feature flag of packed entries if a compacted segment of the catalog
/// begins with one.
pub(crate) fn check_feature_flags(image: &super::images::Image, context: &str) {
    let file = |name: &str| image.get(&std::path::Path::new(super::world::STORE).join(name));
    let (Some(identity), Some(catalog)) = (file("identity"), file("catalog.0")) else { return };
    for record in catalog.get(256..).unwrap_or_default().as_chunks::<96>().0 {
        let id = u64::from_le_bytes(*record.first_chunk().expect("a record begins with its id"));
        let has_dictionary =
            file(&format!("{id:016x}.compacted")).is_some_and(|bytes| bytes.get(128 + 8) == Some(&9));
        assert!(
            !has_dictionary || identity[40] & 64 != 0,
            "{context}: segment {id} has a dictionary unannounced"
        );
        let flags = file(&format!("{id:016x}.compacted")).and_then(|bytes| bytes.get(128 + 64 + 1));
        let is_packed = flags.is_some_and(|flags| flags & 0x80 != 0);
        assert!(!is_packed || identity[40] & 4 != 0, "{context}: segment {id} is packed unannounced");
    }
}
