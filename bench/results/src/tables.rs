//! Tables in Markdown. A header or a line is a text with ` | ` between its cells.

use crate::results::{Row, grouped};

/// A table below the text `above`. Without lines, both are left out.
pub fn table(above: &str, header: &str, lines: impl IntoIterator<Item = String>) -> String {
    let lines = String::from_iter(lines.into_iter().map(|line| format!("| {line} |\n")));
    if lines.is_empty() {
        return lines;
    }
    let blank_line = if above.is_empty() { "" } else { "\n\n" };
    format!("{above}{blank_line}| {header} |\n|{}\n{lines}\n", " --- |".repeat(header.split('|').count()))
}

/// The rows of one heading, with a line for each name. `cell` gets a row, and the row in the first column.
pub fn side_by_side(rows: &[&Row], columns: &[&str], cell: impl Fn(&Row, Option<&Row>) -> String) -> String {
    let lines = grouped(rows.iter().copied(), |row| &row.first().name).into_iter().map(|line| {
        let find = |column: &str| line.iter().copied().find(|row| row.first().column == column);
        let cells = columns.iter().map(|it| find(it).map_or("-".into(), |row| cell(row, find(columns[0]))));
        format!("{} | {}", line[0].first().name, Vec::from_iter(cells).join(" | "))
    });
    table("", &format!("{} | {}", rows[0].first().heading, columns.join(" | ")), lines)
}
