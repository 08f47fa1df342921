//! `Rounds`: the work of a continuous backup. A round may check the target, copies the new log, and may clean up.
//!
//! Invariants: a state is reported only after it is durable in the target. After any failure or finding, the next round
//! copies even an unchanged store, and the engine then replaces the files that the target has lost.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::time::{Duration, Instant};

use pentad_engine as engine;
use pentad_engine::replica::{BackupPosition, BackupScrub};
use pentad_keyspace::{Address, Error, ErrorKind, Result};
use pentad_local_backend::keyspace_error;

use super::continuous::Shared;
use super::options::Keep;
use super::report::{damage_warning, describe};
use super::source::{Loan, Source};
use super::target::{self, ATTEMPTS_MAX, Purpose, Target};
use crate::{BackupEvent, BackupInfo, BackupOptions};

const DAY: Duration = Duration::from_secs(24 * 3_600);
/// A new backup begins after a day, or sooner if fewer than this many backups would fit into the age of `keep_for`.
const SPANS_PER_AGE: u32 = 4;
/// A cleanup removes old backups and unused files. It is due after this many rounds.
const CLEANUP_ROUNDS: u32 = 360;
/// A cleanup is also due after this time.
const CLEANUP_PERIOD: Duration = Duration::from_secs(3_600);
/// How often the target is checked for lost files, and a part of it is read again.
const CHECK_PERIOD: Duration = Duration::from_secs(300);
/// The reread of all backups takes at most this long, and begins at most once a day.
const REREAD_PERIOD: Duration = DAY.saturating_mul(7);
/// A check rereads multiples of the longest object in a bucket.
const REREAD_BYTES: u64 = 8 << 20;
/// How often an idle backup in a bucket records that the store is unchanged. Each time costs a few requests.
const CONFIRM_PERIOD: Duration = Duration::from_secs(60);
/// The longest pause that a slow round causes.
const REST_MAX: Duration = Duration::from_secs(30);
/// How often a node looks whether the backup has become its task.
const STANDBY_PAUSE: Duration = Duration::from_secs(1);

/// When a round checks the target, and records an unchanged state in it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RoundKind {
    /// The round of an interval does each of these only when it is due.
    Scheduled,
    /// A flush always does both.
    Flush,
}

pub(super) struct Rounds {
    source: Box<dyn Source>,
    to: Address,
    options: BackupOptions,
    shared: Arc<Shared>,
    /// Ends the wait of the call that has started the backup.
    start: Option<SyncSender<Result<()>>>,
    /// `None` until the target has been opened.
    target: Option<Box<dyn Target>>,
    /// Whether the target may have unpublished changes, or those of another writer.
    needs_reload: bool,
    /// The last durable round; `None` if the target may no longer have it.
    saved: Option<SavedRound>,
    /// The backup that the last durable round wrote. Unlike `saved`, it outlasts a failure.
    last_backup: Option<engine::BackupInfo>,
    /// Whether the rounds are also copying the full base of the next backup, a part in each round.
    is_preparing_base: bool,
    /// Whether the backup is cancelled, or is the task of another node.
    is_on_standby: bool,
    last_cleanup: Option<Instant>,
    rounds_since_cleanup: u32,
    last_check: Instant,
    scrub: BackupScrub,
    /// When the scrub began its latest pass over all backups.
    pass_begun: Option<Instant>,
}

/// A round that is durable in the target.
#[derive(Clone, Copy)]
struct SavedRound {
    position: BackupPosition,
    backup: engine::BackupInfo,
    /// When the record was last written.
    at: Instant,
}

impl Rounds {
    pub(super) fn new(
        source: Box<dyn Source>,
        to: Address,
        options: BackupOptions,
        shared: Arc<Shared>,
        start: SyncSender<Result<()>>,
    ) -> Self {
        Self {
            source,
            to,
            options,
            shared,
            start: Some(start),
            target: None,
            needs_reload: true,
            saved: None,
            last_backup: None,
            is_preparing_base: false,
            is_on_standby: false,
            last_cleanup: None,
            rounds_since_cleanup: 0,
            last_check: Instant::now(),
            scrub: BackupScrub::default(),
            pass_begun: None,
        }
    }

    fn is_starting(&self) -> bool {
        self.start.is_some()
    }

    /// Lets the call that starts the backup return successfully, if it still waits.
    pub(super) fn accept_start(&mut self) {
        if let Some(start) = self.start.take() {
            // The caller may have stopped waiting.
            drop(start.send(Ok(())));
        }
    }

