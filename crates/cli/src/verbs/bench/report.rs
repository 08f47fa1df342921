//! Collects and prints the results of `pentad bench`: rates, percentiles of the latency, and a chart.
//!
//! Each client of a workload records its operations in a [`Measured`] of its own. When the workload has
//! ended, the benchmark merges them and prints the sum. The [`chart`] at the end compares the workloads.

use std::time::Duration;

use hdrhistogram::Histogram;
use pentad_ycsb::{Mix, Operation};
use serde_json::json;

use crate::error::Result;
use crate::terminal::output::Output;
use crate::text::human;

const PERCENTILES: [(&str, f64); 5] =
    [("p50", 50.0), ("p90", 90.0), ("p99", 99.0), ("p99.9", 99.9), ("max", 100.0)];
/// The length of the longest bar in the chart.
const BAR_COLUMNS: u64 = 50;
/// The precision of a histogram. With two digits, latencies are exact to 1 %.
const SIGNIFICANT_DIGITS: u8 = 2;

/// The result of one workload, for one client or for all. The histograms hold latencies in nanoseconds.
pub(super) struct Measured {
    mix: Mix,
    /// How long the workload ran.
    pub(super) time: Duration,
    reads: Histogram<u64>,
    writes: Histogram<u64>,
    /// Reads that did not find their row. Only eventual reads may miss one.
    missed: u64,
}

impl Measured {
    pub(super) fn new(mix: Mix) -> Self {
        let histogram = || Histogram::new_with_max(u64::MAX, SIGNIFICANT_DIGITS).expect("constant bounds");
        Self { mix, time: Duration::ZERO, reads: histogram(), writes: histogram(), missed: 0 }
    }

    /// Counts one operation. A read-modify-write counts as a write.
    pub(super) fn record(&mut self, operation: Operation, latency: Duration, is_found: bool) {
        let is_read = matches!(operation, Operation::Read(_) | Operation::Scan(..));
        let histogram = if is_read { &mut self.reads } else { &mut self.writes };
        histogram.saturating_record(latency.as_nanos().try_into().unwrap_or(u64::MAX));
        self.missed += u64::from(!is_found);
    }

    /// Adds the result of a client that ran at the same time.
    pub(super) fn merge(&mut self, other: &Self) {
        self.time = self.time.max(other.time);
        self.reads += &other.reads;
        self.writes += &other.writes;
        self.missed += other.missed;
    }

    fn rate(&self) -> u64 {
        human::per_second(self.reads.len() + self.writes.len(), self.time)
    }

    /// Prints the result, and flushes it so that the user sees it before the next workload runs.
    pub(super) fn print(&self, output: &mut Output, as_json: bool) -> Result<()> {
        if as_json {
            output.json(&self.json())?;
        } else {
            output.line(&self.text())?;
        }
        output.flush()
    }

    fn histograms(&self) -> [(&'static str, &Histogram<u64>); 2] {
        [("reads", &self.reads), ("writes", &self.writes)]
    }

    fn json(&self) -> serde_json::Value {
        let workload = format!("{:?}", self.mix.workload);
        let mut object = json!({ "workload": workload, "per_second": self.rate(), "missed": self.missed });
        for (kind, histogram) in self.histograms() {
            object[kind]["count"] = histogram.len().into();
            if histogram.is_empty() {
                continue;
            }
            for (name, percentile) in PERCENTILES {
                object[kind]["latency_ns"][name] = histogram.value_at_percentile(percentile).into();
            }
        }
        object
    }

    fn text(&self) -> String {
        let mut text = format!("{}: {} operations/s", self.mix, human::count(self.rate()));
        for (kind, histogram) in self.histograms() {
            if histogram.is_empty() {
                continue;
            }
            text += &format!("\n  {kind:<6}");
            for (name, percentile) in PERCENTILES {
                let latency = Duration::from_nanos(histogram.value_at_percentile(percentile));
                text += &format!("  {name} {latency:>7.1?}");
            }
        }
        if self.missed > 0 {
            text += &format!("\n  {} no row", human::counted(self.missed, "read found", "reads found"));
        }
        text
    }
}

/// Prints the rate at which the table was filled, before the first workload.
pub(super) fn print_load(output: &mut Output, as_json: bool, rows: u64, time: Duration) -> Result<()> {
    let rate = human::per_second(rows, time);
    if as_json {
        output.json(&json!({ "workload": "load", "per_second": rate, "rows": rows }))?;
    } else {
        output.line(&format!(
            "load of {}: {} rows/s",
            human::counted(rows, "row", "rows"),
            human::count(rate)
        ))?;
    }
    output.flush()
}

/// One throughput bar for each workload.
pub(super) fn chart(results: &[Measured]) -> String {
    // The highest rate gets the full length. It is at least 1, because the code divides by it.
    let highest_rate = results.iter().map(Measured::rate).fold(1, u64::max);
    let mut text = String::from("\noperations/s");
    for result in results {
        let columns = (result.rate() * BAR_COLUMNS).div_ceil(highest_rate);
        let bar: String = (0..columns).map(|_| '█').collect();
        text += &format!("\n{:?} {:>11} {bar}", result.mix.workload, human::count(result.rate()));
    }
    text
}
