//! Receives a backup piece by piece, from a replica of a cluster over a network.
//!
//! Invariants: parts of a segment that earlier backups have are not requested again, and an interrupted
//! transfer leaves them unchanged. File names are computed from the numbers in the record, never taken from
//! the sender. The record is written last, so a backup exists completely or not at all.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::continuous::Round;
use super::report::{BackupInfo, BackupReport};
use super::repository::{Backups, info};
use super::take::write_record;
use super::transfer::{COMPARED_BYTES, Transfer, length_at, unfinished};
use crate::env::{Access, File, Lock, LockMode};
use crate::error::{Error, ErrorKind, Result};
use crate::format::backup::{BackupFault, BackupRecord, Owner, length_of};
use crate::format::catalog::SegmentRecord;
use crate::format::identity::Identity;
use crate::format::names;
use crate::format::segment_header::SegmentKind;
use crate::options::Options;

/// A part of a segment that the backup still needs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MissingPart {
    /// The name of the segment in the sender's directory `segments`.
    pub name: String,
    /// The beginning of the part. It may overlap existing bytes, which are then compared.
    pub start: u64,
    /// The end of the part.
    pub end: u64,
}

/// A backup of a cluster's replica that is being received. It becomes valid when [`ArrivingBackup::finish`]
/// returns.
#[derive(Debug)]
pub struct ArrivingBackup {
    backups: Backups,
    _lock: Box<dyn Lock>,
    round: Round,
    missing: Vec<(MissingPart, Delivery)>,
    open: Option<OpenPart>,
    report: BackupReport,
}

/// How to create the file of a segment.
#[derive(Debug)]
enum Delivery {
    /// Write a new file.
    Whole(PathBuf),
    /// Extend the file of an earlier backup, which has the first `known` bytes, and link it under a second
    /// name.
    Extension { earlier: PathBuf, known: u64, to: PathBuf },
}

/// The segment that is being written.
#[derive(Debug)]
struct OpenPart {
    number: usize,
    path: PathBuf,
    file: Box<dyn File>,
    at: u64,
}

impl Backups {
    /// Begins to receive a backup of the cluster `cluster_id`. `record` is the sender's file
    /// `NNNNNNNN.backup`. The directory `dir` is created if it is missing, and may have earlier backups of
    /// the cluster, from any of its replicas.
    ///
    /// # Errors
    ///
    /// - [`ErrorKind::InvalidInput`] when `dir` has the backups of a store or of another cluster, or `record`
    ///   is invalid.
    /// - [`ErrorKind::NotAStore`] when `dir` has something else.
    /// - [`ErrorKind::Locked`] while another process uses `dir`.
    pub fn receive(
        dir: impl AsRef<Path>,
        cluster_id: [u8; 16],
        record: &[u8],
        options: &Options,
    ) -> Result<ArrivingBackup> {
        Self::receive_after_recovery(dir, cluster_id, &[], record, options)
    }

    /// Like [`Backups::receive`], for a cluster that had the ids `former_ids` before its recoveries. `dir` may
    /// have the backups of any of these ids.
    ///
    /// # Errors
    ///
    /// As [`Backups::receive`].
    pub fn receive_after_recovery(
        dir: impl AsRef<Path>,
        cluster_id: [u8; 16],
        former_ids: &[[u8; 16]],
        record: &[u8],
        options: &Options,
    ) -> Result<ArrivingBackup> {
        Self::begin(dir.as_ref(), cluster_id, former_ids, record, options, |_, record| {
            Ok(Round::of_new(record))
        })
    }

    /// Like [`Backups::receive_after_recovery`], for one round of a continuous backup. A backup that covers
    /// `span_max` gets a successor. `interval` is the time between rounds. For a plain store, `cluster_id` is its
    /// incarnation.
    ///
    /// # Errors
    ///
    /// As [`Backups::receive`].
    #[doc(hidden)]
    pub fn receive_round(
        dir: &Path,
        cluster_id: [u8; 16],
        former_ids: &[[u8; 16]],
        record: &[u8],
        options: &Options,
        span_max: Duration,
        interval: Duration,
    ) -> Result<ArrivingBackup> {
        let plan = |backups: &Self, record| Round::continuous(backups, record, span_max, interval);
        Self::begin(dir, cluster_id, former_ids, record, options, plan)
    }