    /// Fails the call that starts the backup. Returns false if that call has already returned.
    pub(super) fn refuse_start(&mut self, error: &Error) -> bool {
        let Some(start) = self.start.take() else { return false };
        start.send(Err(error.clone())).is_ok()
    }

    /// The time until the next round, after a round that has taken the time `round`.
    pub(super) fn pause_after(&self, round: Duration, has_succeeded: bool) -> Duration {
        let pause = self.options.interval.saturating_sub(round);
        if self.is_on_standby {
            pause.min(STANDBY_PAUSE)
        } else if self.source.delays_compaction() {
            // The store needs time between two rounds for its compaction.
            let rest = if has_succeeded { round / 4 } else { round };
            pause.max(REST_MAX.min(rest))
        } else {
            pause
        }
    }

    /// The round of an interval.
    pub(super) fn run(&mut self) -> Result<()> {
        self.attempt(RoundKind::Scheduled)
    }

    /// A round that always checks the target, and mends it at once.
    pub(super) fn flush(&mut self) -> Result<()> {
        for _ in 1..ATTEMPTS_MAX {
            match self.attempt(RoundKind::Flush) {
                Err(error) if matches!(error.kind(), ErrorKind::Damaged | ErrorKind::DiskFull) => {
                    self.report_failure(&error)
                }
                result => return result,
            }
        }
        self.attempt(RoundKind::Flush)
    }

    /// Runs one round, unless this node is on standby. After a failure, it prepares for a fresh start.
    fn attempt(&mut self, kind: RoundKind) -> Result<()> {
        self.is_on_standby = !should_run(&self.shared, &self.options);
        if self.is_on_standby {
            return self.stand_by();
        }
        // The target opens first, because a server compacts nothing while it lends its files.
        let mut target = match self.target.take() {
            Some(target) => target,
            None => self.open_target()?,
        };
        let result = self.round(&mut *target, kind);
        // A change of the leader cancels the round, and the next leader continues the backup.
        if result.is_err() && !(self.options.is_active)() {
            drop(target);
            self.is_on_standby = true;
            return self.stand_by();
        }
        if let Err(error) = &result {
            if let Err(error) = self.source.announce_interval(None) {
                self.warn(error);
            }
            self.saved = None;
            self.needs_reload = true;
            if error.kind() == ErrorKind::DiskFull {
                self.free_space(&mut *target);
            }
        }
        self.target = Some(target);
        result
    }

    fn open_target(&self) -> Result<Box<dyn Target>> {
        target::open(&self.to, &self.options.of_target(), Purpose::Continuous)
    }

    /// The round of a node on standby: forgets the target, and reports no lag.
    fn stand_by(&mut self) -> Result<()> {
        self.target = None;
        self.last_backup = None;
        self.saved = None;
        self.needs_reload = true;
        self.shared.update(|progress| {
            progress.complete_at = Instant::now();
            progress.status.sequence = None;
            progress.status.last_error = None;
        });
        // A wrong key must show now, and not when this node takes over.
        if self.is_starting() {
            return self.open_target()?.prepare_writes();
        }
        if self.options.has_target_key() && self.is_check_due() && !self.shared.is_cancelled() {
            self.reread_key_object();
        }
        Ok(())
    }

    /// A standby must notice a change of the key. Otherwise it could later encrypt an emptied target with the old key.
    fn reread_key_object(&mut self) {
        if let Err(error) = target::open(&self.to, &self.options.of_target(), Purpose::Existing)
            && error.kind() != ErrorKind::StoreNotFound
        {
            self.warn(error.context("this node cannot read the backups that it would take over"));
        }
        self.last_check = Instant::now();
    }

    fn is_check_due(&self) -> bool {
        self.last_check.elapsed() >= CHECK_PERIOD.min(self.span_max())
    }

    fn round(&mut self, target: &mut dyn Target, kind: RoundKind) -> Result<()> {
        let must_check = kind == RoundKind::Flush;
        let is_check_due = self.is_check_due();
        if self.needs_reload || must_check || is_check_due {
            self.reload(target)?;
        }
        if self.needs_reload {
            target.prepare_writes()?;
            self.needs_reload = false;
        }
        if (must_check || is_check_due)
            && let Some(saved) = self.saved
        {
            let bytes = if is_check_due { self.plan_reread() } else { 0 };
            self.check(target, saved, bytes)?;
        }
        let has_written = self.copy(target, kind)?;
        if has_written && self.is_cleanup_due() {
            self.clean_up(target)?;
        }
        Ok(())
    }

    fn reload(&mut self, target: &mut dyn Target) -> Result<()> {
        let losses = target.reload()?;
        self.report_findings(&losses);
        Ok(())
    }

