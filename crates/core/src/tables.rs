//! The bytes of typed tables: converts a program's own key and value types to bytes and back.
//!
//! `definition` has the bytes of a row, `key` the order of keys, and `codec` the values. The handles that read and
//! write rows belong to the engine and to `pentad-any`.

mod codec;
mod definition;
mod float_keys;
mod json;
mod key;
mod key_text;
mod key_type;
mod output;
mod round_trip;
mod value;

pub use codec::Codec;
pub use definition::TableDefinition;
#[doc(hidden)]
pub use float_keys::FloatKeys;
pub use key::{INNER_PART, LAST_PART, TableKey};
pub use key_type::KeyType;
pub use value::{OwnedValueSuchAsString, TableValue};
