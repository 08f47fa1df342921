//! `Probe`: finds out with two gets that a store is unchanged. A refresh lists the log, which costs a dozen gets.
//!
//! A commit adds the next object to the log. The writer may delete that object at once, but only after it has added a
//! manifest, and manifests stay for five minutes.
//!
//! Invariant: the log is probed before the manifests, so a collector between the two requests hides no commit.

use std::time::{Duration, SystemTime};

use object_store::ObjectStoreExt as _;
use object_store::path::Path;

use super::wal::Wal;
use crate::location::Location;

/// Probes replace refreshes for this long. Only a refresh renews a checkpoint, and finds a hole in the log.
const LIFETIME: Duration = Duration::from_secs(60);

pub(super) struct Probe {
    next_in_log: Path,
    next_manifest: Path,
    /// By the wall clock, because manifests also age while this machine is suspended.
    created: SystemTime,
}

impl Probe {
    /// A probe for changes after the refresh that has replayed `wal`. The manifest must be older than that refresh.
    pub(super) fn new(location: &Location, wal: &Wal, manifest_id: u64) -> Self {
        let manifests = location.prefix.clone().join("manifest");
        Self {
            next_in_log: wal.path(wal.end() + 1),
            next_manifest: manifests.join(format!("{:020}.manifest", manifest_id + 1)),
            created: SystemTime::now(),
        }
    }

    /// Whether the store may have changed. A failed request also makes a refresh due, which retries and reports a
    /// lasting failure.
    pub(super) async fn is_refresh_due(&self, location: &Location) -> bool {
        if self.created.elapsed().unwrap_or(Duration::MAX) > LIFETIME {
            return true;
        }
        for path in [&self.next_in_log, &self.next_manifest] {
            let answer = location.objects.head(path).await;
            if !matches!(answer, Err(object_store::Error::NotFound { .. })) {
                return true;
            }
        }
        false
    }
}
