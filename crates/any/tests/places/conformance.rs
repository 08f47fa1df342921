//! The suites of the five traits, on a store that is in some state already.
//!
//! Each store of a suite is a new namespace. The backend crates run the same suites on whole stores, which
//! they really reopen and damage, and with lower limits.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use pentad_any::{Bytes, Database, StoreEngine, key_hash};
use pentad_traits::conformance::client_api::{self, ClientApiFactory};
use pentad_traits::conformance::kv_backend::{self, KvBackendFactory, OptionLimits};
use pentad_traits::conformance::store_engine::{self, StoreEngineFactory};
use pentad_traits::conformance::{
    DataStoreFactory, Factory, Limits, Report, Verdict, block_on, data_store_reader, data_store_writer,
    one_keyspace,
};

use crate::site::Place;

type Suite = fn(&Database, Place);

pub(crate) const ALL: [(&str, Suite); 6] = [
    ("the reader", |store, place| judge(&block_on(data_store_reader::run(&Namespaces(store, place))))),
    ("the writer", |store, place| judge(&block_on(data_store_writer::run(&Namespaces(store, place))))),
    ("StoreEngine", |store, place| judge(&store_engine::run(&Namespaces(store, place)))),
    ("KvBackend", |store, place| judge(&block_on(kv_backend::run(&Namespaces(store, place))))),
    ("ClientApi", |store, place| judge(&block_on(client_api::run(&Namespaces(store, place))))),
    ("one keyspace", |store, place| judge(&block_on(one_keyspace::run(&Namespaces(store, place))))),
];

/// The real limits would take gibibytes for each store. The rules that go beyond these lower ones cannot hold.
const LIMITS: Limits = Limits {
    value_bytes_max: 1 << 20,
    batch_bytes_max: 2 << 20,
    batch_operations_max: 1 << 10,
    ..Limits::CONTRACT
};
const BEYOND_THE_LIMITS: [&str; 4] =
    ["a_delete_of_too_many", "a_payload_beyond", "a_value_beyond", "a_batch_of_too_many"];
/// This rule expects the log of the target to stand still after a transfer, but two namespaces share one log.
const NEEDS_TWO_STORES: &str = "the_entry_moves_to_the_target";
/// This rule compares two durations, and here the other states load the machine. Each backend's crate runs
/// it.
const NEEDS_A_QUIET_MACHINE: &str = "cost_follows_the_rows_answered";

fn judge(report: &Report) {
    let applies = |rule: &str| {
        ![NEEDS_TWO_STORES, NEEDS_A_QUIET_MACHINE].contains(&rule)
            && !BEYOND_THE_LIMITS.iter().any(|name| rule.starts_with(name))
    };
    let broken = report.outcomes().iter().filter_map(|outcome| match &outcome.verdict {
        Verdict::Broken(finding) if applies(outcome.rule) => Some(format!("{}: {finding}", outcome.rule)),
        _ => None,
    });
    assert_eq!(broken.collect::<Vec<_>>(), [""; 0]);
}

struct Namespaces<'d>(&'d Database, Place);

impl Namespaces<'_> {
    fn next(&self) -> Database {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        self.0.open_namespace(&format!("suite {}", NEXT.fetch_add(1, Ordering::Relaxed))).unwrap().traits()
    }

    /// Waits until `duration` has passed in the store, whose time may lag behind the clock.
    fn pass(&self, duration: Duration) {
        std::thread::sleep(duration);
        // A write carries the time of a cluster's leader, also if it changes nothing.
        self.0.delete("no such key").unwrap();
    }
}

impl Factory for Namespaces<'_> {
    type Store = Database;

    async fn create(&self) -> Database {
        self.next()
    }

    async fn reopen(&self, store: Database) -> Database {
        self.0.open_existing_namespace(store.keyspace().name()).unwrap().unwrap().traits()
    }

    async fn wait(&self, duration: Duration) {
        self.pass(duration);
    }

    fn limits(&self) -> Limits {
        LIMITS
    }
}

impl DataStoreFactory for Namespaces<'_> {
    fn key_hash(&self, key: &[u8]) -> u64 {
        key_hash(key)
    }

    async fn put_expiring(&self, store: &Database, key: &[u8], value: &[u8], ttl: Duration) {
        store.put_expiring(key, value, ttl).unwrap();
    }

    async fn compact(&self, _: &Database) {}

    async fn damage_payload(&self, _: Database, _: &[u8]) -> Option<Database> {
        None
    }

    fn payload_alignment(&self) -> usize {
        1
    }

    fn reads_in_place(&self) -> bool {
        matches!(self.1, Place::Directory | Place::Node | Place::NodeOfThree)
    }
}

impl KvBackendFactory for Namespaces<'_> {
    async fn create_with_option_limits(&self, _: OptionLimits) -> Option<Database> {
        None
    }
}

impl ClientApiFactory for Namespaces<'_> {
    fn is_local(&self) -> bool {
        !self.1.is_cluster()
    }

    async fn create_unanswered(&self) -> Option<Database> {
        None
    }
}

/// A namespace whose sequences are counted from `base`, because the suite expects a new store to be at 0.
struct Rebased {
    store: Database,
    base: u64,
}

impl StoreEngineFactory for Namespaces<'_> {
    type Store = Rebased;

    fn create(&self) -> Rebased {
        self.0.prune(u64::MAX).unwrap();
        Rebased { store: self.next(), base: self.0.current_sequence() }
    }

    fn reopen(&self, store: Rebased) -> Rebased {
        Rebased { store: block_on(Factory::reopen(self, store.store)), ..store }
    }

    fn wait(&self, duration: Duration) {
        self.pass(duration);
    }

    fn put_expiring(&self, store: &Rebased, key: &[u8], value: &[u8], ttl: Duration) {
        store.store.put_expiring(key, value, ttl).unwrap();
    }

    fn compact(&self, _: &Rebased) {}

    fn disk_bytes(&self, _: &Rebased) -> Option<u64> {
        None
    }

    fn limits(&self) -> Limits {
        LIMITS
    }
}

impl StoreEngine for Rebased {
    fn put_batch(&self, kvs: &[(Bytes, Bytes)]) -> Result<u64, String> {
        Ok(self.store.put_batch(kvs)? - self.base)
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, String> {
        self.store.get(key)
    }

    fn range_scan(
        &self,
        start: &[u8],
        end: &[u8],
        limit: usize,
        forward: bool,
    ) -> Result<Vec<(Bytes, Bytes)>, String> {
        self.store.range_scan(start, end, limit, forward)
    }

    fn delete_batch(&self, keys: &[&[u8]]) -> Result<u64, String> {
        Ok(self.store.delete_batch(keys)? - self.base)
    }

    fn current_sequence(&self) -> u64 {
        self.store.current_sequence() - self.base
    }

    fn get_batch(&self, sequence: u64) -> Result<Option<Vec<(Bytes, Bytes)>>, String> {
        self.store.get_batch(sequence.saturating_add(self.base))
    }

    fn oldest_retained_batch(&self) -> Result<Option<u64>, String> {
        Ok(self.store.oldest_retained_batch()?.map(|oldest| oldest - self.base))
    }

    fn prune_batch_log(&self, cutoff: u64) -> Result<u64, String> {
        self.store.prune_batch_log(cutoff.saturating_add(self.base))
    }

    fn get_many(&self, keys: &[&[u8]]) -> Result<Vec<(Vec<u8>, Option<Vec<u8>>)>, String> {
        self.store.get_many(keys)
    }
}
