//! Tests of which maps lend their bytes in place, and which lend copies.

use super::{Map, Region, StoreMap};
use crate::env::FileExt as _;

/// Safe code must not be able to change the bytes of a slice that it holds, by writing to the mapped region.
#[test]
fn a_slice_keeps_its_bytes_when_the_mapped_file_changes() {
    let region = Region::new(4096).unwrap();
    let write = |bytes: &[u8]| region.write(bytes, 100);
    let map = Map::of_region(region.clone());
    write(b"before");
    // SAFETY: `StoreMap::new` requires that borrowed bytes are not written. This map lends only
    // copies, because it is not one of a store's file.
    let in_store = unsafe { StoreMap::new(map.clone()) };
    let held = map.slice(100, 6).unwrap();
    let held_in_store = in_store.slice(100, 6).unwrap();

    write(b"behind");
    assert_eq!((held, held_in_store), (&b"before"[..], &b"before"[..]));
    assert_eq!(map.slice(100, 6), Some(&b"behind"[..]), "a new slice shows the change");
    assert_eq!(in_store.slice(100, 6), Some(&b"behind"[..]));

    // An empty slice exists at both ends of the map, and no slice reaches beyond it.
    assert_eq!(map.slice(4096, 0), Some(&b""[..]));
    assert_eq!(in_store.slice(0, 0), Some(&b""[..]));
    assert_eq!(map.slice(4095, 2), None);
    assert_eq!(in_store.slice(u64::MAX, 1), None);
}

/// The store reads in place, but everybody else gets copies.
#[test]
fn a_map_of_a_store_file_lends_in_place_to_the_store_alone() {
    let file = tempfile::tempfile().unwrap();
    file.write_all_at(b"some bytes", 0).unwrap();
    // SAFETY: `of_store_file` requires that borrowed bytes do not change. The file has no name, and it is
    // written only in the last lines, where no slice of the store exists.
    let map = unsafe { Map::of_store_file(&file, 10) }.unwrap();
    // SAFETY: `StoreMap::new` requires the same.
    let in_store = unsafe { StoreMap::new(map.clone()) };
    assert_eq!(in_store.slice(5, 5), Some(&b"bytes"[..]));
    assert_eq!(in_store.slice(5, 5).unwrap().as_ptr(), map.start.as_ptr().wrapping_add(5).cast_const());
    assert_eq!((in_store.slice(5, 6), map.slice(5, 6)), (None, None));

    // A slice of the public map is a copy, so a write to the file does not change it.
    let held = map.slice(5, 5).unwrap();
    file.write_all_at(b"other", 5).unwrap();
    assert_eq!(held, b"bytes");
}
