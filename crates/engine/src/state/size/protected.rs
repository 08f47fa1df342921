//! The protected namespaces, whose entries are never evicted, and their part of the size.
//!
//! Only a scan finds that part. So an evicting store keeps an upper bound of it, and scans when that is too high.
//!
//! Invariant: the upper bound changes only under the lock of the log writer.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::format::keyspace::Keyspace;
use crate::state::store_state::StoreState;

const TOKENS: &str = "pentad-tokens";
const LEASES: &str = "etcd-leases";
/// The namespaces of the tokens, the leases of etcd and the types of tables. The crates above the engine own them.
const PROTECTED: [&str; 3] = [TOKENS, LEASES, "pentad-tables"];
/// The record of the node that expires the leases, and the most bytes of its entry.
const LESSOR: &[u8] = b"n";
const LESSOR_BYTES_MAX: u64 = 64;

/// A scan of more entries delays the next one, so that refused writes cannot keep the store busy.
const SHORT_SCAN_ENTRIES: u64 = 4096;
const DELAY_NS_PER_ENTRY: u64 = 5_000;

/// Whether the entries of a namespace are never evicted.
pub fn is_protected_namespace(name: &str) -> bool {
    PROTECTED.contains(&name)
}

/// Whether an entry of `bytes` is never refused at a size bound. A full store needs these entries to get room again:
/// a client needs a token to delete, and leases expire only with a lessor.
pub fn is_exempt_entry(namespace: &str, key: &[u8], bytes: u64) -> bool {
    namespace == TOKENS || (namespace == LEASES && key == LESSOR && bytes <= LESSOR_BYTES_MAX)
}

/// The bytes in the protected namespaces of an evicting store.
#[derive(Debug)]
pub(crate) struct ProtectedBytes {
    /// The result of the last scan.
    scanned: AtomicU64,
    /// The same plus all entries that were written since; `u64::MAX` before the first scan.
    upper_bound: AtomicU64,
    /// On the monotonic clock.
    next_scan_ns: AtomicU64,
}

impl Default for ProtectedBytes {
    fn default() -> Self {
        Self { scanned: 0.into(), upper_bound: u64::MAX.into(), next_scan_ns: 0.into() }
    }
}

impl ProtectedBytes {
    pub(super) fn scanned(&self) -> u64 {
        self.scanned.load(Ordering::Relaxed)
    }

    /// Whether these bytes and `added` more are within `limit` for certain.
    pub(crate) fn surely_fit(&self, added: u64, limit: u64) -> bool {
        self.upper_bound.load(Ordering::Acquire).saturating_add(added) <= limit
    }

    /// Counts an entry before it is published.
    pub(crate) fn add(&self, bytes: u64) {
        let sum = self.upper_bound.load(Ordering::Acquire).saturating_add(bytes);
        self.upper_bound.store(sum, Ordering::Release);
    }
}

impl StoreState {
    pub(crate) fn is_protected(&self, keyspace: Keyspace) -> bool {
        self.namespaces.has_name(keyspace, is_protected_namespace)
    }

    /// Whether the protected entries and `added` more bytes are within `limit`. No commit may run meanwhile, or wait in
    /// the current group.
    pub(crate) fn protected_bytes_fit(&self, added: u64, limit: u64) -> bool {
        let protected = &self.size.protected;
        if added <= limit && !protected.surely_fit(added, limit) {
            self.scan_protected_if_due();
        }
        protected.surely_fit(added, limit)
    }

    fn scan_protected_if_due(&self) {
        let protected = &self.size.protected;
        let clock = &self.environment.clock;
        if clock.monotonic_ns() < protected.next_scan_ns.load(Ordering::Relaxed) {
            return;
        }
        let view = self.view();
        let mut entries: u64 = 0;
        let mut bytes = self.stream_bytes(|keyspace| self.is_protected(keyspace));
        for name in PROTECTED {
            // A namespace whose registration is damaged has no name, and so no protection.
            let Ok(Some(keyspace)) = self.namespaces.find(name) else { continue };
            self.each_entry_size(keyspace, view, |entry_bytes| {
                entries += 1;
                bytes += entry_bytes;
            });
        }
        protected.scanned.store(bytes, Ordering::Relaxed);
        protected.upper_bound.store(bytes, Ordering::Release);
        let delay_ns = entries.saturating_sub(SHORT_SCAN_ENTRIES) * DELAY_NS_PER_ENTRY;
        protected.next_scan_ns.store(clock.monotonic_ns() + delay_ns, Ordering::Relaxed);
    }
}
