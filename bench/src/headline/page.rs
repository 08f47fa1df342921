//! The tables of the headline.
//!
//! Invariant: a lost row shows as plainly as a won row. Goals appear in the report of a run, and not in the manual.

use clap::ValueEnum;
use pentad_bench_results::{Goal, Results, Row, Sample, digits, grouped, show, side_by_side, table};

use super::session::Group;
use crate::engines::EngineKind;
use crate::report::{Layout, Report};

pub(super) const LAYOUT: Layout = Layout { json: "headline.json", markdown: "headline.md", text };

const HEADER: &str = "row | beside | Pentad | ratio | range";
/// A table of columns leaves out a range within this factor.
const NARROW_RANGE: f64 = 1.2;

fn text(report: &Report) -> String {
    let mut text = missed_goals(&report.results);
    for (group, part) in separate_parts(report) {
        text += &format!("## {}\n\n{}\n", group.name(), group_figures(group, &part));
    }
    text + &other_part(report).map(|part| figures(&part)).unwrap_or_default()
}

fn separate_groups() -> impl Iterator<Item = Group> {
    Group::value_variants().iter().copied().filter(|group| group.page().is_some())
}

/// The measured groups that have a block of their own.
pub(super) fn separate_parts(report: &Report) -> impl Iterator<Item = (Group, Report)> {
    separate_groups().filter_map(|group| Some((group, report.only(|name| name == group.name())?)))
}

/// The measured groups that share the headline.
pub(super) fn other_part(report: &Report) -> Option<Report> {
    report.only(|name| separate_groups().all(|group| group.name() != name))
}

/// The block of one of the [`separate_parts`].
pub(super) fn group_figures(group: Group, part: &Report) -> String {
    match group {
        Group::Steady => column_figures(part),
        Group::Features | Group::Limits | Group::DEngine | Group::Redis => paired_figures(part),
        _ => embedded_figures(part),
    }
}

/// A group without ratios: a column for each store, and its run.
fn column_figures(report: &Report) -> String {
    let mut stores = Vec::from(EngineKind::ALL.map(EngineKind::name));
    stores.retain(|store| report.results.rows.iter().any(|row| row.first().column == *store));
    let cell = |row: &Row, _: Option<&Row>| {
        let values = row.values();
        let shown = |value| show(value, row.first().unit);
        if values.high <= NARROW_RANGE * values.low {
            return shown(values.median);
        }
        format!("{} ({}–{})", shown(values.median), shown(values.low), shown(values.high))
    };
    let tables = report.results.by_heading().into_iter().map(|rows| side_by_side(&rows, &stores, cell));
    String::from_iter(tables) + &report.list_conditions(|_| true)
}

/// A group with one rival in each row: a table for each heading, the costs last, and its run.
fn paired_figures(report: &Report) -> String {
    let mut headings = report.results.by_heading();
    headings.sort_by_key(|rows| !is_speed(rows[0]));
    let tables = headings.iter().map(|rows| {
        let Sample { heading, rival, .. } = rows[0].first();
        let lines = rows.iter().map(|row| format!("{} | {}", row.first().name, cells(row)));
        table("", &format!("{heading} | Pentad | ÷ {rival} | range"), lines)
    });
    String::from_iter(tables) + &report.list_conditions(|_| true)
}

/// The speeds of one group of embedded stores. Each line has a row for each rival, in the same order.
pub(super) fn embedded_lines(results: &Results) -> Vec<Vec<&Row>> {
    grouped(results.rows.iter().filter(|row| is_speed(row)), |row| &row.first().name)
}

/// The cells of a line, each after a bar.
fn rival_cells(line: &[&Row], cell: impl Fn(&Row) -> String) -> String {
    let rows = line.iter().filter(|row| !row.first().rival.is_empty());
    rows.map(|row| format!(" | {}", cell(row))).collect()
}

/// One group of embedded stores: its speeds, the size of the index, and its run.
fn embedded_figures(report: &Report) -> String {
    let ours = |row: &Row| format!("{} | {}", row.first().name, show(row.values().median, row.first().unit));
    let cell = |row: &Row| match row.ratios().filter(|_| row.samples.len() > 1) {
        Some(it) => format!("{} ({}–{})", ratio(row), number(it.low), number(it.high)),
        None => ratio(row),
    };
    let lines = embedded_lines(&report.results);
    let rivals = lines.first().map(|line| rival_cells(line, |row| format!("÷ {}", row.first().rival)));
    let header = format!("row | `pentad-any`{}", rivals.unwrap_or_default());
    let sizes = report.results.rows.iter().filter(|row| !is_speed(row));
    table("", &header, lines.iter().map(|line| ours(line[0]) + &rival_cells(line, cell)))
        + &table("", "both indexes | for each key", sizes.map(ours))
        + &report.list_conditions(|_| true)
}