    fn begin(
        dir: &Path,
        cluster_id: [u8; 16],
        former_ids: &[[u8; 16]],
        record: &[u8],
        options: &Options,
        plan: impl FnOnce(&Self, BackupRecord) -> Result<Round>,
    ) -> Result<ArrivingBackup> {
        let mut record = decode_sent(record)?;
        let owner = match Self::open_with(dir, options).map(|backups| backups.owner) {
            Ok(Owner::Cluster(id)) if former_ids.contains(&id) => id,
            // The next call reports the errors.
            _ => cluster_id,
        };
        // The server of a plain store names itself by the incarnation. Its backups continue the local ones.
        let plain = Identity::decode(&record.catalog.identity).ok().filter(|it| it.incarnation == cluster_id);
        let owner = plain.map_or(Owner::Cluster(owner), |identity| Owner::Store(identity.store_id));
        let backups = Self::open_or_create(dir, owner, options)?;
        let lock = backups.lock(LockMode::Exclusive)?;
        record.number = backups.next_number()?;
        let round = plan(&backups, record)?;
        let backup = info(round.records.last().expect("every round writes a record"));
        let report = BackupReport { backup, copied: 0, copied_bytes: 0, linked: 0, reused: 0 };
        let mut arriving =
            ArrivingBackup { backups, _lock: lock, round, missing: Vec::new(), open: None, report };
        arriving.find_missing()?;
        Ok(arriving)
    }
}

/// Decodes the record of a lent backup.
pub(super) fn decode_sent(record: &[u8]) -> Result<BackupRecord> {
    BackupRecord::decode(record).map_err(|fault| {
        let what = match fault {
            BackupFault::Version(_) => "the backup is of a newer version; use a newer Pentad",
            BackupFault::Foreign | BackupFault::Damaged => "the sender sent no valid backup record",
        };
        Error::new(ErrorKind::InvalidInput, what)
    })
}

impl ArrivingBackup {
    /// Determines the missing parts.
    fn find_missing(&mut self) -> Result<()> {
        for segment in &self.round.segments {
            let (to, end) = (self.backups.segment(segment), length_of(segment));
            if length_at(self.backups.disk(), &to)?.is_some_and(|existing| existing >= end) {
                self.report.reused += 1;
                continue;
            }
            let name = names::backed_up(segment);
            let (start, delivery) = match self.prefix_of(segment)? {
                Some((earlier, known)) => {
                    (known.saturating_sub(COMPARED_BYTES), Delivery::Extension { earlier, known, to })
                }
                None => (0, Delivery::Whole(to)),
            };
            self.missing.push((MissingPart { name, start, end }, delivery));
        }
        Ok(())
    }

    /// The file and the length of an earlier copy that can be extended to `segment`.
    fn prefix_of(&self, segment: &SegmentRecord) -> Result<Option<(PathBuf, u64)>> {
        if segment.kind == SegmentKind::Linked {
            // Among the backups of a store, the earlier file may be the one that a record log writes to.
            let is_copy = matches!(self.backups.owner, Owner::Cluster(_)) && self.round.previous.is_some();
            if !is_copy {
                return Ok(None);
            }
        }
        let Some(previous) = &self.round.previous else { return self.backups.prefix_of(segment) };
        // The previous record saves a listing of all segments, unless another backup has extended the file.
        let Some(known) = previous.catalog.record(segment.id) else { return Ok(None) };
        let (earlier, length) = (self.backups.segment(known), length_of(known));
        if length < length_of(segment) && length_at(self.backups.disk(), &earlier)? == Some(length) {
            return Ok(Some((earlier, length)));
        }
        self.backups.prefix_of(segment)
    }

    /// The continuous backup that this round cannot continue, because the sender lacks the log after it.
    #[doc(hidden)]
    pub fn interrupted(&self) -> Option<BackupInfo> {
        self.round.interrupted
    }

    /// Whether this round copies a part of the next backup. A removal of backups would remove that part too.
    #[doc(hidden)]
    pub fn is_preparing_base(&self) -> bool {
        self.round.is_preparing_base
    }

    /// The missing parts, in the order in which they must be written.
    pub fn missing(&self) -> impl ExactSizeIterator<Item = &MissingPart> {
        self.missing.iter().map(|(part, _)| part)
    }

