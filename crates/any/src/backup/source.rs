//! `Source`: the store whose log a continuous backup copies. `cluster.rs` has the source behind a server.
//!
//! Invariant: the source is asked to keep its log from the last durable round on.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use pentad_engine::replica::{ArrivingBackup, BackupPosition, BackupSource, LentBackup, MissingPart};
use pentad_engine::{self as engine, BackupReport, Backups};
use pentad_keyspace::files::{LentFiles, LogHold, Observer};
use pentad_keyspace::{Address, Error, ErrorKind, Keyspace, Result};
use pentad_local_backend::keyspace_error;

use super::target::Target;

const PIECE_BYTES: usize = 1 << 20;

pub(super) trait Source: Send {
    /// Borrows the files of the store's present state. `progress` can end a long wait.
    fn lend(&mut self, target: &dyn Target, progress: Observer<'_>) -> Result<Loan>;

    /// Lets the store compact the log that is durable in the target.
    fn release_before(&mut self, saved: BackupPosition) -> Result<()>;

    /// Tells the store the time between rounds, or `None` while they fail. A server sees that by itself.
    fn announce_interval(&self, _interval: Option<Duration>) -> Result<()> {
        Ok(())
    }

    /// Whether the store compacts nothing during a loan.
    fn delays_compaction(&self) -> bool;
}

/// The files of a store at one moment.
pub(super) struct Loan {
    pub(super) record: Vec<u8>,
    /// The id of the cluster, or the incarnation of a plain store.
    pub(super) owner: [u8; 16],
    /// The ids that the cluster had before its recoveries.
    pub(super) former_owners: Vec<[u8; 16]>,
    pub(super) sender: Box<dyn Sender>,
}

/// Transfers the files of a [`Loan`].
pub(super) trait Sender {
    /// Writes the missing parts, and gives the files back to the store.
    fn send(self: Box<Self>, arriving: &mut ArrivingBackup, progress: Observer<'_>) -> Result<()>;
}

impl Loan {
    pub(super) fn of_keyspace(keyspace: &dyn Keyspace, hold: Option<LogHold>) -> Result<Self> {
        let lent = keyspace.lend_files(hold)?;
        let unnamed = |_| Error::new(ErrorKind::Unavailable, "the node belongs to no cluster yet");
        Ok(Self {
            record: lent.files.record().to_vec(),
            owner: lent.owner[..].try_into().map_err(unnamed)?,
            former_owners: lent.former_owners.iter().filter_map(|id| id[..].try_into().ok()).collect(),
            sender: Box::new(lent),
        })
    }

    /// Adds the files to the target as a single backup.
    pub(super) fn save(self, target: &dyn Target, progress: Observer<'_>) -> Result<BackupReport> {
        let Self { record, owner, former_owners, sender } = self;
        let begun =
            Backups::receive_after_recovery(target.path(), owner, &former_owners, &record, target.options());
        let mut arriving = begun.map_err(keyspace_error)?;
        sender.send(&mut arriving, progress)?;
        arriving.finish().map_err(keyspace_error)
    }
}

impl Sender for LentFiles {
    fn send(self: Box<Self>, arriving: &mut ArrivingBackup, progress: Observer<'_>) -> Result<()> {
        copy_parts(arriving, progress, &|name, at, piece| self.files.read(name, at, piece), &|_| Ok(()))
    }
}

impl Sender for LentBackup {
    /// A pinned file takes space in the store after its compaction, so each pin ends as early as possible.
    fn send(self: Box<Self>, arriving: &mut ArrivingBackup, progress: Observer<'_>) -> Result<()> {
        self.unpin_except(&Vec::from_iter(arriving.missing().cloned())).map_err(keyspace_error)?;
        copy_parts(
            arriving,
            progress,
            &|name, at, piece| self.read(name, at, piece).map_err(keyspace_error),
            &|name| self.unpin(name).map_err(keyspace_error),
        )
    }
}

/// Fills a buffer from an offset of a segment.
type ReadSegment<'r> = &'r dyn Fn(&str, u64, &mut [u8]) -> Result<()>;

/// Copies the parts that `arriving` lacks, piece by piece. Calls `release` after the last part of each segment.
fn copy_parts(
    arriving: &mut ArrivingBackup,
    progress: Observer<'_>,
    read: ReadSegment<'_>,
    release: &dyn Fn(&str) -> Result<()>,
) -> Result<()> {
    let parts: Vec<MissingPart> = arriving.missing().cloned().collect();
    let total = parts.iter().map(|part| part.end - part.start).sum();
    let mut done = 0;
    for (number, part) in parts.iter().enumerate() {
        let mut piece = vec![0; PIECE_BYTES];
        for at in (part.start..part.end).step_by(PIECE_BYTES) {
            piece.truncate(usize::try_from(part.end - at).unwrap_or(PIECE_BYTES));
            read(&part.name, at, &mut piece)?;
            arriving.write(number, &piece).map_err(keyspace_error)?;
            done += piece.len() as u64;
            if progress(done, total).is_break() {
                return Err(cancelled());
            }
        }
        let is_last_of_segment = parts[number + 1..].iter().all(|later| later.name != part.name);
        if is_last_of_segment {
            release(&part.name)?;
        }
    }
    Ok(())
}

pub(super) fn cancelled() -> Error {
    Error::new(ErrorKind::Other, "the backup was cancelled")
}

/// The store at a path, whichever process writes it.
pub(super) struct PathSource {
    path: PathBuf,
    to: PathBuf,
    options: engine::Options,
    directory: BackupSource,
    /// After a failure, the next round opens the path again. The old source holds the log until then.
    has_failed: bool,
}

impl PathSource {
    pub(super) fn open(path: &Path, to: &Path, options: &engine::Options) -> Result<Self> {
        let directory = BackupSource::open(path, to, options).map_err(keyspace_error)?;
        Ok(Self {
            path: path.to_owned(),
            to: to.to_owned(),
            options: options.clone(),
            directory,
            has_failed: false,
        })
    }
}

impl Source for PathSource {
    fn lend(&mut self, _: &dyn Target, _: Observer<'_>) -> Result<Loan> {
        if self.has_failed {
            *self = Self::open(&self.path, &self.to, &self.options)?;
        }
        let lent = self.directory.lend();
        self.has_failed = lent.is_err();
        let lent = lent.map_err(keyspace_error)?;
        let owner = lent.position().incarnation;
        Ok(Loan { record: lent.record().to_vec(), owner, former_owners: Vec::new(), sender: Box::new(lent) })
    }

