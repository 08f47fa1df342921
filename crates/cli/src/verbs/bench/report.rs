//! The results of a benchmark: rates, percentiles of the latency, and a chart.

use std::time::Duration;

use hdrhistogram::Histogram;
use pentad_ycsb::{Mix, Operation};
use serde_json::json;

use crate::error::Result;
use crate::output::Output;
use crate::text::human;

const PERCENTILES: [(&str, f64); 5] =
    [("p50", 50.0), ("p90", 90.0), ("p99", 99.0), ("p99.9", 99.9), ("max", 100.0)];
const BAR_COLUMNS: u64 = 50;

/// The result of one workload. Latencies are nanoseconds, exact to 1 %.
pub(super) struct Measured {
    mix: Mix,
    pub(super) time: Duration,
    reads: Histogram<u64>,
    writes: Histogram<u64>,
    /// Reads that did not find their row. Only eventual reads may miss one.
    missed: u64,
}

impl Measured {
    pub(super) fn new(mix: Mix) -> Self {
        let histogram = || Histogram::new_with_max(u64::MAX, 2).expect("constant bounds");
        Self { mix, time: Duration::ZERO, reads: histogram(), writes: histogram(), missed: 0 }
    }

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

    pub(super) fn print(&self, output: &mut Output, as_json: bool) -> Result<()> {
        let workload = format!("{:?}", self.mix.workload);
        let mut object = json!({ "workload": workload, "per_second": self.rate(), "missed": self.missed });
        let mut text = format!("{}: {} operations/s", self.mix, human::count(self.rate()));
        for (kind, histogram) in [("reads", &self.reads), ("writes", &self.writes)] {
            object[kind]["count"] = histogram.len().into();
            if histogram.is_empty() {
                continue;
            }
            text += &format!("\n  {kind:<6}");
            for (name, percentile) in PERCENTILES {
                let nanoseconds = histogram.value_at_percentile(percentile);
                object[kind]["latency_ns"][name] = nanoseconds.into();
                text += &format!("  {name} {:>7.1?}", Duration::from_nanos(nanoseconds));
            }
        }
        if self.missed > 0 {
            text += &format!("\n  {} no row", human::counted(self.missed, "read found", "reads found"));
        }
        if as_json { output.json(&object) } else { output.line(&text) }?;
        output.flush()
    }
}

pub(super) fn load(output: &mut Output, as_json: bool, rows: u64, time: Duration) -> Result<()> {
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
    let highest = results.iter().map(Measured::rate).fold(1, u64::max);
    let mut text = String::from("\noperations/s");
    for result in results {
        let bar: String = (0..(result.rate() * BAR_COLUMNS).div_ceil(highest)).map(|_| '█').collect();
        text += &format!("\n{:?} {:>11} {bar}", result.mix.workload, human::count(result.rate()));
    }
    text
}
