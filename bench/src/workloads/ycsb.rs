//! YCSB A to F by one thread. Nothing is synced; each write is a commit, and each read takes a new view.
//!
//! Each workload runs for a fixed time, because stores differ by orders of magnitude when the data is larger
//! than memory. So the stores end with different rows, and every read is checked here instead of by a sum.

use std::time::Duration;

use pentad_ycsb::{Operation, Operations, Workload};

use super::basic::w03_get;
use super::batches;
use crate::data::{DataSet, Sum, Values};
use crate::engines::{Ability, Direction, Engine, Place, Reader};
use crate::error::{Error, Result};
use crate::measure::{Meter, Spent, Traffic, evict, wait_until_idle};
use crate::outcome::{Outcome, Unit};

const WORKLOAD: &str = "ycsb";
const DURATION: Duration = Duration::from_secs(2);
/// Operations and their keys are prepared in chunks of this size, while the clock stands still.
const CHUNK: usize = 500;

/// Fills the store. This stage is never limited in memory, so that every store reaches the workloads.
pub(super) fn load<E: Engine>(place: &Place) -> Result<()> {
    let (order, values) = (place.data.load_order(), place.data.values());
    let engine = E::open(place)?;
    batches::put_all(&engine, &place.data.keys(order.iter().copied()), |at| values.get(order[at], 0))?;
    engine.sync()?;
    wait_until_idle()?;
    engine.close()
}

pub(super) fn run<E: Engine>(place: &Place, outcome: &mut Outcome) -> Result<()> {
    if place.data.memory_part.is_some() {
        // Pages that the load has left in the cache would not count towards the limit of this process.
        evict(&place.directory)?;
    }
    let mut client = Client::new(E::open(place)?, place.data);
    // Warms the caches.
    client.run(Workload::C)?;
    for workload in Workload::ALL {
        let row = workload.mix().to_string();
        match E::lacks(Ability::Order) {
            Some(reason) if workload == Workload::E => outcome.skip(WORKLOAD, &row, reason),
            _ => {
                let before = Traffic::so_far()?;
                let (operations, spent) = client.run(workload)?;
                outcome.rate(WORKLOAD, &row, operations, spent, None);
                if place.data.memory_part.is_some() {
                    let bytes = (Traffic::so_far()?.read - before.read) as f64 / operations as f64;
                    outcome.figure(
                        WORKLOAD,
                        &format!("{row}: read from the disk for each"),
                        Unit::BytesPerKey,
                        bytes,
                    );
                }
            }
        }
    }
    client.engine.close()
}

struct Client<E> {
    engine: E,
    data: DataSet,
    values: Values,
    /// The version of each loaded row. Inserted rows are never updated.
    versions: Vec<u8>,
    runs: u64,
}

impl<E: Engine> Client<E> {
    fn new(engine: E, data: DataSet) -> Self {
        Self { engine, data, values: data.values(), versions: vec![0; data.entries() as usize], runs: 0 }
    }

    fn run(&mut self, workload: Workload) -> Result<(u64, Spent)> {
        // A client number for each run, so that the timed run of C does not repeat the warm-up.
        let mut operations = Operations::of_client(workload.mix(), self.data.entries(), self.runs, 8);
        self.runs += 1;
        let (mut done, mut spent) = (0, Spent::default());
        while spent.wall < DURATION && done < self.data.entries() {
            let chunk: Vec<Operation> = operations.by_ref().take(CHUNK).collect();
            let keys = self.data.keys(chunk.iter().map(|operation| operation.row()));
            let (expected, versions) = self.plan(&chunk);
            let mut read = Sum::default();
            let meter = Meter::start()?;
            for ((operation, key), version) in chunk.iter().zip(keys.iter()).zip(versions) {
                self.perform(*operation, key, version, &mut read)?;
            }
            spent += meter.stop()?;
            if read != expected {
                return Err(Error::WrongAnswer(format!(
                    "a read of workload {workload:?} gave a wrong value"
                )));
            }
            done += CHUNK as u64;
        }
        Ok((done, spent))
    }

    /// The sum of the values that the gets of a chunk must find, and the version after each operation.
    fn plan(&mut self, chunk: &[Operation]) -> (Sum, Vec<u8>) {
        let (mut sum, mut versions) = (Sum::default(), Vec::with_capacity(chunk.len()));
        for operation in chunk {
            let mut inserted = 0;
            let version = self.versions.get_mut(operation.row() as usize).unwrap_or(&mut inserted);
            if let Operation::Read(row) | Operation::ReadModifyWrite(row) = operation {
                sum.add(self.values.get(*row, u64::from(*version)));
            }
            if let Operation::Update(_) | Operation::ReadModifyWrite(_) = operation {
                *version = version.wrapping_add(1);
            }
            versions.push(*version);
        }
        (sum, versions)
    }

    fn perform(&self, operation: Operation, key: &[u8], version: u8, read: &mut Sum) -> Result<()> {
        let is_found = match operation {
            Operation::Read(_) | Operation::ReadModifyWrite(_) => self.engine.reader()?.get(key, read)?,
            Operation::Scan(_, rows) => {
                let mut sum = Sum::default();
                let rows =
                    self.engine.reader()?.scan(Some(key), Direction::Forward, rows.into(), &mut sum)?;
                std::hint::black_box(sum);
                rows > 0
            }
            Operation::Update(_) | Operation::Insert(_) => true,
        };
        match operation {
            _ if !is_found => Err(w03_get::missing(key)),
            Operation::Read(_) | Operation::Scan(..) => Ok(()),
            _ => self.engine.put(key, self.values.get(operation.row(), version.into())),
        }
    }
}
