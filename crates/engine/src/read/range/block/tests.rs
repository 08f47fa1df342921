//! Tests of the fast path of ranges, which reads rows ahead in blocks.
//!
//! A block holds rows that the caller has not seen yet. These tests seek, compact, close and damage in the
//! middle of a block. The first block has one row and the second has four, so a range is in the middle of a
//! block after two rows.
#![expect(clippy::disallowed_methods, reason = "the tests damage the files of a store")]

use std::collections::BTreeMap;
use std::io::{Read as _, Seek as _, SeekFrom, Write as _};
use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;

use pentad_testkit::Random;

use pentad_core::draft::End;

use super::SHORT_VALUE_BYTES;
use crate::env::Environment;
use crate::env::sim::steps;
use crate::format::space::Space;
use crate::log::writer::WritePurpose;
use crate::{Batch, Durability, ErrorKind, Options, Range, Retention, Store, VerifyReads};

/// The rows that a store or a range should have.
type Model = BTreeMap<Vec<u8>, Vec<u8>>;

/// The number of keys in the random test.
const MODEL_KEYS: usize = 1500;

/// Options without background threads or retained commits, so that a test decides when segments are removed.
fn options() -> Options {
    let environment = Environment { background: false, ..Environment::real() };
    Options::new().durability(Durability::Os).retention(Retention::Commits(0)).environment(environment)
}

fn key(number: usize) -> Vec<u8> {
    format!("key {number:04}").into_bytes()
}

fn value(number: usize) -> Vec<u8> {
    format!("value {number:04}").into_bytes()
}

/// Puts the keys `0..rows` in one commit.
fn load(store: &Store, rows: usize) {
    let mut batch = Batch::new();
    for number in 0..rows {
        batch.put(key(number), value(number));
    }
    store.commit(batch).unwrap();
}

fn lend(range: &mut Range, end: End) -> Option<(Vec<u8>, Vec<u8>)> {
    range.lend(end).unwrap().map(|(key, value)| (key.to_vec(), value.to_vec()))
}

/// Damages the first byte of `text` in the file that has it.
fn damage(dir: &Path, text: &[u8]) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let Ok(mut bytes) = std::fs::read(&path) else { continue };
        if let Some(at) = bytes.windows(text.len()).position(|window| window == text) {
            bytes[at] ^= 1;
            return std::fs::write(path, bytes).unwrap();
        }
    }
    panic!("no file has the text");
}

/// Overwrites or deletes a few adjacent keys. Some values are long.
fn change(store: &Store, model: &mut Model, random: &mut Random) {
    let mut batch = Batch::new();
    let first = random.index(MODEL_KEYS);
    // Kind 0 deletes, kind 1 puts long values, and kind 2 puts short values.
    let kind = random.index(3);
    for key in (first..=first + random.index(6)).map(key) {
        if kind == 0 {
            batch.delete(&key);
            model.remove(&key);
        } else {
            let value = random.bytes(if kind == 1 { 2000 } else { 20 });
            batch.put(&key, &value);
            model.insert(key, value);
        }
    }
    store.commit(batch).unwrap();
}

/// Moves the reading end of `range` and of its model past up to 19 rows. Returns `false` if too few rows are
/// left.
fn seek_ahead(range: &mut Range, unread: &mut Model, end: End, random: &mut Random) -> bool {
    let skipped = random.index(20);
    let sought = if end == End::Back { unread.keys().nth_back(skipped) } else { unread.keys().nth(skipped) };
    let Some(sought) = sought.cloned() else { return false };
    // The bound at the other end stays. It is copied, because `restart` changes the range.
    let (lower, upper) = range.remaining().unwrap_or(range.whole());
    let owned_far = if end == End::Back { lower } else { upper }.map(Vec::from);
    let far = owned_far.as_ref().map(Vec::as_slice);
    let near = Bound::Included(&sought[..]);
    range.restart(if end == End::Back { (far, near) } else { (near, far) });
    unread.retain(|key, _| if end == End::Back { *key <= sought } else { *key >= sought });
    true
}