    /// Begins a check, and returns the number of bytes that it reads again. That number is proportional to the time
    /// since the last check, so that a pass over all backups takes at most [`REREAD_PERIOD`].
    fn plan_reread(&mut self) -> u64 {
        let waited = std::mem::replace(&mut self.last_check, Instant::now()).elapsed();
        if self.scrub.is_between_passes() {
            if self.pass_begun.is_some_and(|begun| begun.elapsed() < DAY) {
                return 0;
            }
            self.pass_begun = Some(self.last_check);
        }
        let seconds = waited.min(CHECK_PERIOD + self.options.interval).as_secs();
        let share = self.scrub.pass_bytes().saturating_mul(seconds) / REREAD_PERIOD.as_secs();
        share.max(1).next_multiple_of(REREAD_BYTES)
    }

    /// Checks that the target still has the last round, and reads the next `bytes` of the backups again.
    fn check(&mut self, target: &mut dyn Target, saved: SavedRound, bytes: u64) -> Result<()> {
        let backups = match target.backups() {
            // The round then begins a new backup.
            Err(error) if error.kind() == ErrorKind::StoreNotFound => {
                self.warn(error);
                self.saved = None;
                return Ok(());
            }
            backups => backups?,
        };
        // If a record cannot be read, the step of the scrub reports that.
        if !backups.list().is_ok_and(|listed| listed.contains(&saved.backup)) {
            self.saved = None;
        }
        match self.scrub.step(&backups, bytes) {
            Ok(damage) if damage.is_empty() => return Ok(()),
            Ok(damage) => self.report_findings(&Vec::from_iter(damage.iter().map(describe))),
            Err(error) => {
                self.saved = None;
                self.warn(keyspace_error(error).context("the backups cannot be read again"));
            }
        }
        target.publish_markers()?;
        self.reload(target)
    }

