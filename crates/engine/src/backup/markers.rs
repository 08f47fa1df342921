//! `Markers`: empty files that name the segment files on which no new backup may build.
//!
//! A backup, a scrub or a removal writes a marker when it finds a bad file in the repository. The marker lies
//! beside the manifests, and has the name of that file with the suffix `.damaged` or `.abandoned`. The next
//! backup reads all markers before it makes its plan. It removes a marker when a new copy has replaced the
//! file.
//!
//! The marked file stays, because earlier backups may need its sound parts. A restore copies it like any
//! other.

use std::collections::BTreeSet;
use std::path::Path;

use super::repository::Backups;
use super::transfer::{length_at, remove_if_present};
use crate::error::Result;
use crate::format::backup::{Manifest, length_of};
use crate::format::catalog::SegmentDescription;
use crate::format::names;
use crate::log::catalog_file::write_file;

/// The reason for a marker.
#[derive(Clone, Copy, Debug)]
pub(super) enum Marker {
    /// The file fails a checksum. A new copy replaces it.
    Damaged,
    /// The file is sound, but the store has other bytes there, because an older copy of the store has
    /// replaced it.
    Abandoned,
}

impl Marker {
    /// The name of this marker for the segment file at `file`.
    fn name_for(self, file: &Path) -> String {
        let suffix = match self {
            Self::Damaged => names::DAMAGED,
            Self::Abandoned => names::ABANDONED,
        };
        format!("{}{suffix}", file.file_name().unwrap_or_default().display())
    }
}

/// The file names of the markers that a repository had at one moment.
#[derive(Debug)]
pub(super) struct Markers(BTreeSet<String>);

impl Markers {
    pub(super) fn has(&self, marker: Marker, file: &Path) -> bool {
        !self.0.is_empty() && self.0.contains(&marker.name_for(file))
    }

    /// Whether a file of this backup is marked as abandoned, so that the store no longer continues the
    /// backup.
    pub(super) fn is_abandoned(&self, manifest: &Manifest) -> bool {
        let mut files = manifest.catalog.segments.iter().map(names::backed_up);
        files.any(|file| self.has(Marker::Abandoned, file.as_ref()))
    }
}

impl Backups {
    pub(super) fn markers(&self) -> Result<Markers> {
        let file_names = self.names_in(&self.dir)?.into_iter();
        Ok(Markers(file_names.filter(|name| names::parse_marker(name).is_some()).collect()))
    }

    /// Writes a marker for `file`, durably.
    pub(super) fn mark(&self, marker: Marker, file: &Path) -> Result<()> {
        write_file(self.disk(), &self.dir.join(marker.name_for(file)), &[])?;
        self.sync_dir(&self.dir)
    }

    /// Removes the markers of a file that a new copy has replaced.
    pub(super) fn unmark(&self, markers: &Markers, file: &Path) -> Result<()> {
        for marker in [Marker::Damaged, Marker::Abandoned] {
            if markers.has(marker, file) {
                // Make the new copy durable first, so that a power cut cannot bring the old file back without
                // its marker.
                self.sync_dir(&self.segments_dir())?;
                remove_if_present(self.disk(), &self.dir.join(marker.name_for(file)))?;
            }
        }
        Ok(())
    }

    /// Whether the file of `segment` exists, is long enough, and has no known damage. This reads none of its
    /// bytes.
    pub(super) fn has_file(&self, segment: &SegmentDescription, markers: &Markers) -> Result<bool> {
        let path = self.segment(segment);
        if markers.has(Marker::Damaged, &path) {
            return Ok(false);
        }
        let length = length_at(self.disk(), &path)?;
        Ok(length.is_some_and(|length| length >= length_of(segment)))
    }
}
