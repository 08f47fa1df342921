//! Reads the input of `txn` line by line into a batch.
//!
//! Invariant: the reading ends at the first line that takes the batch past the limits of a commit. So an
//! endless input takes no more memory than the largest commit and one line.

use std::io::{BufRead, BufReader, Read};

use pentad_engine::{BATCH_BYTES_MAX, COMMIT_OPERATIONS_MAX};
use pentad_keyspace::{Batch, Content, Expect, Step};

use super::parse::add_step;
use crate::formats::decode::{Coding, Decoded};
use crate::formats::{Extent, RowError, undecodable};

/// The encoding is detected in this many bytes.
const START_BYTES: usize = 256 << 10;
/// A long line is read in pieces of this length.
const PIECE_BYTES: usize = 64 << 10;

#[derive(Clone, Copy)]
pub(super) struct Limits {
    /// The most changes, and also the most conditions.
    steps: usize,
    /// The most bytes of keys and values in the changes, and also in the conditions.
    bytes: u64,
    line_bytes: u64,
}

impl Limits {
    /// Those of the largest commit. A line has room for the longest value in base64.
    pub(super) const COMMIT: Self =
        Self { steps: COMMIT_OPERATIONS_MAX, bytes: BATCH_BYTES_MAX, line_bytes: BATCH_BYTES_MAX / 2 * 3 };
}

/// The size of the changes so far, or of the conditions.
#[derive(Default)]
struct Size {
    steps: usize,
    bytes: u64,
}

impl Size {
    /// Counts `step`, and fails if that exceeds a limit. `what` names the counted steps.
    fn add(&mut self, step: &Step, what: &str, limits: Limits) -> Result<(), String> {
        self.steps += 1;
        self.bytes += bytes_of(step)? as u64;
        if self.steps > limits.steps {
            return Err(format!(
                "there are {} {what} or more, and the limit is {}",
                self.steps, limits.steps
            ));
        }
        // A single step is exempt, so that the longest value fits with any key.
        if self.steps > 1 && self.bytes > limits.bytes {
            let bytes = self.bytes;
            return Err(format!("the {what} have {bytes} bytes or more, and the limit is {}", limits.bytes));
        }
        Ok(())
    }
}

/// The bytes of the keys and the value of a step. Fails if the batch has refused the step.
fn bytes_of(step: &Step) -> Result<usize, String> {
    Ok(match step {
        Step::When { key, expect: Expect::Value(value) }
        | Step::Put { key, value: Content::Bytes(value), .. } => key.len() + value.len(),
        Step::Put { key, value: Content::Staged(staged), .. } => {
            let checked = staged.check().map_err(|error| error.to_string());
            // The caller says itself that nothing was changed.
            checked.map_err(|text| text.trim_end_matches("; nothing was written").to_owned())?;
            key.len()
        }
        Step::When { key, .. }
        | Step::Delete { key }
        | Step::DeleteWithHashed { key }
        | Step::Increment { key, .. }
        | Step::SaturatingIncrement { key, .. }
        | Step::SetExpiry { key, .. } => key.len(),
        Step::Rename { from, to } => from.len() + to.len(),
        Step::DeleteRange { range } => match &range.start {
            std::ops::Bound::Included(prefix) | std::ops::Bound::Excluded(prefix) => prefix.len(),
            std::ops::Bound::Unbounded => 0,
        },
        // The input has no such steps.
        Step::InNamespace(_)
        | Step::WhenRange { .. }
        | Step::PutHashed { .. }
        | Step::DeleteHashed { .. }
        | Step::DropNamespace(_) => 0,
    })
}

