//! Turns the results into tables, keeps both on the disk, and writes the tables into the documentation.
//!
//! Invariant: a lost row shows as plainly as a won row. A page changes only between its two marks.

use std::fs;
use std::path::Path;

use super::results::{Goal, Results, Row, worst};
use super::session::Group;
use crate::error::{Error, Result};
use crate::report::{digits, show};

const BEGIN: &str = "<!-- figures: begin, written by `cargo xtask bench --publish` -->";
const END: &str = "<!-- figures: end -->";
const RESULTS: &str = "headline.json";

pub(super) fn save(out: &Path, results: &Results) -> Result<()> {
    let json =
        serde_json::to_string(results).map_err(|source| Error::Json { what: RESULTS.to_owned(), source })?;
    for (name, text) in [(RESULTS, json), ("headline.md", figures(results))] {
        // An interrupt must not leave half a file.
        let (new, path) = (out.join("headline.new"), out.join(name));
        fs::write(&new, text).and_then(|()| fs::rename(&new, &path)).map_err(Error::file(&path))?;
    }
    Ok(())
}

pub(super) fn load(out: &Path) -> Result<Results> {
    let path = out.join(RESULTS);
    let text = fs::read_to_string(&path).map_err(Error::file(&path))?;
    serde_json::from_str(&text).map_err(|source| Error::Json { what: path.display().to_string(), source })
}

/// Writes the figures into the two pages of the repository at `root`.
pub(super) fn publish(root: &Path, results: &Results) -> Result<()> {
    for (page, figures) in [("docs/benchmarks.md", figures(results)), ("README.md", summary(results))] {
        let page = root.join(page);
        let old = fs::read_to_string(&page).map_err(Error::file(&page))?;
        let new = replaced(&old, &figures).ok_or_else(|| {
            Error::Usage(format!("{} lacks the lines `{BEGIN}` and `{END}`, in this order", page.display()))
        })?;
        fs::write(&page, new).map_err(Error::file(&page))?;
        println!("Published in {}.", page.display());
    }
    Ok(())
}

fn replaced(page: &str, figures: &str) -> Option<String> {
    let (before, rest) = page.split_once(BEGIN)?;
    let (_, after) = rest.split_once(END)?;
    Some(format!("{before}{BEGIN}\n\n{}\n\n{END}{after}", figures.trim()))
}

/// The headline, the rows behind its lines, and the conditions of the run.
pub(super) fn figures(results: &Results) -> String {
    let headings = results.by_heading();
    let mut text = table(
        "The headline",
        "row | beside | Pentad | the other | ratio | range | goal",
        &headings,
        |rows| {
            let (row, heading) = (worst(rows), &rows[0].first().heading);
            let name =
                if row.first().name == *heading { String::new() } else { format!(": {}", row.first().name) };
            let count = if rows.len() > 1 { format!(" (worst of {})", rows.len()) } else { String::new() };
            let goal = match row.first().goal {
                Goal::None | Goal::Cost => String::new(),
                Goal::AtLeast(goal) => format!("≥ {goal}"),
                Goal::AtMost(goal) => format!("≤ {goal}"),
            };
            format!("{heading}{name}{count} | {} | {} | {goal}", row.first().rival, cells(row))
        },
    );
    let (methods, others): (Vec<&Row>, _) =
        headings.iter().filter(|rows| rows.len() > 1).flatten().partition(|row| row.group == Group::Methods);
    text += &table("Every method", "method | trait | engine | ratio | range", &methods, |row| {
        format!("{} | {}", row.first().name, cells(row))
    });
    text += &table("The other rows", "row | beside | Pentad | the other | ratio | range", &others, |row| {
        format!("{} | {} | {}", row.first().name, row.first().rival, cells(row))
    });
    text + &conditions(results)
}

fn table<T>(title: &str, head: &str, rows: &[T], line: impl Fn(&T) -> String) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let lines = String::from_iter(rows.iter().map(|row| format!("| {} |\n", line(row))));
    format!("## {title}\n\n| {head} |\n|{}\n{lines}\n", " --- |".repeat(head.split('|').count()))
}

