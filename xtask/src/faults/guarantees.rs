//! Links the promises of the manual to their tests.
//!
//! A promise is a paragraph that opens with a bold sentence. It ends with a marker, which a rendered page
//! does not show: `<!-- tests: first_name second_name -->`.
//!
//! Invariant: every promise names at least one test, and every named test exists and runs.

use crate::faults::test_names::Test;
use crate::finding::Finding;
use crate::tidy::{File, Tree};

const FIRST_PAGE: &str = "docs/reference/guarantees.md";
/// The folder of the other pages.
const FOLDER: &str = "docs/reference/guarantees/";
const MARKER: &str = "<!-- tests:";
const RULE: &str = "guarantees";

/// A promise, and the names in its marker.
struct Promise<'a> {
    line: usize,
    tests: Vec<&'a str>,
}

/// Finds promises without running tests.
pub(super) fn findings(tree: &Tree, tests: &[Test]) -> Vec<Finding> {
    let mut found = Vec::new();
    if tree.file(FIRST_PAGE).is_none() {
        found.push(Finding::new(RULE, FIRST_PAGE, 1, "the page is missing", "restore it"));
    }
    for page in pages(tree) {
        let promises = promises(page);
        if promises.is_empty() || page.text.matches(MARKER).count() > promises.len() {
            let problem = "the page has no promise, or a marker outside a promise";
            found.push(Finding::new(RULE, &page.path, 1, problem, "open each promise with a bold sentence"));
        }
        for promise in promises {
            let mut report = |problem: String, remedy: &str| {
                found.push(Finding::new(RULE, &page.path, promise.line, problem, remedy));
            };
            if promise.tests.is_empty() {
                let remedy = "end its paragraph with `<!-- tests: NAME -->`, or list it under `Not promised`";
                report("a promise names no test".to_owned(), remedy);
            }
            for name in promise.tests {
                if tests.iter().all(|test| test.name != name) {
                    report(format!("there is no test `{name}`"), "correct the name in the marker");
                } else if running(tests, name).next().is_none() {
                    report(format!("`{name}` is ignored"), "name a test that runs");
                }
            }
        }
    }
    found
}

fn pages(tree: &Tree) -> impl Iterator<Item = &File> {
    let others = tree.files().filter(|file| file.path.starts_with(FOLDER));
    tree.file(FIRST_PAGE).into_iter().chain(others)
}

fn promises(page: &File) -> Vec<Promise<'_>> {
    let mut promises = Vec::new();
    let mut line = 1;
    for paragraph in page.text.split_inclusive("\n\n") {
        if let Some((_, rest)) =
            paragraph.trim_start().strip_prefix("**").and_then(|text| text.split_once("**"))
        {
            let marker = rest.split_once(MARKER).and_then(|(_, marker)| marker.split_once("-->"));
            let tests = marker.map_or("", |(names, _)| names).split_whitespace().collect();
            promises.push(Promise { line, tests });
        }
        line += paragraph.matches('\n').count();
    }
    promises
}

/// The tests called `name` that are not ignored. Several crates may use one name.
fn running<'a>(tests: &'a [Test], name: &'a str) -> impl Iterator<Item = &'a Test> {
    tests.iter().filter(move |test| test.name == name && !test.ignored)
}

#[cfg(test)]
mod tests {
    use super::{FIRST_PAGE, findings};
    use crate::faults::test_names::Test;
    use crate::tidy::Tree;

    const VALID: &str = "# A\n\n**It\nholds.** Mostly.\n<!-- tests: f01_x\nf02_y -->\n\n- **No promise.**\n";

    fn tests_in(path: &str) -> [Test; 3] {
        [("f01_x", false), ("f02_y", false), ("slow", true)].map(|(name, ignored)| Test {
            name: name.to_owned(),
            path: path.to_owned(),
            line: 1,
            ignored,
        })
    }

    fn problems(files: &[(&str, &str)], tests: &[Test]) -> Vec<String> {
        let found = findings(&Tree::of(files), tests);
        found.into_iter().map(|finding| format!("{}: {}", finding.line, finding.problem)).collect()
    }

    /// The problems of a second page, beside a valid first page.
    fn problems_of(page: &str) -> Vec<String> {
        let [first, second] = [(FIRST_PAGE, VALID), ("docs/reference/guarantees/b.md", page)];
        let tests = tests_in("a.rs");
        problems(&[first, second], &tests)
    }

    #[test]
    fn promises_with_running_tests_pass() {
        assert_eq!(problems_of(VALID), [""; 0]);
    }

    #[test]
    fn a_promise_without_a_running_test_is_found() {
        assert_eq!(problems_of("# B\n\n**A.** `f01_x`\n"), ["3: a promise names no test"]);
        assert_eq!(problems_of("**A.**\n<!-- tests: f01_x f01_y -->"), ["1: there is no test `f01_y`"]);
        assert_eq!(problems_of("**A.**\n<!-- tests: slow -->"), ["1: `slow` is ignored"]);
    }

    #[test]
    fn a_missing_page_an_empty_page_and_a_stray_marker_are_found() {
        let expected = ["1: the page has no promise, or a marker outside a promise"];
        assert_eq!(problems_of("# B\n"), expected);
        assert_eq!(problems_of(&format!("{VALID}\nText.\n<!-- tests: f01_x -->\n")), expected);
        assert_eq!(problems(&[], &[])[0], "1: the page is missing");
    }
}
