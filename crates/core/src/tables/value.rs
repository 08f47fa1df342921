//! The bound on the values of a table. It equals `DeserializeOwned`.
//!
//! For a `&str`, the compiler ignores custom diagnostics, and prints only the name of the trait with the lifetime. So
//! that name says what to do.

use serde::Deserialize;

/// Any type that is `DeserializeOwned`.
pub trait TableValue: for<'de> OwnedValueSuchAsString<'de> {}

impl<V: for<'de> OwnedValueSuchAsString<'de>> TableValue for V {}

/// A table returns owned values. Use `String` for a `&str`, and `Bytes` for a `&[u8]`.
pub trait OwnedValueSuchAsString<'de>: Deserialize<'de> {}

impl<'de, V: Deserialize<'de>> OwnedValueSuchAsString<'de> for V {}
