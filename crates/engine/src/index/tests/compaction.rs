//! A compaction of the in-memory log, in the order of the real one: copy the needed entries, relocate them,
//! drop the rest, and remove the segments.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::fake_log::FakeLog;
use crate::format::space::Space;
use crate::index::{Extent, Index, Move, Version};

/// A version that was copied.
#[derive(Debug)]
pub(super) struct Moved {
    pub(super) space: Space,
    pub(super) key: Arc<[u8]>,
    pub(super) from: Version,
    pub(super) to: Version,
}

/// Copies the needed entries of the segments in `inputs` to a new segment.
pub(super) fn copy_held(log: &FakeLog, index: &Index<FakeLog>, inputs: &BTreeSet<usize>) -> Vec<Moved> {
    let output = log.compacted_segment();
    let mut moved = Vec::new();
    for space in [Space::Keys, Space::Hashes] {
        for (key, versions) in index.kept_versions(space) {
            for from in
                versions.into_iter().filter(|version| inputs.contains(&version.address.segment_slot()))
            {
                let to = log.copy(from.address, output);
                moved.push(Moved { space, key: Arc::from(&key[..]), from, to });
            }
        }
    }
    moved
}

/// Relocates the copies, and returns those that the index still needed.
pub(super) fn relocate(index: &Index<FakeLog>, moved: Vec<Moved>) -> Vec<Moved> {
    let moves = Vec::from_iter(moved.iter().map(|it| Move {
        from: it.from.address,
        to: it.to.address,
        only_hides: false,
    }));
    let mut sizes = vec![None; moves.len()];
    for (moves, sizes) in moves.chunks(5).zip(sizes.chunks_mut(5)) {
        index.relocate(moves, |at, bytes| sizes[at] = Some(bytes));
    }
    moved
        .into_iter()
        .zip(sizes)
        .filter_map(|(it, bytes)| (bytes == Some(it.to.bytes)).then_some(it))
        .collect()
}

/// Runs all steps, and calls `dropped` for the entries that were not copied.
pub(super) fn compact(
    log: &FakeLog,
    index: &Index<FakeLog>,
    inputs: &BTreeSet<usize>,
    dropped: &mut dyn FnMut(&Extent),
) -> Vec<Moved> {
    let moved = relocate(index, copy_held(log, index, inputs));
    index.collect(index.oldest_snapshot(), dropped);
    // Histories compact arbitrary segments, so a tombstone may be removed before the version that it hides.
    index.drop_invisible();
    for &slot in inputs.iter() {
        log.remove(slot);
    }
    moved
}
