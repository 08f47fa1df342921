//! Tests that read complete, truncated and damaged containers, the data files of the store simd-r-drive.
//!
//! `Container` builds such a file in memory. Each entry is padding, a value, and a trailer. The padding
//! aligns the value. The trailer has the hash of the key, the end of the previous entry, and the value's
//! checksum.

use std::fs::File;
use std::io::{Read as _, Write as _};

use pentad_engine::key_hash;

use super::Contents;
use super::contents::Stored;
use crate::terminal::progress::Progress;

#[path = "../../../tests/support/container.rs"]
mod container;

use container::Container;

/// The alignment of values in the current version of simd-r-drive.
const ALIGNMENT: usize = 64;
const TRAILER_BYTES: usize = 20;
/// The length of the key hash, with which the trailer begins.
const HASH_BYTES: usize = 8;

fn file(bytes: &[u8]) -> File {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(bytes).unwrap();
    file
}

fn read(bytes: &[u8]) -> Contents {
    Contents::read(&file(bytes), bytes.len() as u64, &Progress::hidden()).unwrap()
}

/// The values that are live, by the numbers of their keys, in the order in which they were written.
fn live_values(bytes: &[u8], contents: &Contents) -> Vec<(u32, Vec<u8>)> {
    // The file has only hashes, so the key is found by trying the numbers.
    let number_of = |hash| (0..1_000).find(|number| key_hash(&key(*number)) == hash).unwrap();
    let read_entry = |stored: &Stored| {
        let mut value = Vec::new();
        stored.open(&file(bytes)).read_to_end(&mut value).unwrap();
        (number_of(stored.hash), value)
    };
    contents.stored.iter().map(read_entry).collect()
}

fn key(number: u32) -> Vec<u8> {
    format!("key {number}").into_bytes()
}

/// The value of the key `number`. Its length depends on the number, and two of every three bytes are zero,
/// like padding.
fn value(number: u32) -> Vec<u8> {
    let last_index = number * 7 % 200;
    let nonzero_byte = 1 + (number % 200) as u8;
    (0..=last_index).map(|index| if index % 3 == 0 { nonzero_byte } else { 0 }).collect()
}

/// The bytes of a container with the keys 0 to 99, and the offset where each entry ends.
fn hundred_entries(alignment: usize) -> (Vec<u8>, Vec<usize>) {
    let mut container = Container::new(alignment);
    let mut ends = Vec::new();
    for number in 0..100 {
        container.put(key(number), value(number));
        ends.push(container.bytes.len());
    }
    (container.bytes, ends)
}

#[test]
fn containers_of_every_version_are_read() {
    for alignment in [64, 16, 1] {
        let mut container = Container::new(alignment);
        container.put(key(1), "old");
        // These two values resemble a deletion, which is one zero byte.
        container.put(key(2), [1]).put(key(3), [0, 0]);
        // This value is longer than the reader's buffer.
        container.put(key(1), vec![7; 600_000]);
        container.delete(key(2)).put(key(4), "last");

        let contents = read(&container.bytes);
        let expected = [(3, vec![0, 0]), (1, vec![7; 600_000]), (4, b"last".to_vec())];
        assert_eq!(live_values(&container.bytes, &contents), expected, "aligned to {alignment}");
        assert_eq!((contents.damaged.len(), contents.unrecognized.len()), (0, 0));
    }
    assert!(read(&[]).stored.is_empty());
}

/// The file ends at every possible byte within its last entry. simd-r-drive itself keeps only one of the
/// hundred keys after such a cut.
#[test]
fn f02_a_container_that_was_cut_loses_only_its_last_entry() {
    let (bytes, ends) = hundred_entries(ALIGNMENT);
    let last_entry_start = ends[98];
    for cut in last_entry_start + 1..bytes.len() {
        let contents = read(&bytes[..cut]);
        assert_eq!(contents.stored.len(), 99, "cut at {cut}");
        assert_eq!(contents.unrecognized, [(last_entry_start as u64, cut as u64)]);
    }
}

#[test]
fn f02_zeros_behind_the_last_entry_are_not_taken_for_one() {
    let (mut bytes, _) = hundred_entries(ALIGNMENT);
    let entries_end = bytes.len() as u64;
    bytes.resize(bytes.len() + 5_000, 0);
    let contents = read(&bytes);
    assert_eq!(
        (contents.stored.len(), contents.unrecognized),
        (100, vec![(entries_end, entries_end + 5_000)])
    );
}

/// Whichever byte of an entry is flipped, no value is altered, and the entries around it are read.
#[test]
fn f03_a_flipped_bit_costs_one_entry_and_is_reported() {
    let (bytes, ends) = hundred_entries(ALIGNMENT);
    let entry = ends[49]..ends[50];
    let padding = entry.start..entry.start.next_multiple_of(ALIGNMENT);
    let trailer_start = entry.end - TRAILER_BYTES;
    let hash = trailer_start..trailer_start + HASH_BYTES;
    for at in entry {
        let mut damaged = bytes.clone();
        damaged[at] ^= 0b100;
        let contents = read(&damaged);

        // No checksum covers the hashes, and the padding is ignored.
        let goes_unnoticed = padding.contains(&at) || hash.contains(&at);
        let is_reported = !contents.damaged.is_empty() || !contents.unrecognized.is_empty();
        assert_eq!(is_reported, !goes_unnoticed, "byte {at}");
        assert_eq!(contents.stored.len(), if goes_unnoticed { 100 } else { 99 }, "byte {at}");
        // A flipped hash belongs to no key, so `live_values` could not name its entry.
        if !hash.contains(&at) {
            let entries = live_values(&damaged, &contents);
            assert!(entries.into_iter().all(|(number, found)| found == value(number)));
        }
    }
}

#[test]
fn f03_an_old_value_does_not_stand_in_for_a_damaged_one() {
    let mut container = Container::new(ALIGNMENT);
    container.put(key(1), "old").put(key(2), "two");
    let new_value_offset = container.bytes.len().next_multiple_of(ALIGNMENT);
    container.put(key(1), "new").put(key(3), "three");
    container.bytes[new_value_offset] ^= 1;

    let contents = read(&container.bytes);
    assert_eq!(live_values(&container.bytes, &contents), [(2, b"two".to_vec()), (3, b"three".to_vec())]);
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
    let mut container = Container::new(ALIGNMENT);
    container.put(key(1), "value");
    let contents = read(&container.bytes);

    // The value begins at offset 0.
    container.bytes[0] = b'w';
    let mut value = Vec::new();
    let refusal = contents.stored[0].open(&file(&container.bytes)).read_to_end(&mut value).unwrap_err();
    assert!(refusal.to_string().contains("changed while it was read"), "{refusal}");
}
