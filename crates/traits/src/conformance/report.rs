//! `Report`: the outcome of each rule of a conformance suite.
//!
//! A suite checks an implementation of a trait against the trait's contract. Each *rule* of the contract has a
//! function that checks it, and belongs to a row. The suite passes each check to `record` or `record_async`, which
//! runs it and notes a [`Verdict`]. A broken rule does not stop the suite, even if its check panics. At the end,
//! [`Report::assert_conforms`] panics with all broken rules.
//!
//! Invariant: the report has every rule of the suite exactly once: held, broken or skipped.

use std::any::Any;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::task::Poll;

use super::check::{Check, Unmet};

/// The findings of a suite.
#[derive(Clone, Debug)]
pub struct Report {
    /// The name of the suite, such as `KvBackend`.
    suite: &'static str,
    outcomes: Vec<Outcome>,
}

/// The finding about one rule.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The method or the topic of the contract that the rule belongs to, such as `rename` or `limits`.
    pub row: &'static str,
    /// The name of the function that checks the rule.
    pub rule: &'static str,
    /// The result of the check.
    pub verdict: Verdict,
}

/// Whether a rule holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The rule held in every attempt.
    Held,
    /// The factory cannot create the state that the rule needs; the text names the state.
    Skipped(String),
    /// The rule did not hold; the text gives the actual and the expected result.
    Broken(String),
}

impl Report {
    pub(crate) fn new(suite: &'static str) -> Self {
        Self { suite, outcomes: Vec::new() }
    }

    /// Runs one asynchronous check to completion and records the result; a panic counts as broken.
    pub(crate) async fn record_async(
        &mut self,
        row: &'static str,
        rule: &'static str,
        check: impl Future<Output = Check>,
    ) {
        let mut check = pin!(check);
        let check_or_panic = std::future::poll_fn(|context| {
            // A panic ends the `poll_fn`, so the check is not polled again.
            match catch_unwind(AssertUnwindSafe(|| check.as_mut().poll(context))) {
                Ok(poll) => poll.map(Ok),
                Err(panic) => Poll::Ready(Err(panic)),
            }
        })
        .await;
        self.push_outcome(row, rule, check_or_panic);
    }

    /// Runs one synchronous check to completion and records the result; a panic counts as broken.
    pub(crate) fn record(&mut self, row: &'static str, rule: &'static str, check: impl FnOnce() -> Check) {
        let check_or_panic = catch_unwind(AssertUnwindSafe(check));
        self.push_outcome(row, rule, check_or_panic);
    }

    /// Records the verdict on a rule, from the result of its check or from the payload of the check's panic.
    fn push_outcome(
        &mut self,
        row: &'static str,
        rule: &'static str,
        check_or_panic: Result<Check, Box<dyn Any + Send>>,
    ) {
        let verdict = match check_or_panic {
            Ok(Ok(())) => Verdict::Held,
            Ok(Err(Unmet::Skipped(why))) => Verdict::Skipped(why),
            Ok(Err(Unmet::Broken(why))) => Verdict::Broken(why),
            Err(panic) => Verdict::Broken(format!("the check panicked: {}", panic_text(panic.as_ref()))),
        };
        self.outcomes.push(Outcome { row, rule, verdict });
    }

    /// All rules in the order of the contract.
    pub fn outcomes(&self) -> &[Outcome] {
        &self.outcomes
    }

    /// The broken rules.
    pub fn broken(&self) -> impl Iterator<Item = &Outcome> {
        self.outcomes.iter().filter(|outcome| matches!(outcome.verdict, Verdict::Broken(_)))
    }

    /// Does nothing if no rule is broken.
    ///
    /// # Panics
    ///
    /// If a rule is broken. The message lists each with its row and the finding.
    pub fn assert_conforms(&self) {
        assert!(self.broken().next().is_none(), "{self}");
    }
}

impl fmt::Display for Report {
    /// The broken and skipped rules, one per line, after a count of the broken ones.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let broken = self.broken().count();
        writeln!(f, "{}: {broken} of {} rules broken", self.suite, self.outcomes.len())?;
        for Outcome { row, rule, verdict } in &self.outcomes {
            match verdict {
                Verdict::Held => {}
                Verdict::Skipped(why) => writeln!(f, "  skipped [{row}] {rule}: {why}")?,
                Verdict::Broken(why) => writeln!(f, "  broken [{row}] {rule}: {why}")?,
            }
        }
        Ok(())
    }
}

/// The message of a panic. `panic!` passes either a `&str` or a `String`.
fn panic_text(panic: &(dyn Any + Send)) -> &str {
    if let Some(&text) = panic.downcast_ref::<&str>() {
        text
    } else if let Some(text) = panic.downcast_ref::<String>() {
        text.as_str()
    } else {
        "no message"
    }
}
