//! Measures a bounded store each second, and logs its evictions and the times when it is full.
//!
//! Invariant: each kind of line appears at most once a minute, and every eviction counts in one line.

use std::sync::Arc;
use std::time::Duration;

use pentad_keyspace::files::{Files, SizeReport};

use crate::access::Service;
use crate::host::blocking;
use crate::telemetry::Events;

const ROUND: Duration = Duration::from_secs(1);
const ROUNDS_PER_LINE: u64 = 60;

/// Runs as long as the server.
pub(crate) async fn monitor_size(service: Arc<Service>) {
    let mut log = SizeLog::default();
    for round in 0.. {
        match measure(&service).await {
            Ok(Some(size)) => {
                log.report_fullness(round, size.why_full, &service.host.telemetry.events);
                // No event, because a cache evicts for ever and would displace all others on the status page.
                if let Some(entries) = log.evictions_to_report(round, size.evicted_entries) {
                    let size_max = size.bytes_max;
                    tracing::info!(entries, size_max, "evicted the oldest entries at the size bound");
                }
            }
            Ok(None) => {}
            // The server is stopping, or a snapshot replaces its store.
            Err(error) => tracing::debug!(%error, "cannot measure the store"),
        }
        tokio::time::sleep(ROUND).await;
    }
}

async fn measure(service: &Service) -> pentad_keyspace::Result<Option<SizeReport>> {
    if service.backend.size().is_none() {
        return Ok(None);
    }
    let keyspace = service.backend.current()?.keyspace;
    blocking(move || keyspace.files().map_or(Ok(()), Files::measure_size)).await?;
    Ok(service.backend.size())
}

/// The last lines of the log, and the first rounds for the next ones.
#[derive(Default)]
struct SizeLog {
    evicted_entries: u64,
    next_eviction_round: u64,
    is_full: bool,
    next_warning_round: u64,
}

impl SizeLog {
    fn evictions_to_report(&mut self, round: u64, total: u64) -> Option<u64> {
        if total < self.evicted_entries {
            // A snapshot has replaced the store, and its counter.
            self.evicted_entries = 0;
        }
        if total == self.evicted_entries || round < self.next_eviction_round {
            return None;
        }
        self.next_eviction_round = round + ROUNDS_PER_LINE;
        Some(total - std::mem::replace(&mut self.evicted_entries, total))
    }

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
        let lines = (0..300).filter_map(|round| log.evictions_to_report(round, round.min(100)));
        assert_eq!(Vec::from_iter(lines), [1, 60, 39]);
        assert_eq!(log.evictions_to_report(300, 5), Some(5));

        let events = Events::default();
        for round in 0..120 {
            log.report_fullness(round, (round % 2 == 0).then_some("full"), &events);
        }
        assert_eq!(events.newest().len(), 4);
    }
}