/// Detects the encoding of `input`, and parses all its lines but the blank ones.
pub(super) fn batch_of(mut input: impl Read, limits: Limits) -> Result<Batch, RowError> {
    let mut start = Vec::new();
    input.by_ref().take(START_BYTES as u64).read_to_end(&mut start).map_err(RowError::Io)?;
    let extent = Extent::of(&start, START_BYTES);
    let named_encoding = None;
    let coding =
        Coding::find(&start, extent, named_encoding).map_err(|what| RowError::Malformed { line: 1, what })?;
    // After its end, a terminal would wait for further input.
    let rest = input.take(if extent == Extent::Whole { 0 } else { u64::MAX });
    let mut text = Decoded::new(BufReader::new(start.chain(rest)), coding);

    let mut batch = Batch::new();
    let mut changes = Size::default();
    let mut conditions = Size::default();
    for line in 1.. {
        let malformed = |what| RowError::Malformed { line, what };
        let bytes = read_line(&mut text, line, limits)?;
        if bytes.is_empty() {
            break;
        }
        if bytes.trim_ascii().is_empty() {
            continue;
        }
        batch.steps.try_reserve(1).map_err(|_| malformed("the batch does not fit into memory".to_owned()))?;
        add_step(&mut batch, bytes.trim_ascii_end()).map_err(malformed)?;
        let counted = match batch.steps.last().expect("the line has added a step") {
            step @ Step::When { .. } => conditions.add(step, "conditions", limits),
            step => changes.add(step, "changes", limits),
        };
        counted.map_err(malformed)?;
    }
    Ok(batch)
}

/// The next line with its newline; no bytes at the end of the input. `line` is its number.
fn read_line(text: &mut impl BufRead, line: u64, limits: Limits) -> Result<Vec<u8>, RowError> {
    let malformed = |what| RowError::Malformed { line, what };
    let mut bytes = Vec::new();
    loop {
        let mut piece = text.take(PIECE_BYTES as u64);
        let length = piece.read_until(b'\n', &mut bytes).map_err(|error| undecodable(error, line))?;
        if length < PIECE_BYTES || bytes.ends_with(b"\n") {
            return Ok(bytes);
        }
        // A wrong file may have no newline at all, and its beginning shows that.
        let is_first_piece = bytes.len() == PIECE_BYTES;
        if is_first_piece && bytes.trim_ascii_start().first().is_some_and(|first| *first != b'{') {
            return Err(malformed("it is not a JSON object".to_owned()));
        }
        if bytes.len() as u64 > limits.line_bytes {
            return Err(malformed(format!("it is longer than the limit of {} bytes", limits.line_bytes)));
        }
        if bytes.capacity() - bytes.len() < PIECE_BYTES {
            // The line grows by an eighth, because the usual doubling could ask for twice its limit.
            let grown = bytes.try_reserve_exact(PIECE_BYTES + bytes.len() / 8);
            grown
                .map_err(|_| malformed(format!("it does not fit into memory after {} bytes", bytes.len())))?;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{self, Read};

    use super::{Limits, RowError, batch_of};

    /// Repeats a line without end.
    struct Endless(std::iter::Cycle<std::str::Bytes<'static>>);

    impl Read for Endless {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            buffer.fill_with(|| self.0.next().unwrap());
            Ok(buffer.len())
        }
    }

    fn refusal(input: impl Read) -> (u64, String) {
        match batch_of(input, Limits { steps: 10, bytes: 100, line_bytes: 1 << 20 }) {
            Err(RowError::Malformed { line, what }) => (line, what),
            other => panic!("{other:?}"),
        }
    }

    /// The verb read all its input before it looked at the first line.
    #[test]
    fn f14_an_endless_input_is_refused_at_the_line_that_exceeds_a_limit() {
        for (text, expected_line, expected) in [
            ("{\"delete\": \"a\"}\n", 11, "11 changes or more, and the limit is 10"),
            ("{\"if\": \"a\", \"absent\": true}\n", 11, "11 conditions or more"),
            ("{\"put\": \"a\", \"value\": \"0123456789012345678\"}\n", 6, "have 120 bytes or more"),
            ("{", 1, "longer than the limit of 1048576"),
            ("a", 1, "not a JSON object"),
        ] {
            let (line, what) = refusal(Endless(text.bytes().cycle()));
            assert!(line == expected_line && what.contains(expected), "{text}: line {line}: {what}");
        }
        let (line, what) = refusal(format!("\n{{\"delete\": \"{}\"}}", "k".repeat(70_000)).as_bytes());
        assert!(line == 2 && what.ends_with("is 70000, and the limit is 65535"), "line {line}: {what}");
    }
}
