//! Implements `Files` for `Directory`: the statistics, the maintenance and the backups that a server offers
//! to its operators.
//!
//! Most methods only call the engine. `metrics` names the figures that a server exports. `lend_backup` starts a
//! thread that keeps the files of a backup while the server sends them.
//!
//! Invariant: the name of a metric never changes its meaning, because dashboards and alerts depend on it.

use std::fmt::Display;
use std::sync::{Arc, mpsc};

use pentad_engine::replica::LentBackup;
use pentad_engine::{Progress, Sequence};
use pentad_keyspace::files::{
    BackupFiles, CompactReport, DiskSpace, Files, LargeCommits, Observer, Report, SizeReport, VerifyReport,
};
use pentad_keyspace::{Error, ErrorKind, KeyRange, Result, Watch, WatchRequest, on_thread, wait};

use super::Directory;
use super::watch::DirectoryWatch;
use crate::errors::keyspace_error;

impl Files for Directory {
    fn incarnation(&self) -> [u8; 16] {
        self.store.incarnation()
    }

    fn restored_at(&self) -> Option<u64> {
        self.store.restored_at().map(|time| time.0)
    }

    fn time(&self) -> u64 {
        self.store.to_wall_time(self.store.now()).0
    }

    fn keys(&self) -> u64 {
        self.store.own_keyspace().len()
    }

    fn served_watch(
        &self,
        request: WatchRequest,
        range: KeyRange,
        large_commits: LargeCommits,
    ) -> Result<Box<dyn Watch>> {
        let watch = DirectoryWatch::open(&self.store, request).map_err(keyspace_error)?;
        Ok(Box::new(watch.served(range, large_commits)))
    }

    fn needs_replay(&self, sequence: u64) -> bool {
        self.store.needs_replay(Sequence(sequence))
    }

    fn check_not_recreated(&self, sequence: u64) -> Result<()> {
        self.store.check_not_recreated(Sequence(sequence)).map_err(keyspace_error)
    }

    fn check_writable(&self) -> Result<()> {
        self.store.check_health().map_err(keyspace_error)
    }

    fn disk_space(&self) -> DiskSpace {
        self.store.disk_space()
    }

    fn size(&self) -> Option<SizeReport> {
        self.store.size_status()
    }

    fn undo_limit(&self) -> Option<String> {
        self.store.undo_limit()
    }

    fn measure_size(&self) -> Result<()> {
        self.store.size_bytes().map(drop).map_err(keyspace_error)
    }

    fn lock_for_server(&self) -> Result<Box<dyn Send>> {
        self.store.lock_for_server().map_err(keyspace_error)
    }

    fn check_options(&self) -> Result<()> {
        self.store.check_options().map_err(keyspace_error)
    }

    fn report(&self) -> Report {
        let stats = self.store.stats();
        let mut warnings = Vec::new();
        if let Some(why) = &stats.checkpoint_failure {
            warnings.push(format!("No checkpoint could be written: {why}"));
        }
        warnings.extend(stats.upkeep_failures);
        if stats.poisoned {
            warnings.push("The disk has failed, and the store accepts no writes.".to_owned());
        }
        if let Err(why) = self.check_options() {
            warnings.push(format!("A setting may not hold: {why}"));
        }
        Report {
            keys: stats.keys,
            disk_bytes: stats.disk_bytes,
            live_bytes: stats.live_bytes,
            dead_bytes: stats.dead_bytes,
            index_bytes: stats.index_bytes,
            segments: stats.segments,
            compactions: stats.compactions,
            namespaces_fault: stats.namespaces_fault,
            warnings,
        }
    }

