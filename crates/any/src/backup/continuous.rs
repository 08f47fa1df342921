//! `ContinuousBackup`: the thread that runs the rounds of a backup, and its handle.
//!
//! Invariant: only a refusal of the first round fails the start. No later failure ends the thread.

use std::ffi::OsStr;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use pentad_keyspace::files::LogHold;
use pentad_keyspace::{Address, Error, ErrorKind, Result, key_hash};

#[cfg(feature = "cluster")]
use super::cluster::ClusterSource;
use super::rounds::Rounds;
use super::source::{EmbeddedSource, PathSource, Source};
use super::unsupported;
use crate::{BackupOptions, BackupStatus, BackupSubject, Options, Store};

/// How long a drop waits for the last round.
const LAST_ROUND_MAX: Duration = Duration::from_secs(10);

const NOT_FOR_A_BUCKET: &str =
    "a continuous backup is for a directory or a cluster; a store in a bucket takes single backups";

impl Store {
    /// Starts a thread that copies the whole store to the directory or the bucket `to`, and then its new commits in one
    /// round every ten seconds. [`Backups::restore`](crate::Backups::restore) then reaches every commit and time since.
    /// Writes never wait for the backup. After a restart, the same call continues the same backup.
    ///
    /// ```
    /// use std::time::Duration;
    /// use pentad_any::{BackupOptions, Store};
    /// # let dir = tempfile::tempdir()?;
    /// # let to = dir.path().join("backups");
    /// # let store = Store::open(dir.path().join("data"))?;
    ///
    /// let week = BackupOptions::new().keep_for(Duration::from_secs(7 * 24 * 3_600));
    /// let backup = store.backup_continuously(&to, &week)?; // or "s3://bucket/backups"
    /// store.put("user:1", "Ada")?;
    ///
    /// let status = backup.status();
    /// if let Some(error) = status.last_error {
    ///     eprintln!("the backup is {:?} behind: {error}", status.lag);
    /// }
    /// backup.stop()?; // copies the last commits
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// The call returns when the first round has begun. It fails if that round is refused, for example for a wrong key,
    /// a missing bucket, or the backups of another store. An outage or a full target shows in the
    /// [status](ContinuousBackup::status), and the thread tries again. A store in a bucket fails with
    /// [`ErrorKind::Unsupported`].
    pub fn backup_continuously(
        &self,
        to: impl AsRef<OsStr>,
        options: &BackupOptions,
    ) -> Result<ContinuousBackup> {
        self.backup_subject().follow(to.as_ref(), options)
    }
}

impl BackupSubject {
    /// See [`Store::backup_continuously`].
    pub fn follow(self, to: &OsStr, options: &BackupOptions) -> Result<ContinuousBackup> {
        let source: Box<dyn Source> = match self {
            Self::Keyspace(keyspace) => Box::new(EmbeddedSource::open(keyspace, to.as_ref(), hold_for(to))?),
            #[cfg(feature = "cluster")]
            Self::Cluster(client) => {
                Box::new(ClusterSource::new(hold_for(to), move || Ok((*client).clone())))
            }
            Self::Bucket(_) => return Err(unsupported(NOT_FOR_A_BUCKET)),
        };
        let to = match Address::resolve(to)? {
            // The program may change its directory.
            Address::Directory(path) => Address::Directory(std::path::absolute(path)?),
            other => other,
        };
        ContinuousBackup::start(source, to, options)
    }
}

/// The hold on the log for a backup to `to`. Its name is a hash of `to`, so it outlasts a restart of the backup, and
/// hides the URL from a node.
fn hold_for(to: &OsStr) -> LogHold {
    LogHold { backup: format!("{:016x}", key_hash(to.as_encoded_bytes())), copied_segment: 0 }
}

/// A running backup, from [`Store::backup_continuously`]. It keeps the store open, as a clone would.
///
/// Call [`Self::stop`] before you close the store. A drop, as after an early `?`, also runs a last round, but can only
/// [warn](crate::on_warning) of its failure. It cancels the round after ten seconds; the thread then releases the store after its present request.
///
/// The start, a flush and the stop wait for a target that hangs: by default 30 seconds for each request to a
/// bucket, and without a limit for a directory.
#[derive(Debug)]
#[must_use = "the backup ends when it is dropped"]
pub struct ContinuousBackup {
    shared: Arc<Shared>,
    requests: Sender<Request>,
    /// `None` after the stop.
    thread: Mutex<Option<JoinHandle<Result<()>>>>,
}

#[derive(Debug)]
enum Request {
    Flush(Sender<Result<()>>),
    Stop,
}

/// The state that the thread shares with its handle.
#[derive(Debug)]
pub(super) struct Shared {
    progress: Mutex<Progress>,
    is_cancelled: AtomicBool,
}

#[derive(Debug)]
pub(super) struct Progress {
    pub(super) status: BackupStatus,
    /// The target has every commit from before this moment.
    pub(super) complete_at: Instant,
}

impl Shared {
    /// Applies `change` under the lock, and returns the resulting status.
    pub(super) fn update(&self, change: impl FnOnce(&mut Progress)) -> BackupStatus {
        let mut progress = self.progress.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut progress);
        BackupStatus { lag: progress.complete_at.elapsed(), ..progress.status.clone() }
    }

    pub(super) fn status(&self) -> BackupStatus {
        self.update(|_| {})
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Ordering::Relaxed)
    }
}

