//! The building blocks of the conformance suites.
//!
//! Each rule of a suite is a `pub(super)` function that creates its own stores, and returns a `Check`. It uses the
//! helpers here in place of assertions, so a broken rule returns a *finding*, a text that says what went wrong, and
//! the suite goes on with the next rule:
//!
//! ```text
//! let value = works("get", store.get("k").await)?;   // "get failed: ..."
//! equal("the value", value, None)?;                  // "the value is Some(..), not None"
//! ```
//!
//! The macros at the end run a list of rules, and record their results in a `Report`.
//!
//! Invariant: a finding names the thing that was checked, the actual and the expected value, and stays short
//! however long the values are.

use std::fmt::{Debug, Display};

/// The result of one check.
pub(crate) type Check = Result<(), Unmet>;

/// The reason why a check did not pass.
#[derive(Debug)]
pub(crate) enum Unmet {
    /// The rule does not hold.
    Broken(String),
    /// The factory cannot create the state that the check needs.
    Skipped(String),
}

impl Unmet {
    pub(crate) fn broken(text: impl Into<String>) -> Self {
        Self::Broken(text.into())
    }
}

/// Skips a rule because the factory cannot do what the check needs.
pub(crate) fn skip(why: &str) -> Check {
    Err(Unmet::Skipped(why.to_owned()))
}

/// Checks that `found` equals `wanted`. `what` names the value in the finding.
pub(crate) fn equal<F: Debug + PartialEq<W>, W: Debug>(what: impl Display, found: F, wanted: W) -> Check {
    if found == wanted {
        return Ok(());
    }
    Err(Unmet::broken(format!("{what} is {}, not {}", shown(&found), shown(&wanted))))
}

/// Checks `condition`; `what` is the complaint if it is false.
pub(crate) fn ensure(condition: bool, what: impl Display) -> Check {
    if condition { Ok(()) } else { Err(Unmet::broken(what.to_string())) }
}

/// Checks that a call succeeded, and returns its value. `call` names it in the finding.
pub(crate) fn works<T, E: Display>(call: impl Display, result: Result<T, E>) -> Result<T, Unmet> {
    result.map_err(|error| Unmet::broken(format!("{call} failed: {}", shortened(error.to_string()))))
}

/// Checks that the call was refused, and returns the error.
pub(crate) fn refused<T, E>(call: impl Display, result: Result<T, E>) -> Result<E, Unmet> {
    match result {
        Ok(_) => Err(Unmet::broken(format!("{call} was accepted"))),
        Err(error) => Ok(error),
    }
}

/// Checks that an error about size gives both the limit and the actual size, in bytes or entries.
pub(crate) fn names_limit_and_size(message: &str, limit: usize, size: usize) -> Check {
    // The message may write a number as 65,535 or as 65_535.
    let without_separators: String = message.chars().filter(|c| !matches!(c, ',' | '_')).collect();
    let numbers: Vec<&str> = without_separators.split(|c: char| !c.is_ascii_digit()).collect();
    for (name, number) in [("limit", limit), ("actual size", size)] {
        ensure(
            numbers.contains(&number.to_string().as_str()),
            format_args!("the message {} does not give the {name}, {number}", shown(message)),
        )?;
    }
    Ok(())
}

/// `value` in its debug form, shortened to about a line.
pub(crate) fn shown(value: &(impl Debug + ?Sized)) -> String {
    shortened(format!("{value:?}"))
}

/// Cuts a long text off, and appends its full length.
fn shortened(text: String) -> String {
    const SHOWN_CHARS_MAX: usize = 240;
    match text.char_indices().nth(SHOWN_CHARS_MAX) {
        None => text,
        Some((end, _)) => format!("{} … ({} bytes)", &text[..end], text.len()),
    }
}

/// Runs asynchronous rules one after the other, and records each result under the name of its function.
///
/// The rules are listed as `"row": [module::rule, ...],`, where the row is the method or topic of the
/// contract. Each rule gets the factory as its argument.
macro_rules! record_async {
    ($report:ident, $factory:ident, $($row:literal: [$($module:ident::$rule:ident),+ $(,)?],)+) => {
        $($( $report.record_async($row, stringify!($rule), $module::$rule($factory)).await; )+)+
    };
}
pub(crate) use record_async;

/// Runs and records synchronous rules. It takes the same list as `record_async`.
macro_rules! record {
    ($report:ident, $factory:ident, $($row:literal: [$($module:ident::$rule:ident),+ $(,)?],)+) => {
        $($( $report.record($row, stringify!($rule), || $module::$rule($factory)); )+)+
    };
}
pub(crate) use record;
