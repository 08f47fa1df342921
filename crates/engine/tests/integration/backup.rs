//! Backups on a real disk: their contents, their shared files, and refused requests.
#![expect(clippy::disallowed_methods, reason = "the tests look at files behind the store's back")]

use std::fs;
use std::io::Write as _;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use pentad_engine::{Backups, Batch, Durability, ErrorKind, Expiry, Options, Sequence, Store, repair};
use tempfile::TempDir;

type Rows = Vec<(Vec<u8>, Vec<u8>)>;

struct Place {
    dir: TempDir,
}

impl Place {
    fn new() -> Self {
        Self { dir: tempfile::tempdir().unwrap() }
    }

    fn at(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// A store with small segments, so that most of them are sealed.
    fn store(&self) -> Store {
        Options::new().segment_bytes(16 << 10).auto_compact(false).open(self.at("store")).unwrap()
    }

    fn backups(&self) -> Backups {
        Backups::open(self.at("backups")).unwrap()
    }

    fn restored(&self, number: Option<u64>, name: &str) -> Store {
        let report = self.backups().restore(number, self.at(name), &mut |_| ()).unwrap();
        assert!(report.damage.is_empty(), "{report:?}");
        Store::open(self.at(name)).unwrap()
    }
}

fn rows(store: &Store) -> Rows {
    store.range::<&[u8]>(..).map(|row| row.map(|(k, v)| (k.to_vec(), v.to_vec())).unwrap()).collect()
}

fn fill(store: &Store, from: u32, to: u32) {
    for n in from..to {
        store.put(format!("key {n:04}"), vec![b'x'; 500]).unwrap();
    }
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let mut files: Vec<_> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

#[test]
fn everything_of_a_store_comes_back_and_it_goes_on_from_there() {
    let place = Place::new();
    let store = place.store();
    fill(&store, 0, 100);
    let mut batch = Batch::new();
    batch.put_expiring("later", "1", Expiry::After(Duration::from_secs(3600)));
    batch.put_expiring("soon", "1", Expiry::After(Duration::from_nanos(1)));
    batch.put_hashed(77, "by its hash").delete("key 0003");
    store.commit(batch).unwrap();
    let mut stream = store.stream().unwrap();
    stream.write_all(&vec![b's'; 3 << 20]).unwrap();
    let mut batch = Batch::new();
    batch.put("stream", stream.finish().unwrap());
    store.commit(batch).unwrap();
    let taken = store.backup(place.at("backups"), &mut |_| ()).unwrap();
    let (before, sequence, length) = (rows(&store), store.sequence(), store.len());
    store.put("after", "the backup").unwrap();
    store.close().unwrap();

    assert_eq!((taken.backup.number, taken.backup.sequence), (1, sequence));
    let copy = place.restored(None, "copy");
    assert_eq!(rows(&copy), before);
    assert_eq!((copy.sequence(), copy.len()), (sequence, length));
    assert_eq!(copy.get_hashed(77).unwrap().unwrap(), b"by its hash");
    assert!(copy.entry_info("later").unwrap().unwrap().deadline.is_some());
    assert!(!copy.contains_key("soon").unwrap());
    assert_eq!(copy.batch(Sequence(5)).unwrap().unwrap()[0].0, "key 0004", "its commits are listed");
    assert_eq!(copy.put("on", "it goes").unwrap().sequence, Some(Sequence(sequence.0 + 1)));
    assert_eq!(copy.verify(&mut |_| ()).unwrap().damage, []);
}

#[test]
fn a_later_backup_brings_only_what_is_new_and_shares_the_rest() {
    let place = Place::new();
    let store = place.store();
    fill(&store, 0, 200);
    let first = store.backup_with_hard_links(place.at("backups"), &mut |_| ()).unwrap();
    assert!(first.linked >= 5 && first.copied == 1, "all but the active segment: {first:?}");
    fill(&store, 200, 240);
    let second = store.backup_with_hard_links(place.at("backups"), &mut |_| ()).unwrap();
    assert!(second.reused >= 5 && second.linked <= 3, "{second:?}");
    assert!(second.copied_bytes < 16 << 10, "{second:?}");
    // The active segment must not share blocks with the backup.
    #[cfg(unix)]
    {
        let shared = |path: &PathBuf| std::os::unix::fs::MetadataExt::nlink(&fs::metadata(path).unwrap()) > 1;
        let segments =
            files(&place.at("store")).into_iter().filter(|path| path.extension().is_some_and(|e| e == "log"));
        let segments: Vec<PathBuf> = segments.collect();
        assert!(segments[..5].iter().all(shared) && !shared(segments.last().unwrap()), "{segments:?}");
    }
    // Compaction removes only the store's own links to the files.
    store.prune(store.sequence()).unwrap();
    store.compact().unwrap();
    assert_eq!(place.restored(Some(1), "one").len(), 200);
    assert_eq!(place.restored(Some(2), "two").len(), 240);
}

/// A backup on the disk of its store consisted of hard links, so damage to the store ruined it. It must not reuse the
/// links of an earlier backup either.
#[test]
fn f47_damage_to_a_store_spares_its_backups() {
    for has_earlier_links in [false, cfg!(unix)] {
        let place = Place::new();
        let store = place.store();
        fill(&store, 0, 200);
        if has_earlier_links {
            assert!(store.backup_with_hard_links(place.at("backups"), &mut |_| ()).unwrap().linked >= 5);
        }
        let report = store.backup(place.at("backups"), &mut |_| ()).unwrap();
        assert_eq!(report.linked, 0);
        store.close().unwrap();
        for file in files(&place.at("store")) {
            fs::write(file, "overwritten").unwrap();
        }
        for number in 1..=report.backup.number {
            assert_eq!(place.restored(Some(number), &format!("copy {number}")).len(), 200);
        }
    }
}

#[test]
fn a_store_that_was_restored_can_be_backed_up_beside_the_original() {
    let place = Place::new();
    let store = place.store();
    fill(&store, 0, 100);
    store.backup(place.at("backups"), &mut |_| ()).unwrap();
    fill(&store, 100, 150);
    store.backup(place.at("backups"), &mut |_| ()).unwrap();
    // From here on, the two stores assign the same ids to different segments.
    let other = place.restored(Some(1), "other");
    fill(&other, 500, 600);
    other.backup(place.at("backups"), &mut |_| ()).unwrap();
    assert_eq!(place.restored(Some(2), "two").len(), 150);
    let three = place.restored(Some(3), "three");
    assert_eq!((three.len(), three.contains_key("key 0120").unwrap()), (200, false));
}

#[test]
fn f25_backups_while_threads_write_hold_whole_commits_up_to_their_sequence() {
    let place = Place::new();
    let store = place.store();
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for thread in 0..3 {
            let (store, stop) = (&store, &stop);
            scope.spawn(move || {
                for n in 0.. {
                    let mut batch = Batch::new();
                    for part in 0..5 {
                        batch.put(format!("{thread}/{part}"), format!("{n}"));
                    }
                    batch.durability(if n % 8 == 0 { Durability::Disk } else { Durability::Os });
                    store.commit(batch).unwrap();
                    if stop.load(Ordering::Relaxed) {
                        break;
                    }
                }
            });
        }
        for _ in 0..5 {
            let seen = store.sequence();
            let taken = store.backup(place.at("backups"), &mut |_| ()).unwrap();
            assert!(taken.backup.sequence >= seen);
        }
        stop.store(true, Ordering::Relaxed);
    });
    for (at, backup) in place.backups().list().unwrap().into_iter().enumerate() {
        let copy = place.restored(Some(backup.number), &format!("copy {at}"));
        assert_eq!(copy.sequence(), backup.sequence);
        let rows = rows(&copy);
        for batch in rows.chunks(5) {
            assert!(batch.iter().all(|(_, value)| *value == batch[0].1), "half a commit: {batch:?}");
        }
    }
}

