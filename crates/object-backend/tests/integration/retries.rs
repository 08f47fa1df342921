//! F30: each kind of fault in each request of each verb.
//!
//! One reset connection or one cut listing once failed an open, a backup or a compaction. `object_store` repeats
//! neither a conditional create, nor a bulk delete, nor an answer whose body ends early.
//!
//! Here the first attempt of every request fails, so one run of a verb covers all its requests.

use std::thread;

use pentad_keyspace::{At, Batch, Holder, Lookup, wait};
use pentad_object_backend::{Archive, EncryptionKey, ErrorKind, ObjectBackend, ObjectOptions};

use crate::s3_mock::{Fault, S3Mock};
use crate::service::{noise, put};
use crate::stores::{get, view};

const STORE: &str = "s3://b/store";
const BACKUPS: &str = "s3://b/backups";

/// Runs `test` for each fault, side by side, because the runs mostly wait for their retries. The test gets an
/// endpoint without faults, and one of the same bucket where each request that contains `filter` meets the fault.
fn with_each_fault(filter: &'static str, test: impl Fn(&S3Mock, &S3Mock) + Sync) {
    thread::scope(|scope| {
        for fault in Fault::ALL {
            let test = &test;
            let run = move || {
                let sound = S3Mock::new();
                let faulty = sound.connect();
                faulty.inject(fault, filter);
                test(&sound, &faulty);
                assert!(faulty.has_failed(filter));
            };
            thread::Builder::new().name(format!("{fault:?}")).spawn_scoped(scope, run).unwrap();
        }
    });
}

/// Opens the store, makes one commit, and closes the store.
fn write(options: &ObjectOptions, key: &str) {
    let writer = options.open(STORE).unwrap();
    put(&writer, key, 100).unwrap();
    writer.close().unwrap();
}

/// Checks that `store` has these keys, each from exactly one commit.
#[track_caller]
fn assert_has(store: &ObjectBackend, keys: &[&str]) {
    let view = view(store);
    assert_eq!(view.sequence(), keys.len() as u64);
    for key in keys {
        assert_eq!(wait(view.get(Lookup::Key(key.as_bytes()))).unwrap(), Some(noise(0, 100).into()), "{key}");
    }
}

#[test]
fn f30_no_single_fault_fails_a_writer() {
    with_each_fault("", |sound, faulty| {
        write(&faulty.options(), "created");
        write(&faulty.options(), "reopened");
        assert_has(&sound.options().open_reader(STORE).unwrap(), &["created", "reopened"]);
    });
}

#[test]
fn f30_no_single_fault_fails_a_reader() {
    with_each_fault("", |sound, faulty| {
        write(&sound.options(), "in a table");
        let writer = sound.options().open(STORE).unwrap();
        let reader = faulty.options().open_reader(STORE).unwrap();
        put(&writer, "in the log", 100).unwrap();
        let view = wait(reader.keyspace().view(At::NOW)).unwrap();
        assert!(wait(view.get(Lookup::Key(b"in the log"))).unwrap().is_some());
        assert_has(&reader, &["in a table", "in the log"]);
        reader.close().unwrap();
    });
}

#[test]
fn f30_no_single_fault_fails_a_verification() {
    with_each_fault("", |sound, faulty| {
        write(&sound.options(), "key");
        assert_eq!(faulty.options().verify(STORE).unwrap().entries, 1);
    });
}

#[test]
fn f30_no_single_fault_fails_a_compaction() {
    with_each_fault("", |sound, faulty| {
        write(&sound.options(), "key");
        let writer = faulty.options().open(STORE).unwrap();
        writer.store().compact().unwrap();
        writer.close().unwrap();
        assert!(faulty.has_failed("?delete"));
        assert_has(&sound.options().open_reader(STORE).unwrap(), &["key"]);
    });
}

/// SlateDB uploads a table of more than 10 MiB in parts.
#[test]
fn f30_no_single_fault_fails_an_upload_in_parts() {
    let value = bytes::Bytes::from(noise(1, 11 << 20));
    with_each_fault("upload", |sound, faulty| {
        let writer = faulty.options().open(STORE).unwrap();
        let mut batch = Batch::new();
        batch.put("long", &value);
        writer.keyspace().commit_blocking(batch).unwrap();
        writer.store().compact().unwrap();
        writer.close().unwrap();
        let reader = sound.options().open_reader(STORE).unwrap();
        assert!(get(&*reader.keyspace(), "long") == Some(value.clone()));
    });
}

