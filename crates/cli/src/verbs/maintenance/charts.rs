//! The two bar charts that `stats` draws on a terminal: the use of the space, and the largest key prefixes.
//!
//! Each bar is one line: a label, the bar itself, its bytes and a note. All bars share their column widths.
//!
//! ```text
//! live data       ████████████░░░░░░░░     6.0 MiB  estimated
//! ```
//!
//! Invariant: a chart that cannot be drawn never fails the verb, because `stats` also serves damaged stores.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use console::{Alignment, Color, measure_text_width, pad_str, style};
use pentad_engine::Store;
use pentad_keyspace::wait;

use super::prefixes::{Count, Survey, Usage};
use super::space::{LiveSize, Space};
use crate::error::Result;
use crate::place::Place;
use crate::terminal::shortened;
use crate::text::human;

/// How long the search for the largest prefixes may read keys.
const SURVEY_TIME_MAX: Duration = Duration::from_secs(2);
const PREFIXES_SHOWN: usize = 5;
/// With the space after it, a label is at least as wide as the labels in the other rows of `stats`.
const LABEL_COLUMNS_MIN: usize = 15;
const BAR_COLUMNS_MAX: usize = 30;
/// The spaces before and after a bar.
const SPACING_COLUMNS: usize = 2;

struct Chart {
    title: String,
    /// The bytes of a full bar.
    total: u64,
    bars: Vec<Bar>,
}

struct Bar {
    label: String,
    bytes: u64,
    color: Color,
    /// The text after the bytes. It may be empty.
    note: String,
}

impl Bar {
    fn new(label: &str, bytes: u64, color: Color, note: &str) -> Self {
        Self { label: label.to_owned(), bytes, color, note: note.to_owned() }
    }

    /// The text to the right of the bar.
    fn figures(&self) -> String {
        format!("{:>11}  {}", human::bytes(self.bytes), self.note).trim_end().to_owned()
    }
}

/// Draws the charts that `place` has the figures for. `spaces` has the size of each namespace, and `columns`
/// is the width of the terminal.
pub(super) fn lines(place: &Place, spaces: &[Space], columns: usize) -> Vec<String> {
    let mut charts = Vec::new();
    let mut lines = Vec::new();
    for (name, result) in [("space", space_chart(place, spaces)), ("prefixes", prefix_chart(place, columns))]
    {
        match result {
            Ok(Some(chart)) => charts.push(chart),
            Ok(None) => {}
            // A limited token cannot measure the whole store.
            Err(failure) if failure.is_denied() => {}
            Err(failure) => lines.push(format!("{name:<16}unknown: {failure}")),
        }
    }
    lines.extend(draw(&charts, columns));
    lines
}

/// Draws the `charts`. The bars get the `columns` that the widest label and the widest figures leave free.
fn draw(charts: &[Chart], columns: usize) -> Vec<String> {
    let mut label_columns = LABEL_COLUMNS_MIN;
    let mut figure_columns = 0;
    for bar in charts.iter().flat_map(|chart| &chart.bars) {
        label_columns = label_columns.max(measure_text_width(&bar.label));
        figure_columns = measure_text_width(&bar.figures()).max(figure_columns);
    }
    let bar_columns =
        columns.saturating_sub(label_columns + figure_columns + SPACING_COLUMNS).min(BAR_COLUMNS_MAX);

    let mut lines = Vec::new();
    for chart in charts {
        lines.push(String::new());
        lines.push(style(&chart.title).bold().to_string());
        for bar in &chart.bars {
            let filled = filled_columns(bar.bytes, chart.total, bar_columns);
            lines.push(format!(
                "{} {}{} {}",
                pad_str(&bar.label, label_columns, Alignment::Left, None),
                style("█".repeat(filled)).fg(bar.color),
                style("░".repeat(bar_columns - filled)).dim(),
                bar.figures(),
            ));
        }
    }
    lines
}

/// The share `bytes / total` of `columns`, rounded to the nearest column.
fn filled_columns(bytes: u64, total: u64, columns: usize) -> usize {
    let rounded = (u128::from(bytes) * columns as u128 + u128::from(total / 2)) / u128::from(total.max(1));
    usize::try_from(rounded).unwrap_or(columns).min(columns)
}