#[test]
fn a_store_that_was_killed_is_backed_up_by_a_reader_as_it_stands() {
    let place = Place::new();
    let store = place.store();
    fill(&store, 0, 30);
    // The files as a killed process leaves them.
    fs::create_dir(place.at("killed")).unwrap();
    for file in files(&place.at("store")) {
        fs::copy(&file, place.at("killed").join(file.file_name().unwrap())).unwrap();
    }
    let contents =
        || -> Vec<_> { files(&place.at("killed")).iter().map(|path| fs::read(path).unwrap()).collect() };
    let before = contents();
    let reader = Store::open_read_only(place.at("killed")).unwrap();
    let taken = reader.backup(place.at("backups"), &mut |_| ()).unwrap();
    assert_eq!(taken.backup.sequence, Sequence(30));
    drop(reader);
    assert!(before == contents(), "reading changed the store");
    let copy = place.restored(None, "copy");
    assert_eq!((copy.len(), copy.sequence()), (30, Sequence(30)));
}

#[test]
fn f03_a_corrupt_backup_is_refused_and_an_earlier_one_is_not() {
    let place = Place::new();
    let store = place.store();
    fill(&store, 0, 20);
    store.backup(place.at("backups"), &mut |_| ()).unwrap();
    fill(&store, 20, 100);
    store.backup(place.at("backups"), &mut |_| ()).unwrap();
    let newest = place.backups().list().unwrap()[1];
    assert!(newest.files > 2, "{newest:?}");
    store.close().unwrap();
    // A byte of a value in the second segment, of which the first backup has only a part.
    let segments = files(&place.at("backups").join("segments"));
    let second = segments
        .iter()
        .find(|path| path.file_name().unwrap().to_str().unwrap().starts_with("0000000000000002-"))
        .unwrap();
    let mut bytes = fs::read(second).unwrap();
    let at = bytes.windows(8).position(|window| window == b"xxxxxxxx").unwrap();
    bytes[at + 3] ^= 1;
    fs::write(second, bytes).unwrap();

    let error = place.backups().restore(None, place.at("bad"), &mut |_| ()).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Damaged, "{error}");
    assert!(error.to_string().contains("backup 2") && error.to_string().contains("earlier"), "{error}");
    let left: Vec<_> = files(place.dir.path())
        .into_iter()
        .filter(|path| path.to_str().unwrap().contains("pentad"))
        .collect();
    assert!(!place.at("bad").exists() && left.is_empty(), "{left:?}");
    assert_eq!(place.restored(Some(1), "good").len(), 20);

    let report = place.backups().restore_damaged(None, place.at("bad"), &mut |_| ()).unwrap();
    assert_eq!(report.damage.len(), 1);
    assert!(report.damage[0].file.starts_with(place.at("bad")), "{report:?}");
    let left = repair(&place.at("bad"), &place.at("mended"), &Options::new(), &mut |_| ()).unwrap();
    assert_eq!((left.entries, left.left_out.len()), (99, 1));
}

