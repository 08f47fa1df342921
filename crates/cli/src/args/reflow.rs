//! Fits the help to a terminal that is narrower than its lines. `parse_or_exit` passes the help that clap has
//! rendered.
//!
//! `reflow` groups the lines into *blocks*: paragraphs, and items of lists. If a block has a line that is too
//! wide, `textwrap` fills its words into new lines, below the column at which its text begins:
//!
//! ```text
//! |  dir  six seven eight      becomes      |  dir  six seven
//!  ^^^^^^^ the prefix                       |       eight
//! ```
//!
//! clap's own wrapping would keep the line breaks within our paragraphs, and would break the examples.
//!
//! Invariant: only white space changes. An example stays on its line, so that it can be copied.

use console::measure_text_width;
use textwrap::{Options, WordSplitter};

/// The indentation of a description that stands below its label.
const BELOW_LABEL_INDENT: usize = 10;
/// Examples and options are indented by at most this many columns. The text of a description begins further
/// right.
const ITEM_INDENT_MAX: usize = 6;

/// Breaks the lines of `help`, which may have colours, between words.
pub(super) fn reflow(help: &str, columns: usize) -> String {
    let lines: Vec<&str> = help.lines().collect();
    lines.chunk_by(|line, next| continues(line, next)).map(|block| fit(block, columns) + "\n").collect()
}

/// Splits a line into its prefix and its text. Two spaces in a row separate a label from its description.
fn split_prefix(line: &str) -> (&str, &str) {
    let unindented = line.trim_start();
    let text = unindented.split_once("  ").map_or(unindented, |(_label, text)| text.trim_start());
    line.split_at(line.len() - text.len())
}

/// Whether `next` continues the text of `line`.
fn continues(line: &str, next: &str) -> bool {
    let (prefix, text) = split_prefix(line);
    let text_column = measure_text_width(prefix);
    let next_text = next.trim_start();
    // Lines with a small indentation are examples or options. Each of them is a block of its own.
    let is_prose = text_column == 0 || text_column > ITEM_INDENT_MAX;
    let is_aligned = next.len() - next_text.len() == text_column;
    is_prose && is_aligned && !text.is_empty() && !next_text.is_empty() && !next_text.starts_with("- ")
}

/// The text of `block` for a terminal of `columns`. An example, or a block that fits, stays as it is.
fn fit(block: &[&str], columns: usize) -> String {
    let is_example = block[0].starts_with("  pentad ");
    if is_example || block.iter().all(|line| measure_text_width(line) <= columns) {
        return block.join("\n");
    }
    let (prefix, first_text) = split_prefix(block[0]);
    let text = block[1..].iter().fold(first_text.to_owned(), |text, line| text + " " + line.trim_start());
    let fill = |prefix: &str| {
        let margin = " ".repeat(measure_text_width(prefix));
        let options = Options::new(columns).break_words(false).word_splitter(WordSplitter::NoHyphenation);
        textwrap::fill(&text, options.initial_indent(prefix).subsequent_indent(&margin))
    };
    if !prefix.trim().is_empty() && measure_text_width(prefix) > columns / 2 {
        // The label would leave too little room beside it, so the description moves below it.
        return format!("{}\n{}", prefix.trim_end(), fill(&" ".repeat(BELOW_LABEL_INDENT)));
    }
    fill(prefix)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    /// Checks the help of `command` and of all verbs below it, at 80 columns.
    fn assert_help_fits(command: &mut clap::Command) {
        let help = command.render_long_help().ansi().to_string();
        let fitted = reflow(&help, 80);
        assert!(fitted.split_whitespace().eq(help.split_whitespace()), "{fitted}");
        for line in fitted.lines() {
            assert!(measure_text_width(line) <= 80 || line.starts_with("  pentad "), "{line}");
        }
        for verb in command.get_subcommands_mut() {
            assert_help_fits(verb);
        }
    }

    #[test]
    fn the_help_of_every_verb_fits_eighty_columns_and_keeps_its_words() {
        let mut command = crate::args::Arguments::command();
        command.build();
        assert_help_fits(&mut command);
    }

    #[test]
    fn a_paragraph_is_filled_and_a_description_keeps_its_column() {
        let help = "one two three four\nfive\n  dir  six seven eight\n  a = 1\n  b = 2\n";
        assert_eq!(
            reflow(help, 16),
            "one two three\nfour five\n  dir  six seven\n       eight\n  a = 1\n  b = 2\n"
        );
    }
}