/// The chart of live data and garbage.
fn space_chart(place: &Place, spaces: &[Space]) -> Result<Option<Chart>> {
    match &place.store {
        Some(store) => space_of_directory(store).map(Some),
        None => space_of_server(place, spaces),
    }
}

/// A store in a local directory also knows its garbage and its retained log.
fn space_of_directory(store: &Store) -> Result<Chart> {
    let stats = store.stats();
    let total = stats.live_bytes + stats.dead_bytes + stats.stream_bytes;
    let live = LiveSize::of(store)?;
    let note = if live.is_estimate { "estimated" } else { "" };
    let bars = vec![
        Bar::new("live data", live.bytes, Color::Green, note),
        Bar::new("garbage", total.saturating_sub(live.bytes), Color::Yellow, note),
        Bar::new("retained log", store.retained_bytes()?, Color::Blue, "part of both"),
    ];
    Ok(Chart { title: format!("Space: {} in all segments", human::bytes(total)), total, bars })
}

/// For a server, only the total size and an estimate of the live data are known. There is no chart without
/// that estimate, as in a bucket.
fn space_of_server(place: &Place, spaces: &[Space]) -> Result<Option<Chart>> {
    let estimate: Option<u64> = spaces.iter().map(|space| space.bytes).sum();
    let Some(live) = estimate else { return Ok(None) };
    // The total covers the whole store, so it cannot be compared with one namespace.
    let is_namespace = !place.name().is_empty();
    if is_namespace {
        return Ok(None);
    }
    let total = wait(place.stored_bytes())?;
    let bars = vec![
        Bar::new("live data", live.min(total), Color::Green, "estimated"),
        Bar::new("the rest", total.saturating_sub(live), Color::Yellow, "garbage, log, index"),
    ];
    Ok(Some(Chart { title: format!("Space: {} on one server", human::bytes(total)), total, bars }))
}

/// The chart of the prefixes with the most bytes. `None` if no key has a prefix.
fn prefix_chart(place: &Place, columns: usize) -> Result<Option<Chart>> {
    let begun = Instant::now();
    let survey = Survey::of(place, || begun.elapsed() < SURVEY_TIME_MAX)?;
    if survey.prefixes.keys().all(Vec::is_empty) {
        return Ok(None);
    }
    let total = survey.prefixes.values().map(|usage| usage.bytes).sum();
    let keys = survey.prefixes.values().map(|usage| usage.keys).sum();
    let scope = if survey.is_complete {
        String::new()
    } else {
        format!(" among the first {} keys", human::count(keys))
    };

    let mut largest = Vec::from_iter(&survey.prefixes);
    largest.sort_by_key(|(_, usage)| Reverse(usage.bytes));
    largest.truncate(PREFIXES_SHOWN);
    // A label may take three eighths of the line.
    let label_columns = (columns * 3 / 8).max(LABEL_COLUMNS_MIN);
    let bars = largest.into_iter().map(|(prefix, usage)| prefix_bar(prefix, usage, label_columns)).collect();
    Ok(Some(Chart { title: format!("Largest prefixes{scope}, by sampled size"), total, bars }))
}

fn prefix_bar(prefix: &[u8], usage: &Usage, label_columns: usize) -> Bar {
    let label = match prefix {
        [] => "(no prefix)".to_owned(),
        // The keys of a typed table begin with its name and a zero byte.
        [name @ .., 0] if is_printable(name) => shortened(&[b"table ", name].concat(), label_columns, "…"),
        _ => shortened(prefix, label_columns, "…"),
    };
    let qualifier = match usage.count {
        Count::Exact => "",
        Count::Estimated => "about ",
        Count::AtLeast => "at least ",
    };
    let note = format!("{qualifier}{}", human::counted(usage.keys, "key", "keys"));
    Bar { label, bytes: usage.bytes, color: Color::Cyan, note }
}

fn is_printable(bytes: &[u8]) -> bool {
    str::from_utf8(bytes).is_ok_and(|text| !text.contains(char::is_control))
}
