//! Histories as text, so that a run can be checked again: one operation per line.
//!
//! A line has the time of the call, the time of the return or `-`, and the action: `put 7`, `delete`, `get 7`,
//! `get -`, `swap 7 8 yes`. A `-` stands for an absent key or an unknown answer.

use std::fmt::{self, Write as _};

use super::{Action, Operation, Value};

/// A line that is not an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryError {
    /// The number of the line, counted from 1.
    pub line: usize,
    /// The line.
    pub text: String,
}

impl fmt::Display for HistoryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {} is no operation of a history: {:?}", self.line, self.text)
    }
}

impl std::error::Error for HistoryError {}

fn or_dash<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// The operations as text.
pub fn print(operations: &[Operation]) -> String {
    let mut text = String::new();
    for Operation { action, invoked_ns, returned_ns } in operations {
        let action = match action {
            Action::Put(value) => format!("put {value}"),
            Action::Delete => "delete".to_owned(),
            Action::Get(value) => format!("get {}", or_dash(*value)),
            Action::Swap { expected, new, swapped } => {
                let swapped = swapped.map(|swapped| if swapped { "yes" } else { "no" });
                format!("swap {} {new} {}", or_dash(*expected), or_dash(swapped))
            }
        };
        writeln!(text, "{invoked_ns} {} {action}", or_dash(*returned_ns)).expect("a string grows");
    }
    text
}

/// The operations that [`print()`] was given. Skips empty lines.
///
/// # Errors
///
/// The first line that has another form.
pub fn parse(text: &str) -> Result<Vec<Operation>, HistoryError> {
    let lines = text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty());
    let parsed = lines.map(|(at, line)| {
        operation(line).ok_or_else(|| HistoryError { line: at + 1, text: line.to_owned() })
    });
    parsed.collect()
}

fn operation(line: &str) -> Option<Operation> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let number = |word: &str| word.parse::<Value>().ok();
    let optional = |word: &str| if word == "-" { Some(None) } else { Some(Some(number(word)?)) };
    let (invoked, returned, action) = match words.as_slice() {
        [invoked, returned, action @ ..] => (number(invoked)?, optional(returned)?, action),
        _ => return None,
    };
    let action = match action {
        ["put", value] => Action::Put(number(value)?),
        ["delete"] => Action::Delete,
        ["get", value] => Action::Get(optional(value)?),
        ["swap", expected, new, swapped] => Action::Swap {
            expected: optional(expected)?,
            new: number(new)?,
            swapped: match *swapped {
                "yes" => Some(true),
                "no" => Some(false),
                "-" => None,
                _ => return None,
            },
        },
        _ => return None,
    };
    Some(Operation { action, invoked_ns: invoked, returned_ns: returned })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_comes_back_and_other_lines_are_refused() {
        let swap = |expected, swapped| Action::Swap { expected, new: 9, swapped };
        let actions = [
            Action::Put(7),
            Action::Delete,
            Action::Get(None),
            Action::Get(Some(7)),
            swap(None, Some(true)),
            swap(Some(7), Some(false)),
            swap(Some(7), None),
        ];
        let operations: Vec<Operation> = (0..)
            .zip(actions)
            .map(|(at, action)| Operation {
                action,
                invoked_ns: at,
                returned_ns: (at % 2 == 0).then_some(at + 5),
            })
            .collect();
        assert_eq!(parse(&print(&operations)).unwrap(), operations);
        for bad in ["1", "1 2", "1 2 put", "1 2 put x", "x 2 delete", "1 2 get 3 4", "1 2 swap 1 2 maybe"] {
            let error = parse(&format!("1 2 delete\n\n{bad}")).unwrap_err();
            assert_eq!((error.line, error.text.as_str()), (3, bad));
        }
    }
}
