//! Readers and backups beside a writer whose last segments are not in the catalog yet.

use std::fs;
use std::path::Path;

use pentad_engine::env::Environment;
use pentad_engine::replica::BackupSource;
use pentad_engine::{Backups, Options, Retention, Store};
use pentad_testkit::{copy_tree, skip};

use super::fixture::{contents, rows, small};

/// Without threads, a store seals its segments only at a sync.
fn without_threads() -> Options {
    let environment = Environment { background: false, ..Environment::real() };
    small().default_retention(Retention::All).environment(environment)
}

/// Fills about two segments.
fn put_rows(store: &Store, round: u8) {
    for row in 0..7 {
        store.put([round, row], vec![row; 9_000]).unwrap();
    }
}

fn unlisted_segments(path: &Path) -> u64 {
    let names = fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
    let logs = names.filter(|name| name.extension().is_some_and(|kind| kind == "log")).count() as u64;
    logs - (fs::metadata(path.join("catalog.0")).unwrap().len() - 264) / 96
}

/// `None` if the disk has so little space that the writer seals at once.
fn writer_with_unlisted_segments(test: &str, path: &Path) -> Option<Store> {
    let writer = without_threads().open(path).unwrap();
    if writer.disk_space().free_bytes.is_some_and(|free| free < 3 << 30) {
        skip(test, "needs 3 GiB of free space");
        return None;
    }
    put_rows(&writer, 0);
    assert_eq!(unlisted_segments(path), 2);
    Some(writer)
}

#[test]
fn f29_a_reader_opens_and_follows_unlisted_segments() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("store");
    let Some(writer) = writer_with_unlisted_segments("f29_a_reader_opens_and_follows", &path) else { return };
    let reader = without_threads().open_read_only(&path).unwrap();
    assert_eq!(contents(&reader), contents(&writer));
    let snapshot = reader.snapshot().unwrap();
    for round in 1..6 {
        put_rows(&writer, round);
        assert!(unlisted_segments(&path) > 0);
        assert_eq!(contents(&reader), contents(&writer));
        assert_eq!(reader.verify(&mut |_| ()).unwrap().damage, []);
        if round % 2 == 0 {
            writer.sync().unwrap();
        }
    }
    assert_eq!(rows(snapshot.iter()).len(), 7);
}

#[test]
fn f29_readers_and_members_find_the_unlisted_segments_of_a_killed_writer() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("store");
    let Some(writer) = writer_with_unlisted_segments("f29_readers_and_members_find", &path) else { return };
    for is_shared in [false, true] {
        let killed = root.path().join(format!("killed-{is_shared}"));
        copy_tree(&path, &killed);
        let reader = without_threads().open_read_only(&killed).unwrap();
        assert_eq!(contents(&reader), contents(&writer));
        let next = small().shared(is_shared).open(&killed).unwrap();
        assert_eq!(contents(&next), contents(&writer));
        put_rows(&next, 1);
        assert_eq!(contents(&reader), contents(&next));
    }
}

#[test]
fn f25_a_backup_by_another_process_has_the_unlisted_segments() {
    let root = tempfile::tempdir().unwrap();
    let at = |name: &str| root.path().join(name);
    let Some(writer) = writer_with_unlisted_segments("f25_a_backup_by_another", &at("store")) else { return };
    let reader = without_threads().open_read_only(at("store")).unwrap();
    let report = reader.backup_with_hard_links(at("backups"), &mut |_| ()).unwrap();
    assert_eq!(report.linked, 0, "a link would share blocks that are not synced");
    Backups::open(at("backups")).unwrap().restore(None, at("restored"), &mut |_| ()).unwrap();
    assert_eq!(contents(&Store::open(at("restored")).unwrap()), contents(&writer));

    // A continuous backup finds the same end before and after the seals.
    let mut source = BackupSource::open(&at("store"), &at("backups"), &Options::new()).unwrap();
    let before = source.lend().unwrap().position();
    assert_eq!(before.sequence, writer.sequence());
    writer.sync().unwrap();
    assert!(source.lend().unwrap().position().has_same_state_as(&before));
}
