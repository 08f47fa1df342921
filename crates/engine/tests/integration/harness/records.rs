//! Stores of short JSON records, which shrink only with a dictionary.

use std::ops::Range;
use std::path::PathBuf;

use pentad_engine::env::sim::{Rng, SimDisk};
use pentad_engine::{Batch, Compression, Options, Retention, Store};

use super::world::World;

pub(crate) fn key(number: u64) -> String {
    format!("user:{number:06}")
}

/// About 170 bytes. A golden image has these values, so they must not change.
pub(crate) fn record(number: u64) -> String {
    let country = ["Norway", "Portugal", "Kenya", "Chile"][usize::try_from(number * 7 % 4).unwrap()];
    let name = pentad_engine::key_hash(&number.to_le_bytes()) >> 24;
    let cents = name % 100_000;
    format!(
        r#"{{"id":{number},"email":"{name:010x}@example.org","country":"{country}","is_active":true,"plan":"enterprise","balance_cents":{cents},"last_seen":null,"tags":["newsletter","beta"]}}"#
    )
}

/// 170 random bytes.
pub(crate) fn noise(number: u64) -> Vec<u8> {
    let mut bytes = vec![0; 170];
    Rng::new(number).fill(&mut bytes);
    bytes
}

/// With compression, and without a batch log or background work.
pub(crate) fn options(disk: &SimDisk) -> Options {
    Options::new()
        .environment(World::new(disk.operations()).environment_on(disk))
        .segment_bytes(256 << 10)
        .retention(Retention::Commits(0))
        .compression(Compression::Lz4)
}

pub(crate) fn load<V: Into<Vec<u8>>>(store: &Store, numbers: Range<u64>, value: impl Fn(u64) -> V) {
    for numbers in Vec::from_iter(numbers).chunks(200) {
        let mut batch = Batch::new();
        for number in numbers {
            batch.put(key(*number), value(*number).into());
        }
        store.commit(batch).unwrap();
    }
}

/// The store has exactly these records, for gets and for ranges.
#[track_caller]
pub(crate) fn assert_has(store: &Store, numbers: impl IntoIterator<Item = u64>) {
    let mut rows = store.iter();
    for number in numbers {
        assert_eq!(store.get(key(number)).unwrap().unwrap(), record(number));
        assert_eq!(rows.next().unwrap().unwrap().1, record(number));
    }
    assert!(rows.next().is_none());
}

/// The segments whose first frame is a dictionary.
pub(crate) fn with_dictionary(disk: &SimDisk) -> Vec<PathBuf> {
    let mut image = disk.image();
    image.retain(|path, bytes| path.extension().is_some_and(|it| it == "compacted") && bytes[128 + 8] == 9);
    image.into_keys().collect()
}
