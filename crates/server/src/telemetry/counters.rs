//! `Telemetry`: all counters and events of a node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwapOption;

use super::calls::Calls;
use super::events::Events;
use super::recent::Recent;
use super::refusals::Refusals;

/// Counters and events since the start of the node.
#[derive(Debug, Default)]
pub struct Telemetry {
    pub(crate) backup: std::sync::OnceLock<Box<dyn super::BackupMonitor>>,
    pub(crate) calls: Calls,
    pub(crate) recent: Recent,
    pub events: Events,
    pub(crate) refusals: Arc<Refusals>,
    /// Why clients refuse the certificate of this node, as of the last check.
    pub(crate) certificate_fault: ArcSwapOption<String>,
    /// Open change streams of clients.
    pub(crate) watches: OpenCounter,
}

/// The number of open things of one kind, such as watches.
#[derive(Clone, Debug, Default)]
pub(crate) struct OpenCounter(Arc<AtomicU64>);

/// Counts as one open thing until it is dropped.
#[derive(Debug)]
pub(crate) struct OpenGuard(Arc<AtomicU64>);

impl OpenCounter {
    /// Counts one more.
    pub(crate) fn one(&self) -> OpenGuard {
        self.0.fetch_add(1, Ordering::Relaxed);
        OpenGuard(Arc::clone(&self.0))
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl Drop for OpenGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
