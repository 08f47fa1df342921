//! Prints the result of a check that runs on its own, outside `ci`.

use crate::error::Result;

/// Prints the note of a check that has passed.
pub(crate) fn print_passed(note: Result<String>) -> Result<()> {
    match note?.as_str() {
        "" => println!("passed"),
        note => println!("passed: {note}"),
    }
    Ok(())
}