    fn release_before(&mut self, saved: BackupPosition) -> Result<()> {
        self.directory.release_before(saved).map_err(keyspace_error)
    }

    fn announce_interval(&self, interval: Option<Duration>) -> Result<()> {
        self.directory.announce_interval(interval).map_err(keyspace_error)
    }

    fn delays_compaction(&self) -> bool {
        false
    }
}

/// A store or a node in this process.
pub(super) struct EmbeddedSource {
    keyspace: Arc<dyn Keyspace>,
    hold: LogHold,
    /// Reads a directory as another process would, so that compactions go on. `None` where that is impossible.
    beside: Option<PathSource>,
}

impl EmbeddedSource {
    pub(super) fn open(keyspace: Arc<dyn Keyspace>, to: &Path, hold: LogHold) -> Result<Self> {
        let mut beside = None;
        if let Some(directory) = crate::store::directory(&*keyspace) {
            let path = directory.store().path();
            super::check_outside(&Address::resolve(to)?, path)?;
            // The keyspace lends the same files, and reports any fault of the store.
            beside = PathSource::open(path, to, &engine::Options::new()).ok();
        }
        Ok(Self { keyspace, hold, beside })
    }
}

impl Source for EmbeddedSource {
    fn lend(&mut self, target: &dyn Target, progress: Observer<'_>) -> Result<Loan> {
        let incarnation = self.keyspace.files().map(|files| files.incarnation());
        let sequence = crate::store::directory(&*self.keyspace).map(|directory| directory.store().sequence());
        // A copy of the store has the same incarnation, but does not get its commits.
        let is_current = |loan: &Loan| {
            BackupPosition::of_record(&loan.record).is_ok_and(|position| Some(position.sequence) >= sequence)
        };
        if let Some(beside) = &mut self.beside
            && let Ok(loan) = beside.lend(target, progress)
            && Some(loan.owner) == incarnation
            && is_current(&loan)
        {
            return Ok(loan);
        }
        // The backup follows the open store, also if its directory has moved.
        let loan = Loan::of_keyspace(&*self.keyspace, Some(self.hold.clone()))?;
        self.beside = None;
        Ok(loan)
    }

    fn release_before(&mut self, saved: BackupPosition) -> Result<()> {
        self.hold.copied_segment = saved.segment;
        self.beside.as_mut().map_or(Ok(()), |beside| beside.release_before(saved))
    }

    fn announce_interval(&self, interval: Option<Duration>) -> Result<()> {
        self.beside.as_ref().map_or(Ok(()), |beside| beside.announce_interval(interval))
    }

    fn delays_compaction(&self) -> bool {
        self.beside.is_none()
    }
}
