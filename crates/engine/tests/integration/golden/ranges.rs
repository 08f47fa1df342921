//! The golden image of a store with range tombstones, the first one of format version 3.
//!
//! Invariant: the test spells out the bytes of these entries as `docs/format.md` §6 defines them.

use pentad_engine::{Batch, Options, Retention, Sequence};

use super::histories::{create, files};
use super::{Image, committed, content, is_regenerating, open, regenerate, version_of};

const VERSION: u32 = 3;

/// Deletes ranges of the store's own keyspace and of a namespace, one of them in the middle of a batch.
fn write() -> Image {
    let (store, disk, _) = create(Options::new().default_retention(Retention::All).range_tombstone_keys(2));
    let logs = store.namespace("logs").unwrap();
    let mut batch = Batch::new();
    for n in 8..12 {
        batch
            .put(format!("log:{n:02}"), "a line")
            .in_namespace(&logs)
            .put(format!("{n:02}"), "a line")
            .in_namespace(&store);
    }
    store.commit(batch.put("other", "stays").clone()).unwrap();
    let mut batch = Batch::new();
    batch.put("first", "1").delete_prefix("log:").put("log:10", "anew");
    batch.in_namespace(&logs).delete_range("09"..);
    assert_eq!(store.commit(batch).unwrap().deleted, 7);
    store.close().unwrap();
    files(&disk)
}

/// Finds the entry with this key in the log. Returns the bytes after the key.
fn behind<'i>(image: &'i Image, key: &[u8]) -> &'i [u8] {
    let log = image.iter().find(|(path, _)| path.extension().is_some_and(|kind| kind == "log"));
    let (_, log) = log.expect("a log segment");
    let at = log.windows(key.len()).position(|part| part == key).unwrap_or_else(|| panic!("no {key:?}"));
    &log[at + key.len()..]
}

#[test]
fn an_image_with_deleted_ranges_is_what_this_version_writes_and_opens() {
    let image = write();
    if is_regenerating() {
        regenerate(VERSION, "ranges", &image);
    }
    let golden = committed(VERSION, "ranges");
    assert!(image == golden, "another image is written than the one in the source tree");
    assert_eq!(version_of(&golden), VERSION);
    let (store, _) = open(&golden);
    let seen = content(&store, &[]);
    for line in [
        "sequence 2, oldest batch 1, 3 entries",
        "log:10 = anew (commit 2, version 1 since 2)",
        "commit 2 at 1700000000000000000: first 1; log:08 -; log:09 -; log:10 -; log:11 -; log:10 anew",
        "namespace logs, 1 entries",
    ] {
        assert!(seen.lines().any(|seen| seen == line), "{line:?} is not in\n{seen}");
    }
    assert!(store.verify(&mut |_| {}).unwrap().damage.is_empty());
    assert_eq!(store.sequence(), Sequence(2));
}

#[test]
fn the_entries_of_a_deleted_range_are_what_the_format_page_says() {
    let image = committed(VERSION, "ranges");
    // Sequence, number, namespace, length of the lower bound, the lower bound, whether there is an upper
    // bound, and the upper bound.
    let own =
        [&[0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 4][..], b"log:", &[1], b"log;"].concat();
    behind(&image, &[b"pentad/range/", &own[..]].concat());
    let named = [
        &[0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 1, 0, 0, 0, 1, 0, 0, 0, 6, 0, 0, 0, 1][..],
        b"09",
        &[1, 0, 0, 0, 2],
    ]
    .concat();
    behind(&image, &[b"pentad/range/", &named[..]].concat());
    // After one entry of the frame; no namespace; four keys, each without the part that it shares with the
    // previous one.
    let list = [
        &[1, 0, 0, 0, 0, 0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0][..],
        &[0, 6],
        b"log:08",
        &[5, 1],
        b"9",
        &[4, 2],
        b"10",
        &[5, 1],
        b"1",
    ]
    .concat();
    let rest = behind(&image, b"pentad/deleted-keys");
    let padding = rest.iter().take_while(|byte| **byte == 0).count();
    assert!(padding < 8 && rest[padding..].starts_with(&list), "{:?}", &rest[..80]);
}
