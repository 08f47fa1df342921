//! Steps 1 and 2 of an open: replays the log after the checkpoint, and settles its end.
//!
//! Valid frames at the end that may not be durable are *undecided*. A reader just replays them, and a writer
//! also makes them durable.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{Loader, short_bytes};
use crate::error::{Error, ErrorKind, Result};
use crate::format::align_up;
use crate::format::identity::Identity;
use crate::log::catalog_file::CatalogFile;
use crate::log::publisher::Publisher;
use crate::log::recovery::counter_limits::check_numbers;
use crate::log::recovery::followed::Observed;
use crate::log::recovery::policy::RecoveryPolicy;
use crate::log::recovery::{LogState, Recovered, replay_undecided, state_with_undecided};
use crate::log::reserve::Reserve;
use crate::log::sealing::sealer::{Sealer, Sealing};
use crate::log::segment_table::SegmentTable;
use crate::log::writer::{LogContext, LogWriter, PAGE_BYTES};
use crate::numbers::{LogOffset, Sequence};
use crate::open::checkpoint::{self, FoundCheckpoint, Replayed};
use crate::open::directory::{Intent, with_advice};
use crate::open::ranges::RangeLoader;
use crate::open::rebuild::IndexBuilder;
use crate::open::writer::resume_and_publish;
use crate::options::Options;

/// The result of step 1.
pub(super) struct ReplayedLog {
    pub(super) replayed: Replayed,
    pub(super) ranges: RangeLoader,
    /// The error of a checkpoint that could not be read.
    pub(super) checkpoint_error: Option<Error>,
}

/// The result of step 2.
pub(super) struct SettledLog {
    /// `None` in a reader, like `context`.
    pub(super) writer: Option<LogWriter>,
    pub(super) context: Option<LogContext>,
    pub(super) catalog: Arc<CatalogFile>,
    pub(super) segments: Arc<SegmentTable>,
    pub(super) reserve: Arc<Reserve>,
    pub(super) state: LogState,
    pub(super) tail: LogOffset,
    /// The commit from which on the files have all older versions, according to the catalog; 0 if unknown.
    pub(super) recorded_history: Sequence,
}

