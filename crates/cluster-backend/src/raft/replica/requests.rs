//! `Requests`: the table of applied requests. It lets the state machine give a repeated request its first
//! result, instead of applying the request again.
//!
//! A request has the id of its client and a number. Each applied request gets a *row*. The store holds the
//! rows with their results. This table is their index in memory, with only the clients, numbers, positions
//! and lengths. A row leaves the table in one of two ways:
//!
//! - The client *settles* it: a later request promises that the client will repeat no request below some
//!   number.
//! - The table is full, and *evicts* the oldest row in the log. That leaves a *watermark*: no request of that
//!   client up to the evicted number is applied any more, because it may have been applied before.
//!
//! For example, a client has applied its requests 1 to 5, and rows 1 and 2 were evicted. Its watermark is
//! then 3. A repetition of request 2 is refused, a repetition of request 4 gets its first result, and request
//! 6 is new.
//!
//! The watermarks have a limit too, beyond which the oldest are *dropped*. The table has then forgotten those
//! evicted requests altogether, and may take a repetition of one for a new request.
//!
//! For each request, the state machine calls `lookup`. If the request is new, it calls `plan_eviction`, puts
//! the planned changes and the new row into its commit, and calls `apply` to make the same changes in memory.
//!
//! Invariants:
//! - The table depends only on the log, so it is equal on all nodes with the same entries. It also depends
//!   only on the stored entries, so it is equal after a restart.
//! - Its rows, bytes and watermarks are limited.
//! - The requests of a client in one bundle, a Raft entry with several writes, share the row of the highest
//!   number.

pub(crate) mod eviction;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message as _;

pub(super) use self::eviction::Eviction;
use super::keys::{
    CLIENT_BYTES, EarlierResults, RequestKey, StoredRequest, StoredWatermark, parse_request_entry,
    parse_watermark_entry,
};

/// The limits of the table. They are part of the storage format: with other limits a node would give other
/// results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Limits {
    /// Maximum number of rows.
    pub(super) rows: usize,
    /// Maximum bytes of all results, not counting the newest row.
    pub(super) bytes: u64,
    /// Maximum number of clients with a watermark, with or without rows.
    pub(super) watermarks: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { rows: 100_000, bytes: 64 << 20, watermarks: 100_000 }
    }
}

/// An applied request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Row {
    /// The index of the entry that applied the request.
    pub(super) index: u64,
    /// The number below which the client had settled its requests; never above its own number.
    pub(super) settled_below: u64,
    /// The length of the result in bytes.
    pub(super) bytes: u64,
}

type ClientId = [u8; CLIENT_BYTES];

/// The rows and the watermark of one client.
#[derive(Debug, Default, PartialEq, Eq)]
struct Client {
    /// The rows, by the number of their request.
    rows: BTreeMap<u64, Row>,
    /// For each row that several requests of a bundle share: the numbers of the lower requests, in ascending
    /// order. For example, a bundle with the requests 4, 5 and 7 gives row 7, and here `7 → [4, 5]`.
    earlier: BTreeMap<u64, Vec<u64>>,
    /// The client will repeat no request below this number. It is the highest `settled_below` of the rows.
    ///
    /// An eviction does not lower it, although a restart would. `lookup` answers alike in both cases, because
    /// the evicted row has left a watermark above its `settled_below`, and the watermark is checked first.
    settled_below: u64,
    watermark: Option<StoredWatermark>,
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
    /// All rows, oldest first: the index of the entry that has applied the request, and the request.
    by_index: BTreeSet<(u64, RequestKey)>,
    /// All watermarks, oldest first: the index of the last evicted row, and the client.
    watermarks: BTreeSet<(u64, ClientId)>,
    /// The sum of the `bytes` of all rows.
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
            if let (Some(key), Some(stored)) = (parse_request_entry(&name), StoredRequest::decode(&value)) {
                let StoredRequest { index, settled_below, result } = stored;
                table.insert(key, Row { index, settled_below, bytes: length(&result) });
                if let Ok(earlier) = EarlierResults::decode(result) {
                    table.add_earlier(&key, earlier.numbers);
                }
            }
        }
        for (name, value) in watermarks {
            if let (Some(client), Some(watermark)) =
                (parse_watermark_entry(&name), StoredWatermark::decode(&value))
            {
                table.set_watermark(client, watermark);
            }
        }
        table
    }

    /// Reloads the table from the store, and keeps its limits. A bundle changes the table before its commit
    /// is written, so the state machine calls this to take those changes back after a full disk.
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

    /// Whether a request is new, and if it is not, whether its result is still known.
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

    /// The key of the row that has the result of a request; `None` if no row has it.
    pub(super) fn row_of(&self, key: &RequestKey) -> Option<RequestKey> {
        let client = self.clients.get(&key.client)?;
        if client.rows.contains_key(&key.number) {
            return Some(*key);
        }
        // A settled request no longer counts as answered, even if a shared row still holds its result.
        if key.number < client.settled_below {
            return None;
        }
        // A request of a bundle may share the row of a higher number.
        let mut shared_rows = client.earlier.range(key.number..);
        let (highest, _) = shared_rows.find(|(_, earlier)| earlier.binary_search(&key.number).is_ok())?;
        Some(RequestKey { client: key.client, number: *highest })
    }

    /// Lets the lower requests `numbers` of the same client share the row of `key`. They must be in ascending
    /// order.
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
        for leaving in eviction.rows() {
            self.remove(leaving);
        }
        for (client, watermark) in eviction.raised() {
            self.set_watermark(*client, *watermark);
        }
        for id in eviction.dropped() {
            self.drop_watermark(id);
            // Without the watermark, nothing remains of the evicted rows. So only the present rows may count
            // towards `settled_below`, as they would after a restart.
            if let Some(client) = self.clients.get_mut(id) {
                client.settled_below = client.rows.values().map(|row| row.settled_below).max().unwrap_or(0);
            }
        }
        if eviction.is_watermark_settled() {
            // The new request settles all numbers below the watermark, so the watermark is no longer needed.
            self.drop_watermark(&key.client);
        }
        self.insert(key, row);

        // Forget the clients that have nothing left.
        for id in eviction.clients() {
            let is_unused = |client: &Client| client.rows.is_empty() && client.watermark.is_none();
            if self.clients.get(id).is_some_and(is_unused) {
                self.clients.remove(id);
            }
        }
    }

    fn row(&self, key: &RequestKey) -> Option<Row> {
        self.clients.get(&key.client)?.rows.get(&key.number).copied()
    }

    fn watermark(&self, client: &ClientId) -> Option<StoredWatermark> {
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
        // A request cannot settle itself.
        let row = Row { settled_below: row.settled_below.min(key.number), ..row };
        let client = self.clients.entry(key.client).or_default();
        client.settled_below = client.settled_below.max(row.settled_below);
        if client.rows.insert(key.number, row).is_none() {
            self.by_index.insert((row.index, key));
            self.bytes += row.bytes;
        }
    }

    fn set_watermark(&mut self, id: ClientId, watermark: StoredWatermark) {
        let client = self.clients.entry(id).or_default();
        if let Some(replaced) = client.watermark.replace(watermark) {
            self.watermarks.remove(&(replaced.index, id));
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
