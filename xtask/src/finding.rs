//! A finding of a check: a place, the defect, and the remedy. Each finding is printed on one line.

use std::fmt;

use crate::error::{Error, Result};

/// A defect at one place.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Finding {
    /// The path from the root of the workspace, with `/`.
    pub(crate) path: String,
    /// The line, counted from 1.
    pub(crate) line: usize,
    /// The short name of the rule.
    pub(crate) rule: &'static str,
    pub(crate) problem: String,
    pub(crate) remedy: String,
}

impl Finding {
    /// A finding of `rule` at a place.
    pub(crate) fn new(
        rule: &'static str,
        path: &str,
        line: usize,
        problem: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self { path: path.to_owned(), line, rule, problem: problem.into(), remedy: remedy.into() }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}: {}: {}", self.path, self.line, self.rule, self.problem, self.remedy)
    }
}

/// Prints the findings, sorted by place. Fails if there are any.
pub(crate) fn report_findings(check: &'static str, mut findings: Vec<Finding>) -> Result<()> {
    findings.sort();
    for finding in &findings {
        println!("{finding}");
    }
    if findings.is_empty() { Ok(()) } else { Err(Error::Findings { check, count: findings.len() }) }
}

#[cfg(test)]
mod tests {
    use super::{Finding, report_findings};

    #[test]
    fn a_finding_reads_as_place_rule_problem_and_remedy() {
        let finding = Finding::new("length", "crates/a/src/b.rs", 501, "501 lines", "split it");
        assert_eq!(finding.to_string(), "crates/a/src/b.rs:501: length: 501 lines: split it");
    }

    #[test]
    fn findings_are_an_error_and_none_are_not() {
        assert!(report_findings("tidy", Vec::new()).is_ok());
        let error = report_findings("tidy", vec![Finding::new("names", "a.rs", 1, "x", "y")]).unwrap_err();
        assert_eq!(error.to_string(), "tidy: 1 finding(s), listed above");
    }
}
