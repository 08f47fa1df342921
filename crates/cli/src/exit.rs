//! Ends a command: `report` prints the failure of the verb, if any, and chooses the exit code.
//!
//! Invariant: every failure is reported once, on standard error, in lines that begin with `pentad: `. A
//! closed pipe on standard output, as in `pentad scan | head`, is not a failure and is not reported.

use std::process::ExitCode;

use pentad_client::FailureKind;
use pentad_keyspace::ErrorKind;

use crate::error::{Failure, Result};
use crate::terminal::output::warn;

/// The key does not exist, or a condition does not hold.
const ABSENT: u8 = 1;
/// The command, its input or its target cannot be used as given. The user must change it; a retry does not
/// help.
const USAGE: u8 = 2;
/// The store or the operating system returned an error.
const STORE: u8 = 3;
/// Ctrl-C, numbered as shells do: 128 plus the number of the signal.
const INTERRUPTED: u8 = 130;

/// Reports a failure, if there is one, and returns the exit code.
pub(crate) fn report(result: Result<()>) -> ExitCode {
    // The queued lines of the log come first. If they cannot be written in time, nobody reads standard error,
    // and printing the failure would block for ever.
    let is_stderr_read = crate::verbs::node::log::flush();
    match result {
        Ok(()) | Err(Failure::ClosedPipe) => ExitCode::SUCCESS,
        Err(failure) => {
            if is_stderr_read {
                warn(&failure.to_string());
            }
            ExitCode::from(exit_code(&failure))
        }
    }
}

fn exit_code(failure: &Failure) -> u8 {
    match failure {
        Failure::Absent(_) | Failure::Unmet(_) => ABSENT,
        Failure::Usage(_) | Failure::Input(_) | Failure::Refused(_) => USAGE,
        Failure::Store(error) if error.kind() == ErrorKind::InvalidInput => USAGE,
        Failure::Remote(failure) if failure.kind() == FailureKind::InvalidInput => USAGE,
        Failure::Store(_)
        | Failure::Remote(_)
        | Failure::NoStore(_)
        | Failure::Cluster(_)
        | Failure::Io { .. }
        | Failure::Damage(_)
        | Failure::Incomplete(_) => STORE,
        Failure::Interrupted => INTERRUPTED,
        // A closed pipe is a failure if it has stopped the work halfway, as when nobody reads the
        // acknowledgements of an import.
        Failure::Partial { cause, .. } if matches!(**cause, Failure::ClosedPipe) => STORE,
        Failure::Partial { cause, .. } => exit_code(cause),
        Failure::ClosedPipe => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partial_failure_exits_like_its_cause() {
        let partial =
            |cause| Failure::Partial { cause: Box::new(cause), state: "3 entries are in".to_owned() };
        assert_eq!(exit_code(&partial(Failure::Input("line 4".to_owned()))), USAGE);
        assert_eq!(exit_code(&partial(Failure::Interrupted)), INTERRUPTED);
        assert_eq!(exit_code(&partial(Failure::ClosedPipe)), STORE);
    }

    #[test]
    fn the_documented_codes_are_the_ones_given() {
        assert_eq!(exit_code(&Failure::Absent(String::new())), 1);
        assert_eq!(exit_code(&Failure::Unmet(String::new())), 1);
        assert_eq!(exit_code(&Failure::Usage(String::new())), 2);
        assert_eq!(exit_code(&Failure::Refused(String::new())), 2);
        assert_eq!(exit_code(&Failure::Damage(String::new())), 3);
    }
}
