//! F25: stores in a process that has few file descriptors, or none.
//!
//! The limit applies to the whole process, so these tests have their own binary, and take turns.
#![cfg(unix)]

use std::io::Write as _;
use std::sync::Mutex;

use pentad_engine::{Backups, Batch, Durability, ErrorKind, Options, Store};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

const VALUE_BYTES: usize = 20_000;

static LIMIT: Mutex<()> = Mutex::new(());

fn limit_descriptors(to: Option<u64>) {
    let old = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: to, ..old }).unwrap();
}

fn put(store: &Store, number: usize) -> pentad_engine::Result<()> {
    let mut batch = Batch::new();
    batch.put(format!("key{number:04}"), vec![b'v'; VALUE_BYTES]);
    store.commit(std::mem::take(batch.durability(Durability::Os))).map(drop)
}

/// Puts until the log needs a new file, which cannot be created. Then everything that needs a file is
/// refused, and everything else works. When there are descriptors again, no error may remain.
#[test]
fn f25_a_store_without_descriptors_refuses_and_goes_on_when_there_are_some() {
    let _alone = LIMIT.lock().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("store");
    let options = Options::new().segment_bytes(256 << 10).auto_compact(false);
    let store = options.open(&path).unwrap();
    put(&store, 0).unwrap();
    let usual = getrlimit(Resource::Nofile).current;
    let mut count = 1;
    for round in 0..3 {
        limit_descriptors(Some(0));
        let refused = loop {
            match put(&store, count) {
                Ok(()) => count += 1,
                Err(error) => break error,
            }
            assert!(count < 10_000, "no put needed a new file");
        };
        let stream = store.stream().unwrap().write_all(&vec![0; 1 << 20]).unwrap_err();
        let stream = stream.downcast().unwrap();
        let compaction = store.prune(store.sequence().next()).and_then(|_| store.compact()).unwrap_err();
        for error in [&refused, &stream, &compaction] {
            assert_eq!(error.kind(), ErrorKind::Io, "round {round}: {error}");
            assert!(error.to_string().contains("Too many open files"), "round {round}: {error}");
        }
        assert!(!store.stats().poisoned, "round {round}: {refused}");
        assert_eq!(store.range::<&str>(..).count(), count, "round {round}: reads go on");

        limit_descriptors(usual);
        put(&store, count).unwrap_or_else(|error| panic!("round {round}, with descriptors again: {error}"));
        count += 1;
        store.compact().unwrap();
    }
    store.close().unwrap();
    assert!(pentad_engine::verify(&path, &options, &mut |_| {}).unwrap().damage.is_empty());
    let store = options.open(&path).unwrap();
    assert_eq!(store.len(), count as u64);
    for number in 0..count {
        let value = store.get(format!("key{number:04}")).unwrap();
        assert!(value.is_some_and(|value| *value == vec![b'v'; VALUE_BYTES][..]), "key {number}");
    }
}

#[test]
fn f25_a_store_has_more_stream_files_than_its_process_has_descriptors() {
    let _alone = LIMIT.lock().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let [path, backups, restored] = ["store", "backups", "restored"].map(|name| dir.path().join(name));
    let usual = getrlimit(Resource::Nofile).current;
    limit_descriptors(Some(64));
    let with_files = Options::new().stream_files_above(0);
    let store = with_files.open(&path).unwrap();
    let mut batch = Batch::new();
    for number in 0..200 {
        let mut stream = store.stream().unwrap();
        stream.write_all(&[number]).unwrap();
        batch.put([number], stream.finish().unwrap());
    }
    store.commit(batch).unwrap();
    store.backup(&backups, &mut |_| ()).unwrap();
    Backups::open(&backups).unwrap().restore(None, &restored, &mut |_| ()).unwrap();
    for (options, files) in [(with_files, 200), (Options::new(), 0)] {
        let store = options.open(&restored).unwrap();
        store.prune(store.sequence().next()).unwrap();
        store.compact().unwrap();
        assert_eq!(store.stats().stream_segments, files);
        assert_eq!(store.iter().map(Result::unwrap).filter(|(key, value)| value == key).count(), 200);
    }
    limit_descriptors(usual);
}

/// Only finished streams counted towards the budget, so streams that were written side by side all stayed in
/// memory. Beyond the budget, each unfinished stream held a descriptor. In a process without the lock of a
/// shared store, each finished one did too.
#[test]
fn f25_more_short_streams_than_descriptors_are_written_side_by_side_and_fit_into_a_commit() {
    const STREAMS: u8 = 200;
    let _alone = LIMIT.lock().unwrap();
    let dir = tempfile::tempdir().unwrap();
    // A stream of up to 64 KiB is short, and 4 MiB of them stay in memory.
    let options = Options::new().segment_bytes(256 << 10).durability(Durability::Os).shared(true);
    let leader = options.open(dir.path()).unwrap();
    leader.put("first", "").unwrap();
    let member = options.open(dir.path()).unwrap();
    let usual = getrlimit(Resource::Nofile).current;
    limit_descriptors(Some(96));
    for (store, name) in [(&leader, b'l'), (&member, b'm')] {
        let piece = |number: u8, round: u8| vec![number ^ round; 1 + 1_000 * usize::from(round)];
        let mut writers = Vec::from_iter((0..STREAMS).map(|_| store.stream().unwrap()));
        for round in 0..11 {
            for (writer, number) in writers.iter_mut().zip(0..) {
                writer.write_all(&piece(number, round)).unwrap();
            }
        }
        let in_memory = writers.iter().filter(|writer| writer.stays_in_memory(0)).count();
        assert!(in_memory as u64 * writers[0].length() <= 4 << 20, "{in_memory} streams are in memory");
        // One stream outgrows the spool.
        writers[1].write_all(&[7; 100_000]).unwrap();

        let mut batch = Batch::new();
        for (writer, number) in writers.into_iter().zip(0..) {
            batch.put([name, number], writer.finish().unwrap());
        }
        store.commit(batch).unwrap();
        for number in 0..STREAMS {
            let mut expected = Vec::from_iter((0..11).flat_map(|round| piece(number, round)));
            if number == 1 {
                expected.extend([7; 100_000]);
            }
            assert!(*store.get([name, number]).unwrap().unwrap() == expected[..], "stream {number}");
        }
    }
    limit_descriptors(usual);
}
