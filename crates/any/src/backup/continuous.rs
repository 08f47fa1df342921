//! `ContinuousBackup`: the thread that runs the rounds of a backup, and its handle.
//!
//! `Rounds` does the work of a round. This file decides when it happens:
//!
//! 1. `ContinuousBackup::start` spawns the thread, and waits until the first round has begun or is *refused*.
//!    A refusal is an error that a retry would not cure, such as a wrong key.
//! 2. The thread (`run`) runs a round after each pause, and at once when the handle requests a flush.
//! 3. A stop or a drop of the handle runs a last round, and ends the thread.
//!
//! The thread gives `start` one *verdict*. `Rounds` sends a success from within the first round, as soon as
//! the target has accepted the store, so that the start does not wait for the copy. If that round ends
//! earlier, `run` sends the verdict.
//!
//! A drop of the handle also *cancels* the backup after its last round or its time limit. A running round
//! then stops early, and later rounds succeed without copying.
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
    /// Starts a thread that copies the whole store to the directory or the bucket `to`, and then its new
    /// commits in one round every ten seconds. [`Backups::restore`](crate::Backups::restore) then reaches
    /// every commit and time since. Writes never wait for the backup. After a restart, the same call
    /// continues the same backup.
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
    /// The call returns when the first round has begun. It fails if that round is refused, for example for a
    /// wrong key, a missing bucket, or the backups of another store. An outage or a full target shows in the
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
    ///
    /// The subject selects the source. A keyspace is a directory or a node in this process, and a cluster is
    /// reached through its client.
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
            // The program may change its working directory while the backup runs.
            Address::Directory(path) => Address::Directory(std::path::absolute(path)?),
            other => other,
        };
        ContinuousBackup::start(source, to, options)
    }
}

/// The hold for a backup to `to`. The name is a hash of `to`, so it is the same after a restart of the backup, and
/// hides the URL from a node. `copied_segment` is 0 because nothing is copied yet; the source advances it after
/// each durable round.
fn hold_for(to: &OsStr) -> LogHold {
    LogHold { backup: format!("{:016x}", key_hash(to.as_encoded_bytes())), copied_segment: 0 }
}

/// A running backup, from [`Store::backup_continuously`]. It keeps the store open, as a clone would.
///
/// Call [`Self::stop`] before you close the store. A drop, as after an early `?`, also runs a last round, but
/// can only [warn](crate::on_warning) of its failure. The drop cancels the round after ten seconds. The
/// thread then releases the store when its present request to the target has ended.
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

/// A message from the handle to the thread.
#[derive(Debug)]
enum Request {
    /// Run a round now, and send its result to this channel.
    Flush(Sender<Result<()>>),
    /// Run a last round, and end the thread.
    Stop,
}

/// The state that the thread shares with its handle.
#[derive(Debug)]
pub(super) struct Shared {
    progress: Mutex<Progress>,
    /// Set by the drop of the handle. A running round then stops early, and later rounds copy nothing.
    is_cancelled: AtomicBool,
}

