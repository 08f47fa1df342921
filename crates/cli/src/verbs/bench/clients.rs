//! Loads the table, and runs each workload with one thread for each client.

use std::thread;
use std::time::{Duration, Instant};

use pentad_ycsb::{Mix, Operation, Operations, Random, scramble};

use super::report::{self, Measured};
use super::table::{self, Table};
use crate::args::{BenchArgs, Global, KeyShape};
use crate::error::{Failure, Result};
use crate::interrupt;
use crate::output::Output;
use crate::progress::Progress;

/// The longest sleep, so that Ctrl-C is noticed.
const TICK: Duration = Duration::from_millis(50);

/// Runs the benchmark, and prints each result when it is known.
pub(crate) fn run(global: &Global, arguments: &BenchArgs) -> Result<()> {
    interrupt::watch()?;
    let mut random = Random::new(0);
    let value: Vec<u8> = (0..arguments.value_bytes).map(|_| random.bits().to_le_bytes()[0]).collect();
    table::with(global, arguments, |table| {
        let bench = Bench { arguments, table, value: &value };
        let mut output = Output::new();
        let mut results = Vec::new();
        report::load(&mut output, global.json, arguments.rows, bench.load()?)?;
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
    value: &'a [u8],
}

impl Bench<'_> {
    fn load(&self) -> Result<Duration> {
        let rows = self.arguments.rows;
        let batch_rows = ((4 << 20) / self.value.len().max(1)).min(1_000);
        let progress = Progress::of_steps("load".to_owned(), rows);
        let begun = Instant::now();
        let loaded = (0..rows).step_by(batch_rows).try_for_each(|first| {
            interrupt::check()?;
            progress.set_position(first);
            let keys: Vec<_> = (first..rows).take(batch_rows).map(|row| self.key(row)).collect();
            self.table.put(&keys, self.value)
        });
        progress.clear();
        loaded.map(|()| begun.elapsed())
    }

    fn measure(&self, mix: Mix) -> Result<Measured> {
        let milliseconds = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let progress = Progress::of_steps(mix.to_string(), milliseconds(self.arguments.time));
        let begun = Instant::now();
        thread::scope(|scope| {
            let start =
                |client| thread::Builder::new().spawn_scoped(scope, move || self.client(mix, client, begun));
            let clients = (0..self.arguments.clients).map(start).collect::<Result<Vec<_>, _>>();
            let clients =
                clients.map_err(|error| Failure::Io { doing: "cannot start a client".to_owned(), error })?;
            while !clients.iter().all(|client| client.is_finished()) {
                progress.set_position(milliseconds(begun.elapsed()));
                thread::sleep(TICK);
            }
            progress.clear();
            let mut all = Measured::new(mix);
            for client in clients {
                all.merge(&client.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
            }
            Ok(all)
        })
    }

    fn client(&self, mix: Mix, client: u32, begun: Instant) -> Result<Measured> {
        let BenchArgs { rows, clients, time, rate, .. } = *self.arguments;
        let operations = Operations::of_client(mix, rows, client.into(), clients.into());
        let turns = (u64::from(client)..).step_by(clients as usize);
        let mut measured = Measured::new(mix);
        for (operation, turn) in operations.zip(turns) {
            interrupt::check()?;
            let key = self.key(operation.row());
            // At a fixed rate, a stall also delays the operations that were scheduled during it. Their
            // latency includes the delay.
            let scheduled = rate.map(|rate| Duration::from_secs(turn) / rate);
            if let Some(due) = scheduled {
                if due >= time {
                    break;
                }
                while let Some(early) = due.checked_sub(begun.elapsed()) {
                    thread::sleep(early.min(TICK));
                    interrupt::check()?;
                }
            }
            let due = scheduled.unwrap_or_else(|| begun.elapsed());
            let is_found = self.perform(operation, key)?;
            let now = begun.elapsed();
            measured.record(operation, now - due, is_found);
            if now >= time {
                break;
            }
        }
        measured.time = begun.elapsed().max(time);
        Ok(measured)
    }

    /// Returns false if the row is missing.
    fn perform(&self, operation: Operation, key: Vec<u8>) -> Result<bool> {
        let is_found = match operation {
            Operation::Read(_) => return self.table.get(&key),
            Operation::Scan(_, rows) => return self.table.scan(&key, rows),
            Operation::ReadModifyWrite(_) => self.table.get(&key)?,
            Operation::Update(_) | Operation::Insert(_) => true,
        };
        self.table.put(&[key], self.value).map(|()| is_found)
    }

    fn key(&self, row: u64) -> Vec<u8> {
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
