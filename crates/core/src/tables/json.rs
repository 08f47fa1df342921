//! Values as JSON that reads back as it was written.
//!
//! These files handle the mismatches between serde and JSON that need no refusal: [`reader`] reads the keys of maps that
//! are not text, and [`writer`] keeps them apart from those that are. Such a *scalar* key is a number or a boolean.

mod reader;
mod writer;

pub(super) use reader::read;
pub(super) use writer::write;
