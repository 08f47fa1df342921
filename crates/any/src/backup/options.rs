//! `BackupOptions`, the settings of a backup, and `RestorePoint`, the choice of a state to restore.
//!
//! Both are plain data. Single and continuous backups share the options, and call `BackupOptions::check`
//! before they begin. The hidden methods serve the command and the package for Python.

use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use pentad_engine::{self as engine, Sequence, Timestamp};
use pentad_keyspace::{Error, ErrorKind, Result};

use crate::{BackupEvent, Options};

/// The settings of [`Store::backup_with`](crate::Store::backup_with) and
/// [`Store::backup_continuously`](crate::Store::backup_continuously). By default all backups stay.
///
/// # Costs
///
/// A continuous backup does four kinds of work. A *round* copies the new commits. A *check* looks for lost
/// files. The *reread* verifies the stored backups, a part in each check. A *cleanup* removes old backups and
/// unused files.
///
/// | work in a bucket | requests |
/// | --- | --- |
/// | a round with commits; 8,640 on a busy day | 3 PUT and 1 HEAD; one more PUT for each further 8 MiB or file |
/// | a check; 288 a day, also for an idle store | 1 listing, a GET for each backup, and a few more |
/// | the reread; at most one pass a day | in each check, the GETs for 8 MiB, or for a 2,016th of the backups if that is more |
/// | a cleanup; hourly while the store changes | 1 PUT, 3 listings, bulk deletes; before a removal, it reads the newer files |
/// | with an encryption key | 1 more GET in each round and cleanup; 1 more listing and GET in each check |
#[derive(Clone)]
#[must_use = "options do nothing until a backup is taken with them"]
pub struct BackupOptions {
    pub(super) keep: Keep,
    pub(super) hard_links: bool,
    pub(super) interval: Duration,
    pub(super) start_wait_max: Duration,
    /// The settings for reaching the backups; `None` for the default.
    pub(super) target: Option<Options>,
    /// The encryption key of the store itself, if it lives in a bucket.
    #[cfg(feature = "object")]
    pub(super) store_key: Option<crate::EncryptionKey>,
    pub(super) on_event: Arc<dyn Fn(BackupEvent) + Send + Sync>,
    /// A continuous backup copies only while this returns true; see `only_while`.
    pub(super) is_active: Arc<dyn Fn() -> bool + Send + Sync>,
}

/// The backups that stay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Keep {
    All,
    /// This many of the newest backups.
    Newest(usize),
    /// The backups that are needed to go back by this time.
    For(Duration),
}

impl BackupOptions {
    /// The allowed times between two rounds. A node keeps its log for an hour after each round, so the
    /// interval must be well below that.
    #[doc(hidden)]
    pub const INTERVALS: RangeInclusive<Duration> = Duration::from_millis(10)..=Duration::from_secs(30 * 60);

    /// The default settings.
    pub fn new() -> Self {
        Self {
            keep: Keep::All,
            hard_links: false,
            interval: Duration::from_secs(10),
            start_wait_max: Duration::MAX,
            target: None,
            #[cfg(feature = "object")]
            store_key: None,
            on_event: Arc::new(drop),
            is_active: Arc::new(|| true),
        }
    }

    /// Removes all but the newest `count` backups, which must be at least 1. Replaces [`Self::keep_for`].
    pub fn keep(mut self, count: usize) -> Self {
        self.keep = Keep::Newest(count);
        self
    }

    /// Removes a backup once its successor is older than `age`. Replaces [`Self::keep`].
    pub fn keep_for(mut self, age: Duration) -> Self {
        self.keep = Keep::For(age);
        self
    }

    /// Lets a single backup make hard links to the finished files of a directory, instead of copies. Links take no
    /// space, but any damage to such a file hits both the store and the backup. Off by default.
    ///
    /// This needs an unencrypted target on the file system of the store. All other backups copy the files.
    pub fn hard_links(mut self, hard_links: bool) -> Self {
        self.hard_links = hard_links;
        self
    }

    /// The time between two rounds of a continuous backup, from 10 ms to 30 minutes. The default is ten
    /// seconds.
    pub fn interval(mut self, interval: Duration) -> Self {
        self.interval = interval;
        self
    }