impl ContinuousBackup {
    /// For the command: follows whichever store is at `address`, without opening it.
    #[doc(hidden)]
    pub fn beside(address: Address, of_store: &Options, to: &OsStr, options: &BackupOptions) -> Result<Self> {
        let source: Box<dyn Source> = match address {
            Address::Directory(path) => {
                Box::new(PathSource::open(&path, to.as_ref(), &of_store.of_backups())?)
            }
            #[cfg(feature = "cluster")]
            Address::Cluster(nodes) => {
                let builder = of_store.cluster.clone();
                // A client refuses a recovered cluster, so each connection gets a new one.
                Box::new(ClusterSource::new(hold_for(to), move || {
                    Ok(builder.clone().connect_blocking(&nodes)?)
                }))
            }
            #[cfg(not(feature = "cluster"))]
            Address::Cluster(_) => return Err(crate::open::not_built_in(&address)),
            Address::Bucket(_) => return Err(unsupported(NOT_FOR_A_BUCKET)),
        };
        Self::start(source, Address::resolve(to)?, options)
    }

    fn start(source: Box<dyn Source>, to: Address, options: &BackupOptions) -> Result<Self> {
        options.check()?;
        let progress = Progress { status: BackupStatus::default(), complete_at: Instant::now() };
        let shared =
            Arc::new(Shared { progress: Mutex::new(progress), is_cancelled: AtomicBool::new(false) });
        let (requests, received) = mpsc::channel();
        // Without a buffer, the thread learns whether this call has taken its answer.
        let (accept, accepted) = mpsc::sync_channel(0);
        let rounds = Rounds::new(source, to, options.clone(), Arc::clone(&shared), accept);
        let thread =
            thread::Builder::new().name("pentad-backup".to_owned()).spawn(move || run(rounds, &received))?;
        let backup = Self { shared, requests, thread: Mutex::new(Some(thread)) };
        match accepted.recv_timeout(options.start_wait_max) {
            Ok(answer) => answer?,
            Err(RecvTimeoutError::Timeout) => {}
            // The stop reports the panic of the thread.
            Err(RecvTimeoutError::Disconnected) => backup.stop()?,
        }
        Ok(backup)
    }

    /// The lag and the last error. This never waits for a round.
    pub fn status(&self) -> BackupStatus {
        self.shared.status()
    }

    /// Checks that the target still has its files, and runs a round now. On success, the backup has every commit from
    /// before the call. After an error it goes on. After the stop, this fails with [`ErrorKind::Closed`].
    pub fn flush(&self) -> Result<()> {
        let stopped = || Error::new(ErrorKind::Closed, "the continuous backup has stopped");
        let (reply, result) = mpsc::channel();
        self.requests.send(Request::Flush(reply)).map_err(|_| stopped())?;
        result.recv().map_err(|_| stopped())?
    }

    /// [Flushes](Self::flush) the backup, and ends it even if that fails. A further call returns the same result.
    pub fn stop(&self) -> Result<()> {
        let mut thread = self.thread.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(thread) = thread.take() {
            // If the thread has ended, the join says why.
            drop(self.requests.send(Request::Stop));
            let panicked = |_| Err(Error::new(ErrorKind::Other, "the thread of the backup has panicked"));
            let ended = thread.join().unwrap_or_else(panicked);
            self.shared.update(|progress| progress.status.last_error = ended.err());
        }
        self.status().last_error.map_or(Ok(()), Err)
    }
}

impl Drop for ContinuousBackup {
    fn drop(&mut self) {
        let (reply, result) = mpsc::channel();
        // After a stop nobody takes the request, and the wait ends at once.
        drop(self.requests.send(Request::Flush(reply)));
        let flushed = result.recv_timeout(LAST_ROUND_MAX);
        let is_late = matches!(flushed, Err(RecvTimeoutError::Timeout));
        self.shared.is_cancelled.store(true, Ordering::Relaxed);
        let cause = if is_late {
            format!("its last round took more than {} s", LAST_ROUND_MAX.as_secs())
        } else {
            // No further round follows, so this only waits until the thread has released the store.
            drop(self.stop());
            let Ok(Err(error)) = flushed else { return };
            error.to_string()
        };
        let text = format!("a dropped continuous backup may lack the last commits: {cause}");
        pentad_keyspace::turns::warnings::warn(module_path!(), &text);
    }
}

/// The thread of a backup: runs a round after each pause and for each request. Returns the refusal of the first round,
/// or the result of the last round.
fn run(mut rounds: Rounds, requests: &Receiver<Request>) -> Result<()> {
    let mut pause = Duration::ZERO;
    loop {
        let request = requests.recv_timeout(pause);
        let begun = Instant::now();
        let result = match &request {
            Ok(Request::Stop) | Err(RecvTimeoutError::Disconnected) => return rounds.flush(),
            Ok(Request::Flush(_)) => rounds.flush(),
            Err(RecvTimeoutError::Timeout) => rounds.run(),
        };
        if let Err(error) = &result {
            let has_start_failed = if is_transient(error) { false } else { rounds.refuse_start(error) };
            if has_start_failed {
                return result;
            }
            rounds.report_failure(error);
        }
        rounds.accept_start();
        pause = rounds.pause_after(begun.elapsed(), result.is_ok());
        if let Ok(Request::Flush(reply)) = request {
            // The caller waits for this, so the channel is open.
            drop(reply.send(result));
        }
    }
}

/// Whether a later round may succeed with the same settings.
fn is_transient(error: &Error) -> bool {
    // The engine reports the outage of a bucket as the timeout of a disk.
    matches!(
        error.kind(),
        ErrorKind::Unavailable | ErrorKind::Locked | ErrorKind::DiskFull | ErrorKind::Damaged
    ) || io::Error::from(error.clone()).kind() == io::ErrorKind::TimedOut
}
