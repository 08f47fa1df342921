//! Converts bytes, numbers and times to text for the output, and parses typed keys and values.

pub(crate) mod escape;
pub(crate) mod human;
pub(crate) mod json;
pub(crate) mod table_keys;
pub(crate) mod time;
pub(crate) mod typed;