/// The headline, the costs, the rows behind the headline, and the conditions of the run.
fn figures(report: &Report) -> String {
    summary(report) + &details(report) + &report.conditions(|_| true)
}

/// The headline and the costs.
pub(super) fn summary(report: &Report) -> String {
    let (speeds, costs): (Vec<_>, _) =
        report.results.by_heading().into_iter().partition(|it| is_speed(it[0]));
    let headline = speeds.iter().map(|rows| {
        let count = if rows.len() > 1 { format!(" (worst of {})", rows.len()) } else { String::new() };
        let row = slowest(rows);
        line(&(title(row) + &count), row)
    });
    table("## The headline", HEADER, headline)
        + &table("## Costs", HEADER, costs.iter().flatten().map(|row| line(&title(row), row)))
}

/// The rows behind the headline.
pub(super) fn details(report: &Report) -> String {
    let headings = report.results.by_heading();
    let rows = headings.iter().filter(|rows| rows.len() > 1 && is_speed(rows[0])).flatten();
    let (methods, others): (Vec<&Row>, _) = rows.partition(|row| row.group == Group::Methods.name());
    let methods = methods.iter().map(|row| format!("{} | {}", row.first().name, cells(row)));
    table("## Every method", "method | trait | ÷ the engine | range", methods)
        + &table("## The other rows", HEADER, others.iter().map(|row| line(&row.first().name, row)))
}

fn missed_goals(results: &Results) -> String {
    let lines = results.rows.iter().filter_map(|row| {
        let goal @ (Goal::AtLeast(_) | Goal::AtMost(_)) = row.first().goal else { return None };
        let is_missed = row.ratios().is_none_or(|it| goal.margin(it.median) < 1.0);
        is_missed.then(|| format!("{} | {goal}", line(&title(row), row)))
    });
    table("## Missed goals", &format!("{HEADER} | goal"), lines)
}

/// Whether the ratio divides speeds, and not costs.
fn is_speed(row: &Row) -> bool {
    matches!(row.first().goal, Goal::None | Goal::AtLeast(_))
}

fn slowest<'r>(rows: &[&'r Row]) -> &'r Row {
    let speed = |row: &Row| row.ratios().map_or(f64::INFINITY, |it| it.median);
    rows.iter().min_by(|one, other| speed(one).total_cmp(&speed(other))).expect("a heading has a row")
}

fn title(row: &Row) -> String {
    let Sample { heading, name, .. } = row.first();
    if name == heading { name.clone() } else { format!("{heading}: {name}") }
}

fn line(title: &str, row: &Row) -> String {
    format!("{title} | {} | {}", row.first().rival, cells(row))
}

/// Pentad's figure, the median ratio and its range. The rival's median would not match that ratio.
fn cells(row: &Row) -> String {
    let ours = show(row.values().median, row.first().unit);
    let range = row.ratios().map(|it| format!("{}–{}", number(it.low), number(it.high)));
    format!("{ours} | {} | {}", ratio(row), range.unwrap_or_default())
}

/// The median ratio. It is bold if Pentad is slower.
fn ratio(row: &Row) -> String {
    match row.ratios() {
        None => "**no figure**".to_owned(),
        Some(it) if is_speed(row) && it.median < 1.0 => format!("**{}**", number(it.median)),
        Some(it) => number(it.median),
    }
}

fn number(ratio: f64) -> String {
    if ratio < 0.01 { format!("{ratio:.4}") } else { digits(ratio) }
}

#[cfg(test)]
mod tests {
    use pentad_bench_results::{Heading, Unit};

    use super::*;

    #[test]
    fn a_group_of_servers_has_its_own_tables_and_leaves_the_headline_alone() {
        let mut report = Report::new("/tmp".as_ref()).unwrap();
        let sample =
            Heading("one node", Goal::None).sample("GET", Unit::PerSecond, 100.0, "Redis", Some(200.0));
        report.results.add("redis", sample);
        assert!(other_part(&report).is_none());
        let lines = ["GET | 100 /s | **0.50** | 0.50–0.50".to_owned()];
        assert!(text(&report).contains(&table("", "one node | Pentad | ÷ Redis | range", lines)));
    }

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
        let (text, missed) = (figures(&report), missed_goals(&report.results));
        for line in [
            "| calls: slow (worst of 2) | it | 100 /s | 1.05 | 0.50–3.00 |\n",
            "| fast | it | 200 /s | 2.10 | 1.00–6.00 |",
            &table("## Costs", HEADER, ["put | a sync | 200 µs | 2.00 | 2.00–2.00".to_owned()]),
            "| calls | etcd | 100 /s | **no figure** |",
            "- etcd: not installed.",
        ] {
            assert!(text.contains(line), "{line}\n{text}");
        }
        let lines = "--- |\n| calls: slow | it | 100 /s | 1.05 | 0.50–3.00 | ≥ 1.1 |\n| calls | etcd |";
        assert!(missed.contains(lines), "{missed}");
    }
}
