//! The result that the process of one engine sends to its parent as one line of JSON.
//!
//! Invariant: all engines have the same sums over the bytes that they read, or the run ends.

use std::collections::HashMap;
use std::io::{self, Write};

pub(crate) use pentad_bench_results::Unit;
use pentad_bench_results::{Results, Sample};
use serde::{Deserialize, Serialize};

use crate::engines::EngineKind;
use crate::error::{Error, Result};
use crate::measure::Spent;

/// Everything that one process has measured.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Outcome {
    /// The heading of a sample is its workload.
    samples: Vec<Sample>,
    /// The name of a row, and the sum over everything that it read.
    sums: Vec<(String, u64)>,
    /// The workload, the name and the reason of each skipped row.
    skipped: Vec<[String; 3]>,
}

impl Outcome {
    /// Sends it to the parent process.
    pub(crate) fn print(&self) -> Result<()> {
        let line = serde_json::to_string(self).map_err(Error::json("the outcome of a stage"))?;
        let mut output = io::stdout().lock();
        writeln!(output, "{line}")
            .and_then(|()| output.flush())
            .map_err(|error| Error::System { what: "standard output", reason: error.to_string() })
    }

    pub(crate) fn add(&mut self, sample: Sample) {
        self.samples.push(sample);
    }

    /// Adds a figure without processor time.
    pub(crate) fn figure(&mut self, workload: &str, row: &str, unit: Unit, value: f64) {
        self.samples.push(Sample::new(workload, row, unit, value));
    }

    /// Adds a rate and its processor time: `count` operations took what was `spent`, and reading gave `sum`.
    pub(crate) fn rate(&mut self, workload: &str, row: &str, count: u64, spent: Spent, sum: Option<u64>) {
        let count = count.max(1) as f64;
        self.figure(workload, row, Unit::PerSecond, count / spent.wall.as_secs_f64().max(1e-9));
        let cpu_us = spent.cpu.as_secs_f64() * 1e6 / count;
        self.figure(workload, &format!("{row}: processor time"), Unit::Microseconds, cpu_us);
        if let Some(sum) = sum {
            self.sum(workload, row, sum);
        }
    }

    /// Adds the sum over everything that a row has read.
    pub(crate) fn sum(&mut self, workload: &str, row: &str, sum: u64) {
        self.sums.push((format!("{workload}, {row}"), sum));
    }

    /// Says what the engine cannot do.
    pub(crate) fn skip(&mut self, workload: &str, row: &str, reason: &str) {
        self.skipped.push([workload, row, reason].map(str::to_owned));
    }
}

/// Takes the outcomes of all engines on one data set.
pub(crate) struct Collector<'c> {
    group: &'c str,
    workloads: &'c [String],
    /// The first sum of each row, and its engine.
    sums: HashMap<String, (u64, &'static str)>,
}

impl<'c> Collector<'c> {
    /// Keeps the figures of `workloads` under `group`, but compares the sums of all workloads.
    pub(crate) fn new(group: &'c str, workloads: &'c [String]) -> Self {
        Self { group, workloads, sums: HashMap::new() }
    }

    pub(crate) fn add(&mut self, results: &mut Results, kind: EngineKind, outcome: Outcome) -> Result<()> {
        let (group, engine) = (self.group, kind.name());
        for (row, sum) in outcome.sums {
            let (expected, first) = *self.sums.entry(row.clone()).or_insert((sum, engine));
            if sum != expected {
                return Err(Error::WrongAnswer(format!(
                    "{group}, {row}: {first} and {engine} did not read the same bytes in the same order"
                )));
            }
        }
        for sample in outcome.samples.into_iter().filter(|it| self.workloads.contains(&it.heading)) {
            results.add(group, sample.in_column(engine));
        }
        for [workload, row, reason] in outcome.skipped.iter().filter(|it| self.workloads.contains(&it[0])) {
            results.note(group, &format!("`-` for {engine} in {workload} ({row}): {reason}"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_that_reads_other_bytes_ends_the_run_even_where_its_figure_is_not_asked_for() {
        for (workloads, rows) in [(["W3".to_owned()], 4), (["W5".to_owned()], 0)] {
            let (mut collector, mut results) = (Collector::new("v100", &workloads), Results::default());
            let mut add = |kind, sum| {
                let mut outcome = Outcome::default();
                outcome.rate("W3", "get", 100, Spent::default(), Some(sum));
                collector.add(&mut results, kind, outcome)
            };
            add(EngineKind::Pentad, 7).unwrap();
            add(EngineKind::Lmdb, 7).unwrap();
            let error = add(EngineKind::Redb, 8).unwrap_err().to_string();
            assert!(error.contains("pentad and redb"), "{error}");
            assert_eq!(results.rows.len(), rows);
        }
    }
}
