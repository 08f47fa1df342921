//! Backups of a cluster: several replicas, which are independent stores, are backed up piece by piece into
//! one directory.
#![expect(clippy::disallowed_methods, reason = "the tests read files as a sender does")]

use std::fs;
use std::path::{Path, PathBuf};

use pentad_engine::replica::ArrivingBackup;
use pentad_engine::{BackupReport, Backups, ErrorKind, Options, Store};

const CLUSTER: [u8; 16] = [7; 16];

fn replica(path: &Path) -> Store {
    Options::new().segment_bytes(16 << 10).auto_compact(false).open(path).unwrap()
}

fn fill(store: &Store, from: u32, to: u32) {
    for n in from..to {
        store.put(format!("key {n:04}"), vec![b'x'; 500]).unwrap();
    }
}

/// The files that a node sends: a backup without earlier ones.
fn sent(store: &Store, to: &Path) -> PathBuf {
    store.backup(to, &mut |_| ()).unwrap();
    to.to_owned()
}

fn receive(sent: &Path, to: &Path) -> pentad_engine::Result<ArrivingBackup> {
    let record = fs::read(sent.join("00000001.backup")).unwrap();
    Backups::receive(to, CLUSTER, &record, &Options::new())
}

/// Writes the first `parts` of the missing parts.
fn write(arriving: &mut ArrivingBackup, sent: &Path, parts: usize) {
    let missing: Vec<_> = arriving.missing().take(parts).cloned().collect();
    for (number, part) in missing.iter().enumerate() {
        let bytes = fs::read(sent.join("segments").join(&part.name)).unwrap();
        let range = usize::try_from(part.start).unwrap()..usize::try_from(part.end).unwrap();
        for piece in bytes[range].chunks(5_000) {
            arriving.write(number, piece).unwrap();
        }
    }
}

fn transfer(sent: &Path, to: &Path) -> BackupReport {
    let mut arriving = receive(sent, to).unwrap();
    write(&mut arriving, sent, usize::MAX);
    arriving.finish().unwrap()
}

#[test]
fn a_second_backup_brings_what_is_new_and_another_replica_goes_on() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    let (store, backups) = (replica(&at("a")), at("backups"));
    fill(&store, 0, 200);
    let first = transfer(&sent(&store, &at("sent 1")), &backups);
    fill(&store, 200, 210);
    let second = transfer(&sent(&store, &at("sent 2")), &backups);
    assert_eq!((first.backup.number, second.backup.number), (1, 2));
    assert!(first.copied_bytes > 100_000 && first.reused == 0, "{first:?}");
    assert!(second.copied_bytes < 30_000 && second.reused > 3, "{second:?}");
    assert_eq!(second.backup.incarnation, store.incarnation());

    // The same entries in the files of another store.
    let other = replica(&at("b"));
    fill(&other, 0, 220);
    let third = transfer(&sent(&other, &at("sent 3")), &backups);
    assert_eq!((third.backup.number, third.reused), (3, 0));
    let listed = Backups::open(&backups).unwrap();
    for (number, last) in [(None, 219), (Some(2), 209), (Some(1), 199)] {
        let path = at(&format!("restored {last}"));
        listed.restore(number, &path, &mut |_| ()).unwrap();
        let restored = Store::open(&path).unwrap();
        assert_eq!(restored.len(), last + 1);
        assert!(restored.contains_key(format!("key {last:04}")).unwrap());
    }
    // Backups of all replicas form one series.
    assert_eq!(listed.keep_newest(2).unwrap(), 1);
    listed.restore(Some(2), at("of those that are left"), &mut |_| ()).unwrap();
}

#[test]
fn f25_a_backup_that_breaks_off_leaves_the_earlier_ones_and_can_be_taken_again() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    let (store, backups) = (replica(&at("a")), at("backups"));
    fill(&store, 0, 20);
    transfer(&sent(&store, &at("sent 1")), &backups);
    fill(&store, 20, 200);
    let next = sent(&store, &at("sent 2"));
    let mut arriving = receive(&next, &backups).unwrap();
    assert!(arriving.missing().len() > 3);
    write(&mut arriving, &next, 2);
    assert_eq!(receive(&next, &backups).unwrap_err().kind(), ErrorKind::Locked);
    assert_eq!(arriving.finish().unwrap_err().kind(), ErrorKind::InvalidInput);

    let listed = Backups::open(&backups).unwrap();
    assert_eq!(listed.list().unwrap().len(), 1);
    listed.restore(None, at("restored"), &mut |_| ()).unwrap();
    assert_eq!(Store::open(at("restored")).unwrap().len(), 20);
    let again = transfer(&next, &backups);
    assert!(again.reused >= 1, "what had arrived whole is there: {again:?}");
    listed.restore(None, at("restored again"), &mut |_| ()).unwrap();
    assert_eq!(Store::open(at("restored again")).unwrap().len(), 200);
}

#[test]
fn backups_of_a_store_and_of_a_cluster_are_not_mixed_and_nothing_else_is_taken_in() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    let store = replica(&at("a"));
    fill(&store, 0, 20);
    let from = sent(&store, &at("sent"));
    transfer(&from, &at("of the cluster"));
    let refused = store.backup(at("of the cluster"), &mut |_| ()).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::InvalidInput, "{refused}");
    store.backup(at("of the store"), &mut |_| ()).unwrap();
    assert_eq!(receive(&from, &at("of the store")).unwrap_err().kind(), ErrorKind::InvalidInput);
    let nonsense = Backups::receive(at("new"), CLUSTER, b"no record", &Options::new()).unwrap_err();
    assert_eq!(nonsense.kind(), ErrorKind::InvalidInput);
    assert!(!at("new").exists());

    let mut arriving = receive(&from, &at("new")).unwrap();
    let length = usize::try_from(arriving.missing().next().unwrap().end).unwrap();
    assert_eq!(arriving.write(1, b"x").unwrap_err().kind(), ErrorKind::InvalidInput, "out of turn");
    assert_eq!(
        arriving.write(0, &vec![0; length + 1]).unwrap_err().kind(),
        ErrorKind::InvalidInput,
        "too long"
    );
}
