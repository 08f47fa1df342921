//! `Rounds`: the work of a continuous backup. The thread of the backup calls `run_scheduled` after each pause, and
//! `flush` on request. Both run a round, which has these steps:
//!
//! 1. *Reload* the target: drop unpublished changes, and look for lost objects. This happens at the start, after a
//!    failure, and before a check.
//! 2. *Check* that the target still has the last round. A check is due every few minutes, and then also lets
//!    the *scrub* reread a part of the backups. A flush always checks.
//! 3. *Copy* the new log. The source lends its files for that. If the store is unchanged, the round at most
//!    *confirms* that, by advancing the backup's time.
//! 4. *Clean up*, if that is due: remove old backups and unused files.
//!
//! A backup begins with a full copy, its *base*. When the backup has grown too old or too large, the rounds also
//! copy the base of its successor.
//!
//! Only one node of a cluster runs the backup: the node for which `options.is_active` returns true. The
//! others are on *standby*: their rounds copy nothing and succeed. A cancelled backup behaves in the same
//! way.
//!
//! The call that has started the backup waits during the first round. `accept_start` or `refuse_start` ends
//! that wait, whichever comes first.
//!
//! Invariants: a state is reported only after it is durable in the target. After any failure or finding of
//! damage, the next round copies even an unchanged store, and the engine then replaces the files that the
//! target has lost.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::time::{Duration, Instant};

use pentad_engine as engine;
use pentad_engine::replica::{BackupPosition, BackupScrub};
use pentad_keyspace::files::Observer;
use pentad_keyspace::{Address, Error, ErrorKind, Result};
use pentad_local_backend::keyspace_error;

use super::continuous::Shared;
use super::options::Keep;
use super::report::{damage_warning, describe};
use super::source::{Loan, Source};
use super::target::{self, ATTEMPTS_MAX, Purpose, Target};
use super::volume::Volume;
use crate::{BackupEvent, BackupInfo, BackupOptions};

const DAY: Duration = Duration::from_secs(24 * 3_600);
/// With `keep_for(age)`, one backup spans at most `age` divided by this number. It never spans more than a
/// day.
const SPANS_PER_AGE: u32 = 4;
/// A cleanup removes old backups and unused files. It is due after this many rounds.
const CLEANUP_ROUNDS: u32 = 360;
/// A cleanup is also due after this time.
const CLEANUP_PERIOD: Duration = Duration::from_secs(3_600);
/// How often the target is checked for lost files, and a part of it is read again.
const CHECK_PERIOD: Duration = Duration::from_secs(300);
/// One pass of the scrub over all backups takes at most this long. At most one pass begins each day.
const REREAD_PERIOD: Duration = DAY.saturating_mul(7);
/// A check rereads a multiple of this many bytes, which is the length of the longest object in a bucket.
const REREAD_BYTES: u64 = 8 << 20;
/// How often an idle backup in a bucket records that the store is unchanged. Each time costs a few requests.
const CONFIRM_PERIOD: Duration = Duration::from_secs(60);
/// The longest pause that a slow round adds, so that the store can compact.
const COMPACTION_PAUSE_MAX: Duration = Duration::from_secs(30);
/// How often a node on standby tests whether the backup has become its task.
const STANDBY_PAUSE: Duration = Duration::from_secs(1);

/// Decides when a round checks the target, and when it confirms an unchanged store.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RoundKind {
    /// The round of an interval does each of these only when it is due.
    Scheduled,
    /// A flush always does both.
    Flush,
}

