//! Finds the versions that a commit has replaced, for the previous values of a watch.
//!
//! The garbage queue lists them by commit until no view can see them. That spares a seek in each run of the ordered
//! index, which would take longer than the rest of an event.
//!
//! The queue may also have a version of a deleted range whose tombstone has left the index, so that it looks live. A caller
//! must therefore know that its key was live before the commit.
//!
//! Invariant: a version that is found for such a key is the one that [`Index::find`] returns. A miss says nothing.

use super::entries::Entries;
use super::state::Index;
use super::version::{Version, View};
use super::visibility::Visibility;
use crate::format::address::Address;
use crate::format::space::Space;

/// The most addresses that are copied while commits wait.
const VERSIONS_MAX: usize = 1 << 16;

/// Live versions with the hashes of their keys, in the order of the hashes.
#[derive(Default)]
pub(crate) struct ReplacedVersions(Vec<(u64, Version)>);

impl<E: Entries> Index<E> {
    /// The versions that are live in the pinned `view`, and that the next commit has replaced. Returns none if that commit
    /// has replaced more than `limit`, or if this call would have to wait for a writer.
    pub(crate) fn replaced_after(&self, view: View, limit: usize) -> ReplacedVersions {
        let range_deletes = self.range_tombstones();
        let addresses: Vec<Address> = match self.try_writer() {
            Some(garbage) => garbage.replaced_by(view.sequence.next(), limit.min(VERSIONS_MAX)).collect(),
            None => return ReplacedVersions::default(),
        };
        let live_version = |address| {
            let version = self.entries.show(address, |entry| {
                let is_live = entry.visibility_at(view, &range_deletes, || view.time) == Visibility::Live;
                (is_live && !entry.is_damaged).then(|| (entry.hash(), Version::of(address, entry)))
            });
            version.flatten()
        };
        let mut versions = Vec::from_iter(addresses.into_iter().filter_map(live_version));
        versions.sort_unstable_by_key(|(hash, _)| *hash);
        ReplacedVersions(versions)
    }

    /// The version among `replaced` of a key that was live before their commit.
    pub(crate) fn find_replaced(
        &self,
        replaced: &ReplacedVersions,
        (space, key): (Space, &[u8]),
        hash: u64,
    ) -> Option<Version> {
        let at = replaced.0.binary_search_by_key(&hash, |(hash, _)| *hash).ok()?;
        let (_, version) = replaced.0[at];
        self.entries.show(version.address, |entry| entry.is(space, key))?.then_some(version)
    }
}
