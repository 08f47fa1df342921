//! The tables in Markdown: for each data set and workload one, a column for each store.

use pentad_bench_results::{Row, advantage, grouped, show, side_by_side, times};

use crate::engines::EngineKind;
use crate::report::{Layout, Report};
use crate::workloads::WORKLOADS;

pub(super) const LAYOUT: Layout = Layout { json: "results.json", markdown: "tables.md", text };

/// The text above the first table.
const HOW_TO_READ: &str = "Each cell has the median of the passes and, in brackets, how many times better Pentad is in the \
same row; below 1 Pentad is worse. `-` is explained below the tables. Processor time is that of all threads of the store's process, \
for each operation; on a busy machine it is the steadier figure, but it does not count waiting for the disk.";

fn text(report: &Report) -> String {
    let results = &report.results;
    // Each engine of this run, or of one that it adds to, has a note with its settings.
    let mut engines = Vec::from(EngineKind::ALL.map(EngineKind::name));
    engines.retain(|engine| results.notes.iter().any(|(name, _)| name == engine));
    let mut text = report.conditions(|group| results.rows.iter().all(|row| row.group != group));
    text += &format!("\n### How to read the tables\n\n{HOW_TO_READ}\n");
    for mut set in grouped(&results.rows, |row| &row.group) {
        let (data, passes) = (&set[0].group, set.iter().map(|row| row.samples.len()).max().unwrap_or(0));
        text += &format!("\n### {data}, {passes} {}\n\n", if passes == 1 { "pass" } else { "passes" });
        set.sort_by_key(|row| WORKLOADS.iter().position(|name| *name == row.first().heading));
        for rows in grouped(set, |row| &row.first().heading) {
            text += &side_by_side(&rows, &engines, cell);
        }
        text += &results.list_notes(|group| group == data);
    }
    text
}

fn cell(row: &Row, pentad: Option<&Row>) -> String {
    let (median, unit) = (row.values().median, row.first().unit);
    let pentad = pentad.filter(|pentad| pentad.first().column != row.first().column);
    match pentad.and_then(|pentad| advantage(pentad.values().median, median, unit)) {
        Some(ratio) => format!("{} ({})", show(median, unit), times(ratio)),
        None => show(median, unit),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::EngineKind::{Lmdb, Pentad, Redb, SimdRDrive};
    use super::*;
    use crate::measure::Spent;
    use crate::outcome::{Collector, Outcome};

    #[test]
    fn losses_show_as_plainly_as_wins_and_gaps_have_their_reason() {
        let mut report = Report::new("/tmp".as_ref()).unwrap();
        for (kind, seconds) in [(Pentad, Some(2)), (Redb, Some(4)), (Lmdb, Some(1)), (SimdRDrive, None)] {
            let mut outcome = Outcome::default();
            match seconds.map(Duration::from_secs) {
                Some(time) => outcome.rate("W5", "scan", 1000, Spent { wall: time, cpu: time }, None),
                None => outcome.skip("W5", "scan", "has no order"),
            }
            report.results.note(kind.name(), "defaults");
            Collector::new("v100", &["W5".to_owned()]).add(&mut report.results, kind, outcome).unwrap();
        }
        let text = text(&report);
        assert!(text.contains("| W5 | pentad | simd-r-drive | lmdb | redb |"), "{text}");
        assert!(text.contains("| scan | 500 /s | - | 1.00 k/s (0.50×) | 250 /s (2.00×) |"), "{text}");
        assert!(text.contains("`-` for simd-r-drive in W5 (scan): has no order."), "{text}");
    }
}
