//! Fits the help to a terminal that is narrower than its lines.
//!
//! clap's own wrapping would keep the line breaks within our paragraphs, and would also change the help in a pipe.
//!
//! Invariant: only white space changes. An example stays on its line, so that it can be copied.

use console::measure_text_width;

/// The indentation of a description that stands below its label.
const BELOW_LABEL: usize = 10;

/// A paragraph, or an item of a list.
struct Block<'t> {
    lines: Vec<&'t str>,
    /// The first line up to its text: the indentation, and the label of an item.
    head: &'t str,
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
    blocks.iter().flat_map(|block| block.fitted(columns)).map(|line| line + "\n").collect()
}

fn indentation(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

impl<'t> Block<'t> {
    fn new(line: &'t str) -> Self {
        let text = line.trim_start();
        let text = text.split_once("  ").map_or(text, |(_, description)| description.trim_start());
        Self { lines: vec![line], head: &line[..line.len() - text.len()] }
    }

    fn continues_with(&self, line: &str) -> bool {
        let column = measure_text_width(self.head);
        // Examples and options are indented by less than a description, and each has a line of its own.
        let is_prose = column == 0 || column > 6;
        let has_text = !line.trim().is_empty() && !self.lines[0].trim().is_empty();
        is_prose && has_text && indentation(line) == column && !line.trim_start().starts_with("- ")
    }

    fn fitted(&self, columns: usize) -> Vec<String> {
        let is_example = self.lines[0].starts_with("  pentad ");
        if is_example || self.lines.iter().all(|line| measure_text_width(line) <= columns) {
            return self.lines.iter().map(|line| (*line).to_owned()).collect();
        }
        let mut lines = Vec::new();
        let mut line = self.head.to_owned();
        if measure_text_width(self.head) > columns / 2 && !self.head.trim().is_empty() {
            lines.push(self.head.trim_end().to_owned());
            line = " ".repeat(BELOW_LABEL);
        }
        let margin = " ".repeat(measure_text_width(&line));
        let text = self.lines.join(" ");
        let mut words = text[self.head.len()..].split_whitespace();
        line.extend(words.next());
        for word in words {
            if measure_text_width(&line) + 1 + measure_text_width(word) > columns {
                lines.push(std::mem::replace(&mut line, margin.clone()));
            } else {
                line.push(' ');
            }
            line.push_str(word);
        }
        lines.push(line);
        lines
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    fn check(command: &mut clap::Command) {
        let help = command.render_long_help().ansi().to_string();
        let fitted = reflow(&help, 80);
        assert!(fitted.split_whitespace().eq(help.split_whitespace()), "{fitted}");
        for line in fitted.lines() {
            assert!(measure_text_width(line) <= 80 || line.starts_with("  pentad "), "{line}");
        }
        for verb in command.get_subcommands_mut() {
            check(verb);
        }
    }

    #[test]
    fn the_help_of_every_verb_fits_eighty_columns_and_keeps_its_words() {
        let mut command = crate::args::Arguments::command();
        command.build();
        check(&mut command);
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
