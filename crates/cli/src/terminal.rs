//! The behaviour that only a terminal gets: lines that fit its width, and questions.
//!
//! Invariant: a pipe or a file gets none of it.

use std::io::{self, IsTerminal as _, Write as _};

use console::{Term, measure_text_width};

use crate::error::{Failure, Result};
use crate::text::escape::escape;
use crate::text::human;

const TAB_COLUMNS: usize = 8;
/// A value gets this many columns even after a long key. The line then wraps.
const VALUE_COLUMNS_MIN: usize = 24;
/// Bounds the work on a huge value, also if its characters have no width.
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
    let rows_of = |line: &String| measure_text_width(line).div_ceil(usize::from(columns).max(1)).max(1);
    lines.iter().map(rows_of).sum::<usize>() < usize::from(rows)
}

/// Whether a person sees a question and can answer it.
pub(crate) fn can_ask() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Asks a question. Every answer but yes means no.
pub(crate) fn confirm(question: &str) -> Result<bool> {
    let ask = || -> io::Result<bool> {
        // In one write, so that the echo of an early answer cannot split it.
        io::stderr().write_all(format!("pentad: {question} [y/N] ").as_bytes())?;
        let mut answer = String::new();
        if io::stdin().read_line(&mut answer)? == 0 {
            writeln!(io::stderr())?;
        }
        Ok(matches!(&*answer.trim().to_lowercase(), "y" | "yes"))
    };
    ask().map_err(|error| Failure::Io { doing: "cannot ask for a confirmation".to_owned(), error })
}

/// The whole `key`, a tab, and as much of `value` as fits.
pub(crate) fn row(key: &str, value: &[u8], columns: usize) -> String {
    let start = (measure_text_width(key) % columns.max(1) + 1).next_multiple_of(TAB_COLUMNS);
    let room = columns.saturating_sub(start).max(VALUE_COLUMNS_MIN);
    let ending = format!("… ({})", human::bytes(value.len() as u64));
    format!("{key}\t{}", shortened(value, room, &ending))
}

/// `bytes` in escaped form, cut to `columns` with `ending` if necessary. No escape or character is split.
pub(crate) fn shortened(bytes: &[u8], columns: usize, ending: &str) -> String {
    let start = &bytes[..bytes.len().min(columns * BYTES_PER_COLUMN_MAX)];
    let text = escape(start);
    if start.len() == bytes.len() && measure_text_width(&text) <= columns {
        return text;
    }
    let room = columns.saturating_sub(measure_text_width(ending));
    let mut cuts = vec![0];
    let mut end = 0;
    while let Some(character) = text[end..].chars().next() {
        end += match character {
            '\\' if text[end..].starts_with("\\x") => 4,
            '\\' => 2,
            _ => character.len_utf8(),
        };
        cuts.push(end);
    }
    let fitting = cuts.partition_point(|cut| measure_text_width(&text[..*cut]) <= room);
    format!("{}{ending}", &text[..cuts[fitting - 1]])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_counts_columns_and_splits_nothing() {
        for (value, expected) in [
            ("abcdef", "abcdef"),
            ("abcdefg", "abcde…"),
            ("日本語", "日本語"),
            ("日本語a", "日本…"),
            ("ab\x1b[2J", "ab…"),
            ("\\x\\x\\x", "\\\\x\\\\…"),
            ("abcde\u{301}fg", "abcde\u{301}…"),
        ] {
            assert_eq!(shortened(value.as_bytes(), 6, "…"), expected);
        }
        assert!(shortened("\u{301}".repeat(10_000).as_bytes(), 6, "…").len() < 100);
    }
}
