//! Values that are written and read in pieces.

use std::io::{Cursor, Read, Seek as _, SeekFrom, Write as _};

use pentad_any::{ErrorKind, Expiry, Staged, Store};
use pentad_testkit::Random;

use super::{commit, kind, listed};
use crate::state::{Case, DEADLINE};

/// A short value, and one of several pieces in every place.
fn values() -> [Vec<u8>; 2] {
    [1, 2200].map(|times| Random::new(1).bytes(997).repeat(times))
}

fn staged(store: &Store, value: &[u8]) -> Staged {
    let mut stream = store.stream().unwrap();
    stream.write_all(value).unwrap();
    stream.finish().unwrap()
}

pub(super) fn an_aborted_stream_leaves_nothing(case: &Case) {
    let (store, sequence) = (case.fresh("streams"), case.database.sequence().unwrap());
    let mut stream = store.stream().unwrap();
    stream.write_all(&vec![7; 3 << 19]).unwrap();
    assert_eq!(store.put("t/beside", "").unwrap().sequence, Some(sequence + 1));
    drop(stream);
    let empty = store.stream().unwrap().finish().unwrap();
    let outcome = commit(&store, |batch| batch.put_content("t/empty", empty, Expiry::Never)).unwrap();
    assert_eq!(
        (outcome.sequence, listed(store.range(case.all()))),
        (Some(sequence + 2), "beside= empty=".to_owned())
    );
}

pub(super) fn a_stream_commits_with_its_transaction(case: &Case) {
    let store = case.fresh("attachments");
    for value in values() {
        let stream = staged(&store, &value);
        let mut runs = 0;
        let attach = store.transact(|transaction| {
            transaction.get("t/index")?;
            runs += 1;
            if runs == 1 {
                store.put("t/index", "of a rival")?;
            }
            transaction.put_content("t/file", stream.clone(), Expiry::Never).put("t/index", "file");
            transaction.set_expiry("t/file", Expiry::At(DEADLINE));
            assert!(transaction.contains_key("t/file")? && !store.contains_key("t/file")?);
            assert_eq!(transaction.count(case.all())?, 2);
            Ok(())
        });
        attach.unwrap();
        assert_eq!(runs, 2);
        let [file, index] = ["t/file", "t/index"].map(|key| store.entry_info(key).unwrap().unwrap());
        assert_eq!((file.sequence, file.deadline), (index.sequence, Some(DEADLINE)));
        assert!(store.get("t/file").unwrap().unwrap() == value);
        store.delete("t/file").unwrap();

        let mut reading = store.transaction().unwrap();
        reading.put_content("t/file", stream, Expiry::Never);
        assert_eq!(kind(reading.get("t/file")), Some(ErrorKind::InvalidInput));
        assert_eq!(kind(reading.first("t/")), Some(ErrorKind::InvalidInput));
        assert_eq!(kind(reading.commit()), Some(ErrorKind::InvalidInput));
    }
}

pub(super) fn a_reader_seeks_in_one_version(case: &Case) {
    let next_bytes = |reader: &mut dyn Read| {
        let mut bytes = Vec::new();
        reader.take(70_000).read_to_end(&mut bytes).unwrap();
        bytes
    };
    let store = case.fresh("seeks");
    for value in values() {
        let stream = staged(&store, &value);
        commit(&store, |batch| batch.put_content("t/file", stream, Expiry::Never)).unwrap();
        let mut reader = store.reader("t/file").unwrap().unwrap();
        store.put("t/file", "newer").unwrap();
        let mut file = Cursor::new(value);
        for target in [
            SeekFrom::End(-7),
            SeekFrom::Start((1 << 20) - 3),
            SeekFrom::Current(-70),
            SeekFrom::End(0),
            SeekFrom::Start(u64::MAX),
            SeekFrom::Start(0),
            SeekFrom::Current(-100_000),
            SeekFrom::Start(2 << 20),
        ] {
            assert_eq!(reader.seek(target).ok(), file.seek(target).ok(), "{target:?}");
            assert!(next_bytes(&mut reader) == next_bytes(&mut file), "{target:?}");
        }
    }
}

#[test]
fn a_reader_of_a_directory_needs_neither_a_snapshot_nor_its_store() {
    let store = Store::in_memory().unwrap();
    store.put("film", "a long film").unwrap();
    let mut reader = store.reader("film").unwrap().unwrap();
    store.close().unwrap();
    reader.seek(SeekFrom::End(-4)).unwrap();
    assert_eq!(std::io::read_to_string(reader).unwrap(), "film");
}
