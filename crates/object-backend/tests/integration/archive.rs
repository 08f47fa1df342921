//! Archives with writers that race or end early, and with lost objects.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use pentad_object_backend::{Archive, ErrorKind, ObjectBackend};
use tempfile::TempDir;

fn open(place: &TempDir) -> Archive {
    ObjectBackend::options().open_archive(format!("file://{}", place.path().display())).unwrap()
}

fn append(archive: &Archive, name: &str, text: &str) {
    let mut file = archive.file(name).unwrap_or_else(|| archive.create(name).unwrap());
    assert_eq!(file.append(text.as_bytes()).unwrap(), text.len());
    file.flush().unwrap();
}

fn read(archive: &Archive, name: &str) -> String {
    let (mut file, mut text, mut byte) = (archive.file(name).unwrap(), String::new(), [0]);
    while file.read_at(&mut byte, text.len() as u64).unwrap() > 0 {
        text.push(byte[0].into());
    }
    text
}

fn chunks(place: &TempDir) -> Vec<PathBuf> {
    fs::read_dir(place.path().join("chunks")).unwrap().map(|entry| entry.unwrap().path()).collect()
}

#[test]
fn a_writer_that_ends_early_changes_nothing_and_the_next_one_removes_its_chunks() {
    let place = TempDir::new().unwrap();
    for text in ["one", "two"] {
        append(&open(&place), "a", "lost");
        let archive = open(&place);
        append(&archive, "a", text);
        archive.publish().unwrap();
        archive.remove_unused().unwrap();
    }
    assert_eq!((read(&open(&place), "a"), chunks(&place).len()), ("onetwo".to_owned(), 2));
}

#[test]
fn the_slower_of_two_writers_is_refused_however_far_behind() {
    for ahead in [1, 4] {
        let place = TempDir::new().unwrap();
        let (slow, fast) = (open(&place), open(&place));
        for _ in 0..ahead {
            append(&fast, "a", "f");
            fast.publish().unwrap();
            fast.remove_unused().unwrap();
        }
        append(&slow, "a", "s");
        assert_eq!(slow.publish().unwrap_err().kind(), ErrorKind::Locked);
        assert_eq!(read(&open(&place), "a"), "f".repeat(ahead));
    }
}

#[test]
fn a_late_cleanup_spares_the_chunks_of_the_next_writer() {
    let place = TempDir::new().unwrap();
    let first = open(&place);
    first.publish().unwrap();
    let next = open(&place);
    append(&next, "a", "new");
    first.remove_unused().unwrap();
    next.publish().unwrap();
    assert_eq!(read(&open(&place), "a"), "new");
}

#[test]
fn a_file_is_cut_only_where_it_was_flushed() {
    let place = TempDir::new().unwrap();
    let archive = open(&place);
    append(&archive, "a", "one");
    append(&archive, "a", "two");
    let mut file = archive.file("a").unwrap();
    assert!(file.truncate(4).is_err() && file.truncate(7).is_err());
    file.truncate(3).unwrap();
    append(&archive, "a", "2");
    assert_eq!(read(&archive, "a"), "one2");
}

#[test]
fn nothing_is_built_on_a_lost_chunk() {
    let place = TempDir::new().unwrap();
    let archive = open(&place);
    append(&archive, "a", "one");
    archive.publish().unwrap();
    fs::remove_file(&chunks(&place)[0]).unwrap();
    assert_eq!(archive.file("a").unwrap().read_at(&mut [0], 0).unwrap_err().kind(), ErrorKind::Damaged);
    append(&archive, "a", "two");
    assert_eq!(archive.publish().unwrap_err().kind(), ErrorKind::Damaged);
}

fn open_continuous(place: &TempDir) -> Archive {
    let archive = open(place);
    archive.make_continuous();
    archive
}

#[test]
fn f37_short_appends_leave_few_chunks_and_a_reader_has_an_hour_for_the_old_ones() {
    let place = TempDir::new().unwrap();
    let archive = open_continuous(&place);
    let append_and_publish = |count| {
        for _ in 0..count {
            append(&archive, "a", "x");
            archive.publish_unlisted().unwrap();
        }
        archive.remove_unused().unwrap();
    };
    append_and_publish(1);
    let reader = open(&place);
    append_and_publish(99);
    assert_eq!((read(&reader, "a"), chunks(&place).len()), ("x".to_owned(), 100));

    let two_hours_ago = SystemTime::now() - Duration::from_secs(7_200);
    for index in fs::read_dir(place.path().join("index")).unwrap() {
        let index = fs::File::options().write(true).open(index.unwrap().path()).unwrap();
        index.set_modified(two_hours_ago).unwrap();
    }
    let reader = open(&place);
    append_and_publish(3);
    assert_eq!((read(&reader, "a"), read(&open(&place), "a")), ("x".repeat(100), "x".repeat(103)));
    assert!(chunks(&place).len() <= 10, "{:?}", chunks(&place));
}

#[test]
fn f37_a_writer_that_lists_nothing_is_refused_however_far_behind() {
    for ahead in [1, 4] {
        let place = TempDir::new().unwrap();
        let slow = open_continuous(&place);
        slow.publish_unlisted().unwrap();
        let fast = open(&place);
        for _ in 0..ahead {
            append(&fast, "a", "f");
            fast.publish().unwrap();
            fast.remove_unused().unwrap();
        }
        append(&slow, "a", "s");
        assert_eq!(slow.publish_unlisted().unwrap_err().kind(), ErrorKind::Locked);
        assert_eq!(read(&open(&place), "a"), "f".repeat(ahead));
    }
}