#[test]
fn f30_no_single_fault_fails_a_backup_or_its_removal() {
    with_each_fault("", |sound, faulty| {
        write(&sound.options(), "key");
        sound.options().open_backups(BACKUPS).unwrap().take(STORE).unwrap();
        let backups = faulty.options().open_backups(BACKUPS).unwrap();
        assert_eq!(backups.take(STORE).unwrap().number, 2);
        assert_eq!(backups.keep_newest(1).unwrap(), 1);
        assert!(faulty.has_failed("?delete"));
        assert_eq!(sound.options().open_backups(BACKUPS).unwrap().verify(2).unwrap().entries, 1);
    });
}

#[test]
fn f30_no_single_fault_fails_a_restore() {
    with_each_fault("", |sound, faulty| {
        write(&sound.options(), "key");
        sound.options().open_backups(BACKUPS).unwrap().take(STORE).unwrap();
        faulty.options().open_backups(BACKUPS).unwrap().restore(None, "s3://b/restored").unwrap();
        assert_has(&sound.options().open_reader("s3://b/restored").unwrap(), &["key"]);
    });
}

fn append(archive: &Archive, text: &str) {
    let mut file = archive.file("a").unwrap_or_else(|| archive.create("a").unwrap());
    assert_eq!(file.append(text.as_bytes()).unwrap(), text.len());
    file.flush().unwrap();
}

/// The backups of a directory and of a cluster go into an archive.
#[test]
fn f30_no_single_fault_fails_an_archive() {
    with_each_fault("", |_, faulty| {
        let archive = faulty.options().open_archive(BACKUPS).unwrap();
        archive.check_writable().unwrap();
        append(&archive, "one");
        archive.publish().unwrap();
        append(&archive, "two");
        archive.publish_unlisted().unwrap();
        archive.remove_unused().unwrap();
        let mut file = faulty.options().open_archive(BACKUPS).unwrap().file("a").unwrap();
        let mut end = [0; 3];
        assert_eq!(file.read_at(&mut end, 3).unwrap(), 3);
        assert_eq!(&end, b"two");
    });
}

#[test]
fn f30_no_single_fault_fails_an_encrypted_store_or_the_change_of_its_key() {
    with_each_fault("", |sound, faulty| {
        let [old, new] = [1, 2].map(|byte| EncryptionKey::from_bytes(&[byte; 32]));
        let options = faulty.options().encryption_key(old);
        write(&options, "key");
        options.change_encryption_key(STORE, &new).unwrap();
        assert_has(&sound.options().encryption_key(new).open_reader(STORE).unwrap(), &["key"]);
    });
}

#[test]
fn f30_no_single_fault_fails_a_claim() {
    with_each_fault("claims", |sound, faulty| {
        write(&sound.options(), "key");
        let bucket = faulty.options().shared(STORE).unwrap();
        let vacancy = bucket.newest_claim().unwrap();
        let store = bucket.open_writer(vacancy.number, 7, "a:1").unwrap();
        let claim = bucket.newest_claim().unwrap();
        assert_eq!((claim.number, claim.holder), (3, Holder::Server { id: 7, address: "a:1".to_owned() }));
        assert_eq!(sound.options().open(STORE).unwrap_err().kind(), ErrorKind::Locked);
        store.keyspace.close().unwrap();
        assert_eq!(bucket.newest_claim().unwrap().holder, Holder::Nobody);
    });
}

/// Another writer takes the name between a lost create and its repetition.
#[test]
fn f30_a_repeated_create_does_not_take_the_object_of_another_writer_for_its_own() {
    let sound = S3Mock::new();
    let faulty = sound.connect();

    let writer = faulty.options().open(STORE).unwrap();
    let other = sound.options().take_over(true);
    faulty.at_first_fault(move || write(&other, "winner"));
    faulty.inject(Fault::ResetBefore, "PUT /b/store/wal/");
    put(&writer, "loser", 100).unwrap_err();
    assert_has(&sound.options().open_reader(STORE).unwrap(), &["winner"]);

    let [archive, other] = [&faulty, &sound].map(|mock| mock.options().open_archive(BACKUPS).unwrap());
    append(&archive, "loser");
    faulty.at_first_fault(move || {
        append(&other, "winner");
        other.publish().unwrap();
    });
    faulty.inject(Fault::ResetBefore, "PUT /b/backups/index/");
    assert_eq!(archive.publish().unwrap_err().kind(), ErrorKind::Locked);
}
