//! Tells operators how near a store is to its bound, from its last measurement and its last refusal.
//!
//! Invariant: the status takes no lock, so a server can report it while its disk hangs.

use std::sync::atomic::Ordering;

use pentad_core::reports::SizeReport;

use super::Size;

/// Less room holds hardly any entry.
const ROOM_BYTES_MIN: u64 = 64;
/// With more room, or an eighth of the bound, a refusal means that the write is large, and not that the store is full.
const FULL_ROOM_BYTES_MAX: u64 = 1 << 20;

// These texts have no figure, because every client can read the status of a server.
const FULL: &str = "the store has reached its size bound. Puts that add data are refused; reads and deletes continue. \
                    Delete entries, or raise --size-max. `pentad stats` shows the size of each namespace";
const FULL_OF_PROTECTED: &str = "tokens, leases and table types fill the size bound, and are never evicted. Delete \
                                 some, or raise --size-max. `pentad stats` shows the size of each namespace";

impl Size {
    pub(crate) fn status(&self) -> Option<SizeReport> {
        let bound = self.bound?;
        let bytes = self.measured_bytes.load(Ordering::Relaxed);
        let room = bound.bytes().saturating_sub(bytes);
        let is_refusing = self.refused_bytes.load(Ordering::Relaxed) > room;
        let why_full = if bound.evicts() {
            let protected = self.measured_protected_bytes.load(Ordering::Relaxed).min(bytes);
            (protected + ROOM_BYTES_MIN > bound.bytes()).then_some(FULL_OF_PROTECTED)
        } else {
            let has_little_room = room < FULL_ROOM_BYTES_MAX.min(bound.bytes() / 8);
            (room < ROOM_BYTES_MIN || (is_refusing && has_little_room)).then_some(FULL)
        };
        let evicted_entries = self.evicted_entries.load(Ordering::Relaxed);
        Some(SizeReport {
            bytes,
            bytes_max: bound.bytes(),
            evicts: bound.evicts(),
            evicted_entries,
            is_refusing,
            why_full,
        })
    }

    pub(super) fn note_measurement(&self, bytes: u64) {
        let Some(bound) = self.bound else { return };
        self.measured_bytes.store(bytes, Ordering::Relaxed);
        let refused = self.refused_bytes.load(Ordering::Relaxed);
        if refused <= bound.bytes().saturating_sub(bytes) {
            // This fails only after a newer refusal, which must stay.
            _ = self.refused_bytes.compare_exchange(refused, 0, Ordering::Relaxed, Ordering::Relaxed);
        }
    }

    /// Records a write that did not fit. A write larger than the bound says nothing about the store.
    pub(crate) fn note_refusal(&self, added: u64) {
        if self.bound.is_some_and(|bound| !bound.evicts() && added <= bound.bytes()) {
            self.refused_bytes.store(added, Ordering::Relaxed);
        }
    }
}
