//! Format feature flags: the identity file records each feature that older versions of Pentad do not know.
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
    /// Moved entries can be packed.
    PackedEntries,
    /// Values can be compressed.
    CompressedValues,
    /// A store and a record log can have segments in common.
    LinkedSegments,
    /// The store is a replica that has applied bundles. An older node would misread their results.
    Bundles,
    /// Compacted segments can have dictionaries.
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
        match self {
            Self::NamedEntries => identity.features.has_named_entries(),
            Self::PackedEntries => identity.features.incompatible & Features::PACKED_ENTRIES != 0,
            Self::CompressedValues => identity.features.incompatible & Features::COMPRESSED_VALUES != 0,
            Self::LinkedSegments => identity.features.has_linked_segments(),
            Self::Bundles => identity.features.incompatible & Features::BUNDLES != 0,
            Self::Dictionaries => identity.features.incompatible & Features::SPLIT_DICTIONARIES != 0,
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
    /// By the position of the feature in [`Feature::ALL`].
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
        let copy = Identity::decode(&catalog.current().identity);
        for feature in Feature::ALL {
            let is_in_both = feature.is_in(identity) && copy.is_ok_and(|copy| feature.is_in(&copy));
            self.flag(feature).store(is_in_both, Ordering::Release);
        }
    }

    fn flag(&self, feature: Feature) -> &AtomicBool {
        &self.enabled[feature as usize]
    }

    /// Whether a feature is enabled.
    pub(crate) fn is_enabled(&self, feature: Feature) -> bool {
        self.flag(feature).load(Ordering::Acquire)
    }

    /// [`Self::enable`] for a write with this purpose. The first delete of its kind may meet a full disk, and
    /// then uses the reserve.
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
        let mut wanted = *current;
        feature.add_to(&mut wanted);
        let bytes = wanted.encode();
        let path = dir.join(names::IDENTITY);
        let temporary = dir.join(names::IDENTITY_NEW);
        if let Err(error) = write_file(disk, &temporary, &bytes, true) {
            drop(disk.remove_file(&temporary));
            return Err(WriteFailure::Refused(error));
        }
        disk.rename(&temporary, &path).map_err(|e| WriteFailure::Fatal(Error::io("replace", &path, &e)))?;
        // The new identity may be on disk from here on, and the next flag must not undo it.
        *current = wanted;
        uninterrupted(|| disk.sync_dir(dir))
            .map_err(|e| WriteFailure::Fatal(Error::io("sync the directory", dir, &e)))?;
        catalog.update(|catalog| catalog.identity = bytes)?;
        self.flag(feature).store(true, Ordering::Release);
        Ok(())
    }
}
