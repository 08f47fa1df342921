//! Runs all rules of the conformance suites with the network client of a node. Skipped rules are listed by
//! name.

mod remote;

use pentad_traits::conformance::{Report, Verdict};

/// Checks that no rule is broken, and that only the rules in `skipped` are skipped.
fn assert_conforms_skipping(report: &Report, skipped: &[&str]) {
    report.assert_conforms();
    let outcomes = report.outcomes().iter();
    let found: Vec<_> = outcomes
        .filter(|outcome| matches!(outcome.verdict, Verdict::Skipped(_)))
        .map(|outcome| outcome.rule)
        .collect();
    assert_eq!(found, skipped, "{report}");
}