#[test]
fn f05_f25_an_invalid_target_of_a_backup_or_a_restore_is_refused_untouched() {
    let place = Place::new();
    let store = place.store();
    fill(&store, 0, 5);
    let refused = |to: PathBuf, kind: ErrorKind, word: &str| {
        let error = store.backup(&to, &mut |_| ()).unwrap_err();
        assert_eq!(error.kind(), kind, "{error}");
        assert!(error.to_string().contains(word), "{error}");
    };
    refused(place.at("store"), ErrorKind::InvalidInput, "inside");
    refused(place.at("store").join("deep/down"), ErrorKind::InvalidInput, "inside");
    fs::write(place.at("file"), "text").unwrap();
    refused(place.at("file"), ErrorKind::NotAStore, "a file");
    fs::create_dir(place.at("photos")).unwrap();
    fs::write(place.at("photos").join("cat.jpg"), "meow").unwrap();
    refused(place.at("photos"), ErrorKind::NotAStore, "other things");
    assert_eq!(files(&place.at("photos")).len(), 1);
    let other = Store::open(place.at("other")).unwrap();
    other.backup(place.at("others"), &mut |_| ()).unwrap();
    refused(place.at("other"), ErrorKind::NotAStore, "a store");
    refused(place.at("others"), ErrorKind::InvalidInput, "another store");

    store.backup(place.at("backups"), &mut |_| ()).unwrap();
    let restore = |number, to: PathBuf| place.backups().restore(number, to, &mut |_| ()).unwrap_err();
    for taken in ["store", "other", "photos", "file", "backups"] {
        assert_eq!(restore(None, place.at(taken)).kind(), ErrorKind::InvalidInput, "{taken}");
    }
    assert_eq!(restore(None, place.at("backups").join("in")).kind(), ErrorKind::InvalidInput);
    assert_eq!(restore(None, place.at("no/such")).kind(), ErrorKind::InvalidInput);
    assert_eq!(restore(Some(9), place.at("new")).kind(), ErrorKind::StoreNotFound);
    assert_eq!(Backups::open(place.at("nothing")).unwrap_err().kind(), ErrorKind::StoreNotFound);
    assert_eq!(Backups::open(place.at("photos")).unwrap_err().kind(), ErrorKind::NotAStore);
    assert_eq!(fs::read_to_string(place.at("photos").join("cat.jpg")).unwrap(), "meow");
}

