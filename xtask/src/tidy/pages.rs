//! Keeps the manual readable: a page has one topic, and a table cell is no paragraph.
//!
//! The length of a page is its count of `wc -w`. The length of a cell counts only visible words.

use crate::finding::Finding;
use crate::tidy::markdown::Page;
use crate::tidy::tree::File;

const PAGE_WORDS_MAX: usize = 3000;
const ARCHITECTURE_WORDS_MAX: usize = 1500;
const CELL_WORDS_MAX: usize = 25;

/// Checks a page of `docs/`. Other files have no findings.
pub(crate) fn findings(file: &File) -> Vec<Finding> {
    let Some(name) = file.path.strip_prefix("docs/").filter(|_| file.is_markdown()) else {
        return Vec::new();
    };
    let limit = match name {
        // The specification stays in one piece, because the code cites its sections.
        "format.md" => usize::MAX,
        "architecture.md" => ARCHITECTURE_WORDS_MAX,
        _ => PAGE_WORDS_MAX,
    };
    let mut found = Vec::new();
    let words = file.text.split_whitespace().count();
    if words > limit {
        let problem = format!("the page has {words} words, and the limit is {limit}");
        found.push(Finding::new("page", &file.path, 1, problem, "shorten it, or split it by topic"));
    }
    for (line, cell) in Page::parse(&file.text).cells {
        let words = cell.split_whitespace().count();
        if words > CELL_WORDS_MAX {
            let problem = format!("a table cell has {words} words, and the limit is {CELL_WORDS_MAX}");
            found.push(Finding::new("cell", &file.path, line, problem, "move the explanation into prose"));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::findings;
    use crate::tidy::tree::File;

    fn found(path: &str, text: String) -> Vec<(&'static str, usize)> {
        findings(&File::new(path, text)).into_iter().map(|finding| (finding.rule, finding.line)).collect()
    }

    #[test]
    fn a_page_fails_one_word_past_its_limit() {
        for (path, limit) in [("docs/guide/a.md", 3000), ("docs/architecture.md", 1500)] {
            assert_eq!(found(path, "word\n".repeat(limit)), []);
            assert_eq!(found(path, "word\n".repeat(limit + 1)), [("page", 1)]);
        }
    }

    #[test]
    fn the_format_and_files_outside_the_manual_may_be_long() {
        for path in ["docs/format.md", "docs/a.svg", "CHANGELOG.md"] {
            assert_eq!(found(path, "word ".repeat(9000)), []);
        }
    }

    #[test]
    fn a_cell_fails_one_word_past_its_limit() {
        let table = |words| format!("| a | b |\n| --- | --- |\n| c | `d` {}|\n", "word ".repeat(words));
        assert_eq!(found("docs/format.md", table(24)), []);
        assert_eq!(found("docs/format.md", table(25)), [("cell", 3)]);
    }
}
