//! Step 5 of an open: assembles the state that answers reads.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::Loader;
use super::indexes::RetainedCommits;
use super::log::SettledLog;
use crate::env::Lock;
use crate::env::lock::{Mutex, OnceLock};
use crate::error::Result;
use crate::index::Index;
use crate::log::feature_flags::FeatureFlags;
use crate::open::directory::Intent;
use crate::open::namespaces::load_namespaces;
use crate::options::Retention;
use crate::state::lifecycle::Lifecycle;
use crate::state::log_entries::LogEntries;
use crate::state::namespaces::Namespaces;
use crate::state::pins::Pins;
use crate::state::published::Published;
use crate::state::replayed_history::ReplayedHistory;
use crate::state::short_streams::ShortStreams;
use crate::state::store_state::{LogFiles, StoreState};
use crate::state::wakeups::Wakeups;

impl Loader<'_> {
    /// Assembles the state, and loads its namespaces. The caller must still load the settings.
    pub(super) fn into_state(
        self,
        log: &SettledLog,
        retained: RetainedCommits,
        index: Index<LogEntries>,
        lock: Box<dyn Lock>,
    ) -> Result<StoreState> {
        let RetainedCommits { time, batches, history_begin } = retained;
        let read_only = self.intent == Intent::Read;
        self.counters.opened(log.tail);
        let files = LogFiles {
            identity: self.identity,
            feature_flags: FeatureFlags::load(&self.identity, &log.catalog),
            catalog: Arc::clone(&log.catalog),
            segments: Arc::clone(&log.segments),
            reserve: Arc::clone(&log.reserve),
            skipped: self.policy.into_skipped(),
        };
        let state = StoreState {
            lifecycle: Lifecycle::new(self.dir.clone(), read_only, self.guard, lock, self.process),
            log: files,
            environment: self.environment,
            dir: self.dir,
            options: self.options.clone(),
            index,
            scratch: self.scratch,
            namespaces: Namespaces::default(),
            published: Published::new(log.state.last_sequence, log.tail),
            pins: Pins::new(history_begin),
            short_streams: ShortStreams::new(self.options.short_stream_bytes()),
            receipts: Default::default(),
            space_requests: Default::default(),
            batches,
            log_holds: Default::default(),
            feed_holds: Default::default(),
            open_watches: Default::default(),
            watch_window: Default::default(),
            time,
            replayed: ReplayedHistory::new(log.recorded_history, history_begin),
            commit_time: Default::default(),
            // `load_settings` decides these six.
            compression: Default::default(),
            size: Default::default(),
            retention: Mutex::new(Retention::All),
            is_retention_automatic: false.into(),
            history_bytes: None,
            clock_offset: Mutex::default(),
            expiry_seen: AtomicBool::new(false),
            changed: Default::default(),
            wakeups: Wakeups::default(),
            idle_watches: Default::default(),
            key_summaries: Default::default(),
            counters: self.counters,
            background_errors: self.background_errors,
            checkpoint_verified: OnceLock::new(),
            followed: OnceLock::new(),
            compaction_lock: Mutex::default(),
        };
        // The closure says that no view of an older commit is pinned.
        state.index.publish_counts(log.state.last_sequence, |_| false);
        load_namespaces(&state)?;
        Ok(state)
    }
}
