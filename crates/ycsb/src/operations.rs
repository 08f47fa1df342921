//! The endless sequence of operations of one client.
//!
//! Invariant: a client reads only rows that were loaded or that it has inserted itself. So a missing row is
//! always an error of the store, and clients need no shared counter.

use crate::random::{Random, scramble};
use crate::workload::{Distribution, Mix, Workload};

/// The skew of YCSB: the row of rank n is chosen in proportion to 1 / n^0.99.
const SKEW: f64 = 0.99;
const SCAN_ROWS_MAX: u64 = 100;

/// An operation on the row with this number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Reads the row.
    Read(u64),
    /// Replaces the value of the row.
    Update(u64),
    /// Adds the row.
    Insert(u64),
    /// Reads at most this many rows in key order, starting at this row.
    Scan(u64, u8),
    /// Reads the row, then replaces its value. The two steps are not atomic.
    ReadModifyWrite(u64),
}

impl Operation {
    /// The number of the row.
    pub fn row(self) -> u64 {
        let (Self::Read(row)
        | Self::Update(row)
        | Self::Insert(row)
        | Self::Scan(row, _)
        | Self::ReadModifyWrite(row)) = self;
        row
    }
}

/// The operations of one client. The same arguments always give the same operations.
#[derive(Clone, Debug)]
pub struct Operations {
    mix: Mix,
    loaded: u64,
    client: u64,
    clients: u64,
    first_insert: u64,
    inserted: u64,
    random: Random,
}

impl Operations {
    /// The operations of the only client of a table with the rows `0..loaded`.
    ///
    /// # Panics
    ///
    /// If `loaded` is 0.
    pub fn new(mix: Mix, loaded: u64) -> Self {
        Self::of_client(mix, loaded, 0, 1)
    }

    /// The operations of one of several clients. No two clients, and no two workloads, insert the same row.
    ///
    /// # Panics
    ///
    /// If `loaded` is 0, or `client` is not below `clients`.
    pub fn of_client(mix: Mix, loaded: u64, client: u64, clients: u64) -> Self {
        assert!(loaded > 0 && client < clients, "client {client} of {clients}, on {loaded} rows");
        let first_insert = loaded + if mix.workload == Workload::E { 1 << 36 } else { 0 };
        let random = Random::new(client * 8 + mix.workload as u64);
        Self { mix, loaded, client, clients, first_insert, inserted: 0, random }
    }

    /// The row at a position among the loaded rows and the inserts of this client, oldest first.
    fn row_at(&self, position: u64) -> u64 {
        match position.checked_sub(self.loaded) {
            Some(insert) => self.first_insert + insert * self.clients + self.client,
            None => position,
        }
    }

    fn existing_row(&mut self) -> u64 {
        let rows = self.loaded + self.inserted;
        let position = match self.mix.distribution {
            // Among the loaded rows alone, so that an insert does not move the popular ones.
            Distribution::Zipfian => scramble(zipfian(&mut self.random, self.loaded)) % self.loaded,
            Distribution::Latest => rows - zipfian(&mut self.random, rows),
            Distribution::Uniform => self.random.below(rows),
        };
        self.row_at(position)
    }
}

impl Iterator for Operations {
    type Item = Operation;

    fn next(&mut self) -> Option<Operation> {
        let is_read = self.random.below(100) < u64::from(self.mix.reads_percent);
        Some(match (is_read, self.mix.workload) {
            (true, Workload::E) => {
                let rows = u8::try_from(1 + self.random.below(SCAN_ROWS_MAX)).expect("at most 100");
                Operation::Scan(self.existing_row(), rows)
            }
            (true, _) => Operation::Read(self.existing_row()),
            (false, Workload::A | Workload::B | Workload::C) => Operation::Update(self.existing_row()),
            (false, Workload::F) => Operation::ReadModifyWrite(self.existing_row()),
            (false, Workload::D | Workload::E) => {
                self.inserted += 1;
                Operation::Insert(self.row_at(self.loaded + self.inserted - 1))
            }
        })
    }
}

/// A rank in `1..=ranks`, by rejection sampling under the curve min(1, x^-SKEW). It needs no table, so the
/// number of ranks may change between two calls.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "a whole number from 1 to `ranks`"
)]
fn zipfian(random: &mut Random, ranks: u64) -> u64 {
    let mut fraction = || (random.bits() >> 11) as f64 / (1_u64 << 53) as f64;
    // The area under the curve from 0 to `ranks`.
    let area = ((ranks as f64).powf(1.0 - SKEW) - SKEW) / (1.0 - SKEW);
    loop {
        // Draw a point `x` under the curve, by the area to its left.
        let left = fraction() * area;
        if left < 1.0 {
            return 1;
        }
        let x = (left * (1.0 - SKEW) + SKEW).powf(1.0 / (1.0 - SKEW));
        let rank = x.floor() + 1.0;
        // Accept the rank in proportion to its weight, which lies below the curve at `x`.
        if fraction() < (x / rank).powf(SKEW) {
            return (rank as u64).min(ranks);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn ranks_follow_the_law_of_zipf() {
        let mut random = Random::new(1);
        let draws: Vec<u64> = (0..100_000).map(|_| zipfian(&mut random, 1_000)).collect();
        let weight = |ranks: u64| (1..=ranks).map(|rank| (rank as f64).powf(-SKEW)).sum::<f64>();
        for ranks in [0, 1, 2, 10, 100, 1_000] {
            let share = draws.iter().filter(|rank| **rank <= ranks).count() as f64 / draws.len() as f64;
            assert!((share - weight(ranks) / weight(1_000)).abs() < 0.005, "{share} in {ranks} ranks");
        }
    }

    #[test]
    fn clients_keep_the_mix_insert_new_rows_and_read_existing_ones() {
        let mut all = HashSet::new();
        for (workload, client) in Workload::ALL.into_iter().flat_map(|it| [(it, 0), (it, 1)]) {
            let mut own = HashSet::new();
            let mut reads = 0_u32;
            for operation in Operations::of_client(workload.mix(), 50, client, 2).take(10_000) {
                reads += u32::from(matches!(operation, Operation::Read(_) | Operation::Scan(..)));
                match operation {
                    Operation::Insert(row) => assert!(row >= 50 && all.insert(row) && own.insert(row)),
                    other => assert!(other.row() < 50 || own.contains(&other.row())),
                }
            }
            assert!(reads.abs_diff(u32::from(workload.mix().reads_percent) * 100) < 200, "{workload:?}");
        }
    }
}
