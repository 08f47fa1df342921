//! Checks that each file has one purpose: its name and its header describe it, and it is not too long.

use crate::finding::Finding;
use crate::tidy::patterns::JARGON;
use crate::tidy::tree::File;

const VAGUE_NAMES: &[&str] = &["util", "utils", "common", "helper", "helpers", "misc", "stuff"];
/// A longer Rust file must be split.
const LINES_MAX: usize = 600;

/// The defects of one file.
pub(crate) fn findings(file: &File) -> Vec<Finding> {
    let mut found = Vec::new();
    let mut add =
        |rule, problem: &str, remedy: &str| found.push(Finding::new(rule, &file.path, 1, problem, remedy));
    for part in file.path.to_lowercase().split(|c: char| !c.is_alphabetic()) {
        if file.source.is_some() && VAGUE_NAMES.contains(&part) {
            add("names", &format!("`{part}` is a vague name"), "name it after its one idea, or split it");
        }
        for (word, term) in JARGON {
            if matches!(part.strip_prefix(word), Some("" | "s" | "d" | "ed")) {
                add(
                    "words",
                    &format!("`{word}` is private jargon"),
                    &format!("use the field's term: {term}"),
                );
            }
        }
    }
    if file.source.is_some() {
        let mut endings = file.path.split(['/', '.']).filter_map(|stem| stem.rsplit_once(['_', '-']));
        if endings.any(|(_, last)| last.strip_prefix('v').is_some_and(|it| it.parse::<u64>().is_ok())) {
            add("names", "a name ends in a version number", "name it after its difference");
        }
        let opening = file.text.lines().next().unwrap_or_default();
        if opening.strip_prefix("//!").is_none_or(|words| words.trim().is_empty()) {
            add("header", "has no header comment", "open it with `//!`: its purpose and its invariant");
        }
        let lines = file.text.lines().count();
        if lines > LINES_MAX {
            let remedy = "split it by idea; long unit tests go to a child module file";
            add("length", &format!("{lines} lines, {LINES_MAX} at most"), remedy);
        }
    }
    if file.path.starts_with("docs/") && file.is_markdown() {
        let examples = file.text.split("```").filter(|block| block.starts_with("rust"));
        if examples.flat_map(str::lines).any(|line| line.split_whitespace().next() == Some("#")) {
            add("page", "a Rust example has a `#` line, which only rustdoc hides", "write a whole function");
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(path: &str, text: &str) -> String {
        findings(&File::new(path, text.to_owned())).iter().map(|finding| finding.rule).collect()
    }

    #[test]
    fn bad_names_and_missing_headers_are_found() {
        for path in ["a/utils.rs", "a/common/mod.rs", "test_helpers.rs", "misc/b.rs", "a/log_v2.rs"] {
            assert_eq!(rules(path, "//! Says."), "names", "{path}");
        }
        for path in ["commons.rs", "utility_model.rs", "a/v2.rs", "has_value.rs", "log_valid.rs"] {
            assert_eq!(rules(path, "//! Says."), "", "{path}");
        }
        assert_eq!(rules(&format!("{}/a.md", JARGON[0].0), ""), "words");
        for text in ["use std::io;\n", "", "//!\nfn f() {}\n", "#![cfg(unix)]\n//! Late.\n"] {
            assert_eq!(rules("a.rs", text), "header", "{text}");
        }
    }

    #[test]
    fn an_example_of_the_manual_hides_no_line() {
        assert_eq!(rules("docs/a.md", "```rust,no_run\n  # let a = 1;\n```\n"), "page");
        assert_eq!(rules("docs/a.md", "```rust\n#[test]\n```\n# Title\n```sh\n# Why\n```\n"), "");
    }

    #[test]
    fn a_source_file_fails_one_line_past_its_limit() {
        assert_eq!([600, 601].map(|count| rules("a.rs", &"//!word\n".repeat(count))), ["", "length"]);
    }
}
