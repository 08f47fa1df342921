//! `Eviction`: the plan of what leaves the table of requests when the next request is applied.
//!
//! `Eviction::new` only reads the table, and plans:
//!
//! 1. The rows that the new request settles leave.
//! 2. If the table is still too full, its oldest rows are evicted. Each raises the watermark of its client.
//! 3. The watermark of the new request's client is removed, if the request settles all numbers below it.
//! 4. If there are too many watermarks, the oldest are dropped.
//!
//! For example, a table for three rows holds A1, B1 and A2 of the clients A and B, oldest first. If the new
//! request A3 settles all below 2, then A1 leaves as settled, which makes room. If A3 settles nothing, then
//! A1 is evicted, and the watermark of A becomes 2.
//!
//! The state machine then writes the plan to the store (`entries` or `add_to`), and applies it to the table.
//!
//! Invariant: an evicted row leaves a watermark above its number in the same commit, unless step 4 drops that
//! watermark at once. A settled row needs no watermark, because the new row of its client implies it.

use std::collections::BTreeMap;

use pentad_engine::Batch;

use super::{ClientId, Requests};
use crate::raft::replica::keys::{RequestKey, StoredWatermark, SystemEntry, request_entry, watermark_entry};

#[derive(Debug, Default)]
pub(in crate::raft::replica) struct Eviction {
    /// The rows that leave, whether settled or evicted.
    rows: Vec<RequestKey>,
    /// The new watermark of each client that loses a row to the limits.
    raised: BTreeMap<ClientId, StoredWatermark>,
    /// Clients whose watermarks are dropped because there are too many watermarks. None of them is in
    /// `raised`.
    dropped: Vec<ClientId>,
    /// The client of the new request, if the request settles the client's watermark.
    settled: Option<ClientId>,
}

impl Eviction {
    /// Plans the changes for the new request `key`, which settles its client's requests below
    /// `settled_below`.
    pub(super) fn new(table: &Requests, key: &RequestKey, settled_below: u64) -> Self {
        let RequestKey { client, number } = key;
        debug_assert!(settled_below <= *number, "a request settles those before it");
        let mut rows = Vec::new();
        if let Some(own) = table.clients.get(client) {
            let settled_rows = own.rows.range(..settled_below);
            rows = settled_rows.map(|(&number, _)| RequestKey { client: *client, number }).collect();
        }
        let mut eviction = Self { rows, ..Self::default() };

        let is_settled = |row: &RequestKey| row.client == *client && row.number < settled_below;
        eviction.evict_oldest_rows(table, is_settled);

        // A watermark that has just been raised must stay.
        if let Some(watermark) = table.watermark(client)
            && watermark.below <= settled_below
            && !eviction.raised.contains_key(client)
        {
            eviction.settled = Some(*client);
        }

        eviction.drop_oldest_watermarks(table);
        eviction
    }

    /// Evicts the oldest rows until the table is within its limits and has space for one more row. The rows
    /// for which `is_settled` holds are in `self.rows` already, and leave without a watermark.
    fn evict_oldest_rows(&mut self, table: &Requests, is_settled: impl Fn(&RequestKey) -> bool) {
        let bytes_of = |key: &RequestKey| table.row(key).map_or(0, |row| row.bytes);
        let mut rows_left = table.by_index.len() - self.rows.len();
        let mut bytes_left = table.bytes - self.rows.iter().map(bytes_of).sum::<u64>();
        for (index, key) in &table.by_index {
            // The new row counts towards the limit on rows, hence `<`. It does not count towards the limit on
            // bytes, because the length of its result is not known here.
            if rows_left < table.limits.rows && bytes_left <= table.limits.bytes {
                break;
            }
            if is_settled(key) {
                continue;
            }
            self.rows.push(*key);
            rows_left -= 1;
            bytes_left -= bytes_of(key);
            let RequestKey { client, number } = *key;
            // Requests may be applied out of order, so an earlier eviction may have set a higher watermark.
            let old_watermark = self.raised.get(&client).copied().or(table.watermark(&client));
            let below = number.saturating_add(1).max(old_watermark.map_or(0, |watermark| watermark.below));
            self.raised.insert(client, StoredWatermark { index: *index, below });
        }
    }

    /// Drops the oldest watermarks until the rest fit. The raised watermarks are newer than all others.
    fn drop_oldest_watermarks(&mut self, table: &Requests) {
        // Count the watermarks that the table would have after the steps so far.
        let is_new = |client: &&ClientId| table.watermark(client).is_none();
        let mut count = table.watermarks.len() + self.raised.keys().filter(is_new).count();
        count -= usize::from(self.settled.is_some());

        // Drop the watermarks that this plan has not touched, oldest first.
        for (_, client) in &table.watermarks {
            if count <= table.limits.watermarks {
                return;
            }
            if !self.raised.contains_key(client) && self.settled != Some(*client) {
                self.dropped.push(*client);
                count -= 1;
            }
        }

        // If there are still too many, drop the oldest of the watermarks that this plan has raised.
        let mut raised_by_age: Vec<(u64, ClientId)> =
            self.raised.iter().map(|(client, watermark)| (watermark.index, *client)).collect();
        raised_by_age.sort_unstable();
        let excess = count.saturating_sub(table.limits.watermarks);
        for (_, client) in raised_by_age.into_iter().take(excess) {
            self.raised.remove(&client);
            self.dropped.push(client);
        }
    }

    pub(super) fn rows(&self) -> &[RequestKey] {
        &self.rows
    }

    pub(super) fn raised(&self) -> impl Iterator<Item = (&ClientId, &StoredWatermark)> {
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

    /// The changes to the store's system entries: each name with its new value, or with `None` for a delete.
    pub(in crate::raft::replica) fn entries(&self) -> impl Iterator<Item = SystemEntry> + '_ {
        let rows = self.rows.iter().map(|key| (request_entry(key), None));
        let raised =
            self.raised.iter().map(|(client, watermark)| (watermark_entry(client), Some(watermark.encode())));
        let removed = self.dropped.iter().chain(&self.settled).map(|client| (watermark_entry(client), None));
        rows.chain(raised).chain(removed)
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
