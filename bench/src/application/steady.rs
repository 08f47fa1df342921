//! A steady load: one thread overwrites rows at a fixed rate, while another gets rows and lists prefixes.
//!
//! Invariant: afterwards every row has the value of its last overwrite. The stores reach different rates, so their
//! sums cannot be compared with each other.

mod schedule;

use std::hint::black_box;
use std::path::Path;
use std::thread;
use std::time::Duration;

use self::schedule::Schedule;
use super::keys::{KeyKind, ORDERS_PER_USER};
use crate::data::{Keys, Random, Sum, Values};
use crate::engines::{EngineKind, Setup, StoreResult, Transactional, create_transactional};
use crate::headline::Group;
use crate::measure::{Latencies, Memory, Meter, allocated_bytes, flush, wait_for_rest};
use crate::outcome::{Outcome, Unit};

const ROWS: u64 = 1_000_000;
const VALUE_BYTES: usize = 500;
const BATCH_ROWS: usize = 1_000;
const LIST_ROWS: usize = ORDERS_PER_USER as usize;
/// The overwrites then add up to one and a half times the data, so a store has to reclaim space.
const SECONDS: u64 = 60;
const OVERWRITES_PER_SECOND: u64 = 25_000;
/// Gets and lists alternate.
const READS_PER_SECOND: u64 = 10_000;
const DISK_INTERVAL: Duration = Duration::from_millis(250);

/// Divides the rows and the duration by `divisor`, and keeps the rates.
pub(super) fn measure(kind: EngineKind, directory: &Path, divisor: u64) -> StoreResult<Outcome> {
    let workload = Workload::new(divisor);
    let duration = Duration::from_millis(1_000 * SECONDS / divisor);
    let mut writes = Schedule::new(workload.write_keys.len(), duration);
    let mut reads = Schedule::new(workload.read_keys.len(), duration);

    let memory = Memory::watch()?;
    let store = &*create_transactional(kind, directory, Setup::Unsynced)?;
    workload.load(store)?;
    store.write_out()?;
    wait_for_rest(Duration::from_secs(1))?;
    flush(directory)?;

    let meter = Meter::start()?;
    let mut disk_peak = 0;
    thread::scope(|scope| {
        let writer = scope.spawn(|| writes.run(|call| workload.overwrite(store, call)));
        let reader = scope.spawn(|| reads.run(|call| workload.read(store, call)));
        while !writer.is_finished() {
            disk_peak = disk_peak.max(allocated_bytes(directory)?);
            thread::sleep(DISK_INTERVAL);
        }
        writer.join().expect("the writer does not panic")?;
        reader.join().expect("the reader does not panic")
    })?;
    let spent = meter.stop()?;
    let (heap_peak, heap) = memory.end()?;
    store.write_out()?;
    let disk = allocated_bytes(directory)?;
    workload.verify(store, writes.times.len())?;

    let mut outcome = Outcome::default();
    add_calls(&mut outcome, "overwrite", writes.times.iter(), writes.elapsed)?;
    add_calls(&mut outcome, "get", reads.times.iter().step_by(2), reads.elapsed)?;
    add_calls(&mut outcome, "list of 10", reads.times.iter().skip(1).step_by(2), reads.elapsed)?;
    let group = Group::Steady.name();
    outcome.figure(group, "processor time", Unit::Milliseconds, spent.cpu.as_secs_f64() * 1e3);
    for (name, bytes) in [
        ("heap, peak", heap_peak),
        ("heap, at the end", heap),
        ("disk, peak", disk_peak.max(disk)),
        ("disk, at the end", disk),
    ] {
        outcome.figure(group, name, Unit::Bytes, bytes as f64);
    }
    Ok(outcome)
}

/// Adds the rate and the quantiles of one kind of call.
fn add_calls<'t>(
    outcome: &mut Outcome,
    call: &str,
    times: impl Iterator<Item = &'t Duration>,
    elapsed: Duration,
) -> StoreResult {
    let mut latencies = Latencies::default();
    for time in times {
        latencies.push(*time);
    }
    if latencies.count() == 0 {
        return Err(format!("the time was over before the first {call}").into());
    }
    let group = Group::Steady.name();
    let rate = latencies.count() as f64 / elapsed.as_secs_f64();
    outcome.figure(group, &format!("{call}, rate"), Unit::PerSecond, rate);
    for (name, per_mille) in [("p50", 500), ("p99.9", 999), ("worst", 1_000)] {
        outcome.figure(
            group,
            &format!("{call}, {name}"),
            Unit::Microseconds,
            latencies.quantile_us(per_mille),
        );
    }
    Ok(())
}

