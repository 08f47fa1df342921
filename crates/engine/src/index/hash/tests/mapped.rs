//! A table whose pages stay in a checkpoint.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use pentad_testkit::spread;

use crate::env::{Helpers, Scratch};
use crate::format::address::Address;
use crate::index::hash::{Groups, SlotTable};

/// Just before a round of splits, when many lines are closed.
const KEYS: u64 = 23_000;

#[derive(Debug)]
struct Encoded {
    groups: Vec<Bytes>,
    reads: AtomicUsize,
}

impl Groups for Encoded {
    fn group(&self, number: u64) -> Option<Bytes> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        Some(self.groups[usize::try_from(number).unwrap()].clone())
    }

    fn will_read(&self, _: u64) {}

    fn verify(&self) {}
}

fn insert(table: &SlotTable, key: u64) {
    table.set(spread(key), Address::new(key), |_| false, |at| spread(at.get()));
}

/// A table without every seventh key, the table of its checkpoint, and that checkpoint.
fn tables() -> (SlotTable, SlotTable, Arc<Encoded>) {
    let table = SlotTable::new(3);
    for key in 1..=KEYS {
        insert(&table, key);
    }
    assert!((7..=KEYS).step_by(7).all(|key| table.remove(spread(key), Address::new(key))));
    let header = table.freeze(Scratch::unbounded());
    let encode = |group| {
        let mut bytes = Vec::new();
        table.take_group(group, &mut bytes);
        bytes.into()
    };
    let encoded =
        Arc::new(Encoded { groups: (0..header.groups().unwrap()).map(encode).collect(), reads: 0.into() });
    let mapped = SlotTable::of_checkpoint(3, header, Arc::<Encoded>::clone(&encoded), Helpers::default());
    (table, mapped.unwrap(), encoded)
}

#[test]
fn lookups_in_place_find_the_same_candidates_and_verify_each_group_once() {
    let (table, mapped, encoded) = tables();
    mapped.first(spread(1));
    assert_eq!(encoded.reads.load(Ordering::Relaxed), 1);
    for hash in (1..2 * KEYS).map(spread) {
        let [expected, found] = [&table, &mapped].map(|table| {
            let mut candidates = Vec::new();
            table.candidates(hash, |address| candidates.push(address));
            (candidates, table.first_after_others(hash, |_| None))
        });
        assert_eq!((&found, mapped.first(hash)), (&expected, expected.1));
    }
    assert_eq!(encoded.reads.load(Ordering::Relaxed), encoded.groups.len());
    assert!(mapped.memory_bytes() < table.memory_bytes() / 8);
}

#[test]
fn a_reader_misses_no_key_while_the_writer_copies_and_splits_the_pages() {
    let (_, mapped, _) = tables();
    let check = |key| assert_eq!(mapped.find(spread(key), |at| at.get() == key).is_some(), key % 7 != 0);
    std::thread::scope(|scope| {
        scope.spawn(|| (KEYS + 1..2 * KEYS).for_each(|key| insert(&mapped, key)));
        (1..=KEYS).for_each(check);
    });
    (1..=KEYS).for_each(check);
}
