//! Common code for the tests of the simulated disk.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::env::sim::SimDisk;
use crate::env::{Access, Disk, File};

/// How many seeds to try per rule.
pub(super) const SEEDS: u64 = 200;

pub(super) fn create(disk: &SimDisk, path: &str, bytes: &[u8]) -> Box<dyn File> {
    let file = disk.open(Path::new(path), Access::CreateNew).unwrap();
    file.write_all_at(bytes, 0).unwrap();
    file
}

/// Creates a durable file.
pub(super) fn settle(disk: &SimDisk, path: &str, bytes: &[u8]) -> Box<dyn File> {
    let file = create(disk, path, bytes);
    file.sync().unwrap();
    disk.sync_dir(Path::new(path).parent().unwrap()).unwrap();
    file
}

pub(super) fn content(disk: &SimDisk, path: &str) -> Option<Vec<u8>> {
    disk.image().remove(Path::new(path))
}

/// How often the crashes of all seeds leave each possible content of `path`.
pub(super) fn outcomes(disk: &SimDisk, path: &str) -> BTreeMap<Option<Vec<u8>>, u64> {
    let mut seen = BTreeMap::new();
    for seed in 0..SEEDS {
        *seen.entry(content(&disk.crash(seed), path)).or_default() += 1;
    }
    seen
}

pub(super) fn paths(disk: &SimDisk) -> Vec<PathBuf> {
    disk.image().into_keys().collect()
}
