//! The calls of an application: it lists prefixes between writes, and works in small transactions. No store syncs.

use pentad_bench_results::Goal::{self, AtLeast};
use pentad_bench_results::Heading;

use super::keys::KeyKind;
use super::run::Run;
use crate::data::{Keys, Random, Sum, Values};
use crate::engines::{Direction, StoreResult};

pub(super) const ROWS: u64 = 1_000_000;
/// Each row makes one, two or four times this many calls.
pub(super) const CALLS: u64 = 50_000;
pub(super) const VALUE_BYTES: usize = 120;
const BATCH_ROWS: usize = 1_000;
const LIST_ROWS_MAX: usize = 20;

const LOAD: Heading = Heading("load, in transactions of 1,000", AtLeast(4.0));
const GET: Heading = Heading("get", AtLeast(1.8));
const SNAPSHOT: Heading = Heading("two reads of a snapshot", AtLeast(1.3));
const LIST: Heading = Heading("list a prefix", AtLeast(1.2));
const SCAN: Heading = Heading("whole scan", AtLeast(1.2));
/// The other stores repeat their list, so the chart leaves this row out.
pub(crate) const OWNED_LIST: Heading = Heading("list a prefix, with the owning iterator", Goal::None);
const PUT: Heading = Heading("single put", AtLeast(3.0));
const TRANSFER: Heading = Heading("transaction: transfer between two rows", AtLeast(1.3));
const APPEND: Heading = Heading("transaction: append to a prefix", AtLeast(1.2));
const LISTS_AND_PUTS: Heading = Heading("19 lists, then a put", AtLeast(1.0));
const QUEUE: Heading = Heading("queue: a put, then a pop", AtLeast(1.2));
const UPSERTS: Heading = Heading("upserts in one large transaction", AtLeast(1.0));
const SETTLED_LIST: Heading = Heading("list a prefix, settled", AtLeast(1.0));
const SETTLED_SCAN: Heading = Heading("whole scan, settled", AtLeast(1.3));

pub(super) fn run(run: &mut Run<'_>, kind: &KeyKind, rows: u64, calls: u64) -> StoreResult {
    let mut application =
        Application { kind, rows, calls, values: Values::new(VALUE_BYTES), random: Random::new(1), added: 0 };
    application.load(run)?;
    application.read(run)?;
    if let Some(engine) = run.store.engine() {
        let stats = engine.stats();
        run.index_size("in memory, after the scan", stats.index_bytes + stats.index_file_bytes, rows);
    }
    application.write(run)?;
    application.list_between_puts(run)?;
    application.queue(run)?;
    application.upsert(run)?;
    if let Some(engine) = run.store.engine() {
        engine.checkpoint()?;
        run.index_size("in a checkpoint, at the end", engine.stats().checkpoint_bytes, engine.len());
    }
    application.read_settled(run)
}

struct Application<'a> {
    kind: &'a KeyKind,
    rows: u64,
    calls: u64,
    values: Values,
    random: Random,
    /// The number of new keys since the load.
    added: u64,
}

