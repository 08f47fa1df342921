//! Monitors a store that has a size bound.
//!
//! Every server runs `monitor_size` as a task. In each round, once a second, the task measures the store. It
//! then logs whether the store has become full or has room again, and how many entries were evicted.
//!
//! Invariant: each kind of line appears at most once a minute, and every eviction counts in one line.

use std::sync::Arc;
use std::time::Duration;

use pentad_keyspace::files::{Files, SizeReport};

use crate::access::Service;
use crate::host::blocking;
use crate::telemetry::Events;

/// The pause between two measurements.
const ROUND: Duration = Duration::from_secs(1);
/// The least number of rounds between two log lines of the same kind.
const ROUNDS_PER_LINE: u64 = 60;

/// Runs as long as the server.
pub(crate) async fn monitor_size(service: Arc<Service>) {
    let mut log = SizeLog::default();
    for round in 0..u64::MAX {
        match measure(&service).await {
            Ok(Some(size)) => {
                log.report_fullness(round, size.why_full, &service.host.telemetry.events);
                // Evictions go to the log only. A cache evicts for ever, so as events they would displace all
                // other events on the status page.
                if let Some(entries) = log.evictions_to_report(round, size.evicted_entries) {
                    let size_max = size.bytes_max;
                    tracing::info!(entries, size_max, "evicted the oldest entries at the size bound");
                }
            }
            // The server has no store with a size bound.
            Ok(None) => {}
            // The server is stopping, or a snapshot replaces its store.
            Err(error) => tracing::debug!(%error, "cannot measure the store"),
        }
        tokio::time::sleep(ROUND).await;
    }
}

/// Brings the size of the store up to date, and returns it. `None` without a store or a size bound.
async fn measure(service: &Service) -> pentad_keyspace::Result<Option<SizeReport>> {
    if service.backend.size().is_none() {
        return Ok(None);
    }
    let keyspace = service.backend.current()?.keyspace;
    // The measurement waits for a running commit, so it runs on a thread that may block.
    blocking(move || keyspace.files().map_or(Ok(()), Files::measure_size)).await?;
    Ok(service.backend.size())
}

/// Remembers what the monitor has logged, and when it may log again.
#[derive(Default)]
struct SizeLog {
    /// The store's count of evictions when they were last logged.
    logged_evictions: u64,
    /// The first round that may log evictions again.
    next_eviction_round: u64,
    /// Whether the last event has said that the store is full.
    is_full: bool,
    /// The first round that may warn of a full store again.
    next_warning_round: u64,
}

impl SizeLog {
    /// The number of evictions since the last line, if there were any and a line is due. `total` is the
    /// store's count of all its evictions.
    fn evictions_to_report(&mut self, round: u64, total: u64) -> Option<u64> {
        if total < self.logged_evictions {
            // A snapshot has replaced the store, and the new store counts from zero.
            self.logged_evictions = 0;
        }
        let new_evictions = total - self.logged_evictions;
        if new_evictions == 0 || round < self.next_eviction_round {
            return None;
        }
        self.next_eviction_round = round + ROUNDS_PER_LINE;
        self.logged_evictions = total;
        Some(new_evictions)
    }

    /// Adds an event when the store becomes full, and another when it has room again. `why_full` is present
    /// while the store refuses ordinary puts.
    fn report_fullness(&mut self, round: u64, why_full: Option<&str>, events: &Events) {
        match why_full {
            Some(why) if !self.is_full && round >= self.next_warning_round => {
                self.is_full = true;
                self.next_warning_round = round + ROUNDS_PER_LINE;
                events.warn(why);
            }
            None if self.is_full => {
                self.is_full = false;
                events.info("the store has room below its size bound again");
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_at_its_size_bound_logs_once_a_minute() {
        let mut log = SizeLog::default();
        // The store evicts one entry in each of the rounds 1 to 100. The rounds 1, 61 and 121 log them.
        let lines = (0..300).filter_map(|round| log.evictions_to_report(round, round.min(100)));
        assert_eq!(Vec::from_iter(lines), [1, 60, 39]);
        // A lower total comes from a new store, so all of its evictions are new.
        assert_eq!(log.evictions_to_report(300, 5), Some(5));

        // The store is full in every second round. Each of the two minutes gets one warning and one
        // all-clear.
        let events = Events::default();
        for round in 0..120 {
            log.report_fullness(round, (round % 2 == 0).then_some("full"), &events);
        }
        assert_eq!(events.newest().len(), 4);
    }
}
