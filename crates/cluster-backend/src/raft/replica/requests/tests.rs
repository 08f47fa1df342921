//! Tests of the table of requests, which lets a replica recognize a repeated request.
//!
//! `Stored` keeps the system entries that a store would hold beside the table, so that a test can compare the
//! table with what a restart would load.

use std::collections::{BTreeMap, BTreeSet};

use pentad_protocol::wire::{Nothing, command_result};
use pentad_testkit::{Random, until};

use super::*;

/// Two clients.
const A: ClientId = [1; 16];
const B: ClientId = [2; 16];

/// Limits that a few requests do not reach. A test changes the limits that it is about.
const ROOMY: Limits = Limits { rows: 100, bytes: 1 << 20, watermarks: 10 };
/// The length of a result in the tests that do not depend on it.
const RESULT_BYTES: usize = 5;

fn request(client: ClientId, number: u64) -> RequestKey {
    RequestKey { client, number }
}

/// A table and its system entries.
struct Stored {
    table: Requests,
    entries: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The index of the last Raft entry. Each request has an entry of its own.
    index: u64,
}

impl Stored {
    fn new(limits: Limits) -> Self {
        let table = Requests { limits, ..Requests::default() };
        Self { table, entries: BTreeMap::new(), index: 0 }
    }

    /// Applies the new request `key`, which settles its client's requests below `settled_below`. Its result
    /// has `bytes` bytes.
    fn apply(&mut self, key: RequestKey, settled_below: u64, bytes: usize) {
        assert_eq!(self.table.lookup(&key), RequestStatus::New);
        self.index += 1;
        let settled_below = settled_below.min(key.number);
        let eviction = self.table.plan_eviction(&key, settled_below);
        for (name, value) in eviction.entries() {
            match value {
                Some(value) => drop(self.entries.insert(name, value)),
                None => drop(self.entries.remove(&name)),
            }
        }
        let mut stored =
            StoredRequest::encode(self.index, settled_below, &command_result::Result::Clock(Nothing {}));
        // Only the length of the result matters. It follows a header of 16 bytes.
        stored.resize(16 + bytes, 0);
        self.entries.insert(super::super::keys::request_entry(&key), stored);
        let bytes = bytes.try_into().unwrap();
        self.table.apply(&eviction, key, Row { index: self.index, settled_below, bytes });
    }

    /// The table as loaded after a restart.
    fn loaded(&self) -> Requests {
        // `load` ignores the entries with other names, so both arguments can have all entries.
        let pairs = || self.entries.iter().map(|(name, value)| (name.clone().into(), value.clone().into()));
        Requests { limits: self.table.limits, ..Requests::load(pairs(), pairs()) }
    }
}

#[test]
fn f19_an_applied_request_is_known_until_it_is_settled() {
    let mut stored = Stored::new(ROOMY);
    stored.apply(request(A, 1), 1, RESULT_BYTES);
    stored.apply(request(A, 2), 1, RESULT_BYTES);
    let table = &stored.table;
    assert_eq!(table.lookup(&request(A, 1)), RequestStatus::Answered);
    assert_eq!(table.lookup(&request(A, 3)), RequestStatus::New);
    assert_eq!(table.lookup(&request(B, 1)), RequestStatus::New);

    // Request 3 settles the requests 1 and 2, so only its own row remains.
    stored.apply(request(A, 3), 3, RESULT_BYTES);
    assert_eq!(stored.table.lookup(&request(A, 1)), RequestStatus::Settled);
    assert_eq!(stored.table.lookup(&request(A, 3)), RequestStatus::Answered);
    assert_eq!(stored.table.by_index.len(), 1);
}

#[test]
fn a_request_that_settles_itself_is_still_taken_up() {
    let mut stored = Stored::new(ROOMY);
    // Request 1 claims to settle all requests below 9, which would include itself.
    stored.apply(request(A, 1), 9, RESULT_BYTES);
    assert_eq!(stored.table.lookup(&request(A, 1)), RequestStatus::Answered);
}

#[test]
fn f19_requests_under_way_together_are_applied_in_any_order() {
    let mut stored = Stored::new(ROOMY);
    // Request 3 overtakes request 2, and settles only request 1.
    stored.apply(request(A, 3), 2, RESULT_BYTES);
    assert_eq!(stored.table.lookup(&request(A, 2)), RequestStatus::New);
    assert_eq!(stored.table.lookup(&request(A, 1)), RequestStatus::Settled);
}

/// Regression: a request that had been evicted was taken for a new one when its client repeated it, and was
/// applied twice.
#[test]
fn f19_an_evicted_request_never_counts_as_new_again() {
    let mut stored = Stored::new(Limits { rows: 3, ..ROOMY });
    for number in 1..=5 {
        stored.apply(request(A, number), 0, RESULT_BYTES);
    }
    assert_eq!(stored.table.by_index.len(), 3);
    // Three rows fit, so the requests 1 and 2 were evicted.
    for (number, status) in
        [(2, RequestStatus::Forgotten), (3, RequestStatus::Answered), (6, RequestStatus::New)]
    {
        assert_eq!(stored.table.lookup(&request(A, number)), status);
    }

    // Client B pushes all rows of client A out. The watermark of client A remains.
    for number in 1..=3 {
        stored.apply(request(B, number), 0, RESULT_BYTES);
    }
    assert_eq!(stored.table.lookup(&request(A, 5)), RequestStatus::Forgotten);
    assert_eq!(stored.table.lookup(&request(A, 6)), RequestStatus::New, "the client can go on");
    assert_eq!(stored.loaded(), stored.table);
}