impl Loader<'_> {
    /// Finds the checkpoint, and replays the log after it.
    pub(super) fn replay_log(&mut self, observed: Option<Observed>) -> Result<ReplayedLog> {
        let mut found = self.find_checkpoint(observed)?;
        let checkpoint_error = found.read_error.take();
        let Self { dir, identity, policy, environment, scratch, .. } = self;
        // The hash index mixes its hashes with `secret`.
        let secret = u64::from_le_bytes(identity.secret[..8].try_into().expect("eight of sixteen bytes"));
        let replayed =
            checkpoint::recover_from(found, &environment.disk, dir, identity, policy, secret, scratch)
                .map_err(with_advice)?;
        let ranges = RangeLoader::of_checkpoint(dir, identity, &replayed, policy).map_err(with_advice)?;
        if !policy.skips() {
            check_end(dir, identity, &replayed.recovered, self.intent).map_err(with_advice)?;
        }
        Ok(ReplayedLog { replayed, ranges, checkpoint_error })
    }

    /// An open that skips damage uses no checkpoint.
    fn find_checkpoint(&self, observed: Option<Observed>) -> Result<FoundCheckpoint> {
        if let RecoveryPolicy::Skip(_) = self.policy {
            return Ok(FoundCheckpoint::default());
        }
        let Self { dir, identity, options, environment, .. } = self;
        let found = checkpoint::find(environment, dir, identity.store_id, observed, short_bytes(options))?;
        Ok(if options.whole_history { found.without_index() } else { found })
    }

    /// Replays the undecided frames into `builder`. A writer also makes the log writable.
    pub(super) fn settle_log(
        &mut self,
        recovered: Recovered,
        segments: Arc<SegmentTable>,
        builder: &mut IndexBuilder,
        publisher: Option<Arc<Publisher>>,
    ) -> Result<SettledLog> {
        let disk = &self.environment.disk;
        let catalog = CatalogFile::new(Arc::clone(disk), self.dir.clone(), recovered.catalog.clone());
        let log_kind = self.identity.log_kind();
        let reserve = Reserve::open(disk, &self.dir, log_kind, self.segment_bytes(), &segments);
        let torn_bytes = recovered.active.as_ref().map_or(0, |active| active.torn_bytes);
        self.counters.torn_bytes.store(torn_bytes, Ordering::Relaxed);
        let mut log = SettledLog {
            writer: None,
            context: None,
            catalog: Arc::new(catalog),
            segments,
            reserve: Arc::new(reserve.kept_small(self.options.count_overhead)),
            state: recovered.state,
            tail: LogOffset::default(),
            recorded_history: recovered.catalog.history,
        };
        match self.intent {
            Intent::Read => self.settle_as_reader(&mut log, &recovered, builder)?,
            Intent::Write => self.settle_as_writer(&mut log, recovered, builder, publisher)?,
        }
        if self.policy.skips() {
            include_moved_entries(&mut log.state, &log.segments);
        }
        log.segments.now().assign_linked();
        Ok(log)
    }

    fn settle_as_reader(
        &mut self,
        log: &mut SettledLog,
        recovered: &Recovered,
        builder: &mut IndexBuilder,
    ) -> Result<()> {
        log.tail = match &recovered.active {
            Some(active) => {
                replay_undecided(active, &self.identity, &mut log.state, &mut self.policy, builder)?;
                active.segment.log_offset(active.end)
            }
            None => end_of_frames(&log.segments),
        };
        Ok(())
    }

    fn settle_as_writer(
        &self,
        log: &mut SettledLog,
        recovered: Recovered,
        builder: &mut IndexBuilder,
        publisher: Option<Arc<Publisher>>,
    ) -> Result<()> {
        let Self { options, guard, background_errors, .. } = self;
        let context = LogContext {
            environment: self.environment.clone(),
            dir: self.dir.clone(),
            identity: self.identity,
            catalog: Arc::clone(&log.catalog),
            segments: Arc::clone(&log.segments),
            next_segment: Arc::default(),
            reserve: Arc::clone(&log.reserve),
            sealer: Arc::new(Sealer::new(sealing_of(options), self.segment_bytes())),
        };
        let writer =
            resume_and_publish(&context, recovered, builder, publisher, guard, options, background_errors)?;
        // The open may have survived a failed sync. It is better to report that now than at the first commit.
        if let Some(error) = guard.poisoned.get() {
            return Err(error.clone());
        }
        log.state = writer.state;
        log.tail = writer.tail();
        log.writer = Some(writer);
        log.context = Some(context);
        Ok(())
    }

    fn segment_bytes(&self) -> u64 {
        align_up(self.options.segment_bytes, PAGE_BYTES)
    }
}

/// Checks that the end of the log is consistent. For a writer, also checks that no counter is exhausted.
pub(in crate::open) fn check_end(
    dir: &Path,
    identity: &Identity,
    recovered: &Recovered,
    intent: Intent,
) -> Result<()> {
    let state = match &recovered.active {
        Some(active) => state_with_undecided(active, identity, recovered.state)?,
        None => recovered.state,
    };
    // The retention watermark is the oldest retained commit, or the next commit if none is retained.
    if state.retention_watermark > state.last_sequence.next() {
        let text = format!(
            "the retention watermark of {} is {}, after the last commit, {}",
            dir.display(),
            state.retention_watermark,
            state.last_sequence
        );
        return Err(Error::new(ErrorKind::Damaged, text));
    }
    match intent {
        Intent::Read => Ok(()),
        Intent::Write => check_numbers(dir, recovered, &state),
    }
}

/// The end of a log that has no active segment.
fn end_of_frames(segments: &SegmentTable) -> LogOffset {
    let framed = segments.all().into_iter().filter(|segment| segment.kind.has_frames());
    framed.map(|segment| segment.log_offset(segment.end())).max().unwrap_or_default()
}

/// For a damaged store: raises the last sequence to the newest commit of any segment, and retains no commit.
/// Entries that compaction has moved can be newer than all that is left of the log, and every view must
/// include them.
fn include_moved_entries(log_state: &mut LogState, segments: &SegmentTable) {
    let newest = segments.all().iter().map(|segment| segment.last_sequence()).max().unwrap_or(0);
    log_state.last_sequence = log_state.last_sequence.max(Sequence(newest));
    log_state.retention_watermark = log_state.last_sequence.next();
}

/// When the writer seals its full segments. The leader of a shared store does so at once, because it may lose
/// its lock whenever it is idle.
fn sealing_of(options: &Options) -> Sealing {
    if options.shared {
        Sealing::AtOnce
    } else if options.environment.background {
        Sealing::InBackground
    } else {
        Sealing::OnDemand
    }
}
