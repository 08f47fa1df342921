//! Fits the help to a terminal that is narrower than its lines. `parse_or_exit` passes the help that clap has
//! rendered.
//!
//! `reflow` groups the lines into *blocks*: paragraphs, and items of lists. If a block has a line that is too
//! wide, its words are filled into new lines, below the column at which its text begins:
//!
//! ```text
//! |  dir  six seven eight      becomes      |  dir  six seven
//!  ^^^^^^^ the prefix                       |       eight
//! ```
//!
//! clap's own wrapping would keep the line breaks within our paragraphs, and would also change the help in a
//! pipe.
//!
//! Invariant: only white space changes. An example stays on its line, so that it can be copied.

use console::measure_text_width;

/// The indentation of a description that stands below its label.
const BELOW_LABEL_INDENT: usize = 10;
/// Examples and options are indented by at most this many columns. The text of a description begins further
/// right.
const ITEM_INDENT_MAX: usize = 6;

/// A paragraph, or an item of a list.
struct Block<'t> {
    lines: Vec<&'t str>,
    /// The first line up to its text: the indentation, and the label of an item with the spaces after it.
    prefix: &'t str,
}

/// Breaks the lines of `help`, which may have colours, between words.
pub(super) fn reflow(help: &str, columns: usize) -> String {
    let mut blocks: Vec<Block<'_>> = Vec::new();
    for line in help.lines() {
        match blocks.last_mut() {
            Some(block) if block.continues_with(line) => block.lines.push(line),
            _ => blocks.push(Block::new(line)),
        }
    }
    let fitted_lines = blocks.iter().flat_map(|block| block.fit_to(columns));
    fitted_lines.map(|line| line + "\n").collect()
}

fn indentation(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

impl<'t> Block<'t> {
    fn new(line: &'t str) -> Self {
        let unindented = line.trim_start();
        // Two spaces in a row separate a label from its description.
        let text = match unindented.split_once("  ") {
            Some((_label, description)) => description.trim_start(),
            None => unindented,
        };
        Self { lines: vec![line], prefix: &line[..line.len() - text.len()] }
    }

    /// Whether `line` continues the text of this block.
    fn continues_with(&self, line: &str) -> bool {
        let text_column = measure_text_width(self.prefix);
        // Lines with a small indentation are examples or options. Each of them is a block of its own.
        let is_prose = text_column == 0 || text_column > ITEM_INDENT_MAX;
        let is_either_blank = line.trim().is_empty() || self.lines[0].trim().is_empty();
        let is_aligned = indentation(line) == text_column;
        let begins_list_item = line.trim_start().starts_with("- ");
        is_prose && is_aligned && !is_either_blank && !begins_list_item
    }

    /// The lines of the block for a terminal of `columns`. An example, or a block that fits, stays as it is.
    fn fit_to(&self, columns: usize) -> Vec<String> {
        let is_example = self.lines[0].starts_with("  pentad ");
        if is_example || self.lines.iter().all(|line| measure_text_width(line) <= columns) {
            return self.lines.iter().map(|line| (*line).to_owned()).collect();
        }
        let joined = self.lines.join(" ");
        let text = &joined[self.prefix.len()..];
        let has_label = !self.prefix.trim().is_empty();
        if has_label && measure_text_width(self.prefix) > columns / 2 {
            // The label would leave too little room beside it, so the description moves below it.
            let mut lines = vec![self.prefix.trim_end().to_owned()];
            lines.extend(fill(&" ".repeat(BELOW_LABEL_INDENT), text, columns));
            return lines;
        }
        fill(self.prefix, text, columns)
    }
}

/// Fills the words of `text` into lines of at most `columns`; only a single word can overflow a line. The
/// first line begins with `prefix`, and the other lines are indented by the width of `prefix`.
fn fill(prefix: &str, text: &str, columns: usize) -> Vec<String> {
    let margin = " ".repeat(measure_text_width(prefix));
    let mut lines = Vec::new();
    let mut words = text.split_whitespace();
    let mut line = prefix.to_owned();
    line.push_str(words.next().unwrap_or_default());
    for word in words {
        let width_with_word = measure_text_width(&line) + 1 + measure_text_width(word);
        if width_with_word > columns {
            lines.push(line);
            line = margin.clone();
        } else {
            line.push(' ');
        }
        line.push_str(word);
    }
    lines.push(line);
    lines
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
