//! Reads the fault cases from the table in `docs/internals/faults.md`.

use crate::finding::Finding;
use crate::tidy::Tree;

/// The page with the table.
pub(super) const PAGE: &str = "docs/internals/faults.md";

/// A row of the table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Case {
    /// The number: 7 for F07.
    pub(super) id: u32,
    pub(super) fault: String,
    /// The parts that no test covers; often empty.
    pub(super) open: String,
    pub(super) line: usize,
}

/// All cases in the order of the page, and a finding if they are not numbered 1, 2, 3 ….
pub(super) fn of_page(tree: &Tree) -> (Vec<Case>, Vec<Finding>) {
    let text = tree.file(PAGE).map_or("", |page| page.text.as_str());
    let cases: Vec<Case> = (1..).zip(text.lines()).filter_map(|(line, text)| of_row(text, line)).collect();
    let is_expected = |(number, case): (u32, &Case)| case.id == number;
    let found = if cases.is_empty() || !(1..).zip(&cases).all(is_expected) {
        let problem = "the cases are not numbered F01, F02, F03 … without a gap".to_owned();
        let remedy = "write them as rows `| F01 | fault | not tested |`";
        vec![Finding::new("cases", PAGE, cases.first().map_or(1, |case| case.line), problem, remedy)]
    } else {
        Vec::new()
    };
    (cases, found)
}

fn of_row(text: &str, line: usize) -> Option<Case> {
    let cells: Vec<&str> = text.strip_circumfix('|', '|')?.split('|').map(str::trim).collect();
    let [id, fault, open] = cells[..] else { return None };
    let id = id.strip_prefix('F')?.parse().ok()?;
    Some(Case { id, fault: fault.to_owned(), open: open.to_owned(), line })
}

#[cfg(test)]
mod tests {
    use super::{Case, PAGE, of_page};
    use crate::tidy::Tree;

    fn read(rows: &str) -> (Vec<Case>, usize) {
        let (cases, found) = of_page(&Tree::of(&[(PAGE, rows)]));
        (cases, found.len())
    }

    #[test]
    fn rows_are_cases_and_other_tables_are_not() {
        let (cases, found) = read("| case | a | b |\n| --- | --- | --- |\n| F01 | cut | |\n| x | y |\n");
        assert_eq!(cases, [Case { id: 1, fault: "cut".to_owned(), open: String::new(), line: 3 }]);
        assert_eq!(found, 0);
    }

    #[test]
    fn a_gap_or_an_empty_page_is_found() {
        assert_eq!(read("| F01 | a | |\n| F03 | a | |\n").1, 1);
        assert_eq!(read("").1, 1);
    }
}
