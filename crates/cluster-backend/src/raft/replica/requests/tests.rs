//! Compares the table with the system entries that a store would hold. They must match after every request.

use std::collections::{BTreeMap, BTreeSet};

use pentad_protocol::wire::complete::{Nothing, command_result};
use pentad_testkit::{Random, until};

use super::*;

const A: ClientId = [1; 16];
const B: ClientId = [2; 16];

fn request(client: ClientId, number: u64) -> RequestKey {
    RequestKey { client, number }
}

/// A table and its system entries.
struct Stored {
    table: Requests,
    entries: BTreeMap<Vec<u8>, Vec<u8>>,
    index: u64,
}

impl Stored {
    fn new(rows: usize, bytes: u64, watermarks: usize) -> Self {
        let table = Requests { limits: Limits { rows, bytes, watermarks }, ..Requests::default() };
        Self { table, entries: BTreeMap::new(), index: 0 }
    }

    /// Applies a new request whose result has `bytes` bytes.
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
        let mut record =
            RequestRecord::encode(self.index, settled_below, &command_result::Result::Clock(Nothing {}));
        record.resize(16 + bytes, 0);
        self.entries.insert(super::super::keys::request_entry(&key), record);
        let bytes = bytes.try_into().unwrap();
        self.table.apply(&eviction, key, Row { index: self.index, settled_below, bytes });
    }

    /// The table as loaded after a restart.
    fn loaded(&self) -> Requests {
        let pairs = || self.entries.iter().map(|(name, value)| (name.clone().into(), value.clone().into()));
        Requests { limits: self.table.limits, ..Requests::load(pairs(), pairs()) }
    }
}

#[test]
fn f19_an_applied_request_is_known_until_it_is_settled() {
    let mut stored = Stored::new(100, 1 << 20, 10);
    stored.apply(request(A, 1), 1, 5);
    stored.apply(request(A, 2), 1, 5);
    let table = &stored.table;
    assert_eq!(table.lookup(&request(A, 1)), RequestStatus::Answered);
    assert_eq!(table.lookup(&request(A, 3)), RequestStatus::New);
    assert_eq!(table.lookup(&request(B, 1)), RequestStatus::New);
    stored.apply(request(A, 3), 3, 5);
    assert_eq!(stored.table.lookup(&request(A, 1)), RequestStatus::Settled);
    assert_eq!(stored.table.lookup(&request(A, 3)), RequestStatus::Answered);
    assert_eq!(stored.table.by_index.len(), 1);
}

#[test]
fn a_request_that_settles_itself_is_still_taken_up() {
    let mut stored = Stored::new(100, 1 << 20, 10);
    stored.apply(request(A, 1), 9, 5);
    assert_eq!(stored.table.lookup(&request(A, 1)), RequestStatus::Answered);
}

#[test]
fn f19_requests_under_way_together_are_applied_in_any_order() {
    let mut stored = Stored::new(100, 1 << 20, 10);
    stored.apply(request(A, 3), 2, 5);
    assert_eq!(stored.table.lookup(&request(A, 2)), RequestStatus::New);
    assert_eq!(stored.table.lookup(&request(A, 1)), RequestStatus::Settled);
}

/// Regression: a request that had been evicted was taken for a new one when its client repeated it, and was
/// applied twice.
#[test]
fn f19_an_evicted_request_never_counts_as_new_again() {
    let mut stored = Stored::new(3, 1 << 20, 10);
    for number in 1..=5 {
        stored.apply(request(A, number), 0, 5);
    }
    assert_eq!(stored.table.by_index.len(), 3);
    for (number, seen) in
        [(2, RequestStatus::Forgotten), (3, RequestStatus::Answered), (6, RequestStatus::New)]
    {
        assert_eq!(stored.table.lookup(&request(A, number)), seen);
    }
    // The same holds if the client has no other row in the table.
    for number in 1..=3 {
        stored.apply(request(B, number), 0, 5);
    }
    assert_eq!(stored.table.lookup(&request(A, 5)), RequestStatus::Forgotten);
    assert_eq!(stored.table.lookup(&request(A, 6)), RequestStatus::New, "the client can go on");
    assert_eq!(stored.loaded(), stored.table);
}

#[test]
fn results_that_are_too_long_together_go_in_the_order_of_the_log() {
    let mut stored = Stored::new(100, 20, 10);
    for number in 1..=9 {
        stored.apply(request(B, number), 0, 10);
    }
    assert_eq!((stored.table.by_index.len(), stored.table.bytes), (3, 30));
    assert_eq!(stored.table.lookup(&request(B, 6)), RequestStatus::Forgotten);
}

#[test]
fn a_watermark_is_dropped_when_its_client_has_settled_the_requests_below_it() {
    let mut stored = Stored::new(2, 1 << 20, 10);
    for number in 1..=4 {
        stored.apply(request(A, number), 1, 5);
    }
    assert_eq!(stored.table.watermarks.len(), 1);
    stored.apply(request(A, 5), 5, 5);
    assert_eq!(stored.table.watermarks.len(), 0);
    assert_eq!(stored.table.lookup(&request(A, 2)), RequestStatus::Settled);
    assert_eq!(stored.entries.len(), 1, "nothing is left of it in the store");
}

#[test]
fn watermarks_are_bounded_and_the_oldest_is_dropped_first() {
    let mut stored = Stored::new(1, 1 << 20, 2);
    for client in 1..=5 {
        stored.apply(request([client; 16], 1), 1, 5);
    }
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
    let mut stored = Stored::new(1 << 20, 64 << 20, 10);
    for number in 1..=ROWS {
        stored.table.insert(request(A, number), Row { index: number, settled_below: 1, bytes: 5 });
    }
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
    for limits in [(4, 1 << 20, 100), (50, 60, 100), (3, 40, 2), (6, 1 << 20, 0)] {
        let mut stored = Stored::new(limits.0, limits.1, limits.2);
        let mut applied = BTreeSet::new();
        let mut settled = [1_u64; 6];
        for _ in 0..1_000 {
            let which = random.below(6);
            let at = &mut settled[usize::try_from(which).unwrap()];
            *at += random.below(3);
            let key = request([u8::try_from(which).unwrap(); 16], *at + random.below(4));
            let seen = stored.table.lookup(&key);
            match seen {
                RequestStatus::New => {
                    assert!(applied.insert(key) || limits.2 < 100, "{key:?} is applied a second time");
                    stored.apply(key, *at, usize::try_from(random.below(15)).unwrap());
                }
                RequestStatus::Answered => assert!(applied.contains(&key)),
                RequestStatus::Settled | RequestStatus::Forgotten => {}
            }
            let loaded = stored.loaded();
            for (client, settled) in settled.iter().enumerate() {
                for number in 0..=settled + 4 {
                    let key = request([u8::try_from(client).unwrap(); 16], number);
                    assert_eq!(loaded.lookup(&key), stored.table.lookup(&key), "{key:?} with {limits:?}");
                }
            }
            assert_eq!(
                (&loaded.by_index, &loaded.watermarks),
                (&stored.table.by_index, &stored.table.watermarks)
            );
            assert_eq!(loaded.clients.len(), stored.table.clients.len());
            assert!(stored.table.watermarks.len() <= limits.2 && stored.table.by_index.len() <= limits.0);
        }
    }
}