    /// Writes the next bytes of the missing part `number`.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::InvalidInput`] when these are not the next bytes. [`ErrorKind::Damaged`] when they differ
    /// from those of an earlier backup. Any error that prevents the write.
    pub fn write(&mut self, number: usize, mut bytes: &[u8]) -> Result<()> {
        let refused = |text: &str| Err(Error::new(ErrorKind::InvalidInput, text));
        if self.open.as_ref().is_none_or(|open| open.number != number) {
            if number != self.next() {
                return refused("a part of the backup arrived out of order");
            }
            self.complete()?;
            self.open = Some(self.begin(number)?);
        }
        let (Some(open), Some((part, delivery))) = (&mut self.open, self.missing.get(number)) else {
            return refused("the sender sent a part of the backup that was not requested");
        };
        if bytes.len() as u64 > part.end - open.at {
            return refused("a part of the backup is longer than it should be");
        }
        if let Delivery::Extension { known, .. } = delivery
            && open.at < *known
        {
            let both = usize::try_from(known - open.at).unwrap_or(usize::MAX).min(bytes.len());
            let mut existing = vec![0; both];
            open.file.read_full_at(&mut existing, open.at).map_err(|e| Error::io("read", &open.path, &e))?;
            let (known, new) = bytes.split_at(both);
            if existing != known {
                let text =
                    "an earlier backup has other bytes here than the replica; back up to a new directory";
                return Err(Error::damaged(&open.path, open.at, text));
            }
            open.at += both as u64;
            bytes = new;
        }
        open.file.write_all_at(bytes, open.at).map_err(|e| Error::io("write", &open.path, &e))?;
        open.at += bytes.len() as u64;
        self.report.copied_bytes += bytes.len() as u64;
        Ok(())
    }

    /// The number of the next part.
    fn next(&self) -> usize {
        usize::try_from(self.report.copied).unwrap_or(usize::MAX) + usize::from(self.open.is_some())
    }

    fn begin(&self, number: usize) -> Result<OpenPart> {
        let Some((part, delivery)) = self.missing.get(number) else {
            return Err(Error::new(
                ErrorKind::InvalidInput,
                "the sender sent a part of the backup that was not requested",
            ));
        };
        let disk = self.backups.disk();
        let (path, access) = match delivery {
            Delivery::Whole(to) => (unfinished(to), Access::CreateNew),
            Delivery::Extension { earlier, .. } => (earlier.clone(), Access::Write),
        };
        if access == Access::CreateNew {
            match disk.remove_file(&path) {
                Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
                    return Err(Error::io("replace", &path, &e));
                }
                _ => {}
            }
        }
        let file = disk.open(&path, access).map_err(|e| Error::io("write", &path, &e))?;
        Ok(OpenPart { number, path, file, at: part.start })
    }

    /// Gives the finished segment its name.
    fn complete(&mut self) -> Result<()> {
        let Some(OpenPart { number, path, file, at }) = self.open.take() else { return Ok(()) };
        let (part, delivery) = &self.missing[number];
        if at != part.end {
            return Err(Error::new(ErrorKind::InvalidInput, "a part of the backup did not arrive whole"));
        }
        file.sync_whole().map_err(|e| Error::io("write", &path, &e))?;
        drop(file);
        let disk = self.backups.disk();
        match delivery {
            Delivery::Whole(to) => disk.rename(&path, to).map_err(|e| Error::io("write", to, &e))?,
            Delivery::Extension { to, .. } => {
                // If the file system has no hard links, the segment is copied, because the earlier backup
                // needs its own file.
                if disk.link(&path, to).is_err() {
                    let (total_bytes, activity) = (part.end, "the backup".to_owned());
                    let progress = &mut |_| ControlFlow::Continue(());
                    Transfer { disk, progress, done_bytes: 0, total_bytes, activity }
                        .copy(&path, to, part.end)?;
                }
            }
        }
        self.report.copied += 1;
        Ok(())
    }

    /// Completes the backup by writing its record. The backup is durable when this returns.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::InvalidInput`] when a part is still missing, and any error that prevents a write. There
    /// is no new backup then.
    pub fn finish(mut self) -> Result<BackupReport> {
        self.complete()?;
        if self.next() != self.missing.len() {
            return Err(Error::new(ErrorKind::InvalidInput, "the backup did not arrive whole"));
        }
        self.backups.sync(&self.backups.segments())?;
        for record in &self.round.records {
            write_record(&self.backups, record)?;
        }
        Ok(self.report)
    }
}
