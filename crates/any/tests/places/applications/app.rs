//! `App`: runs the transactions of an application through `pentad-any` or through the engine, and counts their runs.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use pentad_any::{Batch, Bytes, Database};

use super::probe::{Counters, INJECTED, Probe};

/// Without turns a transaction needs a hundred runs here, and with them three. On a slow machine a turn may run out.
const RUNS_MAX: u64 = 10;

/// The calls of a careless program, which takes every failed read for an absent row.
pub(super) trait Calls {
    fn number(&mut self, key: &str) -> Option<i64>;
    fn numbers(&mut self, prefix: &str, limit: usize) -> Vec<(String, i64)>;
    fn set(&mut self, key: &str, number: i64);
    fn remove(&mut self, key: &str);
}

fn parse(value: &[u8]) -> i64 {
    str::from_utf8(value).unwrap().parse().unwrap()
}

fn row((key, value): (Bytes, Bytes)) -> (String, i64) {
    (String::from_utf8(key.into()).unwrap(), parse(&value))
}

macro_rules! calls {
    ($($transaction:ty),*) => {$(
        impl Calls for $transaction {
            fn number(&mut self, key: &str) -> Option<i64> {
                self.get(key).ok()?.as_deref().map(parse)
            }

            fn numbers(&mut self, prefix: &str, limit: usize) -> Vec<(String, i64)> {
                self.prefix(prefix).flatten().take(limit).map(row).collect()
            }

            fn set(&mut self, key: &str, number: i64) {
                self.put(key, number.to_string());
            }

            fn remove(&mut self, key: &str) {
                self.delete(key);
            }
        }
    )*};
}

calls!(pentad_any::Transaction, pentad_engine::Transaction);

pub(super) struct App {
    /// For plain calls, which never fail.
    pub(super) store: Database,
    pub(super) probed: Database,
    /// If present, it runs the transactions. The counters then stay at zero.
    pub(super) engine: Option<pentad_engine::Store>,
    pub(super) counters: Arc<Counters>,
    pub(super) runs: AtomicU64,
    pub(super) runs_max: u64,
}

impl App {
    pub(super) fn new(store: Database, engine: Option<pentad_engine::Store>) -> Self {
        let counters = Arc::default();
        let probed = Database::new(Arc::new(Probe(Arc::clone(store.keyspace()), Arc::clone(&counters))));
        Self { store, probed, engine, counters, runs: AtomicU64::new(0), runs_max: RUNS_MAX }
    }

    /// Calls `transact` until it meets no injected error. `work` also gets the number of its run.
    pub(super) fn transact<T>(&self, mut work: impl FnMut(&mut dyn Calls, u64) -> T) -> T {
        loop {
            let mut run = 0;
            let mut counted = |calls: &mut dyn Calls| {
                run += 1;
                assert!(run <= self.runs_max, "a transaction starves");
                self.runs.fetch_add(1, Relaxed);
                work(calls, run)
            };
            if let Some(engine) = &self.engine {
                return engine.transact(|transaction| Ok(counted(transaction))).unwrap();
            }
            match self.probed.transact(|transaction| Ok(counted(transaction))) {
                Ok(result) => return result,
                Err(error) => assert!(error.to_string().ends_with(INJECTED), "{error}"),
            }
        }
    }

    /// Runs `work` on several threads under injected errors. A run may examine `rows_max` rows on average.
    pub(super) fn contend(&self, threads: i64, rows_max: u64, work: impl Fn(i64) + Sync) {
        self.counters.failure_period.store(20, Relaxed);
        std::thread::scope(|scope| {
            let work = &work;
            (0..threads).for_each(|thread| _ = scope.spawn(move || work(thread)));
        });
        if self.engine.is_none() && self.probed.keyspace().direct().is_none() {
            let (rows, runs) = (self.counters.rows.load(Relaxed), self.runs.load(Relaxed));
            assert!(rows <= rows_max * runs, "{rows} rows in {runs} runs");
            assert!(self.counters.failures.load(Relaxed) > 0);
        }
    }

    /// Puts `count` rows with `value`.
    pub(super) fn fill(&self, prefix: &str, count: i64, value: i64) {
        let mut batch = Batch::new();
        (0..count).for_each(|number| _ = batch.put(format!("{prefix}{number:04}"), value.to_string()));
        self.store.commit(batch).unwrap();
    }

    pub(super) fn rows(&self, prefix: &str) -> Vec<(String, i64)> {
        self.store.prefix(prefix).map(|pair| row(pair.unwrap())).collect()
    }
}
