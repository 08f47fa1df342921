//! Reads of the entries that the store began with.

use std::io::Read as _;
use std::ops::Bound;

use pentad_any::keyspace::{At, Blocking, Consistency, Lookup, Values, wait};
use pentad_any::{Bytes, ErrorKind, KeyRange, Scan, key_hash};

use super::{kind, listed, text};
use crate::state::{ABSENT, Case, DEADLINE, KEYS, State, long_value};

pub(super) fn the_newest_commit_is_readable(case: &Case) {
    let store = &case.database;
    // The entry without a key lies outside of every prefix.
    let keys = if case.prefix.is_empty() { 8 } else { 7 };
    assert_eq!((store.sequence().unwrap(), store.len().unwrap()), (case.newest, keys));
    assert!(store.keyspace().sequence_seen() >= case.newest);
    assert_eq!(store.at(case.newest).unwrap().get("t/a").unwrap().unwrap(), "A");
    assert_eq!(
        kind(store.at(case.newest + 1).and_then(|later| later.get("t/a"))),
        Some(ErrorKind::NotRetained)
    );
}

pub(super) fn gets_find_keys_and_hashes(case: &Case) {
    let (keyspace, hashed) = (case.database.keyspace(), key_hash(b"hashed"));
    let found = [
        (Lookup::Key(b"t/a"), Some("A")),
        (Lookup::Key(b"t/z"), None),
        (Lookup::Key(b"hashed"), None),
        (Lookup::KeyOrHash(b"hashed"), Some("HASHED")),
        (Lookup::KeyOrHash(b"t/c"), Some("C")),
        (Lookup::Hash(hashed), Some("HASHED")),
        (Lookup::Hash(key_hash(b"t/a")), Some("A")),
        (Lookup::Hash(key_hash(b"t/z")), None),
    ];
    let (lookups, values) = (found.map(|(lookup, _)| lookup), found.map(|(_, value)| value.map(Bytes::from)));
    let view = wait(keyspace.view(At::NOW)).unwrap();
    for (lookup, value) in lookups.iter().zip(&values) {
        assert_eq!(&wait(keyspace.get(*lookup, Consistency::Linearizable)).unwrap(), value, "{lookup:?}");
        assert_eq!(&wait(view.entry(*lookup)).unwrap().map(|(value, _)| value), value, "{lookup:?}");
    }
    assert_eq!(wait(view.get_many(&lookups)).unwrap(), values);
    assert_eq!(case.database.get_many(&ABSENT).unwrap(), [None, None, None]);
    let other = case.database.snapshot().unwrap().namespace("other").unwrap().unwrap();
    assert_eq!(
        (listed(other.range(case.all())), other.sequence()),
        ("a=of the other".to_owned(), case.newest)
    );
}

pub(super) fn metadata_describes_the_entry(case: &Case) {
    let info = case.database.entry_info("t/lease").unwrap().unwrap();
    assert_eq!((info.sequence, info.created, info.versions), (case.written, Some(case.written), Some(1)));
    assert_eq!((info.length, info.checksum, info.deadline), (5, 0x1193_b625, Some(DEADLINE)));
    assert_eq!(case.database.entry_info("t/z").unwrap(), None);
    let view = wait(case.database.keyspace().view(At::NOW)).unwrap();
    let rows = Blocking(view.scan(Scan { deadlines: true, ..Scan::keys(KeyRange::new("t/c".."t/long")) }));
    let rows: Vec<_> =
        rows.map(|row| row.map(|row| (text(&row.key), row.value, row.deadline)).unwrap()).collect();
    assert_eq!(rows, [("t/c".to_owned(), None, None), ("t/lease".to_owned(), None, Some(DEADLINE))]);
}

