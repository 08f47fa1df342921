//! Decides when the writes of a cluster begin to share log entries, as bundles.
//!
//! 1. Two writes wait together, which makes bundles wanted.
//! 2. The leader proposes an empty first bundle. It sets a feature flag in each replica, so that no program
//!    without bundles opens that replica.
//! 3. Once the first bundle is applied, every leader bundles writes.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use super::handle::Group;
use crate::error::Result;
use crate::raft::replica::has_bundles;

#[derive(Default)]
pub(super) struct Bundling {
    /// Whether two writes have ever waited together.
    is_wanted: AtomicBool,
    /// Whether the first bundle is applied.
    is_enabled: AtomicBool,
}

impl Bundling {
    /// Returns whether writes may share an entry, and notes that bundles are wanted.
    pub(super) fn ask(&self) -> bool {
        self.is_wanted.store(true, Relaxed);
        self.is_enabled.load(Relaxed)
    }
}

impl Group {
    /// Switches bundles on if the first bundle is applied. Returns whether the leader should propose it now.
    pub(crate) fn review_bundles(&self) -> Result<bool> {
        let has_first_bundle = has_bundles(&self.replica.store())?;
        self.bundling.is_enabled.store(has_first_bundle, Relaxed);
        Ok(!has_first_bundle && self.bundling.is_wanted.load(Relaxed))
    }
}