/// The arguments of all calls, in the order of their use.
struct Workload {
    keys: Keys,
    /// The row of each overwrite.
    write_rows: Vec<u64>,
    write_keys: Keys,
    read_keys: Keys,
    values: Values,
}

impl Workload {
    fn new(divisor: u64) -> Self {
        let rows = ROWS / divisor;
        let key = |row| KeyKind::Parts.key(row, rows);
        let mut random = Random::new(1);
        let write_rows = random.draws(OVERWRITES_PER_SECOND * SECONDS / divisor, rows);
        Self {
            keys: (0..rows).map(key).collect(),
            write_keys: write_rows.iter().copied().map(key).collect(),
            read_keys: (0..READS_PER_SECOND * SECONDS / divisor).map(|_| key(random.below(rows))).collect(),
            write_rows,
            values: Values::new(VALUE_BYTES),
        }
    }

    fn first_value(&self, row: usize) -> &[u8] {
        self.values.get(row as u64, 0)
    }

    fn new_value(&self, call: usize) -> &[u8] {
        self.values.get(call as u64, 1)
    }

    fn load(&self, store: &dyn Transactional) -> StoreResult {
        for start in (0..self.keys.len()).step_by(BATCH_ROWS) {
            let end = self.keys.len().min(start + BATCH_ROWS);
            store.write(&mut |transaction| {
                (start..end).try_for_each(|row| transaction.put(self.keys.get(row), self.first_value(row)))
            })?;
        }
        Ok(())
    }

    fn overwrite(&self, store: &dyn Transactional, call: usize) -> StoreResult {
        store.put(self.write_keys.get(call), self.new_value(call))
    }

    fn read(&self, store: &dyn Transactional, call: usize) -> StoreResult {
        let key = self.read_keys.get(call);
        let mut sum = Sum::default();
        if call.is_multiple_of(2) {
            store.get(key, &mut sum)?;
        } else {
            store.list(KeyKind::Parts.prefix(key), LIST_ROWS, &mut sum)?;
        }
        black_box(sum);
        Ok(())
    }

    /// Lists every prefix, and compares it with the effect of the first `overwrites` calls.
    fn verify(&self, store: &dyn Transactional, overwrites: usize) -> StoreResult {
        let rows = self.keys.len();
        let mut values = Vec::from_iter((0..rows).map(|row| self.first_value(row)));
        for (call, row) in self.write_rows[..overwrites].iter().enumerate() {
            values[*row as usize] = self.new_value(call);
        }
        let users = rows / LIST_ROWS;
        for user in 0..users {
            let mut expected = Sum::default();
            for row in (user..rows).step_by(users) {
                expected.add_row(self.keys.get(row), values[row]);
            }
            let prefix = KeyKind::Parts.prefix(self.keys.get(user));
            let mut found = Sum::default();
            store.list(prefix, LIST_ROWS, &mut found)?;
            if found != expected {
                return Err(format!("the prefix {} has wrong rows", prefix.escape_ascii()).into());
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_store_has_its_rows_in_files_and_a_lost_overwrite_is_noticed() {
        let workload = Workload::new(10_000);
        for kind in EngineKind::TRANSACTIONAL.into_iter().filter(|kind| kind.is_built_in()) {
            let directory = tempfile::tempdir().unwrap();
            let store = &*create_transactional(kind, directory.path(), Setup::Unsynced).unwrap();
            workload.load(store).unwrap();
            store.write_out().unwrap();
            let value_bytes = (workload.keys.len() * VALUE_BYTES) as u64;
            assert!(allocated_bytes(directory.path()).unwrap() >= value_bytes, "{kind:?}");
            for call in 0..50 {
                workload.overwrite(store, call).unwrap();
                workload.read(store, call).unwrap();
            }
            workload.verify(store, 50).unwrap();
            let error = workload.verify(store, 51).unwrap_err().to_string();
            assert!(error.contains("wrong rows"), "{kind:?}: {error}");
        }
    }
}
