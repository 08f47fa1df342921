//! The table of applied requests. It gives a repeated request its first result instead of applying it again.
//!
//! Invariants:
//! - The table depends only on the log, so it is equal on all nodes with the same entries. It also depends
//!   only on the stored entries, so it is equal after a restart.
//! - Its rows and bytes are limited. The oldest requests in the log are evicted first. An eviction leaves a
//!   *watermark*: no request of that client up to the highest evicted number is applied any more, because it
//!   may have been applied before. The number of watermarks is limited too.
//! - The requests of a client in one bundle share the row of the highest number.
//! - The store has the results. Memory has only the clients, numbers, positions and lengths.
//!
//! For example, a client has applied its requests 1 to 5, and rows 1 and 2 were evicted. Its watermark is then 3.
//! A repetition of request 2 is refused, a repetition of request 4 gets its first result, and request 6 is new.

pub(crate) mod eviction;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message as _;

pub(super) use self::eviction::Eviction;
use super::keys::{
    CLIENT_BYTES, EarlierResults, RequestKey, RequestRecord, WatermarkRecord, request_of, watermark_of,
};

/// The limits of the table. They are part of the storage format: with other limits a node would give other
/// results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Limits {
    pub(super) rows: usize,
    pub(super) bytes: u64,
    /// Maximum number of clients with a watermark, with or without rows.
    pub(super) watermarks: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { rows: 100_000, bytes: 64 << 20, watermarks: 100_000 }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Row {
    /// The index of the entry that applied the request.
    pub(super) index: u64,
    /// The number below which the client had settled its requests; never above its own number.
    pub(super) settled_below: u64,
    /// The length of the result in bytes.
    pub(super) bytes: u64,
}

/// The id of a client.
type ClientId = [u8; CLIENT_BYTES];

#[derive(Debug, Default, PartialEq, Eq)]
struct Client {
    rows: BTreeMap<u64, Row>,
    /// The lower numbers in each row that has several requests, in ascending order.
    earlier: BTreeMap<u64, Vec<u64>>,
    /// The highest `settled_below` of the rows, including evicted ones that left a higher watermark.
    settled_below: u64,
    watermark: Option<WatermarkRecord>,
}

/// The state of a request before it is applied.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum RequestStatus {
    /// The request is new and must be applied.
    New,
    /// The request was applied, and the store has its result.
    Answered,
    /// The client had declared that it would not repeat the request.
    Settled,
    /// The request may have been applied; its row was evicted.
    Forgotten,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Requests {
    limits: Limits,
    clients: BTreeMap<ClientId, Client>,
    /// The request of each row, by the index of its entry.
    by_index: BTreeSet<(u64, RequestKey)>,
    /// The client of each watermark, by the index of the entry whose eviction set the watermark.
    watermarks: BTreeSet<(u64, ClientId)>,
    bytes: u64,
}

impl Requests {
    /// Loads the table from the system entries for requests and watermarks. Ignores entries with other names.
    pub(super) fn load(
        rows: impl IntoIterator<Item = (Bytes, Bytes)>,
        watermarks: impl IntoIterator<Item = (Bytes, Bytes)>,
    ) -> Self {
        let mut table = Self::default();
        for (name, value) in rows {
            if let (Some(key), Some(record)) = (request_of(&name), RequestRecord::decode(&value)) {
                let RequestRecord { index, settled_below, result } = record;
                table.insert(key, Row { index, settled_below, bytes: length(&result) });
                if let Ok(earlier) = EarlierResults::decode(result) {
                    table.add_earlier(&key, earlier.numbers);
                }
            }
        }
        for (name, value) in watermarks {
            if let (Some(client), Some(watermark)) = (watermark_of(&name), WatermarkRecord::decode(&value)) {
                table.set_watermark(client, watermark);
            }
        }
        table
    }

    /// Reloads the table from the store, which removes requests that were added but never written.
    pub(super) fn reload(
        &mut self,
        rows: impl IntoIterator<Item = (Bytes, Bytes)>,
        watermarks: impl IntoIterator<Item = (Bytes, Bytes)>,
    ) {
        *self = Self { limits: self.limits, ..Self::load(rows, watermarks) };
    }

    /// Replaces the limits of the table, so that tests can reach them.
    #[cfg(test)]
    pub(super) fn limited(self, limits: Limits) -> Self {
        Self { limits, ..self }
    }

