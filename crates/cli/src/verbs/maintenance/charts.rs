//! The bars that `stats` draws on a terminal.
//!
//! Invariant: a chart that cannot be drawn never fails the verb, which also serves damaged stores.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use console::{Alignment, Color, measure_text_width, pad_str, style};
use pentad_keyspace::wait;

use super::prefixes::{Count, Survey};
use super::space::{LiveSize, Space};
use crate::error::Result;
use crate::place::Place;
use crate::terminal::shortened;
use crate::text::human;

const SURVEY_TIME_MAX: Duration = Duration::from_secs(2);
const PREFIXES_SHOWN: usize = 5;
/// With a space, this matches the labels of the other rows.
const LABEL_COLUMNS_MIN: usize = 15;
const BAR_COLUMNS_MAX: usize = 30;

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
    note: String,
}

/// The charts that `place` has the figures for.
pub(super) fn lines(place: &Place, spaces: &[Space], columns: usize) -> Vec<String> {
    let mut charts = Vec::new();
    let mut lines = Vec::new();
    for (name, chart) in [("space", space(place, spaces)), ("prefixes", prefixes(place, columns))] {
        match chart {
            Ok(chart) => charts.extend(chart),
            // A limited token cannot measure the whole store.
            Err(failure) if failure.is_denied() => {}
            Err(failure) => lines.push(format!("{name:<16}unknown: {failure}")),
        }
    }
    let bars = || charts.iter().flat_map(|chart| &chart.bars);
    let label_columns = bars().map(|bar| measure_text_width(&bar.label)).fold(LABEL_COLUMNS_MIN, usize::max);
    let figures = |bar: &Bar| format!("{:>11}  {}", human::bytes(bar.bytes), bar.note).trim_end().to_owned();
    let figure_columns = bars().map(|bar| measure_text_width(&figures(bar))).max().unwrap_or(0);
    let bar_columns = columns.saturating_sub(label_columns + figure_columns + 2).min(BAR_COLUMNS_MAX);
    for chart in &charts {
        lines.push(String::new());
        lines.push(style(&chart.title).bold().to_string());
        for bar in &chart.bars {
            let filled = filled_columns(bar.bytes, chart.total, bar_columns);
            lines.push(format!(
                "{} {}{} {}",
                pad_str(&bar.label, label_columns, Alignment::Left, None),
                style("█".repeat(filled)).fg(bar.color),
                style("░".repeat(bar_columns - filled)).dim(),
                figures(bar),
            ));
        }
    }
    lines
}

fn filled_columns(bytes: u64, total: u64, columns: usize) -> usize {
    let rounded = (u128::from(bytes) * columns as u128 + u128::from(total / 2)) / u128::from(total.max(1));
    usize::try_from(rounded).unwrap_or(columns).min(columns)
}

/// The chart of live data and garbage. Only a directory knows its garbage and its log, and a bucket not even its live data.
fn space(place: &Place, spaces: &[Space]) -> Result<Option<Chart>> {
    let bar = |label: &str, bytes, color, note: &str| Bar {
        label: label.to_owned(),
        bytes,
        color,
        note: note.to_owned(),
    };
    let Some(store) = &place.store else {
        let estimate: Option<u64> = spaces.iter().map(|space| space.bytes).sum();
        let Some(live) = estimate else { return Ok(None) };
        if !place.name().is_empty() {
            return Ok(None);
        }
        let total = wait(place.stored_bytes())?;
        let bars = vec![
            bar("live data", live.min(total), Color::Green, "estimated"),
            bar("the rest", total.saturating_sub(live), Color::Yellow, "garbage, log, index"),
        ];
        return Ok(Some(Chart {
            title: format!("Space: {} on one server", human::bytes(total)),
            total,
            bars,
        }));
    };
    let stats = store.stats();
    let total = stats.live_bytes + stats.dead_bytes + stats.stream_bytes;
    let live = LiveSize::of(store)?;
    let note = if live.is_estimate { "estimated" } else { "" };
    let bars = vec![
        bar("live data", live.bytes, Color::Green, note),
        bar("garbage", total.saturating_sub(live.bytes), Color::Yellow, note),
        bar("retained log", store.retained_bytes()?, Color::Blue, "part of both"),
    ];
    Ok(Some(Chart { title: format!("Space: {} in all segments", human::bytes(total)), total, bars }))
}

fn prefixes(place: &Place, columns: usize) -> Result<Option<Chart>> {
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
    let bars = largest.into_iter().take(PREFIXES_SHOWN).map(|(prefix, usage)| {
        let label_columns = (columns * 3 / 8).max(LABEL_COLUMNS_MIN);
        let label = match prefix.as_slice() {
            [] => "(no prefix)".to_owned(),
            [name @ .., 0] if str::from_utf8(name).is_ok_and(|name| !name.contains(char::is_control)) => {
                shortened(&[b"table ", name].concat(), label_columns, "…")
            }
            _ => shortened(prefix, label_columns, "…"),
        };
        let sign = match usage.count {
            Count::Exact => "",
            Count::Estimated => "about ",
            Count::AtLeast => "at least ",
        };
        let note = format!("{sign}{}", human::counted(usage.keys, "key", "keys"));
        Bar { label, bytes: usage.bytes, color: Color::Cyan, note }
    });
    Ok(Some(Chart {
        title: format!("Largest prefixes{scope}, by sampled size"),
        total,
        bars: bars.collect(),
    }))
}
