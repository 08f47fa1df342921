//! `Reader`: returns the batch after the stored position of a feed.
//!
//! Each call reads the record first. Usually it is where the last batch has ended, and the source goes on. Otherwise the
//! batch was not acknowledged, or another consumer has moved the record, and a new source begins there.

use std::future::pending;
use std::pin::pin;
use std::time::{Duration, Instant};

use futures_timer::Delay;
use futures_util::future::{Either, select};
use pentad_core::feeds::{Phase, Record};
use pentad_keyspace::{Consistency, Error, ErrorKind, Result, wait_for};

use super::FeedBatch;
use super::position::Position;
use super::source::Source;
use crate::AsyncStore;

/// A consumer that has caught up gets a batch at most this often. Otherwise each commit would cost a wakeup and a second
/// commit.
const PERIOD: Duration = Duration::from_millis(20);
/// A consumer with a backlog checks this often whether it has passed it.
const BACKLOG_PERIOD: Duration = Duration::from_millis(50);
/// A waiting consumer checks this often whether it should store its progress.
const CHECK_PERIOD: Duration = Duration::from_secs(2);
/// It does so after this many commits of other keys. Those of other feeds count too, so fewer would keep a store busy.
const QUIET_COMMITS: u64 = 1_000;
/// The same for a feed whose position is all that keeps the log.
const HOLDING_COMMITS: u64 = 32;

/// How a call waits for a limited time.
#[derive(Clone, Copy, Debug)]
pub(super) enum Waiting {
    /// It parks its thread. The thread of a timer would not survive a fork.
    Thread,
    Timer,
}

impl Waiting {
    /// The output of `future`; `None` after `time`.
    async fn within<T>(self, time: Duration, future: impl Future<Output = T>) -> Option<T> {
        match self {
            Self::Thread => wait_for(future, time),
            Self::Timer => match select(pin!(future), pin!(async { Delay::new(time).await })).await {
                Either::Left((output, _)) => Some(output),
                Either::Right(_) => None,
            },
        }
    }
}

/// The cause in the message of a watch, whose advice on where to resume does not suit a feed.
fn without_advice(error: &Error) -> String {
    let text = error.to_string();
    text.split("; resume at").next().unwrap_or(&text).to_owned()
}

#[derive(Debug)]
pub(super) struct Reader {
    store: AsyncStore,
    position: Position,
    /// `None` at first, and after a call that has failed or was dropped at a bad moment.
    source: Option<Source>,
    /// The time of the last batch, if that had all changes.
    caught_up_at: Option<Instant>,
    /// The record and the commit at which the source has last failed with `NotRetained`. A server may report the second
    /// failure only to a later call.
    last_loss: Option<(Record, Option<u64>)>,
}

impl Reader {
    pub(super) async fn open(store: &AsyncStore, name: &str, prefix: &[u8]) -> Result<Self> {
        let position = Position::open(&**store.keyspace(), name, prefix).await?;
        Ok(Self { store: store.clone(), position, source: None, caught_up_at: None, last_loss: None })
    }

    pub(super) async fn next_batch(&mut self, waiting: Waiting) -> Result<FeedBatch> {
        loop {
            if let Some(batch) = self.next_within(CHECK_PERIOD, waiting).await? {
                return Ok(batch);
            }
        }
    }

    pub(super) async fn next_within(
        &mut self,
        time: Duration,
        waiting: Waiting,
    ) -> Result<Option<FeedBatch>> {
        let began = Instant::now();
        if let Some(caught_up_at) = self.caught_up_at.take() {
            let pause = PERIOD.saturating_sub(caught_up_at.elapsed());
            waiting.within(pause.min(time), pending::<()>()).await;
        }
        loop {
            let stored = self.position.read().await?;
            self.source.take_if(|source| source.position != stored);
            let patience = time.saturating_sub(began.elapsed()).min(CHECK_PERIOD);
            let error = match self.read_source(&stored, patience, waiting).await {
                Ok(None) if began.elapsed() < time => continue,
                // Otherwise a short job would stop before the replay of the log has ended, and never catch up.
                Ok(None) if self.source.as_ref().is_some_and(Source::has_backlog) => continue,
                Ok(batch) => return Ok(batch),
                Err(error) => error,
            };
            let failed = self.source.take();
            if error.kind() != ErrorKind::NotRetained {
                return Err(error);
            }
            // A rival may have moved the record, a server may have lost the view of a listing, or a slow watch may have
            // missed expiries. So a feed is lost only if it fails twice at the same point.
            let loss = Some((stored, failed.as_ref().map(Source::resume_at)));
            if self.last_loss.take() == loss {
                return Err(self.position.lost(without_advice(&error)));
            }
            self.last_loss = loss;
            if let Some(failed) = failed {
                // Without a commit to miss, the watch has lost only expiries, and may do so again before the next commit.
                if failed.resume_at() > self.position.newest_commit().await? {
                    self.last_loss = None;
                }
                // After an error, the next round opens a source at the stored position, and reports a lasting cause.
                self.source = failed.reopen(&self.store).await.ok();
            }
        }
    }

    /// The batch after the record `stored`, if there is one within `time`.
    async fn read_source(
        &mut self,
        stored: &Record,
        time: Duration,
        waiting: Waiting,
    ) -> Result<Option<FeedBatch>> {
        let source = match &mut self.source {
            Some(source) => source,
            empty => {
                let newest = self.position.newest_commit().await?;
                empty.insert(Source::open(&self.store, stored.clone(), newest).await?)
            }
        };
        let time = if source.has_backlog() { time.max(BACKLOG_PERIOD) } else { time };
        let Some(waited) = waiting.within(time, source.wait()).await else {
            self.store_progress().await?;
            return Ok(None);
        };
        waited?;
        // The source comes back only together with its batch, so a dropped future leaves none that has lost rows.
        let Some(mut source) = self.source.take() else { return Ok(None) };
        let changes = source.take().await?;
        let step = self.position.step(stored, &source.position);
        let is_first = stored.phase == Phase::New;
        let next = if is_first { source.position.next } else { stored.next };
        self.last_loss = None;
        self.source = Some(source);
        self.caught_up_at = (!changes.has_more).then(Instant::now);
        Ok(Some(FeedBatch { changes: changes.list, is_first, since: next.saturating_sub(1), step }))
    }

    /// Moves the record past the commits of other keys, so that a feed of quiet keys holds little of the log.
    async fn store_progress(&mut self) -> Result<()> {
        let Some(source) = &mut self.source else { return Ok(()) };
        let keyspace = self.store.keyspace();
        let next = source.resume_at();
        let passed = next.saturating_sub(source.position.next);
        if passed < HOLDING_COMMITS {
            return Ok(());
        }
        if passed < QUIET_COMMITS {
            let oldest = keyspace.status(Consistency::Eventual).await?.oldest_commit;
            if oldest.is_some_and(|oldest| oldest < source.position.next) {
                return Ok(());
            }
        }
        let moved = Record { next, phase: Phase::Following { skipped: 0 }, ..source.position.clone() };
        match self.position.step(&source.position, &moved).commit(&**keyspace).await {
            Ok(()) => source.position = moved,
            // Another consumer has moved the record, and a full store must not stop a reader. The next check tries again.
            Err(error) if matches!(error.kind(), ErrorKind::ConditionFailed | ErrorKind::DiskFull) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }
}
