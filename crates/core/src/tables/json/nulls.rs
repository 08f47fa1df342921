//! Finds the parts of a value that JSON writes as `null`, although they are neither `None` nor `()`.
//!
//! Such a part does not read back as it was written, so the JSON codec of a table looks for them before each
//! write. There are two kinds:
//!
//! - A float that is NaN or infinite.
//! - `Some` of a value that is `null` itself. For example, `Some(None)` and `Some(())` read back as `None`.
//!
//! `Finder` is a serde serializer that writes nothing. It walks through the value, and notes these parts.

use serde::ser::{self, Serialize, Serializer};
use serde_json::{Error, Result};

/// Describes each part of `value` that JSON would turn into `null`. The list is sorted, so equal values give
/// equal lists even if a hash set in them iterates in another order.
pub(crate) fn lossy_nulls<V: Serialize>(value: &V) -> Result<Vec<&'static str>> {
    let mut finder = Finder { lossy_parts: Vec::new() };
    value.serialize(&mut finder)?;
    finder.lossy_parts.sort_unstable();
    Ok(finder.lossy_parts)
}

/// A serializer that collects the descriptions of lossy parts. Each of its methods returns whether JSON
/// writes the visited value as the `null` of `None` or of a unit. `serialize_some` needs that answer.
struct Finder {
    lossy_parts: Vec<&'static str>,
}

/// Implements the listed methods for values without parts. Each method returns `$is_null`.
macro_rules! leaves {
    ($is_null:literal: $($method:ident($($argument:ty),*))*) => {$(
        fn $method(self, $(_: $argument),*) -> Result<bool> {
            Ok($is_null)
        }
    )*};
}

/// Implements the listed methods that begin a container. The `Finder` itself then visits the elements.
macro_rules! containers {
    ($($kind:ident: $method:ident($($argument:ty),*))*) => {$(
        type $kind = Self;

        fn $method(self, $(_: $argument),*) -> Result<Self> {
            Ok(self)
        }
    )*};
}

impl Serializer for &mut Finder {
    type Ok = bool;
    type Error = Error;

    leaves! { true: serialize_none() serialize_unit() serialize_unit_struct(&str) }
    leaves! { false:
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8])
        serialize_unit_variant(&str, u32, &str)
    }
    containers! {
        SerializeSeq: serialize_seq(Option<usize>)
        SerializeTuple: serialize_tuple(usize)
        SerializeTupleStruct: serialize_tuple_struct(&str, usize)
        SerializeTupleVariant: serialize_tuple_variant(&str, u32, &str, usize)
        SerializeMap: serialize_map(Option<usize>)
        SerializeStruct: serialize_struct(&str, usize)
        SerializeStructVariant: serialize_struct_variant(&str, u32, &str, usize)
    }

    fn serialize_f32(self, number: f32) -> Result<bool> {
        self.serialize_f64(number.into())
    }

    fn serialize_f64(self, number: f64) -> Result<bool> {
        match number {
            f64::INFINITY => self.lossy_parts.push("infinity"),
            f64::NEG_INFINITY => self.lossy_parts.push("negative infinity"),
            _ if number.is_nan() => self.lossy_parts.push("NaN"),
            _ => {}
        }
        // A lossy float is noted already, so a `Some` around it must not be noted too.
        Ok(false)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<bool> {
        let is_null = value.serialize(&mut *self)?;
        if is_null {
            self.lossy_parts.push("`Some` of an empty value, such as `Some(None)`");
        }
        Ok(is_null)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &str, value: &T) -> Result<bool> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &str,
        _: u32,
        _: &str,
        value: &T,
    ) -> Result<bool> {
        value.serialize(self)?;
        // JSON wraps the value in an object with the name of the variant, so the result is never `null`.
        Ok(false)
    }
}

/// Implements the serde trait `$kind` for the inside of a container. Each listed method visits one element,
/// and `$name` is the type of a field name that precedes the element. The container itself is never `null`.
macro_rules! visit_elements {
    ($kind:ident: $($method:ident($($name:ty)?))*) => {
        impl ser::$kind for &mut Finder {
            type Ok = bool;
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? value: &T) -> Result<()> {
                value.serialize(&mut **self).map(drop)
            })*

            fn end(self) -> Result<bool> {
                Ok(false)
            }
        }
    };
}

visit_elements!(SerializeSeq: serialize_element());
visit_elements!(SerializeTuple: serialize_element());
visit_elements!(SerializeTupleStruct: serialize_field());
visit_elements!(SerializeTupleVariant: serialize_field());
visit_elements!(SerializeMap: serialize_key() serialize_value());
visit_elements!(SerializeStruct: serialize_field(&str));
visit_elements!(SerializeStructVariant: serialize_field(&str));
