//! The fault cases of a store, and the tests that cover them.
//!
//! `cases` reads the table of cases. `test_names` finds the tests and the case numbers in their names.
//! `coverage` compares the two. `guarantees` checks the tests that the promises name, and lists them.

mod cases;
mod coverage;
mod guarantees;
mod test_names;

pub(crate) use coverage::{check, report};
