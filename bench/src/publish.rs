//! The way of figures into the documentation. A [`Machine`] records the conditions of a run, [`check`] decides
//! whether they are good enough, and [`write_block`] changes a page. A [`Publication`] does all three for a small program.
//!
//! An error is a message for the user.

mod machine;
mod page;
mod processors;
mod publication;
mod rules;
mod sources;

pub(crate) use machine::Machine;
pub(crate) use page::write_block;
pub use publication::Publication;
pub(crate) use rules::{Scale, check};
#[cfg(test)]
pub(crate) use sources::{PAGES, ROOT};
