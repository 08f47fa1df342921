//! Lists the parts of a value, as its `Serialize` shows them.
//!
//! A *part* is a number, a text or another value without an inside, a skipped field, or the end of a container.
//! It has a *path* and a *content*, which are hashes. The path covers the kinds, variants and fields on the way
//! from the root. It leaves out the position in a sequence or a map, because the copy of a hash set has another order.

use std::any::type_name;
use std::convert::identity;

use serde::Serialize;
use serde::ser::{self, Serializer};
use serde_json::Error;
use xxhash_rust::xxh3::xxh3_64;

use crate::tables::codec::Codec;

/// Receives the parts of a value.
pub(super) trait Sink {
    /// Takes a part. `content` computes the hash of its content.
    fn part(&mut self, path: u64, content: impl FnOnce() -> u64);

    /// Takes the [`type_hash`] of a container, or the [`field_hash`] of a field, also of a skipped one.
    #[inline]
    fn name(&mut self, _hash: u64) {}

    /// Takes the Rust type of a value within a container.
    #[inline]
    fn inner_type(&mut self, _name: &'static str) {}
}

/// Gives the parts of `value` to `sink`. Their paths begin with `root`. Fails only if the type's own code does.
#[inline]
pub(super) fn walk<V: Serialize>(
    codec: Codec,
    root: u64,
    value: &V,
    sink: &mut impl Sink,
) -> Result<(), String> {
    value.serialize(Walker { sink, codec, path: root, position: 0 }).map_err(|error| error.to_string())
}

/// A hash of two numbers.
#[inline]
pub(super) fn mix(first: u64, second: u64) -> u64 {
    // Both steps can be undone, so two results differ if only one of the numbers does.
    let product = (first ^ second.wrapping_mul(0xbf58_476d_1ce4_e5b9)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    product ^ (product >> 32)
}

/// A hash of the name of a field, and of its position in its struct.
#[inline]
pub(super) fn field_hash(position: u64, name: &str) -> u64 {
    mix(xxh3_64(name.as_bytes()), position)
}

/// A hash of the name that a struct or an enum gives to serde.
#[inline]
pub(super) fn type_hash(name: &str) -> u64 {
    xxh3_64(name.as_bytes())
}

/// A sum of hashes, which is equal for values with the same parts in any order.
#[derive(Default, PartialEq, Eq)]
pub(super) struct Digest {
    parts: u64,
}

impl Digest {
    pub(super) fn of<V: Serialize>(codec: Codec, value: &V) -> Result<Self, String> {
        let mut digest = Self::default();
        walk(codec, 0, value, &mut digest)?;
        Ok(digest)
    }
}

impl Sink for Digest {
    #[inline]
    fn part(&mut self, path: u64, content: impl FnOnce() -> u64) {
        self.parts = self.parts.wrapping_add(mix(path, content()));
    }
}

/// The steps of a path that have no name.
#[derive(Clone, Copy)]
#[rustfmt::skip]
enum Step {
    Bool, Char, U8, U16, U32, U64, U128, I8, I16, I32, I64, I128, F32, F64, Text, Bytes, None, Some, Unit,
    NaN, Infinity, NegativeInfinity, Sequence, Tuple, Map, End,
}

/// A serializer that writes nothing. It also serves as the inside of a container.
struct Walker<'s, S> {
    sink: &'s mut S,
    codec: Codec,
    path: u64,
    /// In a container, the number of the elements or fields so far.
    position: u64,
}

impl<S: Sink> Walker<'_, S> {
    #[inline(always)]
    fn then(self, step: u64) -> Self {
        Self { path: mix(self.path, step), ..self }
    }

    /// Extends the path by the name of a type.
    #[inline(always)]
    fn named(self, name: &str) -> Self {
        let hash = type_hash(name);
        self.sink.name(hash);
        self.then(hash)
    }

    #[inline(always)]
    fn enter<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        self.sink.inner_type(type_name::<T>());
        value.serialize(self)
    }

    #[inline(always)]
    fn leaf(self, step: Step, content: impl FnOnce() -> u64) -> Result<(), Error> {
        self.sink.part(mix(self.path, step as u64), content);
        Ok(())
    }

    /// Visits an element of this container. `step` extends the path.
    #[inline(always)]
    fn element<T: Serialize + ?Sized>(&mut self, step: u64, value: &T) -> Result<(), Error> {
        self.position += 1;
        let path = mix(self.path, step);
        Walker { sink: &mut *self.sink, codec: self.codec, path, position: 0 }.enter(value)
    }

    /// Notes the next field of this struct, and returns its step.
    #[inline(always)]
    fn field(&mut self, name: &str) -> u64 {
        let hash = field_hash(self.position, name);
        self.sink.name(hash);
        hash
    }

    /// Ends a container. Its `length` is 0 unless that belongs to its type.
    #[inline(always)]
    fn close(self, length: u64) -> Result<(), Error> {
        self.then(length).leaf(Step::End, || 0)
    }

    /// JSON has only finite numbers, so the others get their own paths.
    #[inline(always)]
    fn float(self, width: Step, number: f64) -> Result<(), Error> {
        match number {
            _ if number.is_finite() => self.leaf(width, || number.to_bits()),
            f64::INFINITY => self.leaf(Step::Infinity, || 0),
            f64::NEG_INFINITY => self.leaf(Step::NegativeInfinity, || 0),
            _ => self.leaf(Step::NaN, || 0),
        }
    }
}