#[test]
fn results_that_are_too_long_together_go_in_the_order_of_the_log() {
    let mut stored = Stored::new(Limits { bytes: 20, ..ROOMY });
    for number in 1..=9 {
        stored.apply(request(B, number), 0, 10);
    }
    // The limit of 20 bytes does not count the newest row, so the requests 7 to 9 remain.
    assert_eq!((stored.table.by_index.len(), stored.table.bytes), (3, 30));
    assert_eq!(stored.table.lookup(&request(B, 6)), RequestStatus::Forgotten);
}

#[test]
fn a_watermark_is_dropped_when_its_client_has_settled_the_requests_below_it() {
    let mut stored = Stored::new(Limits { rows: 2, ..ROOMY });
    for number in 1..=4 {
        stored.apply(request(A, number), 1, RESULT_BYTES);
    }
    // The requests 1 and 2 were evicted.
    assert_eq!(stored.table.watermarks.len(), 1);

    // Request 5 settles all earlier requests.
    stored.apply(request(A, 5), 5, RESULT_BYTES);
    assert_eq!(stored.table.watermarks.len(), 0);
    assert_eq!(stored.table.lookup(&request(A, 2)), RequestStatus::Settled);
    assert_eq!(stored.entries.len(), 1, "nothing is left of it in the store");
}

#[test]
fn watermarks_are_bounded_and_the_oldest_is_dropped_first() {
    let mut stored = Stored::new(Limits { rows: 1, watermarks: 2, ..ROOMY });
    for client in 1..=5 {
        stored.apply(request([client; 16], 1), 1, RESULT_BYTES);
    }

    // Client 5 has the only row, and the clients 3 and 4 have the two watermarks. Nothing is left of the
    // clients 1 and 2.
    let seen: Vec<RequestStatus> =
        (1..=5).map(|client| stored.table.lookup(&request([client; 16], 1))).collect();
    assert_eq!(
        seen,
        [
            RequestStatus::New,
            RequestStatus::New,
            RequestStatus::Forgotten,
            RequestStatus::Forgotten,
            RequestStatus::Answered
        ]
    );
    assert_eq!(stored.entries.len(), 3);
}

/// Regression: all rows had the same `settled_below`, and the table searched for the highest value again for
/// every removed row. With this many rows, that search hangs the test.
#[test]
fn many_requests_that_are_settled_together_go_in_a_moment() {
    const ROWS: u64 = 200_000;
    let mut stored = Stored::new(Limits { rows: 1 << 20, bytes: 64 << 20, ..ROOMY });
    for number in 1..=ROWS {
        stored.table.insert(request(A, number), Row { index: number, settled_below: 1, bytes: 5 });
    }

    // One request settles all rows. It runs on another thread, so that this thread can time out.
    let settling = std::thread::spawn(move || {
        let key = request(A, ROWS + 1);
        let eviction = stored.table.plan_eviction(&key, key.number);
        stored.table.apply(&eviction, key, Row { index: key.number, settled_below: key.number, bytes: 5 });
        stored.table.by_index.len()
    });
    until("the rows are gone", || settling.is_finished());
    assert_eq!(settling.join().unwrap(), 1);
}

#[test]
fn f18_f19_whatever_comes_the_table_is_what_the_store_says_and_nothing_is_applied_twice() {
    let mut random = Random::new(1);
    let all_limits = [
        Limits { rows: 4, bytes: 1 << 20, watermarks: 100 },
        Limits { rows: 50, bytes: 60, watermarks: 100 },
        Limits { rows: 3, bytes: 40, watermarks: 2 },
        Limits { rows: 6, bytes: 1 << 20, watermarks: 0 },
    ];
    for limits in all_limits {
        // A request may be applied twice only if the table has to drop the watermark of its client.
        let may_drop_watermarks = limits.watermarks < 100;
        let mut stored = Stored::new(limits);
        let mut applied = BTreeSet::new();
        // For each of six clients, the number below which it has settled its requests.
        let mut settled = [1_u64; 6];
        for _ in 0..1_000 {
            // A client settles up to two more requests, and sends one of its next four, perhaps again.
            let client = random.below(6);
            let settled_below = &mut settled[usize::try_from(client).unwrap()];
            *settled_below += random.below(3);
            let key = request([u8::try_from(client).unwrap(); 16], *settled_below + random.below(4));
            match stored.table.lookup(&key) {
                RequestStatus::New => {
                    let is_first_time = applied.insert(key);
                    assert!(is_first_time || may_drop_watermarks, "{key:?} is applied a second time");
                    let result_bytes = usize::try_from(random.below(15)).unwrap();
                    stored.apply(key, *settled_below, result_bytes);
                }
                RequestStatus::Answered => assert!(applied.contains(&key)),
                RequestStatus::Settled | RequestStatus::Forgotten => {}
            }

            assert_restart_changes_nothing(&stored, &settled);
            assert!(stored.table.watermarks.len() <= limits.watermarks);
            assert!(stored.table.by_index.len() <= limits.rows);
        }
    }
}

/// Checks that the table after a restart has the same rows and watermarks, and judges every request alike
/// that a client may have sent. `settled` has the number below which each client has settled its requests.
fn assert_restart_changes_nothing(stored: &Stored, settled: &[u64]) {
    let table = &stored.table;
    let loaded = stored.loaded();
    for (client, settled_below) in settled.iter().enumerate() {
        for number in 0..=settled_below + 4 {
            let key = request([u8::try_from(client).unwrap(); 16], number);
            assert_eq!(loaded.lookup(&key), table.lookup(&key), "{key:?} with {:?}", table.limits);
        }
    }
    assert_eq!(loaded.by_index, table.by_index);
    assert_eq!(loaded.watermarks, table.watermarks);
    assert_eq!(loaded.clients.len(), table.clients.len());
}
