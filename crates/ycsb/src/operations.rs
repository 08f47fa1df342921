//! `Operations`: the endless sequence of operations of one YCSB client.
//!
//! A benchmark first loads the rows `0..loaded`, and then gives each client its own sequence. For each
//! operation the client draws whether it is a read or a write. It then draws an existing row, or takes its
//! next new row for an insert. The clients share out the new rows in rotation: with 100 loaded rows and two
//! clients, client 0 inserts the rows 100, 102, … and client 1 the rows 101, 103, ….
//!
//! Invariant: a client reads only rows that were loaded or that it has inserted itself. So a missing row is
//! always an error of the store, and clients need no shared counter.

use crate::random::{Random, scramble};
use crate::workload::{Distribution, Mix, Workload};

/// The skew of YCSB's Zipfian distribution: the n-th most popular row, which has *rank* n, is chosen in
/// proportion to 1 / n^0.99.
const SKEW: f64 = 0.99;
const SCAN_ROWS_MAX: u64 = 100;
/// Workload E inserts its rows this far above those of workload D, so that both can run on one table.
const INSERT_OFFSET_OF_E: u64 = 1 << 36;
/// Each client has this many seeds, which is enough for one seed for each workload.
const SEEDS_PER_CLIENT: u64 = 8;

/// An operation on the row with this number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Reads the row.
    Read(u64),
    /// Replaces the value of the row.
    Update(u64),
    /// Adds the row.
    Insert(u64),
    /// `Scan(row, limit)` reads at most `limit` rows in key order, starting at `row`.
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
    /// The number of rows that the table had at the start.
    loaded: u64,
    /// The number of this client, below `clients`.
    client: u64,
    clients: u64,
    /// The first row that client 0 inserts.
    first_insert: u64,
    /// The number of rows that this client has inserted.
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
        let first_insert = loaded + if mix.workload == Workload::E { INSERT_OFFSET_OF_E } else { 0 };
        let random = Random::new(client * SEEDS_PER_CLIENT + mix.workload as u64);
        Self { mix, loaded, client, clients, first_insert, inserted: 0, random }
    }

    /// The row at `position` in the list of the rows that this client knows: first the loaded rows, then its
    /// own inserts, oldest first.
    fn row_at(&self, position: u64) -> u64 {
        match position.checked_sub(self.loaded) {
            Some(earlier_inserts) => self.first_insert + earlier_inserts * self.clients + self.client,
            None => position,
        }
    }

    /// Draws one of the rows that this client knows.
    fn existing_row(&mut self) -> u64 {
        let rows = self.loaded + self.inserted;
        let position = match self.mix.distribution {
            Distribution::Zipfian => {
                // Draw among the loaded rows alone, so that an insert does not change which rows are popular.
                let rank = zipfian(&mut self.random, self.loaded);
                // Scatter the popular rows over the table.
                scramble(rank) % self.loaded
            }
            // Rank 1 is the newest row.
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
                let row = self.row_at(self.loaded + self.inserted);
                self.inserted += 1;
                Operation::Insert(row)
            }
        })
    }
}

/// Draws a number in `0.0..1.0`.
fn fraction(random: &mut Random) -> f64 {
    // An `f64` has 53 significant bits, so drop 11 of the 64.
    (random.bits() >> 11) as f64 / (1_u64 << 53) as f64
}

/// Draws a rank in `1..=ranks`, in proportion to its weight rank^-SKEW.
///
/// This is rejection sampling. Rank n is a bar from n - 1 to n whose height is its weight, and all bars lie
/// under the curve min(1, x^-SKEW). Each round draws a point under that curve, and accepts it if it hits a
/// bar. The method needs no table, so the number of ranks may change between two calls.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "a whole number from 1 to `ranks`"
)]
fn zipfian(random: &mut Random, ranks: u64) -> u64 {
    // The area under the curve from 0 to `ranks`.
    let area = ((ranks as f64).powf(1.0 - SKEW) - SKEW) / (1.0 - SKEW);
    loop {
        // Draw `x` by drawing the area to its left. The first unit of area is exactly the bar of rank 1.
        let area_to_left = fraction(random) * area;
        if area_to_left < 1.0 {
            return 1;
        }
        // Solve the formula of the area for `x`.
        let x = (area_to_left * (1.0 - SKEW) + SKEW).powf(1.0 / (1.0 - SKEW));
        let rank = x.floor() + 1.0;
        // The height of the bar, as a share of the height of the curve at `x`.
        let bar_share = (x / rank).powf(SKEW);
        if fraction(random) < bar_share {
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

        // The first `ranks` ranks must get their share of the total weight, within half a percentage point.
        let weight = |ranks: u64| (1..=ranks).map(|rank| (rank as f64).powf(-SKEW)).sum::<f64>();
        for ranks in [0, 1, 2, 10, 100, 1_000] {
            let share = draws.iter().filter(|rank| **rank <= ranks).count() as f64 / draws.len() as f64;
            assert!((share - weight(ranks) / weight(1_000)).abs() < 0.005, "{share} in {ranks} ranks");
        }
    }

    #[test]
    fn clients_keep_the_mix_insert_new_rows_and_read_existing_ones() {
        const LOADED: u64 = 50;
        const CLIENTS: u64 = 2;
        let mut all_inserts = HashSet::new();
        for workload in Workload::ALL {
            for client in 0..CLIENTS {
                let mut own_inserts = HashSet::new();
                let mut reads = 0_u32;
                for operation in Operations::of_client(workload.mix(), LOADED, client, CLIENTS).take(10_000) {
                    reads += u32::from(matches!(operation, Operation::Read(_) | Operation::Scan(..)));
                    let row = operation.row();
                    if matches!(operation, Operation::Insert(_)) {
                        // The row is new among all workloads and clients.
                        assert!(row >= LOADED);
                        assert!(all_inserts.insert(row));
                        assert!(own_inserts.insert(row));
                    } else {
                        assert!(row < LOADED || own_inserts.contains(&row));
                    }
                }

                // One percent is 100 operations. The share of reads may be off by less than two points.
                let expected_reads = u32::from(workload.mix().reads_percent) * 100;
                assert!(reads.abs_diff(expected_reads) < 200, "{workload:?}");
            }
        }
    }
}
