//! Random programs over all methods of both traits get the same answers from simd-r-drive and from Pentad.
//!
//! Each exception is a row of the table "What differs, and why" in the guide.

use std::io;
use std::ops::Deref;

use pentad_local_backend::{
    AsyncDataStoreReader as _, AsyncDataStoreWriter as _, Durability, LocalBackend, Options, key_hash,
};
use pentad_testkit::Random;
use simd_r_drive::DataStore;
use simd_r_drive::traits::{DataStoreReader as _, DataStoreWriter as _};

const KEYS: [&[u8]; 7] = [b"", b"a", b"b", b"\0", b"\xff", b"a key of more than sixteen bytes", &[7; 300]];

/// One store in both systems.
struct Pair {
    original: DataStore,
    pentad: LocalBackend,
}

/// Makes the same call on both stores, and compares the kinds of errors, or the results after `$view`.
macro_rules! same {
    ($pair:ident.$method:ident($($argument:expr),*), $view:expr) => {
        assert_eq!(
            $pair.pentad.$method($($argument),*).await.map($view).map_err(kind),
            $pair.original.$method($($argument),*).map($view).map_err(kind),
            stringify!($method),
        )
    };
}

fn kind(error: io::Error) -> io::ErrorKind {
    error.kind()
}

fn bytes(entry: Option<impl Deref<Target = [u8]>>) -> Option<Vec<u8>> {
    entry.map(|entry| entry.to_vec())
}

fn all_bytes(entries: Vec<Option<impl Deref<Target = [u8]>>>) -> Vec<Option<Vec<u8>>> {
    entries.into_iter().map(bytes).collect()
}

/// Never only zeros, which simd-r-drive refuses or takes for a delete.
fn payload(random: &mut Random) -> Vec<u8> {
    let length = random.pick(&[0, 1, 2, 63, 64, 200, 70_000]);
    let mut payload = vec![0; length];
    if let Some(last) = payload.last_mut() {
        *last = random.bytes(1)[0] | 1;
    }
    payload
}

fn some_keys(random: &mut Random) -> (Vec<&'static [u8]>, Vec<u64>) {
    let count = random.index(4);
    let keys = random.picks(count, &KEYS);
    let hashes = keys.iter().map(|key| key_hash(key)).collect();
    (keys, hashes)
}

/// The offsets of the two systems differ, so this drops them.
async fn write(store: &Pair, other: &Pair, random: &mut Random) {
    let key = random.pick(&KEYS);
    let new_key = random.pick(&KEYS);
    let value = payload(random);
    let (keys, hashes) = some_keys(random);
    let values = Vec::from_iter(keys.iter().map(|_| payload(random)));
    let rows = Vec::from_iter(keys.iter().copied().zip(values.iter().map(Vec::as_slice)));
    let hashed_rows = Vec::from_iter(rows.iter().map(|(key, value)| (key_hash(key), *value)));
    let allows_nul = random.percent(50);
    match random.below(13) {
        0 => same!(store.write(key, &value), drop),
        1 => same!(store.write_with_key_hash(key_hash(key), &value), drop),
        // A refused stream leaves padding in the file of simd-r-drive, which shifts its later entries.
        2 | 3 if value.is_empty() => {}
        2 => same!(store.write_stream(key, &mut &value[..]), drop),
        3 => same!(store.write_stream_with_key_hash(key_hash(key), &mut &value[..]), drop),
        4 => same!(store.batch_write(&rows), drop),
        5 => same!(store.batch_write_with_key_hashes(hashed_rows.clone(), allows_nul), drop),
        6 => same!(store.batch_write_with_key_hashes(vec![(key_hash(key), b"\0")], false), drop),
        7 => same!(store.rename(key, new_key), drop),
        8 => same!(store.delete(key), drop),
        9 => same!(store.batch_delete(&keys), drop),
        10 => same!(store.batch_delete_key_hashes(&hashes), drop),
        11 => assert_eq!(
            store.pentad.copy(key, &other.pentad).await.err().map(kind),
            store.original.copy(key, &other.original).err().map(kind),
        ),
        _ => assert_eq!(
            store.pentad.transfer(key, &other.pentad).await.err().map(kind),
            store.original.transfer(key, &other.original).err().map(kind),
        ),
    }
}

async fn read(store: &Pair, random: &mut Random) {
    for key in KEYS {
        same!(store.read(key), bytes);
        same!(store.read_with_key_hash(key_hash(key)), bytes);
        same!(store.exists(key), bool::from);
        same!(store.exists_with_key_hash(key_hash(key)), bool::from);
        same!(store.read_metadata(key), |found| found.map(|entry| (entry.key_hash, entry.checksum)));
    }
    let (keys, hashes) = some_keys(random);
    let (other_keys, _) = some_keys(random);
    same!(store.batch_read(&keys), all_bytes);
    for named in [None, Some(&keys[..]), Some(&other_keys[..])] {
        same!(store.batch_read_hashed_keys(&hashes, named), all_bytes);
    }
    same!(store.len(), usize::from);
    same!(store.is_empty(), bool::from);
    same!(store.file_size(), drop);
    // After a delete, simd-r-drive returns its tombstone, or panics in a debug build. Its iterator skips those.
    let newest = store.original.iter_entries().next();
    if newest.as_ref().is_some_and(|entry| is_last(&store.original, entry.end_offset())) {
        same!(store.read_last_entry(), bytes);
    }
    assert_eq!(bytes(store.pentad.read_last_entry().await.unwrap()), bytes(newest));
}

/// Whether only the 20 bytes of its metadata follow the payload that ends at `end`.
fn is_last(store: &DataStore, end: usize) -> bool {
    end as u64 + 20 == store.file_size().unwrap()
}

#[tokio::test]
async fn random_programs_get_the_same_answers() {
    for seed in 0..50 {
        println!("seed {seed}");
        let mut random = Random::new(seed);
        let directory = tempfile::tempdir().unwrap();
        let stores = ["one", "other"].map(|name| {
            let path = directory.path().join(name);
            let options = LocalBackend::options().engine(Options::new().durability(Durability::Os));
            Pair {
                original: DataStore::open(&path.with_extension("bin")).unwrap(),
                pentad: options.open(path).unwrap(),
            }
        });
        for _ in 0..200 {
            let store = &stores[random.index(2)];
            let target = &stores[random.index(2)];
            write(store, target, &mut random).await;
            read(store, &mut random).await;
        }
    }
}
