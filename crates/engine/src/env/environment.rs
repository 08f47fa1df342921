//! The environment of a store: everything outside the process that it uses.

use std::sync::Arc;

use super::{Clock, Disk, Helpers, OsRandom, Random, RealDisk, SystemClock};

/// The disk, clock and randomness of a store, and whether it has its own threads.
#[derive(Clone, Debug)]
pub struct Environment {
    /// The file system.
    pub disk: Arc<dyn Disk>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// The source of nonces.
    pub random: Arc<dyn Random>,
    /// Whether the store runs background threads (sync markers, automatic compaction, the commit task of
    /// `submit`). Without them, every operation runs on the caller's thread, and polls execute submitted
    /// commits, so a run can be repeated from its seed.
    pub background: bool,
}

impl Environment {
    /// The environment of the operating system.
    pub fn real() -> Self {
        Self {
            disk: Arc::new(RealDisk),
            clock: Arc::new(SystemClock::new()),
            random: Arc::new(OsRandom),
            background: true,
        }
    }

    pub(crate) fn helpers(&self) -> Helpers {
        Helpers { are_allowed: self.background }
    }
}
