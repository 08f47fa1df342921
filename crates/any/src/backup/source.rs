//! `Source`: the store whose log a continuous backup copies.
//!
//! Each round of that backup takes three steps with its source:
//!
//! 1. `Source::lend` returns a `Loan`. A single backup needs only such a loan, and no source.
//! 2. `Sender::send` copies the parts of the lent files that the target lacks.
//! 3. Once the round is durable, `Source::release_before` lets the store compact the copied log.
//!
//! | source | store | compaction during a loan |
//! | --- | --- | --- |
//! | `PathSource` | a directory that any process may write | goes on; a pin keeps each lent file |
//! | `EmbeddedSource` | a store or a node in this process | as `PathSource` if it can use one; else waits |
//! | `ClusterSource`, in `cluster.rs` | a store behind a server | waits |
//!
//! Invariant: the source has a hold on its log from the last durable round on.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use pentad_engine::replica::{ArrivingBackup, BackupPosition, BackupSource, LentBackup, MissingPart};
use pentad_engine::{self as engine, BackupReport, Backups};
use pentad_keyspace::files::{LentFiles, LogHold, Observer};
use pentad_keyspace::{Address, Error, ErrorKind, Keyspace, Result};
use pentad_local_backend::keyspace_error;

use super::target::Target;

/// The most bytes that one read of a segment copies.
const PIECE_BYTES: usize = 1 << 20;

pub(super) trait Source: Send {
    /// Borrows the files of the store's present state. `progress` can end a long wait.
    fn lend(&mut self, target: &dyn Target, progress: Observer<'_>) -> Result<Loan>;

    /// Lets the store compact the log that is durable in the target.
    fn release_before(&mut self, saved: BackupPosition) -> Result<()>;

    /// Tells the store the time between rounds, or `None` while they fail. A compaction that a user requests
    /// waits for a round that comes soon. The default does nothing, because a server sees the rounds itself.
    fn announce_interval(&self, _interval: Option<Duration>) -> Result<()> {
        Ok(())
    }

    /// Whether the store compacts nothing during a loan.
    fn delays_compaction(&self) -> bool;
}

/// The files of a store at one moment.
pub(super) struct Loan {
    /// The encoded list of the files, in the format of the engine.
    pub(super) manifest: Vec<u8>,
    /// The id of the cluster, or the incarnation of a plain store. An incarnation is an id that outlasts a
    /// restart, but not a restore.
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
    /// Borrows the files of a store or a node in this process. With a `hold`, it also keeps its log.
    pub(super) fn of_keyspace(keyspace: &dyn Keyspace, hold: Option<LogHold>) -> Result<Self> {
        let lent = keyspace.lend_files(hold)?;
        let no_cluster_id = |_| Error::new(ErrorKind::Unavailable, "the node belongs to no cluster yet");
        Ok(Self {
            manifest: lent.files.record().to_vec(),
            owner: lent.owner[..].try_into().map_err(no_cluster_id)?,
            former_owners: lent.former_owners.iter().filter_map(|id| id[..].try_into().ok()).collect(),
            sender: Box::new(lent),
        })
    }