/// Both figures, the median ratio and its range.
fn cells(row: &Row) -> String {
    let shown = |figure: Option<f64>| figure.map(|it| show(it, row.first().unit)).unwrap_or_default();
    let (ours, theirs) = (shown(row.median(|it| Some(it.ours))), shown(row.median(|it| it.theirs)));
    let range = row.ratios().map(|[low, _, high]| format!("{}–{}", number(low), number(high)));
    format!("{ours} | {theirs} | {} | {}", ratio(row, row.margin()), range.unwrap_or_default())
}

/// The median ratio. It is bold if `margin` is below 1.
fn ratio(row: &Row, margin: Option<f64>) -> String {
    match row.ratios().map(|[_, median, _]| number(median)) {
        None => "**no figure**".to_owned(),
        Some(median) if row.first().goal != Goal::Cost && margin < Some(1.0) => format!("**{median}**"),
        Some(median) => median,
    }
}

fn number(ratio: f64) -> String {
    if ratio < 0.01 { format!("{ratio:.4}") } else { digits(ratio) }
}

fn conditions(results: &Results) -> String {
    let (machine, counts) = (&results.machine, || results.rows.iter().map(|row| row.samples.len()));
    let passes = match (counts().min().unwrap_or(0), counts().max().unwrap_or(0)) {
        (fewest, most) if fewest == most => most.to_string(),
        (fewest, most) => format!("{fewest} to {most}"),
    };
    let notes = results.notes.iter().map(|(group, note)| format!("- {}: {note}.\n", group.name()));
    format!(
        "## The run\n\n- {} processors ({}), {} MiB, {}, Linux {}, {}.\n- Commit {}. Passes: {passes}{}. \
         Load average at the start: {:.2}.\n{}",
        machine.processors,
        machine.processor,
        machine.memory_mib,
        machine.file_system,
        machine.kernel,
        machine.rustc,
        machine.commit,
        if results.quick { ", **with a tenth of the rows**" } else { "" },
        machine.load_start,
        String::from_iter(notes)
    )
}

/// A line for each other system, with the ratios of speed of the headline. A lost row is bold.
fn summary(results: &Results) -> String {
    let mut text = "| beside | Pentad's speed ÷ the other's |\n| --- | --- |\n".to_owned();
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
        let speed = |row: &Row| row.ratios().map_or(f64::INFINITY, |[_, median, _]| median);
        let cells = headings.iter().filter(|rows| rows[0].group == group).filter_map(|rows| {
            let row = rows.iter().copied().filter(is_speed).min_by(|a, b| speed(a).total_cmp(&speed(b)))?;
            Some(format!("{}: {}", row.first().heading, ratio(row, Some(speed(row)))))
        });
        let cells = Vec::from_iter(cells).join("; ");
        text += &format!("| {name} | {} |\n", if cells.is_empty() { "not measured" } else { &cells });
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headline::results::Heading;
    use crate::machine::Machine;
    use crate::outcome::Unit;

    #[test]
    fn a_line_shows_its_worst_row_with_the_median_and_the_range_of_the_passes() {
        let machine = Machine::look("/tmp".as_ref(), &[]).unwrap();
        let mut results = Results { machine, quick: false, rows: Vec::new(), notes: Vec::new() };
        let (calls, cost) = (Heading("calls", Goal::AtLeast(1.1)), Heading("put", Goal::AtMost(3.0)));
        for (ours, theirs) in [(105.0, 100.0), (100.0, 200.0), (90.0, 30.0)] {
            for (name, ours) in [("fast", 2.0 * ours), ("slow", ours)] {
                results.add(Group::SimdRDrive, calls.sample(name, Unit::PerSecond, ours, "it", Some(theirs)));
            }
            results.add(Group::Etcd, cost.sample("put", Unit::Microseconds, 200.0, "a sync", Some(100.0)));
            results.add(Group::Etcd, calls.sample("calls", Unit::PerSecond, ours, "etcd", None));
        }
        results.note(Group::Etcd, "not installed".to_owned());
        let text = figures(&results) + &summary(&results);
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

    #[test]
    fn only_the_text_between_the_marks_is_replaced() {
        let page = format!("before\n{BEGIN}\nold\n{END}\nafter\n");
        let once = replaced(&page, "new\n").unwrap();
        assert_eq!(once, format!("before\n{BEGIN}\n\nnew\n\n{END}\nafter\n"));
        assert_eq!(replaced(&once, "new").unwrap(), once);
        assert_eq!(replaced("no marks", "new"), None);
        assert_eq!(replaced(&format!("{END} {BEGIN}"), "new"), None);
    }
}
