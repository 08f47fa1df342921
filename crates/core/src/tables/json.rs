//! Values as JSON that reads back as it was written.
//!
//! A put needs only `Serialize`, so it cannot try to decode its value. These files handle the known mismatches
//! between serde and JSON instead: [`writer`] the depth, [`nulls`] the values that become `null`, and [`reader`]
//! the keys of maps that are not text. Such a *scalar* key is a number or a boolean.

mod nulls;
mod reader;
mod writer;

pub(super) use nulls::lossy_nulls;
pub(super) use reader::read;
pub(super) use writer::write;