    /// The settings for reaching the backups, such as the credentials of their bucket. By default these come
    /// from the environment. A store in a bucket uses one set for both sides, by default its own.
    ///
    /// An encryption key in `options` encrypts the backups. Without one, the backups of an encrypted store
    /// get its key.
    pub fn target(mut self, options: Options) -> Self {
        self.target = Some(options);
        self
    }

    /// The key of a store in a bucket, for a caller that has only its URL.
    #[doc(hidden)]
    #[cfg(feature = "object")]
    pub fn store_key(mut self, key: Option<crate::EncryptionKey>) -> Self {
        self.store_key = key;
        self
    }

    /// Calls `report` for each copied round, failure and warning of a continuous backup, on its thread.
    #[doc(hidden)]
    pub fn on_event(mut self, report: impl Fn(BackupEvent) + Send + Sync + 'static) -> Self {
        self.on_event = Arc::new(report);
        self
    }

    /// Pauses a continuous backup while `is_active` returns false. A node pauses its backup in this way while
    /// the backup is the task of another node.
    #[doc(hidden)]
    pub fn only_while(mut self, is_active: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        self.is_active = Arc::new(is_active);
        self
    }

    /// Limits the wait for the first round of a continuous backup. A later refusal shows only in its status.
    #[doc(hidden)]
    pub fn start_wait_max(mut self, limit: Duration) -> Self {
        self.start_wait_max = limit;
        self
    }

    /// The settings for reaching the backups.
    pub(super) fn target_options(&self) -> Options {
        self.target.clone().unwrap_or_default()
    }

    /// Whether the settings of the target have an encryption key.
    pub(super) fn has_target_key(&self) -> bool {
        cfg_select! {
            feature = "object" => self.target.as_ref().is_some_and(|target| target.bucket.key().is_some()),
            _ => false,
        }
    }

    /// Refuses settings that are out of range.
    pub(super) fn check(&self) -> Result<()> {
        let text = match self.keep {
            Keep::Newest(0) => "`keep` must be at least 1",
            Keep::For(Duration::ZERO) => "`keep_for` must be above 0",
            _ if !Self::INTERVALS.contains(&self.interval) => "the interval must be from 10ms to 30m",
            _ => return Ok(()),
        };
        Err(Error::new(ErrorKind::InvalidInput, text))
    }
}

impl Default for BackupOptions {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for BackupOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BackupOptions")
            .field("keep", &self.keep)
            .field("hard_links", &self.hard_links)
            .field("interval", &self.interval)
            .finish_non_exhaustive()
    }
}

/// A state of a store, for [`Backups::restore`](crate::Backups::restore).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct RestorePoint {
    /// The backup to restore from; `None` lets the restore choose it.
    pub(super) number: Option<u64>,
    /// The commit or the time to restore; `None` for the last state of the backup.
    pub(super) at: Option<engine::RestorePoint>,
    /// Whether the restore keeps the sound parts of a damaged backup, instead of failing.
    pub(super) accepts_damage: bool,
}

impl RestorePoint {
    /// The newest state.
    pub fn newest() -> Self {
        Self::default()
    }

    /// The state right after this commit.
    pub fn sequence(sequence: u64) -> Self {
        Self { at: Some(engine::RestorePoint::Sequence(Sequence(sequence))), ..Self::default() }
    }

    /// The state with every commit up to this time. A backup covers no time after its last write.
    pub fn time(time: SystemTime) -> Self {
        let since_epoch = time.duration_since(UNIX_EPOCH).unwrap_or_default();
        let timestamp = Timestamp(u64::try_from(since_epoch.as_nanos()).unwrap_or(u64::MAX));
        Self { at: Some(engine::RestorePoint::Time(timestamp)), ..Self::default() }
    }

    /// Looks for the state only in the backup with this number.
    pub fn in_backup(self, number: u64) -> Self {
        Self { number: Some(number), ..self }
    }

    /// The newest state, even if it is damaged.
    #[doc(hidden)]
    pub fn even_if_damaged() -> Self {
        Self { accepts_damage: true, ..Self::default() }
    }
}