impl Application<'_> {
    fn load(&self, run: &mut Run<'_>) -> StoreResult {
        let store = run.store;
        let keys: Keys = (0..self.rows).map(|number| self.kind.key(number, self.rows)).collect();
        run.measure(LOAD, self.rows, |_| {
            for start in (0..keys.len()).step_by(BATCH_ROWS) {
                let end = keys.len().min(start + BATCH_ROWS);
                store.write(&mut |transaction| {
                    (start..end).try_for_each(|at| transaction.put(keys.get(at), self.values.cached(at)))
                })?;
            }
            Ok(())
        })
    }

    fn read(&mut self, run: &mut Run<'_>) -> StoreResult {
        let store = run.store;
        let keys = self.loaded_keys(4 * self.calls);
        run.row(self.if_tenfold(GET, 1.2), 4 * self.calls, |sum| {
            keys.iter().try_for_each(|key| store.get(key, sum))
        })?;

        let keys = self.loaded_keys(4 * self.calls);
        run.row(SNAPSHOT, 2 * self.calls, |sum| {
            for at in (0..keys.len()).step_by(2) {
                store.read(&mut |snapshot| {
                    snapshot.get(keys.get(at), sum)?;
                    snapshot.get(keys.get(at + 1), sum)
                })?;
            }
            Ok(())
        })?;

        let keys = self.loaded_keys(self.calls);
        let goal = if matches!(self.kind, KeyKind::Urls) { 0.6 } else { 0.9 };
        run.row(self.if_tenfold(LIST, goal), self.calls, |sum| {
            keys.iter().try_for_each(|key| store.list(self.kind.prefix(key), LIST_ROWS_MAX, sum))
        })?;

        run.row(self.if_tenfold(SCAN, 0.9), self.rows, |sum| store.list(b"", usize::MAX, sum))?;

        let keys = self.loaded_keys(self.calls);
        run.row(OWNED_LIST, self.calls, |sum| {
            keys.iter().try_for_each(|key| store.list_owned(self.kind.prefix(key), LIST_ROWS_MAX, sum))
        })
    }

    /// The row with another goal, if the store has ten times the usual keys.
    fn if_tenfold(&self, row: Heading, goal: f64) -> Heading {
        if self.rows / self.calls > ROWS / CALLS { Heading(row.0, AtLeast(goal)) } else { row }
    }

    fn write(&mut self, run: &mut Run<'_>) -> StoreResult {
        let store = run.store;
        let keys = self.new_keys(self.calls);
        run.row(PUT, self.calls, |_| {
            keys.iter().enumerate().try_for_each(|(at, key)| store.put(key, self.values.cached(at)))
        })?;

        let keys = self.loaded_keys(2 * self.calls);
        run.row(TRANSFER, self.calls, |sum| {
            for first in (0..keys.len()).step_by(2) {
                store.write(&mut |transaction| {
                    for at in [first, first + 1] {
                        transaction.get(keys.get(at), sum)?;
                        transaction.put(keys.get(at), self.values.cached(at))?;
                    }
                    Ok(())
                })?;
            }
            Ok(())
        })?;

        let keys = self.new_keys(self.calls);
        run.row(APPEND, self.calls, |sum| {
            for (at, key) in keys.iter().enumerate() {
                store.write(&mut |transaction| {
                    transaction.last(self.kind.prefix(key), sum)?;
                    transaction.put(key, self.values.cached(at))
                })?;
            }
            Ok(())
        })
    }

    fn list_between_puts(&mut self, run: &mut Run<'_>) -> StoreResult {
        let store = run.store;
        let keys = self.new_keys(2 * self.calls);
        run.row(self.if_tenfold(LISTS_AND_PUTS, 0.9), 2 * self.calls, |sum| {
            keys.iter().enumerate().try_for_each(|(at, key)| match at % 20 {
                0 => store.put(key, self.values.cached(at)),
                _ => store.list(self.kind.prefix(key), LIST_ROWS_MAX, sum),
            })
        })
    }

    fn queue(&self, run: &mut Run<'_>) -> StoreResult {
        let store = run.store;
        let jobs: Keys = (0..self.calls).map(|number| format!("job/{number:012}")).collect();
        let backlog = jobs.len() / 50;
        let mut position = None;
        run.row(QUEUE, self.calls, |sum| {
            for (at, job) in jobs.iter().enumerate() {
                store.put(job, self.values.cached(at))?;
                if at >= backlog {
                    store.write(&mut |transaction| {
                        transaction.pop(b"job/", Direction::Forward, &mut position, sum)
                    })?;
                }
            }
            Ok(())
        })
    }

    /// Gets and puts each key. Every sixth key is new.
    fn upsert(&mut self, run: &mut Run<'_>) -> StoreResult {
        let store = run.store;
        let count = 4 * self.calls;
        let keys: Keys =
            (0..count).map(|at| if at % 6 == 0 { self.new_key() } else { self.loaded_key() }).collect();
        run.row(UPSERTS, count, |sum| {
            store.write(&mut |transaction| {
                for (at, key) in keys.iter().enumerate() {
                    transaction.get(key, sum)?;
                    transaction.put(key, self.values.cached(at))?;
                }
                Ok(())
            })
        })
    }

    /// Lists and scans again, once the store is idle and warm.
    fn read_settled(&mut self, run: &mut Run<'_>) -> StoreResult {
        if !run.is_chosen(SETTLED_LIST) && !run.is_chosen(SETTLED_SCAN) {
            return Ok(());
        }
        let store = run.store;
        run.settle()?;
        let rows = store.len()?;
        // This scan fills the caches, and Pentad verifies the values that its sort has moved.
        store.list(b"", usize::MAX, &mut Sum::default())?;

        let keys = self.loaded_keys(self.calls);
        run.row(self.if_tenfold(SETTLED_LIST, 0.9), self.calls, |sum| {
            keys.iter().try_for_each(|key| store.list(self.kind.prefix(key), LIST_ROWS_MAX, sum))
        })?;

        run.row(self.if_tenfold(SETTLED_SCAN, 0.9), rows, |sum| store.list(b"", usize::MAX, sum))
    }

    fn loaded_key(&mut self) -> Vec<u8> {
        self.kind.key(self.random.below(self.rows), self.rows)
    }

    fn new_key(&mut self) -> Vec<u8> {
        self.added += 1;
        self.kind.sibling(&self.loaded_key(), self.added)
    }

    fn loaded_keys(&mut self, count: u64) -> Keys {
        (0..count).map(|_| self.loaded_key()).collect()
    }

    fn new_keys(&mut self, count: u64) -> Keys {
        (0..count).map(|_| self.new_key()).collect()
    }
}
