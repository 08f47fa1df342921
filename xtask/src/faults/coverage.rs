//! Matches fault cases with tests: prints the table, and finds missing tests.

use std::fmt::Write as _;

use crate::error::Result;
use crate::faults::cases::{self, Case, PAGE};
use crate::faults::guarantees;
use crate::faults::test_names::{Test, of_tree};
use crate::finding::{Finding, report_findings};
use crate::tidy::Tree;
use crate::workspace::Workspace;

/// Further names are only counted.
const NAMES_SHOWN: usize = 6;

/// Checks the fault cases and the page of guarantees.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    examine(&Tree::of_git(workspace.root())?)
}

/// Prints the table of all cases, and then checks them.
pub(crate) fn report(workspace: &Workspace) -> Result<String> {
    let tree = Tree::of_git(workspace.root())?;
    println!("{}", table(&cases::of_page(&tree).0, &of_cases(&of_tree(&tree))));
    examine(&tree)
}

fn examine(tree: &Tree) -> Result<String> {
    let all = of_tree(tree);
    let tests = of_cases(&all);
    let (cases, mut found) = cases::of_page(tree);
    found.extend(findings(&cases, &tests));
    found.extend(guarantees::findings(tree, &all));
    report_findings("faults", found)?;
    Ok(format!("{} cases, {} tests", cases.len(), tests.iter().filter(|test| !test.ignored).count()))
}

/// The tests that name a case. Tests of the tasks themselves do not count.
fn of_cases(tests: &[Test]) -> Vec<Test> {
    let about_a_case = |test: &&Test| test.path.starts_with("crates/") && !test.ids().is_empty();
    tests.iter().filter(about_a_case).cloned().collect()
}

/// The findings: cases without a running test, and test names with an unknown case.
fn findings(cases: &[Case], tests: &[Test]) -> Vec<Finding> {
    let mut found = Vec::new();
    for case in cases {
        if !tests.iter().any(|test| !test.ignored && test.ids().contains(&case.id)) {
            let problem = format!("F{:02} ({}) has no test that runs", case.id, case.fault);
            let remedy = format!("write a test whose name contains `f{:02}`", case.id);
            found.push(Finding::new("case", PAGE, case.line, problem, remedy));
        }
    }
    for test in tests {
        for id in test.ids().into_iter().filter(|id| cases.iter().all(|case| case.id != *id)) {
            let problem = format!("`{}` names F{id:02}, and there is no such case", test.name);
            found.push(Finding::new("id", &test.path, test.line, problem, format!("name a case of {PAGE}")));
        }
    }
    found
}

/// A paragraph per case: the fault, the number of its tests, the first names, and the uncovered parts.
fn table(cases: &[Case], tests: &[Test]) -> String {
    let mut text = String::new();
    for case in cases {
        let of_case = tests.iter().filter(|test| test.ids().contains(&case.id));
        let (ignored, run): (Vec<&Test>, Vec<&Test>) = of_case.partition(|test| test.ignored);
        let count = match run.len() {
            0 => "NO TEST".to_owned(),
            1 => "1 test".to_owned(),
            count => format!("{count} tests"),
        };
        let line =
            |text: &mut String, line: &str| writeln!(text, "     {line}").expect("writing to a string");
        writeln!(text, "F{:02}  {:<78} {count}", case.id, case.fault).expect("writing to a string");
        for test in run.iter().take(NAMES_SHOWN) {
            line(&mut text, &test.name);
        }
        if run.len() > NAMES_SHOWN {
            line(&mut text, &format!("and {} more", run.len() - NAMES_SHOWN));
        }
        for test in ignored {
            line(&mut text, &format!("ignored: {}", test.name));
        }
        if !case.open.is_empty() {
            line(&mut text, &format!("not tested: {}", case.open));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::{Case, Test, findings, of_cases, table};

    fn two() -> [Case; 2] {
        [(1, "first", "a part"), (2, "second", "")].map(|(id, fault, open)| Case {
            id,
            fault: fault.to_owned(),
            open: open.to_owned(),
            line: 1,
        })
    }

    fn test(name: &str) -> Test {
        Test { name: name.to_owned(), path: "crates/a/tests/b.rs".to_owned(), line: 7, ignored: false }
    }

    fn problems(tests: &[Test]) -> Vec<String> {
        findings(&two(), tests).into_iter().map(|finding| finding.problem).collect()
    }

    #[test]
    fn a_case_without_a_test_that_runs_is_found() {
        assert_eq!(problems(&[test("f01_f02_x")]), [""; 0]);
        assert_eq!(problems(&[test("f01_x")]), ["F02 (second) has no test that runs"]);
        let ignored = Test { ignored: true, ..test("f02_x") };
        assert_eq!(problems(&[test("f01_x"), ignored]), ["F02 (second) has no test that runs"]);
    }

    #[test]
    fn a_test_of_a_case_that_does_not_exist_is_found() {
        assert_eq!(
            problems(&[test("f01_f02_f03_x")]),
            ["`f01_f02_f03_x` names F03, and there is no such case"]
        );
    }

    #[test]
    fn the_tasks_own_tests_count_for_no_case() {
        let own = Test { path: "xtask/src/faults/coverage.rs".to_owned(), ..test("f01_x") };
        assert_eq!(of_cases(&[own, test("f01_y"), test("other")]), [test("f01_y")]);
    }

    #[test]
    fn the_table_counts_all_names_some_and_hides_nothing_that_is_open() {
        let mut tests: Vec<Test> = (0..8).map(|n| test(&format!("f01_{n}"))).collect();
        tests.push(Test { ignored: true, ..test("f01_slow") });
        let text = table(&two(), &tests);
        assert!(text.contains("8 tests\n     f01_0\n"), "{text}");
        assert!(
            text.contains("f01_5\n     and 2 more\n     ignored: f01_slow\n     not tested: a part\n"),
            "{text}"
        );
        assert!(text.contains("NO TEST"), "{text}");
    }
}
