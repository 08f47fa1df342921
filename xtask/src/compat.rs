//! Checks that the tree keeps the promises of all releases, which `compat/released` records.

mod check;
mod command;
mod listing;

pub(crate) use check::{check, last_release, record};
