//! A compaction of the in-memory log, in the order of the real one: copy the needed entries, relocate them,
//! drop the rest, and remove the segments.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::fake_log::FakeLog;
use super::store::hash_of;
use crate::format::space::Space;
use crate::index::{Extent, Index, Version};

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
        let mut after: Option<Arc<[u8]>> = None;
        loop {
            let page = index.versions_page(space, after.as_deref(), 7, index.oldest_snapshot());
            let Some((last, _)) = page.last() else { break };
            after = Some(Arc::clone(last));
            for (key, versions) in page {
                for from in
                    versions.into_iter().filter(|version| inputs.contains(&version.address.segment_slot()))
                {
                    let to = log.copy(from.address, output);
                    moved.push(Moved { space, key: Arc::clone(&key), from, to });
                }
            }
        }
    }
    moved
}

/// Relocates the copies, and returns those that the index still needed.
pub(super) fn relocate(index: &Index<FakeLog>, moved: Vec<Moved>) -> Vec<Moved> {
    let is_wanted = |entry: &Moved| {
        let (hash, to) = (hash_of(entry.space, &entry.key), (entry.to.address, entry.to.bytes));
        index.relocate(entry.space, &entry.key, hash, entry.from.address, to)
    };
    moved.into_iter().filter(is_wanted).collect()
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
    inputs.iter().for_each(|&slot| log.remove(slot));
    moved
}
