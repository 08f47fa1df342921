//! Converts the size bound of a compressed store of version 0.1.1, which counted values after their compression.
//!
//! Invariant: an upgrade evicts and refuses nothing, also if the program states its former bound at every open.

use std::ops::{Bound, ControlFlow};

use super::{Recorded, Settings};
use crate::error::Result;
use crate::format::identity::Features;
use crate::format::keyspace::Keyspace;
use crate::index::Direction;
use crate::log::checkpoint::reader::{self, CheckpointFile};
use crate::options::{BoundConversion, SizeBound};
use crate::state::store_state::StoreState;

/// A few entries say little about those that will fill the store. So a bound grows at most by this multiple of the
/// bytes that compression has saved so far.
const EXTRAPOLATION_MAX: u64 = 16;
/// The checkpoints of version 0.1.1.
const FORMER_CHECKPOINT_VERSION: u32 = 2;

impl StoreState {
    /// The conversion that applies to `wanted`, which is the stated bound or else the recorded one.
    pub(super) fn bound_conversion(&self, settings: &Settings, wanted: SizeBound) -> Option<BoundConversion> {
        let unchanged = BoundConversion { former_bytes: wanted.bytes(), bytes: wanted.bytes() };
        let conversion = if let Recorded::Value([former_bytes, bytes]) = settings.bound_conversion {
            BoundConversion { former_bytes, bytes }
        } else if !self.may_be_former_bound(settings, wanted) {
            self.options.bound_conversion?
        } else if self.has_had_later_writer() {
            // The store records this too, because the checkpoint may go.
            unchanged
        } else {
            self.convert(wanted.bytes())
        };
        if self.options.is_bound_literal && wanted.bytes() == conversion.former_bytes {
            return Some(unchanged);
        }
        let applies = [conversion.former_bytes, conversion.bytes].contains(&wanted.bytes());
        applies.then_some(conversion)
    }

    /// Whether `wanted` may be a bound of version 0.1.1. Only that version has recorded a bound, and compressed without
    /// recording the compression.
    fn may_be_former_bound(&self, settings: &Settings, wanted: SizeBound) -> bool {
        let Some(recorded) = settings.size_bound() else { return false };
        let compressed = Features::COMPRESSED_VALUES | Features::DICTIONARIES;
        self.log.identity.features.incompatible & compressed != 0
            && settings.compression == Recorded::Absent
            && ![recorded, wanted].contains(&SizeBound::NONE)
            // Another number that holds all entries may have been raised for the upgrade.
            && (recorded.bytes() == wanted.bytes() || self.size_bytes() > wanted.bytes())
    }

    /// Whether version 0.1.2 has applied the bound already. In doubt it has not, because a raised bound loses no data.
    fn has_had_later_writer(&self) -> bool {
        match self.newest_checkpoint_version() {
            Ok(version) => version.is_some_and(|version| version > FORMER_CHECKPOINT_VERSION),
            Err(error) => {
                self.background_errors.record::<()>("reading the settings", Err(error));
                false
            }
        }
    }

    fn newest_checkpoint_version(&self) -> Result<Option<u32>> {
        let disk = &*self.environment.disk;
        for (_, path) in reader::list(disk, &self.dir)? {
            if let Some(file) = CheckpointFile::open(disk, &path, self.log.identity.store_id)? {
                return Ok(Some(file.head.version));
            }
        }
        Ok(None)
    }

    /// Converts a bound so that the entries take the same share of the new bound as they took of the former one.
    ///
    /// For example, 100 MB of entries are stored in 40 MB under a bound of 80 MB. They took half of it, so the new
    /// bound is 200 MB.
    fn convert(&self, former_bytes: u64) -> BoundConversion {
        let stored = self.former_size_bytes().max(1);
        let saved = self.size_bytes().saturating_sub(stored);
        let filled = former_bytes.min(stored.saturating_mul(EXTRAPOLATION_MAX));
        let growth = u128::from(saved) * u128::from(filled) / u128::from(stored);
        let bytes = former_bytes.saturating_add(u64::try_from(growth).unwrap_or(u64::MAX));
        BoundConversion { former_bytes, bytes }
    }

    /// The live entries as they are stored. The counts of the segments would include dropped namespaces.
    fn former_size_bytes(&self) -> u64 {
        let view = self.view();
        let mut keyspaces = vec![Keyspace::OWN];
        for name in self.namespaces.names() {
            // Only the search for an unknown name can fail.
            if let Ok(Some(keyspace)) = self.namespaces.find(&name) {
                keyspaces.push(keyspace);
            }
        }
        let mut bytes = self.stream_bytes(|_| true);
        for keyspace in keyspaces {
            let (lower, upper) = keyspace.bounds((Bound::Unbounded, Bound::Unbounded));
            let bounds = (lower.as_ref().map(Vec::as_slice), upper.as_ref().map(Vec::as_slice));
            self.index.scan(keyspace.keys(), bounds, view, Direction::Forward, |_, entry| {
                bytes += entry.bytes;
                ControlFlow::Continue(())
            });
            self.index.scan_hash_only(keyspace, view, |version| bytes += version.bytes);
        }
        bytes
    }
}
