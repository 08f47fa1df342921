//! `backup --follow`: extends a continuous backup in rounds, until a signal ends it.
//!
//! Invariants: a round reports a state only after it is durable in the target. An unchanged store causes no access to
//! the target. After the first round, no failure of the store or the target ends the command.

use std::time::{Duration, Instant};

use pentad_engine::replica::BackupPosition;
use serde_json::json;

use super::backup::{gap_line, object, remove_old};
use super::follow_source::{Saved, Source};
use crate::args::{BackupArgs, Global};
use crate::error::{Failure, Result};
use crate::interrupt;
use crate::output::{Output, warn};
use crate::repository::Repository;
use crate::text::human;
use crate::text::time::rfc3339;

const INTERVAL: Duration = Duration::from_secs(10);
/// A backup gets a successor after a day, so that old states can go.
const SPAN_MAX: Duration = Duration::from_secs(24 * 3_600);
/// With `--keep-for`, a backup gets a successor after this part of that time.
const SPANS_PER_AGE: u32 = 4;
/// Old backups and unused files go after this many rounds, or after this time.
const CLEANUP_ROUNDS: u32 = 360;
const CLEANUP_PERIOD: Duration = Duration::from_secs(3_600);
/// The longest pause that a slow round causes.
const REST_MAX: Duration = Duration::from_secs(30);
/// How often a waiting command looks for a signal.
const SIGNAL_CHECK: Duration = Duration::from_millis(50);

/// Follows the store that the arguments name.
pub(super) fn run(global: &Global, arguments: &BackupArgs) -> Result<()> {
    interrupt::watch()?;
    let interval = arguments.interval.unwrap_or(INTERVAL);
    let mut follower = Follower {
        global,
        arguments,
        interval,
        span_max: arguments.keep_for.map_or(SPAN_MAX, |age| SPAN_MAX.min(age / SPANS_PER_AGE)),
        source: Source::of(global, &arguments.to)?,
        target: None,
        saved: None,
        is_preparing_base: false,
        complete_at: Instant::now(),
        last_cleanup: None,
    };
    loop {
        let (begun, is_last) = (Instant::now(), interrupt::requested());
        let round = follower.round(begun);
        let rest = if global.endpoints().is_some() {
            rest_of_server(begun.elapsed(), round.is_ok())
        } else {
            Duration::ZERO
        };
        let period = interval.max(begun.elapsed() + rest);
        match round {
            Ok(()) if is_last => return Ok(()),
            Ok(()) => {}
            Err(failure) if is_last => return Err(failure.after(follower.lag())),
            Err(failure) if follower.saved.is_none() && is_of_the_arguments(&failure) => return Err(failure),
            Err(failure) => warn(&format!("{}: {failure}", follower.lag())),
        }
        while !interrupt::requested() && begun.elapsed() < period {
            std::thread::sleep(SIGNAL_CHECK.min(period.saturating_sub(begun.elapsed())));
        }
    }
}

/// A server compacts nothing during a round, so slow rounds must not follow each other without a pause.
fn rest_of_server(round: Duration, has_succeeded: bool) -> Duration {
    REST_MAX.min(if has_succeeded { round / 4 } else { round })
}

/// Whether another attempt would fail in the same way.
fn is_of_the_arguments(failure: &Failure) -> bool {
    match failure {
        Failure::Usage(_) | Failure::Refused(_) | Failure::NoStore(_) => true,
        Failure::Remote(failure) => failure.kind() == pentad_client::FailureKind::InvalidInput,
        _ => false,
    }
}

struct Follower<'a> {
    global: &'a Global,
    arguments: &'a BackupArgs,
    interval: Duration,
    span_max: Duration,
    source: Source<'a>,
    /// `None` after a failure, which may leave unpublished changes.
    target: Option<Repository<'a>>,
    /// The end of the last durable round.
    saved: Option<BackupPosition>,
    is_preparing_base: bool,
    /// The target has every commit from before this moment.
    complete_at: Instant,
    /// The moment of the last cleanup, and the rounds since then.
    last_cleanup: Option<(Instant, u32)>,
}

impl Follower<'_> {
    /// Copies the new log, if there is any.
    fn round(&mut self, begun: Instant) -> Result<()> {
        // The target opens first, because a server compacts nothing while it lends its files.
        let target = match self.target.take() {
            Some(target) => target,
            None => Repository::continuous(self.global, &self.arguments.to)?,
        };
        let lent = match self.source.lend(&target, self.saved) {
            Ok(lent) if self.is_preparing_base || !self.has_saved(lent.position()) => lent,
            unchanged => {
                self.target = Some(target);
                return unchanged.map(|_| self.complete_at = begun);
            }
        };
        let position = lent.position();
        let saved = self.source.copy(lent, &target, self.span_max, self.interval)?;
        target.publish_round()?;
        let lag = std::mem::replace(&mut self.complete_at, begun).elapsed();
        self.saved = Some(position);
        self.is_preparing_base = saved.is_preparing_base;
        self.report(&saved, lag);
        self.source.release_before(position)?;
        if !self.is_cleanup_due() {
            self.target = Some(target);
        } else if let Err(failure) = self.clean_up(&target) {
            warn(&format!("old backups and unused files stay until the next attempt: {failure}"));
        }
        Ok(())
    }

    fn has_saved(&self, position: BackupPosition) -> bool {
        self.saved.is_some_and(|saved| position.has_same_state_as(&saved))
    }

    /// Counts a round.
    fn is_cleanup_due(&mut self) -> bool {
        let Some((moment, rounds)) = &mut self.last_cleanup else { return !self.is_preparing_base };
        *rounds += 1;
        let is_late = moment.elapsed() >= CLEANUP_PERIOD.min(self.span_max);
        !self.is_preparing_base && (*rounds >= CLEANUP_ROUNDS || is_late)
    }

    fn clean_up(&mut self, target: &Repository<'_>) -> Result<()> {
        self.last_cleanup = Some((Instant::now(), 0));
        remove_old(target, self.arguments)?;
        target.publish()
    }

    /// Reports a round. `lag` is the longest time for which one of its commits was missing in the target.
    fn report(&self, saved: &Saved, lag: Duration) {
        let (backup, copied_bytes) = (&saved.report.backup, saved.report.copied_bytes);
        if let Some(earlier) = &saved.interrupted {
            warn(&format!("{}; the store no longer has the log between them", gap_line(earlier, backup)));
        }
        let mut output = Output::new();
        let written = if self.global.json {
            let mut object = object(backup);
            object.insert("copied_bytes".to_owned(), copied_bytes.into());
            object.insert("lag_seconds".to_owned(), json!(lag.as_secs_f64()));
            object.insert("gap_after".to_owned(), json!(saved.interrupted.map(|it| it.sequence.0)));
            output.json(&object.into())
        } else {
            output.line(&format!(
                "backup {}: up to commit {} at {}, {} copied, lag {}",
                backup.number,
                backup.sequence,
                rfc3339(backup.last_time),
                human::bytes(copied_bytes),
                human::duration(lag),
            ))
        };
        // The backup matters more than its report.
        if let Err(failure) = written.and_then(|()| output.finish()) {
            warn(&format!("the backup goes on without its report: {failure}"));
        }
    }

    fn lag(&self) -> String {
        let time = human::duration(self.complete_at.elapsed());
        match self.saved {
            Some(saved) => format!("the backup ends with commit {}, and is {time} behind", saved.sequence),
            None => format!("the backup has copied nothing in {time}"),
        }
    }
}
