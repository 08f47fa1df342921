//! The valid stores from which inputs are built: the golden images of format version 1.
//!
//! Golden images never change, so an input that once found a bug always builds the same store.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The path of the store on the simulated disk.
pub(super) const STORE: &str = "/store";

/// The files of a disk by absolute path.
pub(super) type Image = BTreeMap<PathBuf, Vec<u8>>;

macro_rules! image {
    ($folder:literal: $($name:literal)+) => {
        &[$(($name, include_bytes!(concat!("../../tests/golden/", $folder, "/", $name)) as &[u8])),+]
    };
}

const SEEDS: [&[(&str, &[u8])]; 4] = [
    image!("v1-closed": "identity" "lock" "catalog.0" "catalog.1" "0000000000000001.log"),
    image!("v1-killed": "identity" "lock" "catalog.0" "catalog.1" "0000000000000001.log"),
    image!("v1-compacted": "identity" "lock" "catalog.0" "catalog.1" "0000000000000002.stream"
        "0000000000000003.log" "0000000000000004.compacted"),
    image!("v1-aligned": "identity" "lock" "catalog.0" "catalog.1" "0000000000000001.log"),
];

const RECORD_LOG: &[(&str, &[u8])] = image!("v1-record-log": "identity" "lock" "catalog.0" "catalog.1"
    "0000000000000001.log" "0000000000000002.log" "0000000000000003.log");

pub(super) const COUNT: usize = SEEDS.len();

/// The files of a seed.
pub(super) fn image(number: usize) -> Image {
    image_of(SEEDS[number])
}

/// The files of the record log.
pub(super) fn record_log() -> Image {
    image_of(RECORD_LOG)
}

fn image_of(files: &[(&str, &[u8])]) -> Image {
    files.iter().map(|(name, bytes)| (Path::new(STORE).join(name), bytes.to_vec())).collect()
}
