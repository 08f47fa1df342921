//! Checks conventions that no compiler checks. Each rule or family of rules has a file, with tests that prove
//! that it can fail.
//!
//! A finding names the place, the defect and the remedy. `exceptions` lists all files that may break a rule,
//! with the reasons.

mod check;
mod committed;
mod covered;
mod dependencies;
mod exceptions;
mod links;
mod manifest;
mod manifests;
mod markdown;
mod names;
mod pages;
mod roots;
mod rust;
mod skips;
mod source;
mod tree;
mod unsafety;
mod words;

pub(crate) use check::check;
pub(crate) use tree::{File, Tree};
