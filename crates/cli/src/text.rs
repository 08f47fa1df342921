//! Converts bytes, numbers and times to text for the output, and parses escapes and the keys of tables.

pub(crate) mod escape;
pub(crate) mod human;
pub(crate) mod json;
pub(crate) mod table_keys;
pub(crate) mod time;
