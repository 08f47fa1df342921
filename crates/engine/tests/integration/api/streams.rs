//! Streams of each length: in memory, copied into the log, and in files of their own.
#![expect(clippy::disallowed_methods, reason = "the tests look at the files of a store, and damage them")]

use std::io::{Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use pentad_engine::env::Environment;
use pentad_engine::{Batch, ErrorKind, Options, Retention, StagedStream, Store};
use pentad_testkit::{Random, until};

/// The limits of a store with [`options`].
const SHORT: usize = 16 << 10;
const COPIED: usize = 32 << 10;

fn options() -> Options {
    Options::new()
        .segment_bytes(64 << 10)
        .environment(Environment { background: false, ..Environment::real() })
}

fn value(length: usize) -> Vec<u8> {
    Random::new(length as u64).bytes(length)
}

fn staged(store: &Store, value: &[u8]) -> StagedStream {
    let mut writer = store.stream().unwrap();
    for piece in value.chunks(5000) {
        writer.write_all(piece).unwrap();
    }
    writer.finish().unwrap()
}

fn stream_files(dir: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|extension| extension == "stream")).collect()
}

fn flip_first_byte_of_value(file: &Path) {
    let mut bytes = std::fs::read(file).unwrap();
    bytes[128] ^= 1;
    std::fs::write(file, bytes).unwrap();
}

/// A store of version 0.1.2, without retained commits. Each key is the length of its value.
fn store_with_files(lengths: &[usize]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let store = options().retention(Retention::Commits(0)).stream_files_above(0).open(dir.path()).unwrap();
    for &length in lengths {
        store.put(length.to_string(), staged(&store, &value(length))).unwrap();
    }
    store.compact().unwrap();
    assert_eq!(stream_files(dir.path()).len(), lengths.len());
    dir
}

#[test]
fn only_the_longest_streams_keep_a_file() {
    for length in [0, 1, SHORT, SHORT + 1, COPIED, COPIED + 1] {
        let dir = tempfile::tempdir().unwrap();
        let store = options().value_bytes_max(10).open(dir.path()).unwrap();
        let stream = staged(&store, &value(length));
        assert_eq!(stream_files(dir.path()).len(), usize::from(length > SHORT), "{length}");
        let refusal = Store::in_memory().unwrap().put("key", stream.clone()).unwrap_err();
        assert_eq!(refusal.kind(), ErrorKind::InvalidInput);
        store.put("first", stream.clone()).unwrap();
        store.put("second", stream).unwrap();
        assert_eq!(stream_files(dir.path()).len(), usize::from(length > COPIED), "{length}");
        store.close().unwrap();
        let store = options().open(dir.path()).unwrap();
        for key in ["first", "second"] {
            assert_eq!(store.get(key).unwrap().unwrap(), value(length));
        }
    }
}

/// Each stream once rewrote both catalogs, and made them longer. So 5,000 streams of 500 bytes wrote 2.4 GB.
#[test]
fn f33_streams_cost_the_same_log_and_catalog_as_puts() {
    let cost = |put: fn(&Store, &[u8])| {
        let dir = tempfile::tempdir().unwrap();
        let store = options().open(dir.path()).unwrap();
        for length in [500, SHORT + 1, COPIED].repeat(10) {
            put(&store, &value(length));
        }
        let catalog = std::fs::read(dir.path().join("catalog.0")).unwrap();
        let generation = catalog[24..32].to_vec();
        (generation, catalog.len(), store.stats().log_bytes)
    };
    let of_streams = cost(|store, value| drop(store.put("key", staged(store, value)).unwrap()));
    let of_puts = cost(|store, value| drop(store.put("key", value).unwrap()));
    assert_eq!(of_streams, of_puts);
}

#[test]
fn f14_one_commit_takes_more_streams_than_fit_into_memory_or_a_segment() {
    let dir = tempfile::tempdir().unwrap();
    let store = options().retention(Retention::Commits(0)).open(dir.path()).unwrap();
    let short = value(SHORT);
    let mut batch = Batch::new();
    for number in 0..74_u8 {
        batch.put([number], staged(&store, &short));
    }
    assert_eq!(stream_files(dir.path()).len(), 10, "64 stay in memory");
    store.commit(batch).unwrap();
    assert_eq!(stream_files(dir.path()).len(), 6, "one segment of the others is copied");
    store.compact().unwrap();
    let _in_memory_again = staged(&store, &short);
    assert_eq!(stream_files(dir.path()).len(), 0);
    assert_eq!(store.iter().filter(|row| row.as_ref().unwrap().1 == short).count(), 74);
}

/// Version 0.1.2 moved only references to files, so such a commit must not meet the limit of 1 GiB.
#[test]
fn f14_one_commit_moves_more_than_a_gibibyte_of_streams() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path()).unwrap();
    let film = value(1000).repeat(30_000);
    store.put([0], staged(&store, &film)).unwrap();
    let mut batch = Batch::new();
    for number in 0..40 {
        batch.rename([number], [number + 1]).set_expiry([number + 1], Duration::from_secs(3600));
    }
    store.commit(batch).unwrap();
    store.close().unwrap();
    assert!(Store::open(dir.path()).unwrap().get([40]).unwrap().unwrap() == film);
}

