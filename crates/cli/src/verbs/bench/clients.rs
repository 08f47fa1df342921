//! The steps of `pentad bench`, which runs the workloads of YCSB.
//!
//! 1. `table::with` creates a scratch table, and removes it at the end.
//! 2. `Bench::load` fills the table with the rows.
//! 3. For each workload, `Bench::measure` starts one thread for each client. Each client performs operations
//!    until the time is over, and records their latencies.
//!
//! A *mix* is a workload with its share of reads and its distribution of keys. Without `--rate`, a client
//! begins an operation when its previous operation ends. With `--rate`, the clients share one schedule:
//! operation `n` is due after `n / rate` seconds, and the clients take the operations in turn.

use std::thread;
use std::time::{Duration, Instant};

use pentad_ycsb::{Mix, Operation, Operations, Random, scramble};

use super::report::{self, Measured};
use super::table::{self, Table};
use crate::args::{BenchArgs, Global, KeyShape};
use crate::error::{Failure, Result};
use crate::terminal::interrupt;
use crate::terminal::output::Output;
use crate::terminal::progress::Progress;

/// The longest sleep, so that Ctrl-C is noticed.
const TICK: Duration = Duration::from_millis(50);

/// A commit of the load has at most this many bytes of values, and at most this many rows.
const LOAD_BATCH_BYTES: usize = 4 << 20;
const LOAD_BATCH_ROWS: usize = 1_000;

/// Runs the benchmark, and prints each result when it is known.
pub(crate) fn run(global: &Global, arguments: &BenchArgs) -> Result<()> {
    interrupt::watch()?;
    let mut random = Random::new(0);
    let value: Vec<u8> = (0..arguments.value_bytes).map(|_| random.bits().to_le_bytes()[0]).collect();
    table::with(global, arguments, |table| {
        let bench = Bench { arguments, table, value: &value };
        let mut output = Output::new();
        let mut results = Vec::new();
        let load_time = bench.load()?;
        report::print_load(&mut output, global.json, arguments.rows, load_time)?;
        for workload in &arguments.workloads {
            let mut mix = workload.mix();
            mix.reads_percent = arguments.reads.unwrap_or(mix.reads_percent);
            mix.distribution = arguments.distribution.unwrap_or(mix.distribution);
            let measured = bench.measure(mix)?;
            measured.print(&mut output, global.json)?;
            results.push(measured);
        }
        if !global.json {
            output.line(&report::chart(&results))?;
        }
        output.finish()
    })
}

struct Bench<'a> {
    arguments: &'a BenchArgs,
    table: &'a Table<'a>,
    /// The random bytes that every write stores.
    value: &'a [u8],
}

impl Bench<'_> {
    /// Writes all rows, and returns the time that this took.
    fn load(&self) -> Result<Duration> {
        let rows = self.arguments.rows;
        let batch_rows = (LOAD_BATCH_BYTES / self.value.len().max(1)).min(LOAD_BATCH_ROWS);
        let progress = Progress::of_steps("load".to_owned(), rows);
        let begun = Instant::now();
        let loaded = (0..rows).step_by(batch_rows).try_for_each(|first_row| {
            interrupt::check()?;
            progress.set_position(first_row);
            let keys: Vec<_> = (first_row..rows).take(batch_rows).map(|row| self.key(row)).collect();
            self.table.put(&keys, self.value)
        });
        progress.clear();
        loaded.map(|()| begun.elapsed())
    }

    /// Runs one workload with all clients, and merges their results.
    fn measure(&self, mix: Mix) -> Result<Measured> {
        let milliseconds = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let progress = Progress::of_steps(mix.to_string(), milliseconds(self.arguments.time));
        let begun = Instant::now();
        thread::scope(|scope| {
            let mut threads = Vec::new();
            for client in 0..self.arguments.clients {
                let spawned =
                    thread::Builder::new().spawn_scoped(scope, move || self.run_client(mix, client, begun));
                let handle = spawned
                    .map_err(|error| Failure::Io { doing: "cannot start a client".to_owned(), error })?;
                threads.push(handle);
            }

            while !threads.iter().all(|handle| handle.is_finished()) {
                progress.set_position(milliseconds(begun.elapsed()));
                thread::sleep(TICK);
            }
            progress.clear();

            let mut total = Measured::new(mix);
            for handle in threads {
                let measured = handle.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
                total.merge(&measured);
            }
            Ok(total)
        })
    }

    /// The body of the thread of client number `client`. All times are counted from `begun`.
    fn run_client(&self, mix: Mix, client: u32, begun: Instant) -> Result<Measured> {
        let BenchArgs { rows, clients, time: time_limit, rate, .. } = *self.arguments;
        let operations = Operations::of_client(mix, rows, client.into(), clients.into());
        // The positions of this client's operations in the shared schedule.
        let turns = (u64::from(client)..).step_by(clients as usize);
        let mut measured = Measured::new(mix);
        for (operation, turn) in operations.zip(turns) {
            interrupt::check()?;
            let key = self.key(operation.row());
            // At a fixed rate, latency counts from the scheduled time. So a stall also shows in the latency
            // of the operations that were scheduled during it.
            let started = match rate {
                Some(rate) => {
                    let scheduled = Duration::from_secs(turn) / rate;
                    if scheduled >= time_limit {
                        break;
                    }
                    sleep_until(begun, scheduled)?;
                    scheduled
                }
                None => begun.elapsed(),
            };
            let is_found = self.perform(operation, key)?;
            let ended = begun.elapsed();
            measured.record(operation, ended - started, is_found);
            if ended >= time_limit {
                break;
            }
        }
        // At a fixed rate, a client may end early. The throughput still counts over the whole time.
        measured.time = begun.elapsed().max(time_limit);
        Ok(measured)
    }

    /// Performs one operation. Returns false if it reads, and finds no row.
    fn perform(&self, operation: Operation, key: Vec<u8>) -> Result<bool> {
        match operation {
            Operation::Read(_) => self.table.get(&key),
            Operation::Scan(_, rows) => self.table.scan(&key, rows),
            Operation::ReadModifyWrite(_) => {
                let is_found = self.table.get(&key)?;
                self.table.put(&[key], self.value)?;
                Ok(is_found)
            }
            Operation::Update(_) | Operation::Insert(_) => {
                self.table.put(&[key], self.value)?;
                Ok(true)
            }
        }
    }

    /// The key of the row with this number, in the shape that the user has chosen.
    fn key(&self, row: u64) -> Vec<u8> {
        // These bits look random, and differ for every row.
        let bits = scramble(row);
        match self.arguments.keys {
            KeyShape::Random16 => [bits.to_be_bytes(), scramble(!row).to_be_bytes()].concat(),
            KeyShape::User => format!("user:{row:012}").into_bytes(),
            KeyShape::Path => {
                format!("/srv/storage/customers/{:04}/documents/archive/{bits:016x}.json", bits % 1_000)
                    .into_bytes()
            }
        }
    }
}

/// Sleeps until the time `due` has passed since `begun`. Fails after Ctrl-C.
fn sleep_until(begun: Instant, due: Duration) -> Result<()> {
    while let Some(remaining) = due.checked_sub(begun.elapsed()) {
        thread::sleep(remaining.min(TICK));
        interrupt::check()?;
    }
    Ok(())
}