    pub(super) fn lookup(&self, key: &RequestKey) -> RequestStatus {
        let Some(client) = self.clients.get(&key.client) else { return RequestStatus::New };
        if self.row_of(key).is_some() {
            RequestStatus::Answered
        } else if client.watermark.is_some_and(|watermark| key.number < watermark.below) {
            RequestStatus::Forgotten
        } else if key.number < client.settled_below {
            RequestStatus::Settled
        } else {
            RequestStatus::New
        }
    }

    /// The key of the row that has the result of a request.
    pub(super) fn row_of(&self, key: &RequestKey) -> Option<RequestKey> {
        let client = self.clients.get(&key.client)?;
        if client.rows.contains_key(&key.number) {
            return Some(*key);
        }
        if key.number < client.settled_below {
            return None;
        }
        // A request of a bundle may share the row of a higher number.
        let mut shared_rows = client.earlier.range(key.number..);
        let (highest, _) = shared_rows.find(|(_, earlier)| earlier.binary_search(&key.number).is_ok())?;
        Some(RequestKey { client: key.client, number: *highest })
    }

    /// Adds lower numbers to the row of a request.
    pub(super) fn add_earlier(&mut self, key: &RequestKey, numbers: Vec<u64>) {
        if !numbers.is_empty() {
            self.clients.entry(key.client).or_default().earlier.insert(key.number, numbers);
        }
    }

    /// Determines the rows to remove when `key` is applied: those that its client has settled, and the oldest
    /// beyond the limits. The table changes only in [`Requests::apply`].
    pub(super) fn plan_eviction(&self, key: &RequestKey, settled_below: u64) -> Eviction {
        Eviction::new(self, key, settled_below.min(key.number))
    }

    /// Removes the rows and changes the watermarks as `eviction` has planned, and adds the request.
    pub(super) fn apply(&mut self, eviction: &Eviction, key: RequestKey, row: Row) {
        for key in eviction.rows() {
            self.remove(key);
        }
        for (client, watermark) in eviction.raised() {
            self.set_watermark(*client, *watermark);
        }
        for client in eviction.dropped() {
            self.drop_watermark(client);
            // Recompute this from the rows, as a restart would.
            if let Some(known) = self.clients.get_mut(client) {
                known.settled_below = known.rows.values().map(|row| row.settled_below).max().unwrap_or(0);
            }
        }
        if eviction.is_watermark_settled() {
            // The new row implies the watermark.
            self.drop_watermark(&key.client);
        }
        self.insert(key, row);
        for client in eviction.clients() {
            let is_unused = |client: &Client| client.rows.is_empty() && client.watermark.is_none();
            if self.clients.get(client).is_some_and(is_unused) {
                self.clients.remove(client);
            }
        }
    }

    fn row(&self, key: &RequestKey) -> Option<Row> {
        self.clients.get(&key.client)?.rows.get(&key.number).copied()
    }

    fn watermark(&self, client: &ClientId) -> Option<WatermarkRecord> {
        self.clients.get(client)?.watermark
    }

    fn remove(&mut self, key: &RequestKey) {
        let Some(client) = self.clients.get_mut(&key.client) else { return };
        let Some(row) = client.rows.remove(&key.number) else { return };
        client.earlier.remove(&key.number);
        self.by_index.remove(&(row.index, *key));
        self.bytes -= row.bytes;
    }

    fn insert(&mut self, key: RequestKey, row: Row) {
        let row = Row { settled_below: row.settled_below.min(key.number), ..row };
        let client = self.clients.entry(key.client).or_default();
        client.settled_below = client.settled_below.max(row.settled_below);
        if client.rows.insert(key.number, row).is_none() {
            self.by_index.insert((row.index, key));
            self.bytes += row.bytes;
        }
    }

    fn set_watermark(&mut self, id: ClientId, watermark: WatermarkRecord) {
        let client = self.clients.entry(id).or_default();
        if let Some(lower) = client.watermark.replace(watermark) {
            self.watermarks.remove(&(lower.index, id));
        }
        self.watermarks.insert((watermark.index, id));
    }

    fn drop_watermark(&mut self, id: &ClientId) {
        if let Some(watermark) = self.clients.get_mut(id).and_then(|client| client.watermark.take()) {
            self.watermarks.remove(&(watermark.index, *id));
        }
    }
}

/// The counted length of a result in bytes.
pub(super) fn length(result: &[u8]) -> u64 {
    u64::try_from(result.len()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests;