/// The state that one round of a continuous backup leaves for the next.
pub(super) struct Rounds {
    source: Box<dyn Source>,
    to: Address,
    options: BackupOptions,
    /// The status that the handle of the backup reads, and its flag for a cancellation.
    shared: Arc<Shared>,
    /// Ends the wait of the call that has started the backup; `None` once that call has got its answer.
    start_reply: Option<SyncSender<Result<()>>>,
    /// `None` until the target has been opened.
    target: Option<Box<dyn Target>>,
    /// Whether the target may have unpublished changes, or those of another writer. Only `round` clears the
    /// flag, after it has reloaded the target and prepared it for writes.
    needs_reload: bool,
    /// The last durable round; `None` if the target may no longer have it. Without it, the next round copies
    /// even an unchanged store.
    saved: Option<SavedRound>,
    /// The backup that the last durable round wrote. Unlike `saved`, it outlasts a failure.
    last_backup: Option<engine::BackupInfo>,
    /// The file system that has the last durable round.
    volume: Option<Volume>,
    /// Whether the rounds are also copying the full base of the next backup, a part in each round.
    is_preparing_base: bool,
    /// Whether the backup is cancelled, or is the task of another node.
    is_on_standby: bool,
    last_cleanup: Option<Instant>,
    rounds_since_cleanup: u32,
    /// When the last *due* check ran. The extra check of a flush does not move this time.
    last_check: Instant,
    /// The position of the slow reread of all backups.
    scrub: BackupScrub,
    /// When the scrub began its latest pass over all backups.
    pass_begun: Option<Instant>,
}

/// A round that is durable in the target.
#[derive(Clone, Copy)]
struct SavedRound {
    /// The end of the store's log in this round.
    position: BackupPosition,
    backup: engine::BackupInfo,
    /// When the manifest was last written, by this round or by a later confirmation.
    written_at: Instant,
}

impl Rounds {
    pub(super) fn new(
        source: Box<dyn Source>,
        to: Address,
        options: BackupOptions,
        shared: Arc<Shared>,
        start_reply: SyncSender<Result<()>>,
    ) -> Self {
        Self {
            source,
            to,
            options,
            shared,
            start_reply: Some(start_reply),
            target: None,
            needs_reload: true,
            saved: None,
            last_backup: None,
            volume: None,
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
        self.start_reply.is_some()
    }

    /// Lets the call that starts the backup return successfully, if it still waits.
    pub(super) fn accept_start(&mut self) {
        if let Some(reply) = self.start_reply.take() {
            // The caller may have stopped waiting.
            drop(reply.send(Ok(())));
        }
    }

    /// Fails the call that starts the backup. Returns false if that call has already returned.
    pub(super) fn refuse_start(&mut self, error: &Error) -> bool {
        let Some(reply) = self.start_reply.take() else { return false };
        reply.send(Err(error.clone())).is_ok()
    }

    /// The time until the next round, after a round that has taken `round_time`.
    pub(super) fn pause_after(&self, round_time: Duration, has_succeeded: bool) -> Duration {
        let pause = self.options.interval.saturating_sub(round_time);
        if self.is_on_standby {
            pause.min(STANDBY_PAUSE)
        } else if self.source.delays_compaction() {
            // This store compacts only between rounds. So pause even if a slow round has used up the
            // interval.
            let compaction_time = if has_succeeded { round_time / 4 } else { round_time };
            pause.max(COMPACTION_PAUSE_MAX.min(compaction_time))
        } else {
            pause
        }
    }

    /// Runs the round that is due after a pause.
    pub(super) fn run_scheduled(&mut self) -> Result<()> {
        self.attempt(RoundKind::Scheduled)
    }

    /// Runs a round that always checks the target. After damage or a full target, it tries again at once,
    /// because the failed attempt may have marked the damaged files or freed space.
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

    /// Runs one round, unless this node is on standby.
    fn attempt(&mut self, kind: RoundKind) -> Result<()> {
        self.is_on_standby = !should_run(&self.shared, &self.options);
        if self.is_on_standby {
            return self.stand_by();
        }
        // Open the target before the source lends its files, because a server compacts nothing during a loan.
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
            self.reset_after_failure(&mut *target, error);
        }
        self.target = Some(target);
        result
    }

    /// Makes the next round reload the target and copy again. If the target is full, this also frees space.
    fn reset_after_failure(&mut self, target: &mut dyn Target, failure: &Error) {
        // Without an interval, the store knows that the rounds fail, and no compaction waits for them.
        if let Err(error) = self.source.announce_interval(None) {
            self.warn(error);
        }
        self.saved = None;
        self.needs_reload = true;
        if failure.kind() == ErrorKind::DiskFull {
            self.free_space(target);
        }
    }