/// The result of the rounds so far.
#[derive(Debug)]
pub(super) struct Progress {
    /// The field `lag` is not kept up to date here. `Shared::update` computes it from `complete_at`.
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
    /// For the command: starts a continuous backup of the store at `address`, without opening that store.
    /// `of_store` has the settings for reaching it.
    #[doc(hidden)]
    pub fn beside(address: Address, of_store: &Options, to: &OsStr, options: &BackupOptions) -> Result<Self> {
        let source: Box<dyn Source> = match address {
            Address::Directory(path) => {
                Box::new(PathSource::open(&path, to.as_ref(), &of_store.backup_engine_options())?)
            }
            #[cfg(feature = "cluster")]
            Address::Cluster(nodes) => {
                let builder = of_store.cluster.clone();
                // A cluster gets a new id in a recovery, and an existing client then refuses it. So each
                // choice of a node uses a new client.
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

    /// Spawns the thread, and waits for its verdict on the first round, at most for `options.start_wait_max`.
    fn start(source: Box<dyn Source>, to: Address, options: &BackupOptions) -> Result<Self> {
        options.check()?;
        let progress = Progress { status: BackupStatus::default(), complete_at: Instant::now() };
        let shared =
            Arc::new(Shared { progress: Mutex::new(progress), is_cancelled: AtomicBool::new(false) });
        let (requests, request_receiver) = mpsc::channel();
        // The channel has no buffer, so a send succeeds only if this call receives it. The thread thus learns
        // whether a refusal has failed the start, or has come too late.
        let (start_reply, start_verdict) = mpsc::sync_channel(0);
        let rounds = Rounds::new(source, to, options.clone(), Arc::clone(&shared), start_reply);
        let thread = thread::Builder::new()
            .name("pentad-backup".to_owned())
            .spawn(move || run(rounds, &request_receiver))?;
        let backup = Self { shared, requests, thread: Mutex::new(Some(thread)) };
        match start_verdict.recv_timeout(options.start_wait_max) {
            Ok(answer) => answer?,
            // The backup goes on, and a later refusal shows in its status.
            Err(RecvTimeoutError::Timeout) => {}
            // The thread has panicked without a verdict, and `stop` reports that.
            Err(RecvTimeoutError::Disconnected) => backup.stop()?,
        }
        Ok(backup)
    }

    /// The lag and the last error. This never waits for a round.
    pub fn status(&self) -> BackupStatus {
        self.shared.status()
    }

    /// Checks that the target still has its files, and runs a round now. On success, the backup has every
    /// commit from before the call. After an error it goes on. After the stop, this fails with
    /// [`ErrorKind::Closed`].
    pub fn flush(&self) -> Result<()> {
        let stopped = || Error::new(ErrorKind::Closed, "the continuous backup has stopped");
        let (reply, result) = mpsc::channel();
        self.requests.send(Request::Flush(reply)).map_err(|_| stopped())?;
        result.recv().map_err(|_| stopped())?
    }

    /// [Flushes](Self::flush) the backup, and ends it even if that fails. A further call returns the same
    /// result.
    pub fn stop(&self) -> Result<()> {
        let mut thread_slot = self.thread.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(thread) = thread_slot.take() {
            // The send fails if the thread has already ended. The join then reports the cause.
            drop(self.requests.send(Request::Stop));
            let panicked = |_| Err(Error::new(ErrorKind::Other, "the thread of the backup has panicked"));
            let last_result = thread.join().unwrap_or_else(panicked);
            // The status keeps the result for further calls.
            self.shared.update(|progress| progress.status.last_error = last_result.err());
        }
        match self.status().last_error {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }
}

impl Drop for ContinuousBackup {
    /// Flushes with a time limit, cancels the backup, and warns if the flush has not succeeded.
    fn drop(&mut self) {
        let (reply, result) = mpsc::channel();
        // After a stop, the send fails and drops `reply`, so the wait below ends at once.
        drop(self.requests.send(Request::Flush(reply)));
        let flushed = result.recv_timeout(LAST_ROUND_MAX);
        let is_late = matches!(flushed, Err(RecvTimeoutError::Timeout));
        self.shared.is_cancelled.store(true, Ordering::Relaxed);
        let cause = if is_late {
            // The drop does not join the thread, which may hang in a request to the target.
            format!("its last round took more than {} s", LAST_ROUND_MAX.as_secs())
        } else {
            // A cancelled backup copies nothing more, so this only waits until the thread has released the
            // store.
            drop(self.stop());
            // There is nothing to warn of if the flush has succeeded, or if the backup was stopped before.
            let Ok(Err(error)) = flushed else { return };
            error.to_string()
        };
        let text = format!("a dropped continuous backup may lack the last commits: {cause}");
        pentad_keyspace::warnings::warn(module_path!(), &text);
    }
}

/// The thread of a backup: runs a round after each pause and for each request. Returns the refusal of the
/// first round, or the result of the last round.
fn run(mut rounds: Rounds, requests: &Receiver<Request>) -> Result<()> {
    // The pause is the timeout of the wait for a request. It begins at zero, so the first round runs at once.
    let mut pause = Duration::ZERO;
    loop {
        let request = requests.recv_timeout(pause);
        let begun = Instant::now();
        let result = match &request {
            Ok(Request::Stop) | Err(RecvTimeoutError::Disconnected) => return rounds.flush(),
            Ok(Request::Flush(_)) => rounds.flush(),
            Err(RecvTimeoutError::Timeout) => rounds.run_scheduled(),
        };
        if let Err(error) = &result {
            if !is_transient(error) {
                // A refusal ends the thread only if `start` still waits, and so can return the error.
                let has_start_failed = rounds.refuse_start(error);
                if has_start_failed {
                    return result;
                }
            }
            rounds.report_failure(error);
        }
        // If `start` still waits, it may return now, even after a transient error.
        rounds.accept_start();
        pause = rounds.pause_after(begun.elapsed(), result.is_ok());
        if let Ok(Request::Flush(reply)) = request {
            // The send fails only if a drop of the handle has stopped waiting.
            drop(reply.send(result));
        }
    }
}

/// Whether a later round may succeed with the same settings. Any other error is a refusal. Damage and a full
/// target count as transient, because the failed round may have marked the bad files or freed space.
fn is_transient(error: &Error) -> bool {
    match error.kind() {
        ErrorKind::Unavailable | ErrorKind::Locked | ErrorKind::DiskFull | ErrorKind::Damaged => true,
        // The engine sees a bucket as a disk, so it reports an outage of the bucket as an I/O timeout.
        _ => io::Error::from(error.clone()).kind() == io::ErrorKind::TimedOut,
    }
}