    /// Copies the new log, and returns whether the target has changed.
    fn copy(&mut self, target: &mut dyn Target, kind: RoundKind) -> Result<bool> {
        let begun = Instant::now();
        let shared = Arc::clone(&self.shared);
        let options = self.options.clone();
        let mut progress = |_, _| {
            if should_run(&shared, &options) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        let asked = std::time::SystemTime::now();
        let Loan { record, owner, former_owners, sender } = self.source.lend(target, &mut progress)?;
        self.source.announce_interval(Some(options.interval))?;
        let record = engine::Backups::backdate(&record, asked, begun.elapsed()).map_err(keyspace_error)?;
        let position = BackupPosition::of_record(&record).map_err(keyspace_error)?;
        // An unchanged store needs no copy, unless the target has lost the last round.
        if !self.is_preparing_base
            && let Some(saved) = self.saved
            && position.has_same_state_as(&saved.position)
        {
            let is_directory = matches!(self.to, Address::Directory(_));
            let is_due = kind == RoundKind::Flush || is_directory || saved.at.elapsed() >= CONFIRM_PERIOD;
            if is_due {
                self.confirm_unchanged(target, saved, &record)?;
            }
            if self.saved.is_some() {
                shared.update(|progress| progress.complete_at = begun);
                return Ok(is_due);
            }
        }
        let arriving = engine::Backups::receive_round(
            target.path(),
            owner,
            &former_owners,
            &record,
            target.options(),
            self.span_max(),
            options.interval,
        );
        let mut arriving = target.keep_findings(arriving.map_err(keyspace_error))?;
        self.accept_start();
        let interrupted = arriving.interrupted().map(BackupInfo::of_engine);
        self.is_preparing_base = arriving.is_preparing_base();
        let sent = sender.send(&mut arriving, &mut progress);
        let report = target.keep_findings(sent.and_then(|()| arriving.finish().map_err(keyspace_error)))?;
        target.publish_round()?;
        self.saved = Some(SavedRound { position, backup: report.backup, at: begun });
        self.rounds_since_cleanup += 1;

        self.report_copied(&report, begun, interrupted);
        if let Some(earlier) = self.last_backup.replace(report.backup) {
            self.warn_if_gone(target, &earlier, &report.backup);
        }
        self.source.release_before(position)?;
        Ok(true)
    }

    /// Reports a durable round in the status, and as an event. `interrupted` is the backup that it could not continue.
    fn report_copied(&self, report: &engine::BackupReport, begun: Instant, interrupted: Option<BackupInfo>) {
        let backup = BackupInfo::of_engine(report.backup);
        let lag = self.shared.status().lag;
        self.shared.update(|progress| {
            progress.complete_at = begun;
            progress.status.sequence = Some(backup.sequence);
            progress.status.last_error = None;
            progress.status.gaps += u64::from(interrupted.is_some());
        });
        let event = BackupEvent::Copied { backup, copied_bytes: report.copied_bytes, lag, interrupted };
        (self.options.on_event)(event);
    }

    /// Extends the times of the backup to the lent `record`. Forgets the last round if the target has lost it.
    fn confirm_unchanged(&mut self, target: &mut dyn Target, saved: SavedRound, record: &[u8]) -> Result<()> {
        let confirmed = match target.backups() {
            Err(error) if error.kind() == ErrorKind::StoreNotFound => None,
            backups => backups?.confirm_unchanged(&saved.backup, record).map_err(keyspace_error)?,
        };
        self.saved = confirmed.map(|backup| SavedRound { backup, at: Instant::now(), ..saved });
        if confirmed.is_some() {
            // In an archive, each confirmation leaves an index and a record behind.
            self.rounds_since_cleanup += 1;
            target.publish_round()?;
        }
        Ok(())
    }

    /// Warns if the target has lost the `earlier` backup. An emptied target looks like a new target, so only this
    /// thread can notice the loss.
    fn warn_if_gone(&self, target: &dyn Target, earlier: &engine::BackupInfo, newest: &engine::BackupInfo) {
        let is_earlier = |backup: &engine::BackupInfo| {
            backup.number == earlier.number && backup.first_sequence == earlier.first_sequence
        };
        if is_earlier(newest) {
            return;
        }
        // The next check reports a record that cannot be read.
        let Some(listed) = target.backups().ok().and_then(|backups| backups.list().ok()) else { return };
        if !listed.iter().any(is_earlier) {
            let text = format!(
                "the backup of the commits {} to {} is gone from {}, and a new one has begun; was it removed, or its \
                 disk unmounted?",
                earlier.first_sequence.0,
                earlier.sequence.0,
                target.path().display()
            );
            self.warn(Error::new(ErrorKind::Damaged, text));
        }
    }

    /// The time after which the rounds begin a new backup.
    fn span_max(&self) -> Duration {
        match self.options.keep {
            Keep::For(age) => DAY.min(age / SPANS_PER_AGE),
            Keep::All | Keep::Newest(_) => DAY,
        }
    }

    /// A cleanup is never due during the copy of a base, because it would remove the parts of that base.
    fn is_cleanup_due(&self) -> bool {
        let is_late =
            self.last_cleanup.is_none_or(|last| last.elapsed() >= CLEANUP_PERIOD.min(self.span_max()));
        !self.is_preparing_base && (is_late || self.rounds_since_cleanup >= CLEANUP_ROUNDS)
    }

    /// Removes old backups and unused files. Only damage fails the round, because it may concern the newest backup.
    /// Any other error is a warning.
    fn clean_up(&mut self, target: &mut dyn Target) -> Result<()> {
        self.last_cleanup = Some(Instant::now());
        self.rounds_since_cleanup = 0;
        let cleaned = match target.remove_old(self.options.keep).and_then(|_| target.publish_removal()) {
            Err(error) if error.kind() == ErrorKind::Damaged => return Err(error),
            published => published.and_then(|()| target.remove_unused()),
        };
        if let Err(error) = cleaned {
            self.needs_reload = true;
            self.warn(error.context("old backups and unused files stay until the next attempt"));
        }
        Ok(())
    }

    fn free_space(&mut self, target: &mut dyn Target) {
        if let Err(error) = self.reload(target).and_then(|()| target.free_space(self.options.keep)) {
            self.warn(error.context("the old backups of the full target stay"));
        }
    }

    fn report_findings(&mut self, findings: &[String]) {
        if let Some(warning) = damage_warning(findings) {
            self.saved = None;
            self.warn(warning);
        }
    }

    fn warn(&self, warning: Error) {
        let status = self.shared.update(|progress| {
            progress.status.failures += 1;
            progress.status.last_warning = Some(warning.clone());
        });
        (self.options.on_event)(BackupEvent::Warning(warning, status));
    }

    pub(super) fn report_failure(&self, error: &Error) {
        let status = self.shared.update(|progress| {
            progress.status.failures += 1;
            progress.status.last_error = Some(error.clone());
        });
        (self.options.on_event)(BackupEvent::Failed(error.clone(), status));
    }
}

/// Whether the backup is not cancelled, and is the task of this node.
fn should_run(shared: &Shared, options: &BackupOptions) -> bool {
    !shared.is_cancelled() && (options.is_active)()
}