    fn open_target(&self) -> Result<Box<dyn Target>> {
        target::open(&self.to, &self.options.target_options(), Purpose::Continuous)
    }

    /// The round of a node on standby: forgets the target, and reports no lag. Another node writes the target
    /// meanwhile, so nothing that this node knows of it stays valid.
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

    /// Opens the target, which reads the object with its encryption key. A node on standby must notice a
    /// change of that key. Otherwise it could later encrypt an emptied target with the old key.
    fn reread_key_object(&mut self) {
        if let Err(error) = target::open(&self.to, &self.options.target_options(), Purpose::Existing)
            && error.kind() != ErrorKind::StoreNotFound
        {
            self.warn(error.context("this node cannot read the backups that it would take over"));
        }
        self.last_check = Instant::now();
    }

    fn is_check_due(&self) -> bool {
        self.last_check.elapsed() >= CHECK_PERIOD.min(self.span_max())
    }

    /// Takes the four steps of a round: reload, check, copy and clean up.
    fn round(&mut self, target: &mut dyn Target, kind: RoundKind) -> Result<()> {
        if let Some(volume) = &self.volume {
            volume.check_mounted()?;
        }
        let is_check_due = self.is_check_due();
        let must_check = is_check_due || kind == RoundKind::Flush;
        if self.needs_reload || must_check {
            self.reload(target)?;
        }
        if self.needs_reload {
            target.prepare_writes()?;
            self.needs_reload = false;
        }
        if must_check && let Some(saved) = self.saved {
            // The extra check of a flush rereads nothing.
            let reread_bytes = if is_check_due { self.plan_reread() } else { 0 };
            self.check(target, saved, reread_bytes)?;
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

    /// Notes the time of a due check, and returns the number of bytes that this check rereads. That number is
    /// proportional to the time since the last check, so that a pass over all backups takes at most
    /// [`REREAD_PERIOD`]. For example, five minutes are 1/2016 of a week, so a check of 100 GiB rereads 51
    /// MiB, rounded up to 56 MiB. The result is 0 while a finished pass waits for its day to end.
    fn plan_reread(&mut self) -> u64 {
        let previous_check = std::mem::replace(&mut self.last_check, Instant::now());
        let waited = previous_check.elapsed();
        if self.scrub.is_between_passes() {
            if self.pass_begun.is_some_and(|begun| begun.elapsed() < DAY) {
                return 0;
            }
            self.pass_begun = Some(self.last_check);
        }
        // A long pause between checks counts as one period, so that it causes no burst of reads.
        let seconds = waited.min(CHECK_PERIOD + self.options.interval).as_secs();
        let share = self.scrub.pass_bytes().saturating_mul(seconds) / REREAD_PERIOD.as_secs();
        share.max(1).next_multiple_of(REREAD_BYTES)
    }

    /// Checks that the target still has the last round, and reads the next `reread_bytes` of the backups
    /// again. A lost round or a damaged file is not itself an error. It clears `self.saved`, so that the copy
    /// in the same round repairs the target.
    fn check(&mut self, target: &mut dyn Target, saved: SavedRound, reread_bytes: u64) -> Result<()> {
        let backups = match target.backups() {
            // All backups are gone, so the copy that follows begins a new backup.
            Err(error) if error.kind() == ErrorKind::StoreNotFound => {
                self.warn(error);
                self.saved = None;
                return Ok(());
            }
            backups => backups?,
        };
        // The error of an unreadable manifest is dropped here, because the scrub reports it below.
        let has_last_round = backups.list().is_ok_and(|infos| infos.contains(&saved.backup));
        if !has_last_round {
            self.saved = None;
        }
        match self.scrub.step(&backups, reread_bytes) {
            Ok(damage) if damage.is_empty() => return Ok(()),
            Ok(damage) => self.report_findings(&Vec::from_iter(damage.iter().map(describe))),
            Err(error) => {
                self.saved = None;
                self.warn(keyspace_error(error).context("the backups cannot be read again"));
            }
        }
        // The scrub may have marked damaged files. Publish these markers, or the reload would drop them.
        target.publish_markers()?;
        self.reload(target)
    }

    /// Borrows the files of the source, and takes one of three paths. Returns whether it has written to the
    /// target.
    ///
    /// | the store, compared with `self.saved` | action | result |
    /// | --- | --- | --- |
    /// | unchanged, and no confirmation is due | only resets the lag | false |
    /// | unchanged, and a confirmation is due | advances the time of the backup | true |
    /// | changed, or `saved` is `None`, or a base is unfinished | transfers and publishes the files | true |
    fn copy(&mut self, target: &mut dyn Target, kind: RoundKind) -> Result<bool> {
        let begun = Instant::now();
        let shared = Arc::clone(&self.shared);
        let options = self.options.clone();
        // This observer ignores the byte counts. It only stops the work after a cancellation or a change to
        // standby.
        let mut progress = |_, _| {
            if should_run(&shared, &options) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        let asked_at = std::time::SystemTime::now();
        let mut loan = self.source.lend(target, &mut progress)?;
        self.source.announce_interval(Some(options.interval))?;
        // The source reads its clock after it has captured its files. With that time, the manifest would claim
        // commits that it may lack, so it gets the time of the request instead.
        loan.manifest =
            engine::Backups::backdate(&loan.manifest, asked_at, begun.elapsed()).map_err(keyspace_error)?;
        let position = BackupPosition::of_record(&loan.manifest).map_err(keyspace_error)?;

        // An unchanged store needs no copy, unless a base is unfinished or the target has lost the last
        // round.
        if !self.is_preparing_base
            && let Some(saved) = self.saved
            && position.has_same_state_as(&saved.position)
        {
            let must_confirm = self.is_confirmation_due(saved, kind);
            if must_confirm {
                self.confirm_unchanged(target, saved, &loan.manifest)?;
            }
            // The confirmation clears `saved` if it finds that the target has lost the last round.
            if self.saved.is_some() {
                shared.update(|progress| progress.complete_at = begun);
                return Ok(must_confirm);
            }
        }

        let (report, interrupted) = self.transfer(target, loan, &mut progress)?;
        target.publish_round()?;
        self.saved = Some(SavedRound { position, backup: report.backup, written_at: begun });
        self.rounds_since_cleanup += 1;

        self.volume = Volume::of(&self.to);
        self.report_copied(&report, begun, interrupted);
        if let Some(earlier) = self.last_backup.replace(report.backup) {
            self.warn_if_gone(target, &earlier, &report.backup);
        }
        self.source.release_before(position)?;
        Ok(true)
    }

    /// Writes the parts of `loan` that the target lacks, and then the manifest. Returns the engine's report,
    /// and the earlier backup if this round could not continue it.
    fn transfer(
        &mut self,
        target: &mut dyn Target,
        loan: Loan,
        progress: Observer<'_>,
    ) -> Result<(engine::BackupReport, Option<BackupInfo>)> {
        let Loan { manifest, owner, former_owners, sender } = loan;
        let planned = engine::Backups::receive_round(
            target.path(),
            owner,
            &former_owners,
            &manifest,
            target.options(),
            self.span_max(),
            self.options.interval,
        );
        let mut arriving = target.publish_markers_on_damage(planned.map_err(keyspace_error))?;
        // The target has accepted this store, so the start need not wait for the copy.
        self.accept_start();
        let interrupted = arriving.interrupted().map(BackupInfo::of_engine);
        self.is_preparing_base = arriving.is_preparing_base();

        let sent = sender.send(&mut arriving, progress);
        let finished = sent.and_then(|()| arriving.finish().map_err(keyspace_error));
        let report = target.publish_markers_on_damage(finished)?;
        Ok((report, interrupted))
    }

    /// Reports a durable round in the status, and as an event. `interrupted` is the backup that it could not
    /// continue.
    fn report_copied(&self, report: &engine::BackupReport, begun: Instant, interrupted: Option<BackupInfo>) {
        let backup = BackupInfo::of_engine(report.backup);
        // The event carries the lag from before this round, so read it before the update resets it.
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

    /// A directory gets a confirmation in every round. A bucket gets fewer, because each costs requests.
    fn is_confirmation_due(&self, saved: SavedRound, kind: RoundKind) -> bool {
        let is_directory = matches!(self.to, Address::Directory(_));
        kind == RoundKind::Flush || is_directory || saved.written_at.elapsed() >= CONFIRM_PERIOD
    }

    /// Advances the time of the backup to that of the lent `manifest`, so that a restore accepts times up to
    /// then. Forgets the last round if the target has lost it.
    fn confirm_unchanged(
        &mut self,
        target: &mut dyn Target,
        saved: SavedRound,
        manifest: &[u8],
    ) -> Result<()> {
        let confirmed = match target.backups() {
            Err(error) if error.kind() == ErrorKind::StoreNotFound => None,
            backups => backups?.confirm_unchanged(&saved.backup, manifest).map_err(keyspace_error)?,
        };
        self.saved = confirmed.map(|backup| SavedRound { backup, written_at: Instant::now(), ..saved });
        if confirmed.is_some() {
            // In a bucket, each confirmation leaves an old index and an old manifest for the cleanup.
            self.rounds_since_cleanup += 1;
            target.publish_round()?;
        }
        Ok(())
    }

    /// Warns if the target has lost the `earlier` backup. An emptied target looks like a new target, so only
    /// this thread can notice the loss.
    fn warn_if_gone(&self, target: &dyn Target, earlier: &engine::BackupInfo, newest: &engine::BackupInfo) {
        let is_earlier = |backup: &engine::BackupInfo| {
            backup.number == earlier.number && backup.first_sequence == earlier.first_sequence
        };
        let has_continued_earlier = is_earlier(newest);
        if has_continued_earlier {
            return;
        }
        // The next check reports a manifest that cannot be read.
        let Some(infos) = target.backups().ok().and_then(|backups| backups.list().ok()) else { return };
        if !infos.iter().any(is_earlier) {
            let text = format!(
                "the backup of the commits {} to {} is gone from {}, and a new one has begun; was it removed?",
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

    /// Removes old backups and unused files. Only damage fails the round, because it may concern the newest
    /// backup. Any other error is a warning.
    fn clean_up(&mut self, target: &mut dyn Target) -> Result<()> {
        self.last_cleanup = Some(Instant::now());
        self.rounds_since_cleanup = 0;
        let removal = target.remove_old(self.options.keep).and_then(|_count| target.publish_removal());
        let cleaned = match removal {
            Err(error) if error.kind() == ErrorKind::Damaged => return Err(error),
            Err(error) => Err(error),
            Ok(()) => target.remove_unused(),
        };
        if let Err(error) = cleaned {
            self.needs_reload = true;
            self.warn(error.context("old backups and unused files stay until the next attempt"));
        }
        Ok(())
    }

    /// Removes the backups of a full target that the options allow to go. A failure is only a warning.
    fn free_space(&mut self, target: &mut dyn Target) {
        if let Err(error) = self.reload(target).and_then(|()| target.free_space(self.options.keep)) {
            self.warn(error.context("the old backups of the full target stay"));
        }
    }

    /// Warns of damage in the target, if there is any, and makes the next copy run even for an unchanged
    /// store.
    fn report_findings(&mut self, findings: &[String]) {
        if let Some(warning) = damage_warning(findings) {
            self.saved = None;
            self.warn(warning);
        }
    }

    /// Reports a problem that does not fail the round, in the status and as an event.
    fn warn(&self, warning: Error) {
        let status = self.shared.update(|progress| {
            progress.status.failures += 1;
            progress.status.last_warning = Some(warning.clone());
        });
        (self.options.on_event)(BackupEvent::Warning(warning, status));
    }

    /// Reports a failed round, in the status and as an event.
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
