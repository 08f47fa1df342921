//! Converts inputs to UTF-8, whatever their encoding.
//!
//! `coding.rs` detects the encoding from the first bytes, and `reader.rs` decodes while reading. All text
//! inputs pass through here: the rows of `import` and the lines of `txn`.

mod coding;
mod reader;

pub(crate) use coding::{Coding, named};
pub(crate) use reader::{Decoded, Undecodable};
