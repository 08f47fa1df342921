//! Prints and parses the history of one key. A test can save its history as text, so that it can be checked again
//! later.
//!
//! Each line is one operation: the time of the call, the time of the return, and the action. Times are in
//! nanoseconds, and values are numbers. A `-` stands for an absent key, or for a return or an answer that
//! never came.
//!
//! | line | meaning |
//! | --- | --- |
//! | `0 5 put 7` | A put of 7 was called at 0, and returned at 5. |
//! | `6 - delete` | A delete never returned. |
//! | `7 9 get -` | A get found the key absent. |
//! | `7 9 swap 7 8 yes` | A compare-and-swap from 7 to 8 succeeded. Other answers are `no` and `-`. |

use std::fmt::{self, Write as _};
use std::num::ParseIntError;

use super::{Action, Operation};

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

/// The value as text, or `-` for `None`.
fn or_dash<T: ToString>(value: Option<T>) -> String {
    match value {
        Some(value) => value.to_string(),
        None => "-".to_owned(),
    }
}

/// The operations as text, one per line.
pub fn print(operations: &[Operation]) -> String {
    let mut text = String::new();
    for Operation { action, invoked_ns, returned_ns } in operations {
        let action_text = print_action(*action);
        writeln!(text, "{invoked_ns} {} {action_text}", or_dash(*returned_ns)).expect("a string grows");
    }
    text
}

fn print_action(action: Action) -> String {
    match action {
        Action::Put(value) => format!("put {value}"),
        Action::Delete => "delete".to_owned(),
        Action::Get(value) => format!("get {}", or_dash(value)),
        Action::Swap { expected, new, swapped } => {
            let answer = swapped.map(|swapped| if swapped { "yes" } else { "no" });
            format!("swap {} {new} {}", or_dash(expected), or_dash(answer))
        }
    }
}

/// Parses the text that [`print()`] makes. Skips empty lines.
///
/// # Errors
///
/// The first line that has another form.
pub fn parse(text: &str) -> Result<Vec<Operation>, HistoryError> {
    let mut operations = Vec::new();
    for (index, line) in text.lines().enumerate() {
        if line.trim().is_empty() {
            continue;
        }
        let Some(operation) = parse_operation(line) else {
            return Err(HistoryError { line: index + 1, text: line.to_owned() });
        };
        operations.push(operation);
    }
    Ok(operations)
}

/// Parses one line. `None` if it is malformed.
fn parse_operation(line: &str) -> Option<Operation> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let [invoked, returned, action_words @ ..] = words.as_slice() else { return None };
    Some(Operation {
        invoked_ns: invoked.parse().ok()?,
        returned_ns: parse_number_or_dash(returned).ok()?,
        action: parse_action(action_words)?,
    })
}

/// Parses the words after the two times. `None` if they are malformed.
fn parse_action(words: &[&str]) -> Option<Action> {
    let action = match words {
        ["put", value] => Action::Put(value.parse().ok()?),
        ["delete"] => Action::Delete,
        ["get", value] => Action::Get(parse_number_or_dash(value).ok()?),
        ["swap", expected, new, answer] => Action::Swap {
            expected: parse_number_or_dash(expected).ok()?,
            new: new.parse().ok()?,
            swapped: match *answer {
                "yes" => Some(true),
                "no" => Some(false),
                "-" => None,
                _ => return None,
            },
        },
        _ => return None,
    };
    Some(action)
}

fn parse_number_or_dash(word: &str) -> Result<Option<u64>, ParseIntError> {
    if word == "-" { Ok(None) } else { word.parse().map(Some) }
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
        // Every second operation never returns.
        let operations: Vec<Operation> = (0..)
            .zip(actions)
            .map(|(time, action)| Operation {
                action,
                invoked_ns: time,
                returned_ns: (time % 2 == 0).then_some(time + 5),
            })
            .collect();
        assert_eq!(parse(&print(&operations)).unwrap(), operations);

        // The bad line is the third, because the empty line before it counts.
        for bad in ["1", "1 2", "1 2 put", "1 2 put x", "x 2 delete", "1 2 get 3 4", "1 2 swap 1 2 maybe"] {
            let error = parse(&format!("1 2 delete\n\n{bad}")).unwrap_err();
            assert_eq!((error.line, error.text.as_str()), (3, bad));
        }
    }
}