/// Reads a new range of `store` amid random events, and compares each row with the state at its creation.
fn check_one_range(store: &Store, model: &mut Model, random: &mut Random, round: usize) {
    let mut range = store.iter();
    let mut unread = model.clone();
    let mut end = if round % 2 == 1 { End::Back } else { End::Front };
    // Every third round is one long scan. The next also changes its direction, and the third seeks too.
    let may_turn = !round.is_multiple_of(3);
    let may_seek = round % 3 == 2;
    for _ in 0..1200 {
        match random.index(1000) {
            0 => drop(store.compact().unwrap()),
            1..10 => change(store, model, random),
            10..20 if may_turn => end = end.opposite(),
            20..80 if may_seek => {
                let has_sought = seek_ahead(&mut range, &mut unread, end, random);
                if !has_sought {
                    break;
                }
            }
            _ => {}
        }
        let expected = if end == End::Back { unread.pop_last() } else { unread.pop_first() };
        assert_eq!(lend(&mut range, end), expected, "round {round}");

        // The bound of the reading end lies just past the lent row.
        let Some((key, _)) = expected else { break };
        let (lower, upper) = range.remaining().unwrap();
        assert_eq!(if end == End::Back { upper } else { lower }, Bound::Excluded(&key[..]), "round {round}");
    }
    let pairs = range.into_pairs(End::Front, usize::MAX).unwrap();
    assert!(pairs.iter().map(|(key, value)| (key.to_vec(), value.to_vec())).eq(unread), "round {round}");
}

#[test]
fn lent_rows_and_their_bounds_follow_the_view_amid_seeks_turns_writes_and_compactions() {
    let dir = tempfile::tempdir().unwrap();
    let own = options().open(dir.path()).unwrap();
    for store in [&own, &own.namespace("other").unwrap()] {
        let mut random = Random::new(5);
        let mut model: Model = (0..MODEL_KEYS).map(|number| (key(number), value(number))).collect();
        load(store, MODEL_KEYS);
        for round in 0..12 {
            check_one_range(store, &mut model, &mut random, round);
        }
    }
}

/// The second block stops at key 3, whose newest version the view does not see. A seek to that key must still
/// find its old value.
#[test]
fn a_seek_does_not_pass_the_key_at_which_a_block_has_stopped() {
    let store = options().open_in_memory().unwrap();
    load(&store, 20);
    let mut range = store.iter();
    store.put(key(3), "too new").unwrap();
    lend(&mut range, End::Front);
    lend(&mut range, End::Front);
    range.restart((Bound::Included(&key(3)), Bound::Unbounded));
    assert_eq!(lend(&mut range, End::Front), Some((key(3), value(3))));
}

#[test]
fn f03_a_damaged_value_in_a_block_fails_in_its_turn_and_alone() {
    let dir = tempfile::tempdir().unwrap();
    let store = options().open(dir.path()).unwrap();
    load(&store, 60);
    store.close().unwrap();
    damage(dir.path(), &value(33));
    let store = options().open(dir.path()).unwrap();

    // From either end, only row 33 fails, and the rows after it follow.
    for end in [End::Front, End::Back] {
        let mut range = store.iter();
        for step in 0..60 {
            let number = if end == End::Back { 59 - step } else { step };
            let found = match range.lend(end) {
                Ok(row) => Ok(row.map(|(_, value)| value.to_vec()).unwrap()),
                Err(error) => Err(error.kind()),
            };
            assert_eq!(found, if number == 33 { Err(ErrorKind::Damaged) } else { Ok(value(number)) });
        }
        assert_eq!(lend(&mut range, end), None);
    }
    // A list that ends right before the damaged row succeeds. One more row fails it.
    assert_eq!(store.iter().into_pairs(End::Front, 33).unwrap().len(), 33);
    assert_eq!(store.iter().into_pairs(End::Front, 34).unwrap_err().kind(), ErrorKind::Damaged);
}

#[test]
fn a_close_ends_a_range_in_the_middle_of_a_block() {
    let store = options().open_in_memory().unwrap();
    load(&store, 20);
    let mut lending = store.iter();
    let mut owning = store.iter();
    for _ in 0..2 {
        lend(&mut lending, End::Front);
        owning.next();
    }
    store.close().unwrap();
    assert_eq!(lending.lend(End::Front).unwrap_err().kind(), ErrorKind::Closed);
    assert_eq!(owning.next().unwrap().unwrap_err().kind(), ErrorKind::Closed);
    assert!(owning.next().is_none());
}

#[test]
fn a_block_keeps_no_segment_that_compaction_has_removed() {
    let dir = tempfile::tempdir().unwrap();
    let store = options().open(dir.path()).unwrap();
    // The second load turns the first into garbage, so that the compaction has work.
    load(&store, 20);
    load(&store, 20);
    let mut lending = store.iter();
    let mut owning = store.iter();
    for _ in 0..2 {
        lend(&mut lending, End::Front);
        owning.next();
    }
    let segment = Arc::downgrade(&store.state().log.segments.now().logs()[0]);
    store.compact().unwrap();
    assert!(segment.upgrade().is_some(), "the lent row is in it");
    // The next row releases the old segment. The iterator, which is also within a block, never held it.
    assert_eq!(lend(&mut lending, End::Front), Some((key(2), value(2))));
    assert!(segment.upgrade().is_none());
    assert_eq!(owning.next().unwrap().unwrap().1, value(2));
}