/// One replica may copy a stream whose file another one keeps.
#[test]
fn a_batch_cannot_read_its_own_long_stream_wherever_that_goes() {
    let store = options().open_in_memory().unwrap();
    for length in [COPIED, COPIED + 1] {
        let mut batch = Batch::new();
        batch
            .put("key", staged(&store, &value(length)))
            .rename("key", "other")
            .delete("other")
            .with_previous();
        assert_eq!(store.commit(batch).unwrap_err().kind(), ErrorKind::InvalidInput);
    }
}

#[test]
fn f34_a_stream_that_goes_bad_before_its_commit_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let store = options().open(dir.path()).unwrap();
    let stream = staged(&store, &value(COPIED));
    flip_first_byte_of_value(&stream_files(dir.path())[0]);
    assert!(store.put("key", stream).unwrap_err().to_string().contains("fails its checksum"));
    assert!(store.is_empty());
}

/// After a failed writeback, the system may drop any page of the file. Only the value was verified.
#[test]
fn f46_a_stream_whose_file_has_lost_a_page_is_not_listed() {
    for end in [<[u8]>::first_mut, <[u8]>::last_mut] {
        let dir = tempfile::tempdir().unwrap();
        let store = options().open(dir.path()).unwrap();
        // A commit copies two such streams, and lists the file of the third.
        let mut batch = Batch::new();
        for key in ["a", "b", "c"] {
            batch.put(key, staged(&store, &value(COPIED)));
        }
        let file = stream_files(dir.path()).into_iter().max().unwrap();
        let mut bytes = std::fs::read(&file).unwrap();
        *end(&mut bytes).unwrap() ^= 1;
        std::fs::write(file, bytes).unwrap();
        assert!(store.commit(batch).unwrap_err().to_string().contains("fails its checksum"));
        assert!(store.is_empty());
    }
}

#[test]
fn a_stream_makes_no_file_in_a_closed_store() {
    let dir = tempfile::tempdir().unwrap();
    let store = options().open(dir.path()).unwrap();
    let mut writer = store.stream().unwrap();
    store.close().unwrap();
    writer.write_all(&value(COPIED)).unwrap_err();
    assert_eq!(writer.finish().unwrap_err().kind(), ErrorKind::Closed);
}

#[test]
fn f12_compaction_packs_short_files_beside_their_readers() {
    let lengths = [1, 500, SHORT, SHORT + 1];
    let dir = store_with_files(&lengths);
    let store = options().retention(Retention::All).open(dir.path()).unwrap();
    let snapshot = store.snapshot().unwrap();
    let entries = snapshot.newest_first().unwrap();
    let mut rows = snapshot.iter();
    rows.next().unwrap().unwrap();
    // This commit stays. It must not refer to the file, which a running compaction could remove.
    store.commit(Batch::new().rename("500", "renamed").clone()).unwrap();

    store.compact().unwrap();
    assert_eq!(stream_files(dir.path()).len(), 1);
    assert!(entries.map(|entry| entry.unwrap().value).eq(lengths.map(value).into_iter().rev()));
    assert_eq!(rows.map(Result::unwrap).filter(|(_, found)| *found == value(found.len())).count(), 3);
    assert_eq!(store.get("renamed").unwrap().unwrap(), value(500));
    assert_eq!(store.verify(&mut |_| ()).unwrap().damage, []);
}

#[test]
fn an_idle_store_packs_short_files() {
    let dir = store_with_files(&[1, 500]);
    let store = Store::open(dir.path()).unwrap();
    until("the files are gone", || stream_files(dir.path()).is_empty());
    assert_eq!(store.get("500").unwrap().unwrap(), value(500));
}

#[test]
fn f03_a_damaged_short_file_stays_and_the_others_are_packed() {
    let dir = store_with_files(&[1, 2, 3]);
    let damaged = stream_files(dir.path()).remove(0);
    flip_first_byte_of_value(&damaged);
    let store = options().open(dir.path()).unwrap();
    store.compact().unwrap();
    assert_eq!(stream_files(dir.path()), [damaged]);
    assert_eq!(store.compact().unwrap().segments_before, 0, "it causes no further compaction");
    let errors = ["1", "2", "3"].into_iter().filter_map(|key| store.get(key).err());
    assert!(errors.map(|error| error.kind()).eq([ErrorKind::Damaged]));
}

#[test]
fn a_reader_seeks_like_a_file() {
    let store = options().open_in_memory().unwrap();
    for length in [0, 100, 200_000] {
        let mut file = std::io::Cursor::new(value(length));
        store.put("key", staged(&store, file.get_ref())).unwrap();
        let mut reader = store.reader("key").unwrap().unwrap();
        for target in [SeekFrom::End(-7), SeekFrom::Start(65_530), SeekFrom::Current(-70), SeekFrom::End(9)] {
            assert_eq!(reader.seek(target).ok(), file.seek(target).ok());
            let mut found = Vec::new();
            let mut expected = Vec::new();
            (&mut reader).take(20).read_to_end(&mut found).unwrap();
            (&mut file).take(20).read_to_end(&mut expected).unwrap();
            assert_eq!(found, expected, "{length}: {target:?}");
        }
    }
}