#[test]
fn a_newer_format_of_backups_is_refused_by_name() {
    let place = Place::new();
    place.store().backup(place.at("backups"), &mut |_| ()).unwrap();
    let repository_file = place.at("backups").join("repository");
    let mut bytes = fs::read(&repository_file).unwrap();
    bytes[16] = 9;
    let sum = crc32fast::hash(&bytes[..60]);
    bytes[60..].copy_from_slice(&sum.to_le_bytes());
    fs::write(&repository_file, bytes).unwrap();
    let error = Backups::open(place.at("backups")).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotAStore);
    assert!(error.to_string().contains("format version 9"), "{error}");
}

#[test]
fn what_is_stopped_leaves_no_backup_and_no_store() {
    let place = Place::new();
    let store = place.store();
    fill(&store, 0, 100);
    let stopped = store.backup(place.at("backups"), &mut |_| ControlFlow::Break(()));
    assert_eq!(stopped.unwrap_err().kind(), ErrorKind::Cancelled);
    assert_eq!(place.backups().list().unwrap(), []);
    store.backup(place.at("backups"), &mut |_| ()).unwrap();
    let mut last = None;
    let mut late = |done: pentad_engine::Progress| {
        last = Some(done);
        if done.done_bytes * 4 > done.total_bytes * 3 {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    };
    let stopped = place.backups().restore(None, place.at("copy"), &mut late);
    assert_eq!(stopped.unwrap_err().kind(), ErrorKind::Cancelled);
    assert!(last.is_some_and(|done| done.done_bytes <= done.total_bytes), "{last:?}");
    assert!(!place.at("copy").exists());
    assert_eq!(files(place.dir.path()), [place.at("backups"), place.at("store")]);
}

#[test]
fn old_backups_are_removed_with_their_unshared_files() {
    let place = Place::new();
    let store = place.store();
    for round in 0..4 {
        fill(&store, round * 40, (round + 1) * 40);
        store.backup(place.at("backups"), &mut |_| ()).unwrap();
        // Compaction rewrites everything, so the backups share little.
        store.prune(store.sequence().next()).unwrap();
        store.compact().unwrap();
    }
    let size = || files(&place.at("backups").join("segments")).len();
    let before = size();
    assert_eq!(place.backups().keep_newest(2).unwrap(), 2);
    assert!(size() < before, "{before} files before, {} after", size());
    let numbers: Vec<u64> = place.backups().list().unwrap().iter().map(|backup| backup.number).collect();
    assert_eq!(numbers, [3, 4]);
    assert_eq!(place.restored(Some(3), "three").len(), 120);
    assert_eq!(place.restored(Some(4), "four").len(), 160);
    assert_eq!(
        store.backup(place.at("backups"), &mut |_| ()).unwrap().backup.number,
        5,
        "no number comes again"
    );
    // Windows may keep every name of a mapped file.
    store.close().unwrap();
    assert_eq!(place.backups().keep_newest(0).unwrap(), 3);
    pentad_testkit::until("no file is left", || size() == 0);
}

/// Every later backup once copied the whole store if it was smaller than a segment.
#[test]
fn a_later_backup_of_a_small_store_copies_what_is_new_alone() {
    let place = Place::new();
    for (round, keys) in [(1, 0..1000), (2, 1000..1001), (3, 1001..1002), (4, 1002..1002)] {
        let store = Store::open(place.at("store")).unwrap();
        fill(&store, keys.start, keys.end);
        let report = store.backup(place.at("backups"), &mut |_| ()).unwrap();
        let bytes = report.copied_bytes;
        assert!(if round == 1 { bytes > 500_000 } else { bytes < 2000 }, "backup {round}: {report:?}");
        store.close().unwrap();
    }
    for (number, keys) in [(1, 1000), (2, 1001), (3, 1002), (4, 1002)] {
        assert_eq!(place.restored(Some(number), &format!("restored {number}")).len(), keys);
    }
    // A copy of the store's files begins alike and then diverges.
    fs::create_dir(place.at("copy")).unwrap();
    for file in files(&place.at("store")) {
        fs::copy(&file, place.at("copy").join(file.file_name().unwrap())).unwrap();
    }
    for (name, keys) in [("store", 2000..2100), ("copy", 3000..3200)] {
        let store = Store::open(place.at(name)).unwrap();
        fill(&store, keys.start, keys.end);
        store.backup(place.at("backups"), &mut |_| ()).unwrap();
    }
    let (five, six) = (place.restored(Some(5), "five"), place.restored(Some(6), "six"));
    assert_eq!((five.len(), six.len()), (1102, 1202));
    assert!(five.contains_key("key 2050").unwrap() && six.contains_key("key 3050").unwrap());
}

/// A copy was restored for inspection and backed up to the same place. Then it was once restored instead of
/// the original, and replaced the original's backups when old ones were removed.
#[test]
fn a_restored_copy_does_not_take_over_the_backups_of_the_original() {
    let place = Place::new();
    let store = place.store();
    for keys in [0..50, 50..100] {
        fill(&store, keys.start, keys.end);
        store.backup(place.at("backups"), &mut |_| ()).unwrap();
    }
    let copy = place.restored(None, "copy");
    for n in 0..3 {
        copy.put("look", format!("{n}")).unwrap();
        copy.backup(place.at("backups"), &mut |_| ()).unwrap();
    }
    let error = place.backups().restore(None, place.at("which"), &mut |_| ()).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidInput, "{error}");
    assert!(error.to_string().contains("2 and 5"), "{error}");
    assert_eq!(place.backups().keep_newest(1).unwrap(), 3);
    let left: Vec<u64> = place.backups().list().unwrap().iter().map(|backup| backup.number).collect();
    assert_eq!(left, [2, 5]);
    assert!(!place.restored(Some(2), "original").contains_key("look").unwrap());
}

#[test]
fn a_backup_links_a_sealed_segment_and_short_ones_are_not_sealed() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path().join("store")).unwrap();
    store.put("long", vec![7; 100_000]).unwrap();
    for _ in 0..3 {
        store.seal_segment().unwrap();
        store.put("short", "value").unwrap();
    }
    let report = store.backup_with_hard_links(dir.path().join("backups"), &mut |_| ()).unwrap();
    assert_eq!((report.linked, report.copied), (1, 1));
    assert!(report.copied_bytes < 4_096, "{report:?}");
}