/// Implements the methods for values without an inside. Each line has `method(argument: type) => step, content`.
macro_rules! leaves {
    ($($method:ident($($value:ident: $type:ty)?) => $step:ident, $content:expr;)*) => {$(
        #[inline]
        fn $method(self, $($value: $type)?) -> Result<(), Error> {
            self.leaf(Step::$step, || $content)
        }
    )*};
}

impl<S: Sink> Serializer for Walker<'_, S> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    leaves! {
        serialize_bool(flag: bool) => Bool, flag.into();
        serialize_char(character: char) => Char, character.into();
        serialize_u8(number: u8) => U8, number.into();
        serialize_u16(number: u16) => U16, number.into();
        serialize_u32(number: u32) => U32, number.into();
        serialize_u64(number: u64) => U64, number;
        serialize_u128(number: u128) => U128, xxh3_64(&number.to_le_bytes());
        serialize_i8(number: i8) => I8, number.cast_unsigned().into();
        serialize_i16(number: i16) => I16, number.cast_unsigned().into();
        serialize_i32(number: i32) => I32, number.cast_unsigned().into();
        serialize_i64(number: i64) => I64, number.cast_unsigned();
        serialize_i128(number: i128) => I128, xxh3_64(&number.to_le_bytes());
        serialize_str(text: &str) => Text, xxh3_64(text.as_bytes());
        serialize_bytes(bytes: &[u8]) => Bytes, xxh3_64(bytes);
        serialize_none() => None, 0;
        serialize_unit() => Unit, 0;
    }

    #[inline]
    fn is_human_readable(&self) -> bool {
        self.codec == Codec::Json
    }

    #[inline]
    fn serialize_f32(self, number: f32) -> Result<(), Error> {
        self.float(Step::F32, number.into())
    }

    #[inline]
    fn serialize_f64(self, number: f64) -> Result<(), Error> {
        self.float(Step::F64, number)
    }

    #[inline]
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        value.serialize(self.then(Step::Some as u64))
    }

    #[inline]
    fn serialize_unit_struct(self, name: &'static str) -> Result<(), Error> {
        self.named(name).leaf(Step::Unit, || 0)
    }

    #[inline]
    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        self.named(name).enter(value)
    }

    // Two variants may be renamed alike, and postcard ignores the names. So the path has both the index and the name.
    #[inline]
    fn serialize_unit_variant(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
    ) -> Result<(), Error> {
        self.serialize_tuple_variant(name, index, variant, 0)?.close(0)
    }

    #[inline]
    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        self.serialize_tuple_variant(name, index, variant, 1)?.enter(value)
    }

    #[inline]
    fn serialize_tuple_variant(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Self, Error> {
        Ok(self.then(index.into()).named(name).then(xxh3_64(variant.as_bytes())))
    }

    #[inline]
    fn serialize_struct_variant(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        length: usize,
    ) -> Result<Self, Error> {
        self.serialize_tuple_variant(name, index, variant, length)
    }

    #[inline]
    fn serialize_seq(self, _: Option<usize>) -> Result<Self, Error> {
        Ok(self.then(Step::Sequence as u64))
    }

    #[inline]
    fn serialize_tuple(self, _: usize) -> Result<Self, Error> {
        Ok(self.then(Step::Tuple as u64))
    }

    #[inline]
    fn serialize_tuple_struct(self, name: &'static str, _: usize) -> Result<Self, Error> {
        Ok(self.named(name))
    }

    #[inline]
    fn serialize_map(self, _: Option<usize>) -> Result<Self, Error> {
        Ok(self.then(Step::Map as u64))
    }

    #[inline]
    fn serialize_struct(self, name: &'static str, _: usize) -> Result<Self, Error> {
        Ok(self.named(name))
    }
}

/// Implements a serde trait for a container whose elements have no names. A method adds `$step` to the path of its
/// element, and `$position` makes a further step of the element's position.
macro_rules! elements {
    ($kind:ident, $position:path: $($method:ident => $step:literal),*) => {
        impl<S: Sink> ser::$kind for Walker<'_, S> {
            type Ok = ();
            type Error = Error;

            $(#[inline]
            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
                self.element($position(self.position) + $step, value)
            })*

            #[inline]
            fn end(self) -> Result<(), Error> {
                let length = $position(self.position);
                self.close(length)
            }
        }
    };
}

#[inline(always)]
fn any_position(_: u64) -> u64 {
    0
}

elements!(SerializeSeq, any_position: serialize_element => 0);
elements!(SerializeMap, any_position: serialize_key => 0, serialize_value => 1);
elements!(SerializeTuple, identity: serialize_element => 0);
elements!(SerializeTupleStruct, identity: serialize_field => 0);
elements!(SerializeTupleVariant, identity: serialize_field => 0);

/// Implements a serde trait for a container with named fields.
macro_rules! fields {
    ($kind:ident) => {
        impl<S: Sink> ser::$kind for Walker<'_, S> {
            type Ok = ();
            type Error = Error;

            #[inline(always)]
            fn serialize_field<T: Serialize + ?Sized>(
                &mut self,
                name: &'static str,
                value: &T,
            ) -> Result<(), Error> {
                let step = self.field(name);
                self.element(step, value)
            }

            #[inline]
            fn skip_field(&mut self, name: &'static str) -> Result<(), Error> {
                let step = self.field(name);
                self.position += 1;
                self.sink.part(mix(self.path, step), || 0);
                Ok(())
            }

            #[inline]
            fn end(self) -> Result<(), Error> {
                let length = self.position;
                self.close(length)
            }
        }
    };
}

fields!(SerializeStruct);
fields!(SerializeStructVariant);
