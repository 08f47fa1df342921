//! The end of the log that a store retains for its watches, whatever its retention says.
//!
//! Invariant: no single write ends a watch that has kept up. Such a watch may not have read the commits just before that
//! write, such as its evictions. So the longest recent write comes on top of the window.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// A watch may lag by this many bytes of the log, and by as many bytes of previous values.
pub(crate) const WATCHED_BYTES: u64 = 16 << 20;

#[derive(Debug, Default)]
pub(crate) struct WatchWindow {
    longest_write_bytes: AtomicU64,
    /// The bytes of the writes after the longest write.
    later_bytes: AtomicU64,
    /// The surplus of the history when its first commit last had to stay for the watches, or 0.
    pub(crate) tolerated_surplus: AtomicU64,
}

impl WatchWindow {
    /// Counts a group of commits before it is published. Only one caller at a time.
    pub(crate) fn note_write(&self, bytes: u64) {
        let later_bytes = self.later_bytes.load(Relaxed) + bytes;
        if bytes >= self.longest_write_bytes.load(Relaxed) || later_bytes >= WATCHED_BYTES {
            self.longest_write_bytes.store(bytes, Relaxed);
            self.later_bytes.store(0, Relaxed);
        } else {
            self.later_bytes.store(later_bytes, Relaxed);
        }
    }

    /// The length of the window.
    pub(super) fn bytes(&self) -> u64 {
        WATCHED_BYTES + self.longest_write_bytes.load(Relaxed)
    }
}
