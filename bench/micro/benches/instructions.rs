//! Counts the instructions of the hot paths with Callgrind. Unlike a time, the count hardly changes between runs.
//!
//! The program starts itself under Valgrind, which counts only inside `measured` and writes one file for each
//! call. It counts the calling thread alone. The engine's store has no background threads, and its hash secret is fixed.
#![forbid(unsafe_code)]

use std::error::Error;
use std::hint::black_box;
use std::path::Path;
use std::pin::pin;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use pentad_any::{Bytes, TableDefinition};
use pentad_engine::env::{Environment, Random};
use pentad_engine::{Batch, Durability, Expiry, Options, Retention, Store, key_hash};
use pentad_keyspace::wait;
use pentad_local_backend::{AsyncDataStoreReader, AsyncDataStoreWriter, KvBackend, LocalBackend};

const ROWS: u64 = 50_000;
const BATCH_ROWS: u64 = 1_000;
const VALUE: [u8; 100] = [0x5a; 100];
const TABLE: TableDefinition<[u8; 16], Bytes> = TableDefinition::new("rows").raw();
/// Names the directory of the store, in the process that Valgrind runs.
const DIRECTORY: &str = "PENTAD_INSTRUCTIONS_DIRECTORY";

/// The most instructions of a call, with the loop around it.
const BUDGETS: [(&str, f64); 5] = [
    ("pentad-any: get", 320.0),
    ("read", 360.0),
    ("exists", 310.0),
    ("batch_write of 1,000, overwrites", 1_100_000.0),
    ("pentad-any: put, overwrites", 3_500.0),
];

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

fn main() -> Outcome {
    if let Some(directory) = std::env::var_os(DIRECTORY) {
        run_workloads(Path::new(&directory))?;
        return run_front_ends(Path::new(&directory));
    }
    let directory = tempfile::tempdir()?;
    let counts = directory.path().join("counts");
    let output = Command::new("valgrind")
        .args(["--quiet", "--tool=callgrind"])
        .args(["--toggle-collect=instructions::measured", "--dump-after=instructions::measured"])
        .arg(format!("--callgrind-out-file={}", counts.display()))
        .arg(std::env::current_exe()?)
        .env(DIRECTORY, directory.path())
        .output()
        .map_err(|error| format!("cannot start valgrind: {error}"))?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into());
    }
    println!("{:<36}instructions per call", "workload");
    let mut within_budget = 0;
    for (line, number) in String::from_utf8(output.stdout)?.lines().zip(1..) {
        let (calls, name) = line.split_once(' ').ok_or("a workload has no name")?;
        let dump = std::fs::read_to_string(counts.with_extension(number.to_string()))?;
        let total =
            dump.lines().find_map(|line| line.strip_prefix("totals: ")).ok_or("a dump has no total")?;
        let each = total.parse::<f64>()? / calls.parse::<f64>()?;
        println!("{name:<36}{each:>12.1}");
        within_budget += BUDGETS.iter().filter(|(call, budget)| *call == name && each <= *budget).count();
    }
    if within_budget < BUDGETS.len() {
        return Err(format!("a call exceeds its budget: {BUDGETS:?}").into());
    }
    Ok(())
}

#[inline(never)]
fn measured(work: &mut dyn FnMut()) {
    work();
    // Prevents a tail call, after which Valgrind would not see this function return.
    black_box(());
}

/// Counts `calls` calls of `call`, each with another row number.
fn count<T, E: std::fmt::Debug>(name: &str, calls: u64, mut call: impl FnMut(u64) -> Result<T, E>) {
    println!("{calls} {name}");
    measured(&mut || {
        for number in 0..calls {
            black_box(call(number * 7919 % ROWS).expect("the call succeeds"));
        }
    });
}

