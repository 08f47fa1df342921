//! The rows that leave the table of requests, and the store, together with the next applied request.
//!
//! Invariant: an evicted row leaves a watermark above its number in the same commit. A settled row needs no
//! watermark, because the new row of its client implies it.

use std::collections::BTreeMap;

use pentad_engine::Batch;

use super::{ClientId, Requests};
use crate::raft::replica::keys::{RequestKey, SystemEntry, WatermarkRecord, request_entry, watermark_entry};

#[derive(Debug, Default)]
pub(in crate::raft::replica) struct Eviction {
    rows: Vec<RequestKey>,
    /// The new watermark of each client that loses a row to the limits.
    raised: BTreeMap<ClientId, WatermarkRecord>,
    /// Clients whose watermarks are dropped because the table was full.
    dropped: Vec<ClientId>,
    /// The client of the new request, if the request settles the client's watermark.
    settled: Option<ClientId>,
}

impl Eviction {
    pub(super) fn new(table: &Requests, key: &RequestKey, settled_below: u64) -> Self {
        let RequestKey { client, number } = key;
        debug_assert!(settled_below <= *number, "a request settles those before it");
        let known = table.clients.get(client);
        let settled_rows = known.into_iter().flat_map(|known| known.rows.range(..settled_below));
        let rows: Vec<RequestKey> =
            settled_rows.map(|(&number, _)| RequestKey { client: *client, number }).collect();
        let mut eviction = Self { rows, ..Self::default() };
        eviction.evict(table, |key| key.client == *client && key.number < settled_below);
        if let Some(watermark) = table.watermark(client)
            && watermark.below <= settled_below
            && !eviction.raised.contains_key(client)
        {
            eviction.settled = Some(*client);
        }
        eviction.drop_oldest_watermarks(table);
        eviction
    }

    /// Evicts the oldest rows until the rest and a new one fit. Rows that leave anyway do not count.
    fn evict(&mut self, table: &Requests, is_removed_anyway: impl Fn(&RequestKey) -> bool) {
        let bytes_of = |key: &RequestKey| table.row(key).map_or(0, |row| row.bytes);
        let mut rows_left = table.by_index.len() - self.rows.len();
        let mut bytes_left = table.bytes - self.rows.iter().map(bytes_of).sum::<u64>();
        for (index, key) in &table.by_index {
            if rows_left < table.limits.rows && bytes_left <= table.limits.bytes {
                break;
            }
            if is_removed_anyway(key) {
                continue;
            }
            self.rows.push(*key);
            rows_left -= 1;
            bytes_left -= bytes_of(key);
            let RequestKey { client, number } = *key;
            let before = self.raised.get(&client).copied().or(table.watermark(&client));
            let below = number.saturating_add(1).max(before.map_or(0, |watermark| watermark.below));
            self.raised.insert(client, WatermarkRecord { index: *index, below });
        }
    }

    /// Drops the oldest watermarks until the rest fit. The raised watermarks are newer than all others.
    fn drop_oldest_watermarks(&mut self, table: &Requests) {
        let is_new = |client: &&ClientId| table.watermark(client).is_none();
        let mut count = table.watermarks.len() + self.raised.keys().filter(is_new).count();
        count -= usize::from(self.settled.is_some());
        for (_, client) in &table.watermarks {
            if count <= table.limits.watermarks {
                return;
            }
            if !self.raised.contains_key(client) && self.settled != Some(*client) {
                self.dropped.push(*client);
                count -= 1;
            }
        }
        let mut newest: Vec<(u64, ClientId)> =
            self.raised.iter().map(|(client, watermark)| (watermark.index, *client)).collect();
        newest.sort_unstable();
        for (_, client) in newest.into_iter().take(count.saturating_sub(table.limits.watermarks)) {
            self.raised.remove(&client);
            self.dropped.push(client);
        }
    }

    pub(super) fn rows(&self) -> &[RequestKey] {
        &self.rows
    }

    pub(super) fn raised(&self) -> impl Iterator<Item = (&ClientId, &WatermarkRecord)> {
        self.raised.iter()
    }

    pub(super) fn dropped(&self) -> &[ClientId] {
        &self.dropped
    }

    pub(super) fn is_watermark_settled(&self) -> bool {
        self.settled.is_some()
    }

    /// All clients that lose a row or a watermark.
    pub(super) fn clients(&self) -> impl Iterator<Item = &ClientId> {
        self.rows.iter().map(|key| &key.client).chain(&self.dropped)
    }

    /// The changed system entries.
    pub(in crate::raft::replica) fn entries(&self) -> impl Iterator<Item = SystemEntry> + '_ {
        let rows = self.rows.iter().map(|key| (request_entry(key), None));
        let raised =
            self.raised.iter().map(|(client, watermark)| (watermark_entry(client), Some(watermark.encode())));
        let gone = self.dropped.iter().chain(&self.settled).map(|client| (watermark_entry(client), None));
        rows.chain(raised).chain(gone)
    }

    /// Adds these changes to a commit.
    pub(in crate::raft::replica) fn add_to(&self, batch: &mut Batch) {
        for (name, value) in self.entries() {
            match value {
                Some(value) => batch.put_system(name, value),
                None => batch.delete_system(name),
            };
        }
    }
}
