//! The chart of the README: one panel of bars for each row of a group.
//!
//! Invariants: every measured row has a panel, and every bar starts at zero. The chart has its own background, so
//! the colour of the page does not matter.

use pentad_bench_results::{Row, Unit, show};

const COLUMNS: usize = 3;
const MARGIN: usize = 16;
const TITLE_HEIGHT: usize = 62;
const PANEL_WIDTH: usize = 282;
const LINE_HEIGHT: usize = 17;
const BAR_WIDTH_MAX: f64 = 140.0;

const STYLE: &str = "<style>
svg { font: 12px system-ui, sans-serif; fill: #1f2328 }
.page { fill: #ffffff } .other { fill: #8c959f } .ours { fill: #0969da } .title { font-weight: 600 }
@media (prefers-color-scheme: dark) {
  svg { fill: #f0f6fc } .page { fill: #0d1117 } .other { fill: #6e7681 } .ours { fill: #58a6ff }
}
</style>";

/// An SVG image. Each of the `lines` has the rows of one rate, one for each rival. `run` names the measurement.
pub(super) fn draw(lines: &[Vec<&Row>], run: &str) -> String {
    let panel_height = (lines.iter().map(|line| rates(line).len()).max().unwrap_or(0) + 2) * LINE_HEIGHT;
    let width = 2 * MARGIN + COLUMNS * PANEL_WIDTH;
    let height = TITLE_HEIGHT + lines.len().div_ceil(COLUMNS) * panel_height;
    let mut image = format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='{width}' height='{height}' viewBox='0 0 {width} {height}'>\n\
         {STYLE}\n<rect class='page' width='100%' height='100%' rx='6'/>\n\
         <text class='title' x='{MARGIN}' y='26' font-size='15'>Calls or rows per second: a longer bar is faster. \
         Lists and scans borrow their rows.</text>\n\
         <text x='{MARGIN}' y='44'>Medians, with one scale for each panel. {}</text>\n",
        escaped(run)
    );
    for (at, line) in lines.iter().enumerate() {
        let x = MARGIN + at % COLUMNS * PANEL_WIDTH;
        let y = TITLE_HEIGHT + at / COLUMNS * panel_height;
        image += &format!("<g transform='translate({x} {y})'>\n{}</g>\n", panel(line));
    }
    image + "</svg>\n"
}

/// The rates of Pentad and of the stores of other projects.
fn rates<'r>(line: &[&'r Row]) -> Vec<(&'r str, f64)> {
    let rivals = line.iter().filter_map(|row| {
        let name = match row.first().rival.as_str() {
            "engine" => return None,
            "lmdb" => "LMDB",
            "rocksdb" => "RocksDB",
            name => name,
        };
        Some((name, row.theirs()?.median))
    });
    [("Pentad", line[0].values().median)].into_iter().chain(rivals).collect()
}

fn panel(line: &[&Row]) -> String {
    let rates = rates(line);
    let best = rates.iter().map(|(_, rate)| *rate).fold(f64::MIN_POSITIVE, f64::max);
    let mut panel = format!("<text class='title' y='10'>{}</text>\n", escaped(&line[0].first().name));
    for (at, (name, rate)) in rates.into_iter().enumerate() {
        let class = if at == 0 { "ours" } else { "other" };
        let width = BAR_WIDTH_MAX * rate / best;
        panel += &format!(
            "<g transform='translate(60 {})'><text x='-60' y='10'>{}</text>\
             <rect class='{class}' width='{width:.1}' height='12'/><text x='{width:.1}' dx='5' y='10'>{}</text></g>\n",
            (at + 1) * LINE_HEIGHT,
            escaped(name),
            show(rate, Unit::PerSecond)
        );
    }
    panel
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}

#[cfg(test)]
mod tests {
    use pentad_bench_results::{Goal, Heading, Results};

    use super::*;

    #[test]
    fn a_lost_row_has_bars_in_proportion_to_its_rates() {
        let mut results = Results::default();
        for (rival, theirs) in [("engine", 900.0), ("lmdb", 400.0)] {
            let sample =
                Heading("scan", Goal::None).sample("a < b", Unit::PerSecond, 100.0, rival, Some(theirs));
            results.add("application", sample);
        }
        let image = draw(&[results.rows.iter().collect()], "");
        for part in
            ["'ours' width='35.0'", "LMDB</text><rect class='other' width='140.0'", "400 /s", "a &lt; b"]
        {
            assert!(image.contains(part), "{part}\n{image}");
        }
    }
}
