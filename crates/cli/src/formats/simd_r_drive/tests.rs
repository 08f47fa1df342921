//! Tests with complete, truncated and damaged containers.

use std::fs::File;
use std::io::{Read as _, Write as _};

use pentad_engine::key_hash;

use super::Contents;
use super::contents::Stored;
use crate::progress::Progress;

#[path = "../../../tests/support/container.rs"]
mod container;

use container::Container;

/// A file with these bytes.
fn file(bytes: &[u8]) -> File {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(bytes).unwrap();
    file
}

fn read(bytes: &[u8]) -> Contents {
    Contents::read(&file(bytes), bytes.len() as u64, &Progress::hidden()).unwrap()
}

/// The values that are live, by the numbers of their keys, in the order in which they were written.
fn values(bytes: &[u8], contents: &Contents) -> Vec<(u32, Vec<u8>)> {
    let number = |hash| (0..1_000).find(|number| key_hash(&key(*number)) == hash).unwrap();
    let value = |stored: &Stored| {
        let mut value = Vec::new();
        stored.open(&file(bytes)).read_to_end(&mut value).unwrap();
        (number(stored.hash), value)
    };
    contents.stored.iter().map(value).collect()
}

fn key(number: u32) -> Vec<u8> {
    format!("key {number}").into_bytes()
}

/// A value with a distinct length and many zeros.
fn value(number: u32) -> Vec<u8> {
    (0..=number * 7 % 200).map(|at| if at % 3 == 0 { 1 + (number % 200) as u8 } else { 0 }).collect()
}

/// A container with a hundred entries, and where each ends.
fn hundred(alignment: usize) -> (Vec<u8>, Vec<usize>) {
    let mut container = Container::new(alignment);
    let ends = (0..100).map(|number| container.put(key(number), value(number)).bytes.len()).collect();
    (container.bytes, ends)
}

#[test]
fn containers_of_every_version_are_read() {
    for alignment in [64, 16, 1] {
        let mut container = Container::new(alignment);
        container.put(key(1), "old").put(key(2), [1]).put(key(3), [0, 0]).put(key(1), vec![7; 600_000]);
        container.delete(key(2)).put(key(4), "last");
        let contents = read(&container.bytes);
        let expected = [(3, vec![0, 0]), (1, vec![7; 600_000]), (4, b"last".to_vec())];
        assert_eq!(values(&container.bytes, &contents), expected, "aligned to {alignment}");
        assert_eq!((contents.damaged.len(), contents.unrecognized.len()), (0, 0));
    }
    assert!(read(&[]).stored.is_empty());
}

/// simd-r-drive keeps one of a hundred keys after such a cut.
#[test]
fn f02_a_container_that_was_cut_loses_only_its_last_entry() {
    let (bytes, ends) = hundred(64);
    for cut in ends[98] + 1..bytes.len() {
        let contents = read(&bytes[..cut]);
        assert_eq!(contents.stored.len(), 99, "cut at {cut}");
        assert_eq!(contents.unrecognized, [(ends[98] as u64, cut as u64)]);
    }
}

#[test]
fn f02_zeros_behind_the_last_entry_are_not_taken_for_one() {
    let (mut bytes, _) = hundred(64);
    let whole = bytes.len() as u64;
    bytes.resize(bytes.len() + 5_000, 0);
    let contents = read(&bytes);
    assert_eq!((contents.stored.len(), contents.unrecognized), (100, vec![(whole, whole + 5_000)]));
}

/// Whichever byte of an entry is flipped, no value is altered, and the entries around it are read.
#[test]
fn f03_a_flipped_bit_costs_one_entry_and_is_reported() {
    let (bytes, ends) = hundred(64);
    for at in ends[49]..ends[50] {
        let mut damaged = bytes.clone();
        damaged[at] ^= 4;
        let contents = read(&damaged);
        let reported = contents.damaged.len() + contents.unrecognized.len();
        let start = ends[49].next_multiple_of(64);
        let hash = ends[50] - 20..ends[50] - 12;
        // No checksum covers the hashes, and the padding is ignored.
        let expected = if at < start || hash.contains(&at) { (100, false) } else { (99, true) };
        assert_eq!((contents.stored.len(), reported > 0), expected, "byte {at}");
        if !hash.contains(&at) {
            assert!(values(&damaged, &contents).into_iter().all(|(number, found)| found == value(number)));
        }
    }
}

#[test]
fn f03_an_old_value_does_not_stand_in_for_a_damaged_one() {
    let mut container = Container::new(64);
    container.put(key(1), "old").put(key(2), "two");
    let place = container.bytes.len().next_multiple_of(64);
    container.put(key(1), "new").put(key(3), "three");
    container.bytes[place] ^= 1;
    let contents = read(&container.bytes);
    assert_eq!(values(&container.bytes, &contents), [(2, b"two".to_vec()), (3, b"three".to_vec())]);
    assert_eq!(contents.damaged.iter().map(|&(hash, _)| hash).collect::<Vec<_>>(), [key_hash(&key(1))]);
}

#[test]
fn f05_another_file_is_refused() {
    for bytes in [&b"x"[..], b"a text file that is longer than one entry", &[0; 1_000]] {
        let refusal = Contents::read(&file(bytes), bytes.len() as u64, &Progress::hidden()).unwrap_err();
        assert!(refusal.to_string().contains("not a container"), "{refusal}");
    }
}

#[test]
fn a_value_that_changes_after_the_check_is_an_error() {
    let mut container = Container::new(64);
    container.put(key(1), "value");
    let contents = read(&container.bytes);
    container.bytes[0] = b'w';
    let mut value = Vec::new();
    let refusal = contents.stored[0].open(&file(&container.bytes)).read_to_end(&mut value).unwrap_err();
    assert!(refusal.to_string().contains("changed while it was read"), "{refusal}");
}