    fn metrics(&self, add: &mut dyn FnMut(&'static str, &str, &dyn Display)) {
        let stats = self.store.stats();

        // Gauges: the current state of the store.
        for (name, help, value) in [
            ("pentad_store_keys", "Live keys.", stats.keys),
            ("pentad_store_sequence", "Sequence number of the last commit.", stats.sequence.0),
            ("pentad_store_disk_bytes", "Size of the files of the store.", stats.disk_bytes),
            (
                "pentad_store_live_bytes",
                "Bytes of entries that readers can still reach, including older versions.",
                stats.live_bytes,
            ),
            ("pentad_store_held_bytes", "Bytes of older versions among the live bytes.", stats.held_bytes),
            ("pentad_store_dead_bytes", "Bytes that compaction can free.", stats.dead_bytes),
            (
                "pentad_store_obsolete_bytes",
                "Bytes of compacted files that the next checkpoint frees.",
                stats.obsolete_bytes,
            ),
            ("pentad_store_index_bytes", "Memory of the indexes.", stats.index_bytes),
            (
                "pentad_store_checkpoint_age_bytes",
                "Bytes of the log that the next start would read.",
                stats.checkpoint_age_bytes,
            ),
            ("pentad_store_segments", "Segments of the store.", stats.segments + stats.stream_segments),
            ("pentad_store_snapshots", "Open snapshots and ranges.", stats.snapshots),
            (
                "pentad_store_is_poisoned",
                "Whether the store refuses writes after a disk failure.",
                u64::from(stats.poisoned),
            ),
        ] {
            add(name, help, &value);
        }
        // Only a store with a size bound has these metrics.
        if let Some(size) = self.size() {
            add(
                "pentad_store_size_bytes",
                "Bytes of the live entries, which the size bound limits.",
                &size.bytes,
            );
            add("pentad_store_size_max_bytes", "The size bound.", &size.bytes_max);
            add(
                "pentad_store_evicted_keys_total",
                "Entries that this server has evicted at the size bound.",
                &size.evicted_entries,
            );
        }
        // The background errors report unreadable positions.
        if let Ok(feeds) = self.store.feeds() {
            let kept = || feeds.iter().filter(|feed| feed.held_bytes.is_some());
            let lag = kept().map(|feed| feed.lag).max().unwrap_or(0);
            add("pentad_feed_lag_commits", "Commits after the position of the slowest feed.", &lag);
            let held_bytes = kept().filter_map(|feed| feed.held_bytes).max().unwrap_or(0);
            add(
                "pentad_feed_held_bytes",
                "Bytes of the log after the position of the slowest feed.",
                &held_bytes,
            );
            add(
                "pentad_feeds_lost",
                "Feeds whose next commit is no longer retained.",
                &(feeds.len() - kept().count()),
            );
        }
        let age = stats.oldest_snapshot_age.unwrap_or_default().as_secs_f64();
        add("pentad_store_oldest_snapshot_seconds", "Age of the oldest open snapshot.", &age);

        // Counters: the work that the store has done.
        for (name, help, value) in [
            ("pentad_store_commits_total", "Commits since the store was opened.", stats.commits),
            ("pentad_store_syncs_total", "Syncs of the log of the store.", stats.syncs),
            ("pentad_store_written_bytes_total", "Bytes written by commits.", stats.written_bytes),
            ("pentad_store_compactions_total", "Compactions.", stats.compactions),
            (
                "pentad_store_compaction_read_bytes_total",
                "Bytes read by compactions.",
                stats.compaction_read_bytes,
            ),
            (
                "pentad_store_compaction_written_bytes_total",
                "Bytes written by compactions.",
                stats.compaction_written_bytes,
            ),
        ] {
            add(name, help, &value);
        }
    }

    fn feeds(&self) -> Result<Vec<pentad_keyspace::feeds::FeedStatus>> {
        self.store.feeds().map_err(keyspace_error)
    }

    fn compact(&self, observer: Observer<'_>) -> Result<CompactReport> {
        let mut observer = |progress: Progress| observer(progress.done_bytes, progress.total_bytes);
        self.store.compact_with(&mut observer).map_err(keyspace_error)
    }

    fn verify(&self, observer: Observer<'_>) -> Result<VerifyReport> {
        let mut observer = |progress: Progress| observer(progress.done_bytes, progress.total_bytes);
        self.store.verify(&mut observer).map_err(keyspace_error)
    }

    fn lend_backup(&self) -> Result<Arc<dyn BackupFiles>> {
        let store = self.store.clone();
        let (backup_sender, backup_receiver) = mpsc::channel();
        let (release_sender, release_receiver) = mpsc::channel();
        // The engine keeps the files of a backup only until the closure returns. So this thread hands the
        // backup over, and then waits in the closure until `release_sender` is dropped.
        let keeper = on_thread("pentad-backup", move |_| {
            store.lend_backup(|backup| {
                let sent = backup_sender.send(backup);
                let _disconnected = release_receiver.recv();
                drop(sent);
            })
        })?;
        let Ok(backup) = backup_receiver.recv() else {
            // The thread has ended without a backup. Its result has the reason.
            wait(keeper)?.map_err(keyspace_error)?;
            return Err(Error::new(ErrorKind::Other, "the store has lent no backup"));
        };
        Ok(Arc::new(PinnedBackup { backup, _release: release_sender }))
    }

    fn hold_log(&self, backup: &str, copied: u64) -> bool {
        self.store.hold_log(backup, copied)
    }
}

/// A backup whose files stay readable, and hold up compaction, until this value is dropped.
struct PinnedBackup {
    backup: LentBackup,
    /// Dropping this sender ends the thread that keeps the files.
    _release: mpsc::Sender<()>,
}

impl BackupFiles for PinnedBackup {
    fn record(&self) -> &[u8] {
        self.backup.record()
    }

    fn length(&self, segment: &str) -> Option<u64> {
        self.backup.length(segment)
    }

    fn read(&self, segment: &str, at: u64, buffer: &mut [u8]) -> Result<()> {
        self.backup.read(segment, at, buffer).map_err(keyspace_error)
    }
}
