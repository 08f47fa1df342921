//! `Markers`: empty files that name the segments on which no new backup may build.
//!
//! The marked file stays, because earlier backups may need its sound parts. Restores do not depend on markers.

use std::collections::BTreeSet;
use std::path::Path;

use super::repository::Backups;
use super::transfer::{length_at, remove_if_present};
use crate::error::Result;
use crate::format::backup::{BackupRecord, length_of};
use crate::format::catalog::SegmentRecord;
use crate::format::names;
use crate::log::catalog_file::write_file;

/// The reason for a marker.
#[derive(Clone, Copy, Debug)]
pub(super) enum Marker {
    /// The file fails a checksum. A new copy replaces it.
    Damaged,
    /// The file is sound, but the store has other bytes there, because it was set back to a copy.
    Abandoned,
}

impl Marker {
    fn name_for(self, file: &Path) -> String {
        let suffix = match self {
            Self::Damaged => names::DAMAGED,
            Self::Abandoned => names::ABANDONED,
        };
        format!("{}{suffix}", file.file_name().unwrap_or_default().display())
    }
}

/// The markers of a repository at one moment.
#[derive(Debug)]
pub(super) struct Markers(BTreeSet<String>);

impl Markers {
    pub(super) fn has(&self, marker: Marker, file: &Path) -> bool {
        !self.0.is_empty() && self.0.contains(&marker.name_for(file))
    }

    /// Whether the store has left the history of this backup.
    pub(super) fn is_abandoned(&self, record: &BackupRecord) -> bool {
        let mut files = record.catalog.segments.iter().map(names::backed_up);
        files.any(|file| self.has(Marker::Abandoned, file.as_ref()))
    }
}

impl Backups {
    pub(super) fn markers(&self) -> Result<Markers> {
        let listed = self.names_in(&self.dir)?.into_iter();
        Ok(Markers(listed.filter(|name| names::parse_marker(name).is_some()).collect()))
    }

    pub(super) fn mark(&self, marker: Marker, file: &Path) -> Result<()> {
        write_file(self.disk(), &self.dir.join(marker.name_for(file)), &[], true)?;
        self.sync(&self.dir)
    }

    /// Removes the markers of a file that a new copy has replaced.
    pub(super) fn unmark(&self, markers: &Markers, file: &Path) -> Result<()> {
        for marker in [Marker::Damaged, Marker::Abandoned] {
            if markers.has(marker, file) {
                // A power cut must not bring the old file back without its marker.
                self.sync(&self.segments())?;
                remove_if_present(self.disk(), &self.dir.join(marker.name_for(file)))?;
            }
        }
        Ok(())
    }

    /// Whether the file of `segment` exists, is long enough, and has no known damage. This reads none of its bytes.
    pub(super) fn has_file(&self, segment: &SegmentRecord, markers: &Markers) -> Result<bool> {
        let path = self.segment(segment);
        Ok(!markers.has(Marker::Damaged, &path) && length_at(self.disk(), &path)? >= Some(length_of(segment)))
    }
}
