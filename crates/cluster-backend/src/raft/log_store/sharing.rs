//! Offers the long values of decided entries to the store, which then refers to them in the log.
//!
//! 1. Align. The Raft log pads an entry so that its values start on multiples of 8 bytes.
//! 2. Wait. The node must have synced the entry. It waits 20 ms for the sync, and otherwise copies the value.
//! 3. Share. The store keeps whole segments, so long values must make up seven eighths of the log's recent
//!    bytes. When they first do, the log starts a new segment.
//! 4. Link. Each linked segment begins a new segment of the store's log. Retention and compaction count the
//!    two as one.
//! 5. Compact. Compaction copies the values that are still live, and removes the link.
//!
//! Shorter values are written twice. Beside them the framing of a put, about 400 bytes, would soon be enough
//! garbage for a compaction, which copies them after all. A node also copies if it compresses, if its store
//! aligns values to 64 bytes, or if the file system has no hard links. The status page shows a refused link.
//!
//! The log never points into the store: each append would need a sync of both, and a snapshot from another node
//! replaces the store.
//!
//! Invariant: an entry means the same with and without its record. So each node decides alone, and copies a
//! value whenever it cannot share it.

use std::io;
use std::time::Duration;

use super::{LogStore, stored_entry};
use crate::command::long_puts;
use crate::env;
use crate::raft::types::{Entry, Payload};

/// Other nodes may decide an entry before this one has synced it. If the sync takes longer than this, the node
/// copies the values, so that it does not hold up the cluster.
const SYNC_WAIT_MAX: Duration = Duration::from_millis(20);

impl LogStore {
    /// Adds its record to each entry whose long values the log shares.
    pub(in crate::raft) async fn share(&self, entries: impl Iterator<Item = &mut Entry>) -> io::Result<()> {
        let long: Vec<_> = entries.filter_map(|entry| Some((long_bytes(entry)?, entry))).collect();
        let Some(last) = long.last().map(|(_, entry)| entry.log_id.index) else { return Ok(()) };
        if !self.log.is_durable(last) {
            env::timeout(SYNC_WAIT_MAX, self.sync()).await.unwrap_or(Ok(()))?;
        }
        for (bytes, entry) in long {
            let Some(record) = self.log.share(entry.log_id.index, bytes)? else { continue };
            // The values have to be slices of this very record.
            let stored = stored_entry::decode(entry.log_id.index, record.bytes().clone())?;
            if stored.log_id == entry.log_id
                && let Payload::Normal(mut command) = stored.payload
            {
                command.record = Some(record);
                entry.payload = Payload::Normal(command);
            }
        }
        Ok(())
    }
}

/// The bytes of the long values of an entry; `None` if it has none.
fn long_bytes(entry: &Entry) -> Option<u64> {
    let Payload::Normal(command) = &entry.payload else { return None };
    let bytes =
        long_puts(&command.message).map(|put| put.value.len() as u64).reduce(|sum, length| sum + length);
    #[cfg(test)]
    let bytes = bytes.map(|bytes| if crate::simulation::shares_every_value() { u64::MAX } else { bytes });
    bytes
}
