//! Compares the run with the targets of Pentad, row by row. Speed targets are relative to other stores in the
//! same run. Targets for opening, disk and memory are absolute.

use pentad_bench_results::{Goal, Results, TARGETS_HEAD, Unit, advantage, digits, show, table, verdict};

use crate::data::{DataSet, Shape, Size};
use crate::engines::EngineKind;

/// One target.
struct Target {
    size: Size,
    workload: &'static str,
    row: &'static str,
    goal: Goal,
    /// The goal is for the ratio to the best of these stores. Without any, it is for the figure itself.
    rivals: &'static [EngineKind],
}

/// The stores that keep an order.
const ORDERED: &[EngineKind] = &[EngineKind::Lmdb, EngineKind::Redb, EngineKind::Fjall, EngineKind::RocksDb];
const LMDB: &[EngineKind] = &[EngineKind::Lmdb];
const LIMIT: &[EngineKind] = &[EngineKind::Limit];
const SIMD: &[EngineKind] = &[EngineKind::SimdRDrive];
const ROCKSDB: &[EngineKind] = &[EngineKind::RocksDb];

const LOAD: &str = "load in batches of 1,000, one sync at the end";
const GET: &str = "random get, one thread";
const OVERWRITE: &str = "overwrite at random in batches of 1,000, one sync at the end";
const EIGHT: &str = "durable puts, eight threads";

const TARGETS: &[Target] = &[
    beats("W1", LOAD, 0.9, SIMD),
    beats("W1", LOAD, 6.0, ORDERED),
    v100("W2", "durable put ÷ raw append into fallocated blocks, p50", Goal::AtMost(1.1)),
    beats("W2", EIGHT, 1.1, ROCKSDB),
    v100("W2", "eight threads ÷ bare group commit", Goal::AtLeast(0.9)),
    beats("W3", GET, 1.2, SIMD),
    beats("W3", GET, 4.0, LMDB),
    beats("W3", "two threads: each against one alone", 0.95, LIMIT),
    beats("W4", "get of an absent key", 0.8, SIMD),
    beats("W5", "whole scan in order, rows", 1.2, LMDB),
    beats("W5", "ranges of 100 rows, forward, rows", 1.0, LMDB),
    beats("W5", "ranges of 100 rows, backward, rows", 1.0, LMDB),
    beats("W6", OVERWRITE, 0.7, SIMD),
    beats("W6", OVERWRITE, 5.0, ORDERED),
    beats("W7", "get_many of 100, keys", 1.5, SIMD),
    v100("W8", "open after closing", Goal::AtMost(5.0)),
    Target { size: Size::V100Ten, ..v100("W8", "open after closing", Goal::AtMost(50.0)) },
    v100("W9", "the same after the load, indexes on the disk left out ÷ keys and values", Goal::AtMost(1.25)),
    v100("W9", "indexes on the disk after the load", Goal::AtMost(32.0)),
    v100(
        "W9",
        "the same after overwriting everything, indexes on the disk left out ÷ keys and values",
        Goal::AtMost(1.6),
    ),
    v100("W10", "the same for each key", Goal::AtMost(32.0)),
    v100("W10", "the same for each key, peak", Goal::AtMost(64.0)),
    v100("churn", "gets meanwhile ÷ alone", Goal::AtLeast(0.7)),
    v100("churn", "disk settled and closed ÷ live keys and values", Goal::AtMost(1.6)),
    beats("queue", "take the first job and delete it", 1.0, ORDERED),
    v100("queue", "the last tenth of the jobs ÷ the first", Goal::AtLeast(0.8)),
    v100("queue", "find it behind the deleted jobs ÷ in the full queue", Goal::AtMost(2.0)),
    v100("queue", "find it behind as many expired jobs ÷ in the full queue", Goal::AtMost(2.0)),
    beats("sessions", "processor time for each session, last window", 1.0, ORDERED),
    v100("sessions", "processor time for each session, last window ÷ second", Goal::AtMost(1.2)),
    v100("sessions", "peak of the disk, last window ÷ second", Goal::AtMost(1.2)),
    v100("sessions", "peak of anonymous memory, last window ÷ second", Goal::AtMost(1.2)),
    beats("ordinary", "load", 0.8, SIMD),
    beats("ordinary", "load", 5.0, ORDERED),
    beats("ordinary", "random get, first pass", 1.2, SIMD),
    beats("ordinary", "random get, first pass", 3.5, LMDB),
    beats("ordinary", "whole scan, first pass", 1.2, LMDB),
    beats("ordinary", "ranges of 100 rows, forward, first pass", 1.0, LMDB),
    beats("ordinary", "ranges of 100 rows, backward, first pass", 1.0, LMDB),
    beats("ordinary", "overwrite", 0.6, SIMD),
    beats("ordinary", "overwrite", 5.0, ORDERED),
    beats("ycsb", "A: 50 % reads, 50 % updates", 1.0, ORDERED),
    beats("ycsb", "B: 95 % reads, 5 % updates", 1.0, ORDERED),
    beats("ycsb", "C: 100 % reads", 1.0, ORDERED),
    beats("ycsb", "D: 95 % reads, 5 % inserts", 1.0, ORDERED),
    beats("ycsb", "E: 95 % scans, 5 % inserts", 1.0, ORDERED),
    beats("ycsb", "F: 50 % reads, 50 % read-modify-writes", 1.0, ORDERED),
];

