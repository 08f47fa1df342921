//! Compressed values: every way to read them, and stores that change the option.

use std::io::Read as _;

use pentad_engine::env::sim::Rng;
use pentad_engine::{Alignment, Batch, Compression, Expect, Options, Retention, Sequence, key_hash};

fn text(length: usize) -> Vec<u8> {
    b"to be or not ".iter().copied().cycle().take(length).collect()
}

#[test]
fn every_read_returns_the_original_value_with_its_length_checksum_and_alignment() {
    let dir = tempfile::tempdir().unwrap();
    let store = Options::new()
        .compression(Compression::Lz4)
        .alignment(Alignment::CacheLine)
        .open(dir.path())
        .unwrap();
    let mut noise = vec![0; 1000];
    Rng::new(1).fill(&mut noise);
    let values = [
        (text(63), false),
        (text(999), true),
        (text(1 << 20), true),
        (text((1 << 20) + 1), false),
        (noise, false),
    ];
    for (value, shrinks) in values {
        for store in [&store, &store.namespace("other").unwrap()] {
            let before = store.put("first", "").unwrap().tail.0;
            let outcome = store.put("first", &value).unwrap();
            assert_eq!(outcome.tail.0 - before < value.len() as u64 / 2, shrinks, "{} bytes", value.len());
            let record = store.commits(outcome.sequence.unwrap()).unwrap().next().unwrap().unwrap();
            assert!(record.changes[0].1.as_deref() == Some(&value[..]));

            let mut batch = Batch::new();
            batch.when("first", Expect::Value(value.clone().into())).rename("first", "key");
            assert!(store.commit(batch).unwrap().applied);
            let found = store.get("key").unwrap().unwrap();
            assert!(found == value && found.as_ptr().addr().is_multiple_of(64));
            assert!(store.get_hashed(key_hash(b"key")).unwrap().unwrap() == value);
            assert!(store.iter().next().unwrap().unwrap().1 == value);
            let (mut read, mut reader) = (Vec::new(), store.iter().readers().next().unwrap().unwrap().1);
            assert_eq!(reader.read_to_end(&mut read).unwrap() as u64, reader.length());
            assert!(read == value);
            let info = store.entry_info("key").unwrap().unwrap();
            assert_eq!(
                (info.length, info.checksum),
                (value.len() as u64, crc32fast::hash(&value).to_le_bytes())
            );
            assert!(store.take("key").unwrap().unwrap() == value);
        }
    }
}

#[test]
fn a_compaction_compresses_old_values_and_one_without_the_option_keeps_them_small() {
    let dir = tempfile::tempdir().unwrap();
    let mut sizes = Vec::new();
    for compression in [Compression::None, Compression::Lz4, Compression::None] {
        let store = Options::new()
            .retention(Retention::Commits(0))
            .compression(compression)
            .open(dir.path())
            .unwrap();
        if store.sequence() == Sequence(0) {
            store.put("key", text(100_000)).unwrap();
        }
        sizes.push(store.compact().unwrap().bytes_after);
        assert!(store.get("key").unwrap().unwrap() == text(100_000));
        assert!(store.verify(&mut |_| {}).unwrap().damage.is_empty());
    }
    assert!(sizes[0] > 100_000 && (1..1000).contains(&sizes[1]) && sizes[2] == sizes[1], "{sizes:?}");
}
