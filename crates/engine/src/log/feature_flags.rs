//! Format feature flags: the identity file records each feature that older versions of Pentad do not know.
//!
//! Commits, compaction and the record log call [`FeatureFlags::enable`] before they write data that needs a
//! feature. The first call for a feature takes three steps:
//!
//! 1. It replaces the file `identity` durably, with a feature bit set or with a higher format version.
//! 2. It writes the new identity into both catalogs, which each hold a copy.
//! 3. It sets the flag in memory, so later calls only load that flag.
//!
//! Invariant: a flag is durable in the identity, and in its copies in both catalogs, before the feature is
//! first used. So an older version refuses the store with the reason, and does not report damage.

use std::path::Path;
use std::sync::PoisonError;
use std::sync::atomic::{AtomicBool, Ordering};

use super::catalog_file::{CatalogFile, write_file};
use super::writer::{LogContext, WriteFailure, WritePurpose};
use crate::env::lock::Mutex;
use crate::env::{Disk, uninterrupted};
use crate::error::Error;
use crate::format::identity::{Features, FormatVersion, Identity};
use crate::format::names;

/// A format feature that older versions of Pentad do not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Feature {
    /// Entries can belong to a namespace.
    NamedEntries,
    /// Entries and commit frames can record key revisions.
    KeyRevisions,
    /// Range tombstones can delete whole ranges.
    RangeTombstones,
    /// The entries that compaction moves can have a shorter, packed header.
    PackedEntries,
    /// Values can be compressed.
    CompressedValues,
    /// A store and a record log can have segments in common.
    LinkedSegments,
    /// The store is a replica that has applied bundles (`docs/internals/cluster.md`). An older node would
    /// misread their results.
    Bundles,
    /// Compacted segments can have dictionaries for their compressed values.
    Dictionaries,
}

impl Feature {
    const ALL: [Self; 8] = [
        Self::NamedEntries,
        Self::KeyRevisions,
        Self::RangeTombstones,
        Self::PackedEntries,
        Self::CompressedValues,
        Self::LinkedSegments,
        Self::Bundles,
        Self::Dictionaries,
    ];

    fn is_in(self, identity: &Identity) -> bool {
        let has_bit = |bit: u64| identity.features.incompatible & bit != 0;
        match self {
            Self::NamedEntries => identity.features.has_named_entries(),
            Self::PackedEntries => has_bit(Features::PACKED_ENTRIES),
            Self::CompressedValues => has_bit(Features::COMPRESSED_VALUES),
            Self::LinkedSegments => identity.features.has_linked_segments(),
            Self::Bundles => has_bit(Features::BUNDLES),
            // New dictionaries are always split into two frames, so `DICTIONARIES` alone is not enough.
            Self::Dictionaries => has_bit(Features::SPLIT_DICTIONARIES),
            Self::KeyRevisions => identity.version >= FormatVersion::KEY_REVISIONS,
            Self::RangeTombstones => identity.version >= FormatVersion::RANGE_TOMBSTONES,
        }
    }

    fn add_to(self, identity: &mut Identity) {
        match self {
            Self::NamedEntries => identity.features.incompatible |= Features::NAMED_ENTRIES,
            Self::PackedEntries => identity.features.incompatible |= Features::PACKED_ENTRIES,
            Self::CompressedValues => identity.features.incompatible |= Features::COMPRESSED_VALUES,
            Self::LinkedSegments => identity.features.incompatible |= Features::LINKED_SEGMENTS,
            Self::Bundles => identity.features.incompatible |= Features::BUNDLES,
            Self::Dictionaries => {
                identity.features.incompatible |= Features::DICTIONARIES | Features::SPLIT_DICTIONARIES
            }
            Self::KeyRevisions => identity.version = identity.version.max(FormatVersion::KEY_REVISIONS),
            Self::RangeTombstones => identity.version = identity.version.max(FormatVersion::RANGE_TOMBSTONES),
        }
    }
}

/// The feature flags of an open store.
#[derive(Debug)]
pub(crate) struct FeatureFlags {
    /// The identity with all flags so far.
    identity: Mutex<Identity>,
    /// Whether each feature may be used, indexed by `feature as usize`.
    enabled: [AtomicBool; Feature::ALL.len()],
}

impl FeatureFlags {
    /// The flags that are set in both the identity and its copy in the catalog.
    pub(crate) fn load(identity: &Identity, catalog: &CatalogFile) -> Self {
        let flags = Self { identity: Mutex::new(*identity), enabled: Default::default() };
        flags.reload(identity, catalog);
        flags
    }

    /// Takes the flags that another process has enabled.
    pub(crate) fn reload(&self, identity: &Identity, catalog: &CatalogFile) {
        *self.identity.lock().unwrap_or_else(PoisonError::into_inner) = *identity;
        let catalog_copy = Identity::decode(&catalog.current().identity);
        for feature in Feature::ALL {
            // After a crash between steps 1 and 2, only the identity has the flag. `enable` must then run
            // again.
            let is_in_both = feature.is_in(identity) && catalog_copy.is_ok_and(|copy| feature.is_in(&copy));
            self.flag(feature).store(is_in_both, Ordering::Release);
        }
    }

    fn flag(&self, feature: Feature) -> &AtomicBool {
        &self.enabled[feature as usize]
    }

    pub(crate) fn is_enabled(&self, feature: Feature) -> bool {
        self.flag(feature).load(Ordering::Acquire)
    }

    /// Enables a feature for a write with this purpose. A delete or maintenance must also work on a full
    /// disk, so for these the new identity and catalogs may use the disk reserve.
    pub(crate) fn enable_for(
        &self,
        feature: Feature,
        purpose: WritePurpose,
        context: &LogContext,
    ) -> Result<(), WriteFailure> {
        let enable = || self.enable(feature, &*context.environment.disk, &context.dir, &context.catalog);
        if purpose == WritePurpose::Ordinary || self.is_enabled(feature) {
            enable()
        } else {
            context.reserve.run_with_reserve(|_| enable())
        }
    }

    /// Enables a feature, unless it is enabled already. The caller must be allowed to write to the log. If
    /// this fails with [`WriteFailure::Refused`], the store is unchanged, or has the flag of a feature that
    /// it does not use.
    pub(crate) fn enable(
        &self,
        feature: Feature,
        disk: &dyn Disk,
        dir: &Path,
        catalog: &CatalogFile,
    ) -> Result<(), WriteFailure> {
        if self.is_enabled(feature) {
            return Ok(());
        }
        let mut current = self.identity.lock().unwrap_or_else(PoisonError::into_inner);
        let mut new_identity = *current;
        feature.add_to(&mut new_identity);
        let bytes = new_identity.encode();
        let path = dir.join(names::IDENTITY);
        let temporary = dir.join(names::IDENTITY_NEW);
        if let Err(error) = write_file(disk, &temporary, &bytes) {
            drop(disk.remove_file(&temporary));
            return Err(WriteFailure::Refused(error));
        }
        disk.rename(&temporary, &path).map_err(|e| WriteFailure::Fatal(Error::io("replace", &path, &e)))?;
        // The new identity may be on disk even if a later step fails. So the next call must start from it, or
        // that call would clear this flag again.
        *current = new_identity;
        uninterrupted(|| disk.sync_dir(dir))
            .map_err(|e| WriteFailure::Fatal(Error::io("sync the directory", dir, &e)))?;
        catalog.update(|catalog| catalog.identity = bytes)?;
        self.flag(feature).store(true, Ordering::Release);
        Ok(())
    }
}
