//! Garbage collection: drops the versions that no view can see.

use super::entries::Entries;
use super::gc::Waste;
use super::state::{Index, SLICE};
use super::version::{Extent, View};
use crate::format::address::Address;
use crate::numbers::Sequence;

impl<E: Entries> Index<E> {
    /// Drops the versions that no view at or above `horizon` can see, and calls `dropped` for each. The cost
    /// depends on their number, not on the number of keys.
    pub(crate) fn collect(&self, horizon: View, dropped: &mut dyn FnMut(&Extent)) {
        let horizon = self.raise_horizon(horizon);
        self.reap(horizon.time);
        loop {
            // Taken first, so that a checkpoint finds each expired key in the accounts or in the queue.
            let mut garbage = self.writer();
            let mut expired = self.accounts().take_expired(horizon.time, SLICE);
            expired.extend(self.named_accounts().take_expired(horizon.time, SLICE));
            self.fetch_expired(&expired);
            for &deadline in &expired {
                for version in self.newest_until(deadline) {
                    garbage.push_expired(version.born, deadline);
                }
            }
            let due = garbage.take(horizon, SLICE);
            if expired.is_empty() && due.is_empty() {
                break;
            }
            for waste in &due {
                match waste {
                    Waste::Older(extent) => dropped(extent),
                    Waste::Tombstone { hash, extent } => {
                        self.forget(*hash, extent.address);
                        dropped(extent);
                    }
                    Waste::Expired(deadline) => {
                        // If it is not the newest any more, whatever came above it has queued it. Of several keys with one
                        // hash and deadline each has been queued for itself.
                        let due = self.newest_until(*deadline).into_iter();
                        for version in due.filter(|version| horizon.includes(version.born)) {
                            self.forget(deadline.hash, version.address);
                            dropped(&version.extent());
                        }
                    }
                }
            }
        }
    }

    pub(super) fn forget(&self, hash: u64, address: Address) -> bool {
        let crowded = self.crowds.change(hash, |crowd| {
            let shown = self.entries.show(address, |entry| crowd.remove(entry.space, entry.key, address));
            shown.unwrap_or_else(|| crowd.search_and_remove(address))
        });
        crowded.unwrap_or_else(|| self.slots.remove(hash, address))
    }

    /// The sizes of all versions that are held for older views alone: replaced, deleted or expired.
    pub(crate) fn held_bytes(&self) -> u64 {
        let replaced = self.writer().bytes();
        let expired = self.accounts().expired_bytes() + self.named_accounts().expired_bytes();
        replaced + expired + self.hidden_bytes()
    }

    /// The sizes of the replaced and deleted ones that a horizon at this commit would free.
    pub(crate) fn held_bytes_until(&self, horizon: Sequence) -> u64 {
        self.writer().bytes_until(horizon)
    }

    /// The oldest commit that the horizon has to include before so many bytes of replaced versions are free; `None` when they
    /// are not that many.
    pub(crate) fn due_for(&self, bytes: u64) -> Option<Sequence> {
        let garbage = self.writer();
        let mut hidden = 0;
        let ranges = self.hidden();
        let by_range = ranges.iter().find(|one| {
            hidden += one.bytes;
            hidden + garbage.bytes_until(one.id.0) >= bytes
        });
        let by_range = by_range.map(|one| one.id.0);
        garbage.due_for(bytes).into_iter().chain(by_range).min()
    }
}
