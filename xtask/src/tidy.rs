//! Checks conventions that no compiler checks. Each family of rules has a file, with tests that prove that it can
//! fail. A finding names the place, the defect and the remedy.

mod check;
mod committed;
mod covered;
mod files;
mod links;
mod manifests;
mod patterns;
mod source;
mod tree;
mod unsafety;

pub(crate) use check::check;
pub(crate) use links::check as check_links;
pub(crate) use tree::{File, Tree};
