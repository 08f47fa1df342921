//! The behaviour that only a terminal gets: lines that fit its width, and questions.
//!
//! A verb first asks [`columns`] or [`can_ask`] whether it has a terminal, and only then uses the other
//! functions. Widths are counted in *columns* of the screen: `a` takes one, `日` two, and a combining accent
//! none.
//!
//! Invariant: a pipe or a file gets no shortened line and no question.

use std::io::{self, IsTerminal as _, Write as _};

use console::{Term, measure_text_width};

use crate::error::{Failure, Result};
use crate::text::escape::escape;
use crate::text::human;

/// The distance between two tab stops.
const TAB_COLUMNS: usize = 8;
/// A value gets this many columns even after a long key. The line then wraps.
const VALUE_COLUMNS_MIN: usize = 24;
/// `shortened` looks at this many bytes for each column. That bounds the work on a huge value, even if its
/// characters have no width.
const BYTES_PER_COLUMN_MAX: usize = 16;

/// The width of standard output; `None` unless it is a terminal.
pub(crate) fn columns() -> Option<usize> {
    if !io::stdout().is_terminal() {
        return None;
    }
    let (_rows, columns) = Term::stdout().size();
    Some(columns.into())
}

/// Whether `lines` and the next prompt fit on the screen together.
pub(crate) fn has_room_for(lines: &[String]) -> bool {
    let (rows, columns) = Term::stdout().size();
    let columns = usize::from(columns).max(1);
    // A long line wraps, and an empty line takes a row too.
    let rows_of = |line: &String| measure_text_width(line).div_ceil(columns).max(1);
    lines.iter().map(rows_of).sum::<usize>() < usize::from(rows)
}

/// Whether a person sees a question and can answer it.
pub(crate) fn can_ask() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Asks a question. Every answer but yes means no.
pub(crate) fn confirm(question: &str) -> Result<bool> {
    ask(question).map_err(|error| Failure::Io { doing: "cannot ask for a confirmation".to_owned(), error })
}

fn ask(question: &str) -> io::Result<bool> {
    // The question goes out in one write, so that the echo of an early answer cannot split it.
    io::stderr().write_all(format!("pentad: {question} [y/N] ").as_bytes())?;
    let mut answer = String::new();
    if io::stdin().read_line(&mut answer)? == 0 {
        // The input has ended without a newline, so the cursor still stands behind the question.
        writeln!(io::stderr())?;
    }
    Ok(matches!(&*answer.trim().to_lowercase(), "y" | "yes"))
}

/// One line of `scan`: the whole `key`, a tab, and as much of `value` as fits into `columns`.
pub(crate) fn row(key: &str, value: &[u8], columns: usize) -> String {
    // A long key wraps. The value begins at the next tab stop in the key's last row.
    let key_end = measure_text_width(key) % columns.max(1);
    let value_start = (key_end + 1).next_multiple_of(TAB_COLUMNS);
    let value_columns = columns.saturating_sub(value_start).max(VALUE_COLUMNS_MIN);
    let ending = format!("… ({})", human::bytes(value.len() as u64));
    format!("{key}\t{}", shortened(value, value_columns, &ending))
}

/// `bytes` in escaped form. A text wider than `columns` is cut, and gets `ending` within those columns. No
/// escape or character is split.
pub(crate) fn shortened(bytes: &[u8], columns: usize, ending: &str) -> String {
    let examined = &bytes[..bytes.len().min(columns * BYTES_PER_COLUMN_MAX)];
    let text = escape(examined);
    let is_whole = examined.len() == bytes.len();
    if is_whole && measure_text_width(&text) <= columns {
        return text;
    }
    let text_columns = columns.saturating_sub(measure_text_width(ending));
    let cuts = possible_cuts(&text);
    // The first cut is at 0 and always fits, so the count is at least 1.
    let fitting_cuts = cuts.partition_point(|cut| measure_text_width(&text[..*cut]) <= text_columns);
    let longest_cut = cuts[fitting_cuts - 1];
    format!("{}{ending}", &text[..longest_cut])
}

/// The offsets in escaped `text` that are not within an escape or a character, ascending from 0.
fn possible_cuts(text: &str) -> Vec<usize> {
    let mut cuts = vec![0];
    let mut offset = 0;
    while let Some(character) = text[offset..].chars().next() {
        offset += match character {
            '\\' if text[offset..].starts_with("\\x") => r"\xNN".len(),
            '\\' => r"\\".len(),
            _ => character.len_utf8(),
        };
        cuts.push(offset);
    }
    cuts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_counts_columns_and_splits_nothing() {
        for (value, expected) in [
            ("abcdef", "abcdef"),
            ("abcdefg", "abcde…"),
            // Each of these characters takes two columns.
            ("日本語", "日本語"),
            ("日本語a", "日本…"),
            // The escapes `\x1b` and `\\` are not split.
            ("ab\x1b[2J", "ab…"),
            ("\\x\\x\\x", "\\\\x\\\\…"),
            // A combining accent takes no column.
            ("abcde\u{301}fg", "abcde\u{301}…"),
        ] {
            assert_eq!(shortened(value.as_bytes(), 6, "…"), expected);
        }

        // A value without any width is cut too.
        assert!(shortened("\u{301}".repeat(10_000).as_bytes(), 6, "…").len() < 100);
    }
}
