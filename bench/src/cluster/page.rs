//! The tables of a cluster run. Its targets are relative to the same run: to the baselines of the machine, and
//! to the other systems.

use pentad_bench_results::Goal::{self, AtLeast, AtMost};
use pentad_bench_results::{Results, TARGETS_HEAD, digits, show, side_by_side, table, verdict};

use super::rows::Column::{self, DEngineEmbedded, DEngineWire, Embedded, Etcd, Wire};
use super::rows::Row;
use crate::report::{Layout, Report};

pub(super) const LAYOUT: Layout = Layout { json: "cluster.json", markdown: "cluster.md", text };
/// The group of all samples.
pub(super) const GROUP: &str = "cluster";
/// The heading of the baselines. Each load has a heading of its own.
pub(super) const BASELINES: &str = "what the machine allows";
pub(super) const SYNC: &str = "append of 300 bytes into fallocated blocks, and its sync";
pub(super) const ROUND_TRIP: &str = "round trip over the loopback interface, 300 bytes there and 32 back";
pub(super) const BOTH: &str = "one sync + one round trip";
pub(super) const RATE: &str = "per second";
pub(super) const P50: &str = "p50";
pub(super) const P99: &str = "p99";
pub(super) const WRITTEN: &str = "written by a replica";

const HOW_TO_READ: &str = "Each cell has the median of the passes and, in brackets, the best of them. Processor time is that of all processes, the three nodes and \
the callers, for each operation: on a busy machine it is the steadier figure, but it does not count waiting for the disk. Every put is on the disks \
of a majority when it is answered, in etcd too. d-engine answers before any sync. `-`: there is no such thing, or it is the same as in the rows of put.";

/// A load, the two columns whose rates are divided, and the least ratio.
const SPEEDS: &[(Row, Column, Column, f64)] = &[
    (Row::PUT, Embedded, Etcd, 3.0),
    (Row::PUT, Wire, Etcd, 2.0),
    (Row::LINEARIZABLE, Wire, Etcd, 3.0),
    (Row::LEASE, Wire, DEngineWire, 3.0),
    (Row::EVENTUAL, Wire, DEngineWire, 3.0),
    (Row::PUT, Embedded, DEngineEmbedded, 1.3),
    (Row::LINEARIZABLE, Embedded, DEngineEmbedded, 1.3),
    (Row::LEASE, Embedded, DEngineEmbedded, 4.0),
    (Row::EVENTUAL, Embedded, DEngineEmbedded, 4.0),
];

fn text(report: &Report) -> String {
    let results = &report.results;
    let mut text = report.conditions(|_| true);
    text += &table("\n### Targets of the cluster", TARGETS_HEAD, targets(results));
    text += &format!("### Figures of the cluster\n\n{HOW_TO_READ}\n\n");
    let mut systems = Vec::from(Column::ALL.map(Column::name));
    systems.retain(|system| results.rows.iter().any(|row| row.first().column == *system));
    let mut headings = results.by_heading();
    headings.sort_by_key(|rows| Row::ALL.iter().position(|load| load.name() == rows[0].first().heading));
    for rows in headings {
        let columns = if rows[0].first().heading == BASELINES { &[P50, P99] } else { &systems[..] };
        text += &side_by_side(&rows, columns, |row, _| {
            let (values, unit) = (row.values(), row.first().unit);
            let best = if unit.more_is_better() { values.high } else { values.low };
            format!("{} ({})", show(values.median, unit), show(best, unit))
        });
    }
    text
}

fn targets(results: &Results) -> Vec<String> {
    let median =
        |heading: &str, name, column| Some(results.find(GROUP, heading, name, column)?.values().median);
    let figure = |row: Row, name, column: Column| median(&row.name(), name, column.name());
    let mut lines = Vec::new();
    let mut add = |name: &str, goal: Goal, ours: Option<f64>, theirs: Option<f64>| {
        let ratio = ours.zip(theirs).map(|(ours, theirs)| ours / theirs);
        let reached = ratio.map(digits).unwrap_or_default();
        lines.push(format!("{name} | {goal} | {reached} | {}", verdict(goal, ratio)));
    };
    let (put, both) = (|column| figure(Row::PUT_ONE, P50, column), median(BASELINES, BOTH, P50));
    add(&format!("put, 1 caller, embedded: p50 ÷ ({BOTH})"), AtMost(2.0), put(Embedded), both);
    add("put, 1 caller, over the wire: p50 ÷ etcd's", AtMost(1.0), put(Wire), put(Etcd));
    for &(row, ours, theirs, least) in SPEEDS {
        let place = if ours == Embedded { "embedded" } else { "over the wire" };
        let name = format!("{}, {place} ÷ {}", row.name(), if theirs == Etcd { "etcd" } else { "d-engine" });
        add(&name, AtLeast(least), figure(row, RATE, ours), figure(row, RATE, theirs));
    }
    let written = figure(Row::PUT_LONG, WRITTEN, Embedded);
    add("put of 16 KiB: bytes that a replica writes ÷ the value", AtMost(1.3), written, Some(16_384.0));
    lines
}

#[cfg(test)]
mod tests {
    use pentad_bench_results::{Sample, Unit};

    use super::*;

    #[test]
    fn a_target_is_met_or_missed_or_has_no_figure_and_a_missing_system_has_no_column() {
        let mut report = Report::new("/tmp".as_ref()).unwrap();
        let mut add = |heading: &str, name, unit, column, value| {
            report.results.add(GROUP, Sample::new(heading, name, unit, value).in_column(column));
        };
        for (name, column, time) in [(SYNC, P50, 70.0), (SYNC, P99, 90.0), (BOTH, P50, 100.0)] {
            add(BASELINES, name, Unit::Microseconds, column, time);
        }
        add(&Row::PUT_ONE.name(), P50, Unit::Microseconds, Embedded.name(), 201.0);
        for (column, rate) in [(Wire, 10.0), (Wire, 120.0), (Wire, 90.0), (DEngineWire, 30.0)] {
            add(&Row::LEASE.name(), RATE, Unit::PerSecond, column.name(), rate);
        }
        let text = text(&report);
        for line in [
            "round trip) | ≤ 2 | 2.01 | **missed** |",
            "| lease read, 100 callers, over the wire ÷ d-engine | ≥ 3 | 3.00 | met |",
            "embedded ÷ etcd | ≥ 3 |  | **no figure** |",
            "| per second | - | 90 /s (120 /s) | 30 /s (30 /s) |",
            "and its sync | 70.0 µs (70.0 µs) | 90.0 µs (90.0 µs) |",
        ] {
            assert!(text.contains(line), "{line}\n{text}");
        }
        assert!(!text.contains("etcd, over"), "{text}");
    }
}