#[test]
fn a_short_list_reads_no_long_value_ahead_and_no_key_after_its_limit() {
    let store = options().open_in_memory().unwrap();
    load(&store, 1000);
    // `steps::take` returns the steps of the index since its last call. Each row costs one.
    for limit in [1, 7, 100] {
        steps::take();
        assert_eq!(store.iter().into_pairs(End::Front, limit).unwrap().len(), limit);
        assert_eq!(steps::take(), limit as u64);
    }

    // Row 3 gets a long value. The blocks are then [0], [1, 2] and [3].
    store.put(key(3), vec![0; usize::try_from(SHORT_VALUE_BYTES).unwrap() + 1]).unwrap();
    let mut range = store.iter();
    // Takes a row, and counts the rows that remain in its block.
    let mut unseen_rows = || {
        lend(&mut range, End::Front);
        let blocks = range.fast.as_ref().unwrap();
        blocks.rows.len() - blocks.given
    };
    assert_eq!([(); 4].map(|()| unseen_rows()), [0, 1, 0, 0]);
}

#[test]
fn a_store_that_verifies_every_read_verifies_no_row_ahead() {
    let store = options().verify_reads(VerifyReads::Always).open_in_memory().unwrap();
    load(&store, 20);
    let mut range = store.iter();
    for _ in 0..20 {
        lend(&mut range, End::Front);
        assert_eq!(range.fast.as_ref().unwrap().rows.len(), 1);
    }
}

/// The guide promises this for values above 1 MiB. The first piece of 64 KiB is damaged, so a read that
/// begins after it succeeds, and a read that includes its last byte fails.
#[test]
fn a_reader_verifies_only_the_pieces_that_it_reads() {
    for is_streamed in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let mut long = vec![7; 2 << 20];
        long[..11].copy_from_slice(b"first bytes");
        let store = options().stream_files_above(1 << 20).open(dir.path()).unwrap();
        if is_streamed {
            let mut writer = store.stream().unwrap();
            writer.write_all(&long).unwrap();
            store.put("key", writer.finish().unwrap()).unwrap();
        } else {
            store.put("key", long).unwrap();
        }
        store.close().unwrap();
        damage(dir.path(), b"first bytes");
        let store = options().open(dir.path()).unwrap();
        let mut reader = store.reader("key").unwrap().unwrap();
        reader.seek(SeekFrom::Start(64 << 10)).unwrap();
        assert_eq!(reader.read(&mut [0; 10]).unwrap(), 10);
        reader.seek(SeekFrom::Start((64 << 10) - 1)).unwrap();
        reader.read(&mut [0; 10]).unwrap_err();
        assert_eq!(store.get("key").unwrap_err().kind(), ErrorKind::Damaged);
    }
}

/// A long key and its tombstone lie in a segment that compaction removes while a range still has the old
/// table of segments. The range must not return the deleted key.
#[test]
fn f12_a_block_takes_no_deleted_long_key_from_a_removed_segment() {
    let dir = tempfile::tempdir().unwrap();
    let store = options().open(dir.path()).unwrap();
    let open = store.locked();
    // Listing the addresses makes the index sort its buffer into a run.
    let flush = || open.state.index.each_address(Space::Keys, |_| ());
    // The index cuts keys after 127 bytes. This key sorts after all others.
    let long = [b'z'; 127];
    store.put(long, "deleted").unwrap();
    flush();
    store.delete(long).unwrap();
    // The other 100 keys go into a new segment.
    open.committer.with_log_writer(|writer| writer.roll(0, WritePurpose::Maintenance)).unwrap();
    load(&store, 100);
    flush();

    // Another reader keeps the table of the range alive.
    let segments = &open.state.log.segments;
    let held = segments.held();
    let first = Arc::clone(&held.logs()[0]);
    let mut range = store.iter();
    range.next().unwrap().unwrap();
    // The last step of a compaction.
    segments.change([], &[first.id]);
    let remaining_rows = range.map(Result::unwrap).count();
    // The segment is put back, so that the store can close normally.
    segments.change([first], &[]);
    assert_eq!(remaining_rows, 99);
}