    /// Adds the files to the target as a single backup.
    pub(super) fn save(self, target: &dyn Target, progress: Observer<'_>) -> Result<BackupReport> {
        let Self { manifest, owner, former_owners, sender } = self;
        let planned = Backups::receive_after_recovery(
            target.path(),
            owner,
            &former_owners,
            &manifest,
            target.options(),
        );
        let mut arriving = planned.map_err(keyspace_error)?;
        sender.send(&mut arriving, progress)?;
        arriving.finish().map_err(keyspace_error)
    }
}

/// The files that a keyspace has lent. It gets them back all at once, when they are dropped.
impl Sender for LentFiles {
    fn send(self: Box<Self>, arriving: &mut ArrivingBackup, progress: Observer<'_>) -> Result<()> {
        copy_parts(
            arriving,
            progress,
            &|name, offset, piece| self.files.read(name, offset, piece),
            &|_name| Ok(()),
        )
    }
}

/// The files that a `PathSource` has lent. Each has a pin, which keeps the writer from removing it.
impl Sender for LentBackup {
    /// A pinned file takes space in the store after its compaction, so each pin ends as early as possible.
    fn send(self: Box<Self>, arriving: &mut ArrivingBackup, progress: Observer<'_>) -> Result<()> {
        self.unpin_except(&Vec::from_iter(arriving.missing().cloned())).map_err(keyspace_error)?;
        copy_parts(
            arriving,
            progress,
            &|name, offset, piece| self.read(name, offset, piece).map_err(keyspace_error),
            &|name| self.unpin(name).map_err(keyspace_error),
        )
    }
}

/// Fills a buffer from a segment. The arguments are the name of the segment, the offset and the buffer.
type ReadSegment<'r> = &'r dyn Fn(&str, u64, &mut [u8]) -> Result<()>;

/// Copies the parts that `arriving` lacks, piece by piece. Calls `release` after the last part of each
/// segment.
fn copy_parts(
    arriving: &mut ArrivingBackup,
    progress: Observer<'_>,
    read: ReadSegment<'_>,
    release: &dyn Fn(&str) -> Result<()>,
) -> Result<()> {
    let parts: Vec<MissingPart> = arriving.missing().cloned().collect();
    let total_bytes = parts.iter().map(|part| part.end - part.start).sum();
    let mut done_bytes = 0;
    for (number, part) in parts.iter().enumerate() {
        let mut piece = vec![0; PIECE_BYTES];
        for offset in (part.start..part.end).step_by(PIECE_BYTES) {
            // This shortens only the last piece of the part.
            piece.truncate(usize::try_from(part.end - offset).unwrap_or(PIECE_BYTES));
            read(&part.name, offset, &mut piece)?;
            arriving.write(number, &piece).map_err(keyspace_error)?;
            done_bytes += piece.len() as u64;
            if progress(done_bytes, total_bytes).is_break() {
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
    /// The address of the backups. The engine refuses it if it is inside the store.
    to: PathBuf,
    options: engine::Options,
    directory: BackupSource,
    /// Whether the last loan has failed. The next round then opens the path again, and `directory` holds the
    /// log until then.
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
        // The old `directory` is dropped only after the open has succeeded, so the hold never lapses.
        if self.has_failed {
            *self = Self::open(&self.path, &self.to, &self.options)?;
        }
        let lent = self.directory.lend();
        self.has_failed = lent.is_err();
        let lent = lent.map_err(keyspace_error)?;
        let owner = lent.position().incarnation;
        Ok(Loan {
            manifest: lent.record().to_vec(),
            owner,
            former_owners: Vec::new(),
            sender: Box::new(lent),
        })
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

/// A store or a node in this process. A keyspace compacts nothing while it lends its files, so this source
/// prefers to read a directory by its path, as another process would.
pub(super) struct EmbeddedSource {
    keyspace: Arc<dyn Keyspace>,
    /// The hold that goes with each loan of the keyspace.
    hold: LogHold,
    /// `None` if the store is no directory, or if its path has stopped serving the backup.
    by_path: Option<PathSource>,
}

impl EmbeddedSource {
    pub(super) fn open(keyspace: Arc<dyn Keyspace>, to: &Path, hold: LogHold) -> Result<Self> {
        let mut by_path = None;
        if let Some(directory) = crate::store::directory(&*keyspace) {
            let path = directory.store().path();
            super::check_outside(&Address::resolve(to)?, path)?;
            // An error can be ignored: the keyspace then lends the same files, and reports any fault of the
            // store.
            by_path = PathSource::open(path, to, &engine::Options::new()).ok();
        }
        Ok(Self { keyspace, hold, by_path })
    }

    /// Borrows the files at the path of the store. `None` if that fails, or if they are not those of the open
    /// store.
    fn lend_by_path(&mut self, target: &dyn Target, progress: Observer<'_>) -> Option<Loan> {
        // Read the sequence before the loan. The loan of the same store then has at least that commit.
        let own_incarnation = self.keyspace.files().map(|files| files.incarnation());
        let own_sequence =
            crate::store::directory(&*self.keyspace).map(|directory| directory.store().sequence());
        let loan = self.by_path.as_mut()?.lend(target, progress).ok()?;
        if Some(loan.owner) != own_incarnation {
            return None;
        }
        // The path may lead to a copy of the store. A copy has the same incarnation, but lacks the new
        // commits.
        let position = BackupPosition::of_record(&loan.manifest).ok()?;
        let has_all_commits = Some(position.sequence) >= own_sequence;
        if has_all_commits { Some(loan) } else { None }
    }
}

impl Source for EmbeddedSource {
    fn lend(&mut self, target: &dyn Target, progress: Observer<'_>) -> Result<Loan> {
        if let Some(loan) = self.lend_by_path(target, progress) {
            return Ok(loan);
        }
        // The backup must follow the open store, even if its directory has moved. So the keyspace lends the
        // files from here on.
        let loan = Loan::of_keyspace(&*self.keyspace, Some(self.hold.clone()))?;
        self.by_path = None;
        Ok(loan)
    }

    fn release_before(&mut self, saved: BackupPosition) -> Result<()> {
        // The keyspace learns of the new position only with its next loan, which carries the hold.
        self.hold.copied_segment = saved.segment;
        match &mut self.by_path {
            Some(source) => source.release_before(saved),
            None => Ok(()),
        }
    }

    fn announce_interval(&self, interval: Option<Duration>) -> Result<()> {
        match &self.by_path {
            Some(source) => source.announce_interval(interval),
            None => Ok(()),
        }
    }

    fn delays_compaction(&self) -> bool {
        self.by_path.is_none()
    }
}
