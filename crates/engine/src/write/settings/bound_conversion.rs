//! Converts the size bound of a compressed store of version 0.1.1.
//!
//! That version counted values after their compression, and later versions count their full length. Under the
//! same number, an upgraded store could be far over its bound. So the open calls
//! [`StoreState::bound_conversion`], which raises the *former* bound in proportion. The store records both
//! numbers. From then on, an open that states the former number gets the raised bound.
//!
//! Invariant: an upgrade evicts and refuses nothing, also if the program states its former bound at every
//! open.

use std::ops::{Bound, ControlFlow};

use super::{Recorded, Settings};
use crate::error::Result;
use crate::format::identity::Features;
use crate::format::keyspace::Keyspace;
use crate::index::Direction;
use crate::log::checkpoint::layer::Layer;
use crate::log::checkpoint::reader;
use crate::options::{BoundConversion, SizeBound};
use crate::state::store_state::StoreState;

/// The first few entries of a store say little about how well the later ones compress. So a bound grows at
/// most by this multiple of the bytes that compression has saved so far.
const EXTRAPOLATION_MAX: u64 = 16;
/// The format version of the checkpoints that version 0.1.1 writes.
const FORMER_CHECKPOINT_VERSION: u32 = 2;

impl StoreState {
    /// The conversion that applies to `wanted`, if any. `wanted` is the bound that the options state, or else
    /// the recorded bound.
    pub(super) fn bound_conversion(&self, settings: &Settings, wanted: SizeBound) -> Option<BoundConversion> {
        let unchanged = BoundConversion { former_bytes: wanted.bytes(), bytes: wanted.bytes() };
        let conversion = if let Recorded::Value([former_bytes, bytes]) = settings.bound_conversion {
            // An earlier open has decided already.
            BoundConversion { former_bytes, bytes }
        } else if !self.may_be_former_bound(settings, wanted) {
            // Only a repair has a conversion in its options. It passes on the conversion of the damaged
            // store.
            self.options.bound_conversion?
        } else if self.has_had_later_writer() {
            // The bound stays. The store records this decision, because the checkpoint that proves it may go.
            unchanged
        } else {
            self.convert(wanted.bytes())
        };
        let is_former_bound = wanted.bytes() == conversion.former_bytes;
        // With `Options::literal_size_bound`, the former number means itself.
        if is_former_bound && self.options.is_bound_literal {
            return Some(unchanged);
        }
        // Any third number is a new bound, which needs no conversion.
        let is_raised_bound = wanted.bytes() == conversion.bytes;
        if is_former_bound || is_raised_bound { Some(conversion) } else { None }
    }

    /// Whether `wanted` may be a bound of version 0.1.1. Only that version leaves a store that has a recorded
    /// bound and compressed values, but no recorded compression.
    fn may_be_former_bound(&self, settings: &Settings, wanted: SizeBound) -> bool {
        let Some(recorded) = settings.size_bound() else { return false };
        let compression_features = Features::COMPRESSED_VALUES | Features::DICTIONARIES;
        let has_compressed = self.log.identity.features.incompatible & compression_features != 0;
        let has_unrecorded_compression = has_compressed && settings.compression == Recorded::Absent;
        let is_bounded = recorded != SizeBound::NONE && wanted != SizeBound::NONE;
        if !has_unrecorded_compression || !is_bounded {
            return false;
        }
        // If the program states a different number that holds all entries, it may have raised the bound for
        // the upgrade itself.
        recorded.bytes() == wanted.bytes() || self.size_bytes() > wanted.bytes()
    }

    /// Whether a later version than 0.1.1 has written a checkpoint, and so has applied the bound already. In
    /// doubt the answer is `false`, because a raised bound loses no data.
    fn has_had_later_writer(&self) -> bool {
        match self.newest_checkpoint_version() {
            Ok(version) => version.is_some_and(|version| version > FORMER_CHECKPOINT_VERSION),
            Err(error) => {
                self.background_errors.record::<()>("reading the settings", Err(error));
                false
            }
        }
    }

    /// The format version of the newest checkpoint that can be opened.
    fn newest_checkpoint_version(&self) -> Result<Option<u32>> {
        let disk = &*self.environment.disk;
        for (_, path) in reader::list(disk, &self.dir)? {
            if let Some(file) = Layer::open(disk, &path, self.log.identity.store_id)? {
                return Ok(Some(file.header.version));
            }
        }
        Ok(None)
    }

    /// Converts a bound so that the entries take the same share of the new bound as they took of the former
    /// one.
    ///
    /// For example, 100 MB of entries are stored in 40 MB under a bound of 80 MB. They took half of it, so
    /// the new bound is 200 MB.
    fn convert(&self, former_bytes: u64) -> BoundConversion {
        let stored_bytes = self.former_size_bytes().max(1);
        let saved_bytes = self.size_bytes().saturating_sub(stored_bytes);
        // The saving is scaled up to a full store, but at most by `EXTRAPOLATION_MAX`.
        let extrapolated_bytes = former_bytes.min(stored_bytes.saturating_mul(EXTRAPOLATION_MAX));
        let growth = u128::from(saved_bytes) * u128::from(extrapolated_bytes) / u128::from(stored_bytes);
        let bytes = former_bytes.saturating_add(u64::try_from(growth).unwrap_or(u64::MAX));
        BoundConversion { former_bytes, bytes }
    }

    /// The size as version 0.1.1 counted it: the bytes of the live entries as they are stored. This scans the
    /// index, because the counts of the segments would include dropped namespaces.
    fn former_size_bytes(&self) -> u64 {
        let view = self.view();
        let mut keyspaces = vec![Keyspace::OWN];
        for name in self.namespaces.names() {
            // Only the search for an unknown name can fail.
            if let Ok(Some(keyspace)) = self.namespaces.find(&name) {
                keyspaces.push(keyspace);
            }
        }
        let mut bytes = self.stream_bytes(|_, _| true);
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