fn run_workloads(directory: &Path) -> Outcome {
    let environment =
        Environment { random: Arc::new(Counter::default()), background: false, ..Environment::real() };
    let options = Options::new().durability(Durability::Os).retention(Retention::Commits(0));
    let options = options.auto_compact(false).environment(environment);
    let store = options.open(directory.join("store"))?;
    let (namespace, snapshot) = (store.namespace("other")?, fill(&store).and_then(|()| store.snapshot())?);
    fill(&namespace)?;
    let mut unusual = Batch::new();
    for number in 0..BATCH_ROWS {
        unusual.put_expiring(key(2 * ROWS + number), &VALUE, Expiry::After(Duration::from_hours(1)));
    }
    store.commit(unusual)?;
    store.maintain()?;
    // The first read of a value verifies it.
    for row in store.iter().chain(namespace.iter()) {
        row?;
    }

    let keys = |first: u64| -> Vec<_> { (first..first + 100).map(|number| key(number % ROWS)).collect() };
    let sum = |rows: &mut dyn Iterator<Item = pentad_engine::Result<(Bytes, pentad_engine::Value)>>| {
        rows.take(100).map(|row| Ok(row?.1.len())).sum::<pentad_engine::Result<usize>>()
    };
    count("get", ROWS, |number| store.get(key(number)));
    count("get, miss", ROWS, |number| store.get(key(ROWS + number)));
    count("get, with a deadline", ROWS, |number| store.get(key(2 * ROWS + number % BATCH_ROWS)));
    count("get, in a namespace", ROWS, |number| namespace.get(key(number)));
    count("get, in a snapshot", ROWS, |number| snapshot.get(key(number)));
    count("with_value", ROWS, |number| store.with_value(key(number), <[u8]>::len));
    count("contains_key", ROWS, |number| store.contains_key(key(number)));
    count("entry_info", 5_000, |number| store.entry_info(key(number)));
    count("get_many of 100", 500, |number| store.get_many(&keys(number)));
    count("with_values of 100", 500, |number| {
        store.with_values(&keys(number), |value| {
            black_box(value);
        })
    });
    count("range of 100", 500, |number| sum(&mut store.range(key(number)..)));
    count("range of 100, backward", 500, |number| sum(&mut store.range(..=key(number)).rev()));
    drop(snapshot);
    let traits = LocalBackend::from_store(store.clone());
    let any = pentad_any::Store::new(traits.keyspace());
    let keys = Vec::from_iter((0..ROWS).map(key));
    count("pentad-any: get", ROWS, |number| any.get(keys[number as usize]));
    count("read", ROWS, |number| at_once(traits.read(&keys[number as usize])));
    count("exists", ROWS, |number| at_once(AsyncDataStoreReader::exists(&traits, &keys[number as usize])));
    let hashes = Vec::from_iter(keys.iter().map(|key| key_hash(key)));
    count("read_with_key_hash", ROWS, |number| at_once(traits.read_with_key_hash(hashes[number as usize])));
    count("put", 10_000, |number| store.put(key(number), &VALUE));
    count("batch of 1,000", 50, |number| store.commit(batch(number)));
    count("delete", 5_000, |number| store.delete(key(number)));
    count("get, deleted", 5_000, |number| store.get(key(number)));
    count("compact", 1, |_| store.compact());
    store.close()?;
    count("open and close", 1, |_| options.open(directory.join("store"))?.close());
    Ok(())
}

/// Writes as a program does: with the default options but no sync, so with background threads.
fn run_front_ends(directory: &Path) -> Outcome {
    let open = |name| Options::new().durability(Durability::Os).open(directory.join(name));
    let keys = Vec::from_iter(
        (0..ROWS).map(|number| format!("{:016x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15))),
    );
    let key = |number: u64| &keys[number as usize];
    let rows = Vec::from_iter(keys.iter().map(|key| (key.as_bytes(), &VALUE[..])));
    let store = pentad_any::Store::new(LocalBackend::from_store(open("any")?).keyspace());
    let (single, batched) =
        (LocalBackend::from_store(open("set")?), LocalBackend::from_store(open("batches")?));
    for keys in ["new keys", "overwrites"] {
        count(&format!("pentad-any: put, {keys}"), ROWS, |number| store.put(key(number), VALUE));
        count(&format!("set, {keys}"), ROWS, |number| wait(single.set(key(number), &VALUE)));
        let mut batches = rows.chunks(BATCH_ROWS as usize);
        count(&format!("batch_write of 1,000, {keys}"), ROWS / BATCH_ROWS, |_| {
            wait(batched.batch_write(batches.next().expect("each call has a batch")))
        });
    }
    let table = store.table(TABLE);
    let table_keys = Vec::from_iter((0..ROWS).map(self::key));
    for key in &table_keys {
        table.put_ref(*key, &VALUE[..])?;
        table.get(*key)?;
    }
    count("pentad-any: get, in a raw table", ROWS, |number| table.get(table_keys[number as usize]));
    Ok(())
}

/// The result of a future that is ready at its first poll.
#[inline(always)]
fn at_once<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => panic!("a read has waited"),
    }
}

fn fill(store: &Store) -> pentad_engine::Result<()> {
    (0..ROWS / BATCH_ROWS).try_for_each(|number| store.commit(batch(number * BATCH_ROWS)).map(drop))
}

fn batch(first: u64) -> Batch {
    let mut batch = Batch::new();
    for number in first..first + BATCH_ROWS {
        batch.put(key(number % ROWS), &VALUE);
    }
    batch
}

/// Sixteen bytes in no order: a product with an odd constant is a permutation of the numbers.
fn key(number: u64) -> [u8; 16] {
    let mut key = [0; 16];
    key[..8].copy_from_slice(&number.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes());
    key[8..].copy_from_slice(&number.to_be_bytes());
    key
}

/// Gives the same bytes in every run.
#[derive(Debug, Default)]
struct Counter(AtomicU64);

impl Random for Counter {
    fn fill(&self, bytes: &mut [u8]) -> std::io::Result<()> {
        for chunk in bytes.chunks_mut(8) {
            chunk.copy_from_slice(&key(self.0.fetch_add(1, Ordering::Relaxed) + 1)[..chunk.len()]);
        }
        Ok(())
    }
}
