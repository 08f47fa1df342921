//! The tables of the headline, and its summary for the README.
//!
//! Invariant: a lost row shows as plainly as a won row.

use pentad_bench_results::{Goal, Results, Row, Sample, digits, show, table};

use super::session::Group;
use crate::report::{Layout, Report};

pub(super) const LAYOUT: Layout = Layout { json: "headline.json", markdown: "headline.md", text: figures };

/// The headline, the rows behind its lines, and the conditions of the run.
pub(super) fn figures(report: &Report) -> String {
    let headings = report.results.by_heading();
    let headline = headings.iter().filter_map(|rows| {
        let worst = rows.iter().min_by(|one, other| margin(one).total_cmp(&margin(other)))?;
        let Sample { heading, name, rival, goal, .. } = worst.first();
        let name = if name == heading { String::new() } else { format!(": {name}") };
        let count = if rows.len() > 1 { format!(" (worst of {})", rows.len()) } else { String::new() };
        Some(format!("{heading}{name}{count} | {rival} | {} | {goal}", cells(worst)))
    });
    let rows = headings.iter().filter(|rows| rows.len() > 1).flatten();
    let (methods, others): (Vec<&Row>, _) = rows.partition(|row| row.group == Group::Methods.name());
    let methods = methods.iter().map(|row| format!("{} | {}", row.first().name, cells(row)));
    let others =
        others.iter().map(|it| format!("{} | {} | {}", it.first().name, it.first().rival, cells(it)));
    table("## The headline", "row | beside | Pentad | the other | ratio | range | goal", headline)
        + &table("## Every method", "method | trait | engine | ratio | range", methods)
        + &table("## The other rows", "row | beside | Pentad | the other | ratio | range", others)
        + &report.conditions(|_| true)
}

fn margin(row: &Row) -> f64 {
    row.ratios().map_or(f64::INFINITY, |ratios| row.first().goal.margin(ratios.median))
}

/// Both figures, the median ratio and its range.
fn cells(row: &Row) -> String {
    let ours = show(row.values().median, row.first().unit);
    let theirs = row.theirs().map(|it| show(it.median, row.first().unit)).unwrap_or_default();
    let range = row.ratios().map(|it| format!("{}–{}", number(it.low), number(it.high)));
    format!("{ours} | {theirs} | {} | {}", ratio(row, margin(row)), range.unwrap_or_default())
}

/// The median ratio. It is bold if `margin` is below 1.
fn ratio(row: &Row, margin: f64) -> String {
    match row.ratios().map(|it| number(it.median)) {
        None => "**no figure**".to_owned(),
        Some(median) if row.first().goal != Goal::Cost && margin < 1.0 => format!("**{median}**"),
        Some(median) => median,
    }
}

fn number(ratio: f64) -> String {
    if ratio < 0.01 { format!("{ratio:.4}") } else { digits(ratio) }
}

/// A line for each other system, with the ratios of speed of the headline. A lost row is bold.
pub(super) fn summary(results: &Results) -> String {
    let mut lines = Vec::new();
    let headings = results.by_heading();
    for (group, name) in [
        (Group::Engines, "the best of LMDB, redb, fjall and RocksDB"),
        (Group::SimdRDrive, "simd-r-drive"),
        (Group::Exoware, "exoware's `RocksStore`"),
        (Group::Zlayer, "zlayer's store in memory"),
        (Group::Etcd, "etcd, three nodes"),
        (Group::DEngine, "d-engine, three nodes that answer before a sync"),
    ] {
        let is_speed = |row: &&Row| matches!(row.first().goal, Goal::None | Goal::AtLeast(_));
        let speed = |row: &Row| row.ratios().map_or(f64::INFINITY, |it| it.median);
        let cells = headings.iter().filter(|rows| rows[0].group == group.name()).filter_map(|rows| {
            let row = rows.iter().copied().filter(is_speed).min_by(|a, b| speed(a).total_cmp(&speed(b)))?;
            Some(format!("{}: {}", row.first().heading, ratio(row, speed(row))))
        });
        let cells = Vec::from_iter(cells).join("; ");
        lines.push(format!("{name} | {}", if cells.is_empty() { "not measured" } else { &cells }));
    }
    table("", "beside | Pentad's speed ÷ the other's", lines)
}

#[cfg(test)]
mod tests {
    use pentad_bench_results::{Heading, Unit};

    use super::*;

    #[test]
    fn a_line_shows_its_worst_row_with_the_median_and_the_range_of_the_passes() {
        let mut report = Report::new("/tmp".as_ref()).unwrap();
        let results = &mut report.results;
        let (calls, cost) = (Heading("calls", Goal::AtLeast(1.1)), Heading("put", Goal::AtMost(3.0)));
        for (ours, theirs) in [(105.0, 100.0), (100.0, 200.0), (90.0, 30.0)] {
            for (name, ours) in [("fast", 2.0 * ours), ("slow", ours)] {
                results.add("simd-r-drive", calls.sample(name, Unit::PerSecond, ours, "it", Some(theirs)));
            }
            results.add("etcd", cost.sample("put", Unit::Microseconds, 200.0, "a sync", Some(100.0)));
            results.add("etcd", calls.sample("calls", Unit::PerSecond, ours, "etcd", None));
        }
        results.note("etcd", "not installed");
        let text = figures(&report) + &summary(&report.results);
        for line in [
            "| calls: slow (worst of 2) | it | 100 /s | 100 /s | **1.05** | 0.50–3.00 | ≥ 1.1 |",
            "| fast | it | 200 /s | 100 /s | 2.10 | 1.00–6.00 |",
            "| put | a sync | 200 µs | 100 µs | 2.00 | 2.00–2.00 | ≤ 3 |",
            "| calls | etcd | 100 /s |  | **no figure** |",
            "- etcd: not installed.",
            "| simd-r-drive | calls: 1.05 |",
            "`RocksStore` | not measured |",
        ] {
            assert!(text.contains(line), "{line}\n{text}");
        }
    }
}