pub(super) fn ranges_run_from_both_ends(case: &Case) {
    let store = &case.database;
    assert_eq!(store.range(case.all()).keys().map(Result::unwrap).collect::<Vec<_>>(), KEYS);
    assert_eq!(listed(store.prefix("t/b/").rev()), "b/3=B/3 b/2=B/2 b/1=B/1");
    assert_eq!(
        listed(store.range::<&str>((Bound::Excluded("t/b/2"), Bound::Included("t/c")))),
        "b/3=B/3 c=C"
    );
    for empty in [
        store.range("t/c".."t/a"),
        store.range(..""),
        store.range("t/a".."t/a"),
        store.range(case.prefix..=case.prefix),
    ] {
        assert_eq!(listed(empty), "");
    }
    let mut rows = store.prefix("t/b/");
    assert_eq!(
        listed(
            [rows.next(), rows.next_back(), rows.next(), rows.next_back(), rows.next()].into_iter().flatten()
        ),
        "b/1=B/1 b/3=B/3 b/2=B/2"
    );
    assert_eq!((store.count("t/b".."t/c").unwrap(), store.count(case.all()).unwrap()), (3, 7));
    let refused = (!store.capabilities().estimates).then_some(ErrorKind::Unsupported);
    assert_eq!(kind(store.snapshot().unwrap().estimate(case.all())), refused);
}

pub(super) fn pages_continue_from_their_tokens(case: &Case) {
    for reverse in [false, true] {
        let scan = Scan { reverse, limit: 3, ..Scan::keys(case.all()) };
        let mut pages = vec![case.database.page(scan.clone(), None).unwrap()];
        while let Some(token) = pages.last().unwrap().next.clone() {
            pages.push(case.database.page(scan.clone(), Some(&token)).unwrap());
        }
        let mut keys: Vec<_> = pages.iter().flat_map(|page| &page.rows).map(|row| row.key.clone()).collect();
        if reverse {
            keys.reverse();
        }
        assert_eq!((pages.len(), keys), (3, KEYS.map(Bytes::from).into()));
        let turned = case.database.page(Scan { reverse: !reverse, ..scan }, pages[0].next.as_deref());
        assert_eq!(kind(turned), Some(ErrorKind::InvalidInput));
    }
}

pub(super) fn a_long_value_comes_in_pieces(case: &Case) {
    let mut value = Vec::new();
    case.database.reader("t/long").unwrap().unwrap().read_to_end(&mut value).unwrap();
    assert!(value == long_value());
    assert!(case.database.get("t/long").unwrap().unwrap() == value);
    assert!(case.database.prefix("t/long").next().unwrap().unwrap().1 == value);
    assert!(case.database.reader("t/z").unwrap().is_none());
}

pub(super) fn entries_are_listed_by_age(case: &Case) {
    let keyspace = case.database.keyspace();
    let entries = Blocking(wait(keyspace.view(At::NOW)).unwrap().newest_first(Values::None, 3));
    let entries: Vec<_> =
        entries.map(|entry| entry.map(|entry| (entry.key, entry.hash, entry.sequence)).unwrap()).collect();
    let keyed = |key: &'static str| (Some(key.into()), key_hash(key.as_bytes()), case.written);
    assert_eq!(entries, [(None, key_hash(b"hashed"), case.written + 1), keyed("t/long"), keyed("t/lease")]);
    assert_eq!(wait(keyspace.last_value()).unwrap().unwrap(), "HASHED");
}

pub(super) fn the_batch_log_has_what_is_retained(case: &Case) {
    let keyspace = case.database.keyspace();
    let keys = |sequence| {
        Some(wait(keyspace.pairs(sequence)).unwrap()?.into_iter().map(|(key, _)| key).collect::<Vec<_>>())
    };
    let commits = Blocking(wait(keyspace.commits(case.written)).unwrap());
    let commits: Vec<_> =
        commits.map(|commit| commit.map(|commit| (commit.sequence, commit.changes.len())).unwrap()).collect();
    if case.state == State::Pruned {
        assert_eq!(
            (case.database.oldest_batch().unwrap(), keys(case.written), commits),
            (None, None, vec![])
        );
    } else {
        assert_eq!(case.database.oldest_batch().unwrap(), Some(1));
        assert_eq!(
            (keys(case.written), keys(case.written + 1)),
            (Some(KEYS.map(Bytes::from).into()), Some(vec![]))
        );
        assert_eq!(commits[..2], [(case.written, 7), (case.written + 1, 0)]);
    }
    assert_eq!(keys(case.newest + 1), None);
}