const fn v100(workload: &'static str, row: &'static str, goal: Goal) -> Target {
    Target { size: Size::V100, workload, row, goal, rivals: &[] }
}

const fn beats(workload: &'static str, row: &'static str, by: f64, rivals: &'static [EngineKind]) -> Target {
    Target { rivals, ..v100(workload, row, Goal::AtLeast(by)) }
}

/// A table of the targets whose workloads and rivals were part of the run.
pub(super) fn all(results: &Results) -> String {
    let above = "### Targets\n\nThe bars are meant for the full sizes: in a tenth of the entries, one segment \
        outweighs all of them.";
    let lines = TARGETS.iter().filter_map(|it| line(it, false, results).or_else(|| line(it, true, results)));
    table(above, TARGETS_HEAD, lines)
}

fn line(target: &Target, quick: bool, results: &Results) -> Option<String> {
    let Target { size, workload, row, goal, rivals } = *target;
    let data = DataSet { size, shape: Shape::Random16, quick, memory_part: None }.to_string();
    results.rows.iter().find(|row| row.group == data && row.first().heading == workload)?;
    let find = |kind: EngineKind| results.find(&data, workload, row, kind.name());
    let (cells, reached) = match find(EngineKind::Pentad).map(|it| (it.values().median, it.first().unit)) {
        None => ("|".to_owned(), None),
        Some((ours, unit)) if rivals.is_empty() => {
            let symbol = match unit {
                Unit::Milliseconds => " ms",
                Unit::BytesPerKey => " B",
                _ => "",
            };
            (format!("{goal}{symbol} | {}", show(ours, unit)), Some(ours))
        }
        Some((ours, unit)) => {
            let ratio = |&kind| Some((kind, advantage(ours, find(kind)?.values().median, unit)?));
            let (best, ratio) = rivals.iter().filter_map(ratio).min_by(|a, b| a.1.total_cmp(&b.1))?;
            (format!("{goal} × {} | {} ×", best.name(), digits(ratio)), Some(ratio))
        }
    };
    Some(format!("{data}, {workload}: {row} | {cells} | {}", verdict(goal, reached)))
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use pentad_bench_results::Sample;

    use super::*;

    fn run(row: (&str, &str, Unit), figures: &[(EngineKind, f64)]) -> String {
        let mut results = Results::default();
        for (kind, value) in figures {
            results.add("v100 random16", Sample::new(row.0, row.1, row.2, *value).in_column(kind.name()));
        }
        all(&results)
    }

    #[test]
    fn the_best_of_the_others_counts_and_a_miss_is_called_one() {
        let row = ("W1", super::LOAD, Unit::PerSecond);
        let text = run(row, &[(EngineKind::Pentad, 6.0), (EngineKind::Lmdb, 1.0), (EngineKind::Fjall, 2.0)]);
        assert!(text.contains("| ≥ 6 × fjall | 3.00 × | **missed** |"), "{text}");
        let text = run(row, &[(EngineKind::Pentad, 18.0), (EngineKind::Lmdb, 1.0), (EngineKind::Fjall, 2.0)]);
        assert!(text.contains("| 9.00 × | met |"), "{text}");
        let text = run(("W8", "open after closing", Unit::Milliseconds), &[(EngineKind::Pentad, 7.0)]);
        assert!(text.contains("| ≤ 5 ms | 7.00 ms | **missed** |"), "{text}");
        let text = run(("W4", "another row", Unit::PerSecond), &[(EngineKind::Pentad, 7.0)]);
        assert!(text.contains("W4: get of an absent key | | | **no figure** |"), "{text}");
        assert_eq!(run(("another workload", "a row", Unit::PerSecond), &[(EngineKind::Pentad, 7.0)]), "");
    }

    #[test]
    fn no_target_stands_twice() {
        let mut seen = HashSet::new();
        for target in TARGETS {
            let place = (target.size.name(), target.workload, target.row, target.rivals);
            assert!(seen.insert(place), "{place:?}");
        }
    }
}
