//! Finds out whether a value has only *plain* types, whose encoding and decoding do not depend on their contents.
//!
//! `Written` looks at the encoding, and `Probe` wraps the codec's deserializer and everything that passes between it
//! and the type. A value is not plain at any of these:
//!
//! | sign | cause |
//! | --- | --- |
//! | The visitor is neither derived nor serde's own. | a `Deserialize` by hand |
//! | The visitor makes another type than is wanted. | `with`, `from`, `try_from` |
//! | The type lets the input decide, or ignores some of it. | `untagged`, `tag`, `flatten`, `skip_deserializing` |
//! | A struct or a variant has several unnamed fields. | Nothing shows which of them either side skips. |
//! | A field is written through serde's wrapper for a function. | `serialize_with` |
//! | The two sides name other types or fields. | `into`, `rename` for one side |
//!
//! Some signs rest on the names of Rust types, which the compiler does not promise. The tests notice a change. Nothing
//! shows a `Serialize` by hand that gives the same names as the derived `Deserialize` of its type.

use std::any::type_name;
use std::cell::Cell;
use std::fmt;

use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess,
    Visitor,
};

use super::parts::{Sink, field_hash, type_hash};
use crate::tables::codec::POSTCARD;

/// The sum of the hashes of all names that a value writes. `None` if the value is not plain.
pub(super) struct Written(pub(super) Option<u64>);

impl Sink for Written {
    fn part(&mut self, _path: u64, _content: impl FnOnce() -> u64) {}

    fn name(&mut self, hash: u64) {
        self.0 = self.0.map(|sum| sum.wrapping_add(hash));
    }

    fn inner_type(&mut self, name: &'static str) {
        self.0.take_if(|_| name.contains("::__SerializeWith"));
    }
}

/// Decodes a stored value, and returns the sum of the hashes of all names that it asks for. `None` if the value is not
/// plain.
pub(super) fn names_of_plain<V: DeserializeOwned>(bytes: &[u8]) -> Option<u64> {
    let names = Cell::new(0);
    let root = Probe { inner: (), wanted: type_name::<V>(), names: &names };
    let is_plain = match bytes {
        [POSTCARD, encoded @ ..] => {
            V::deserialize(root.wrap(&mut postcard::Deserializer::from_bytes(encoded))).is_ok()
        }
        _ => V::deserialize(root.wrap(&mut serde_json::Deserializer::from_slice(bytes))).is_ok(),
    };
    is_plain.then(|| names.get())
}

/// Wraps a deserializer, a visitor, a seed, or the access to a container.
struct Probe<'f, T> {
    inner: T,
    /// The name of the type that the deserializer must make.
    wanted: &'static str,
    names: &'f Cell<u64>,
}

impl<'f, T> Probe<'f, T> {
    fn wrap<U>(&self, inner: U) -> Probe<'f, U> {
        Probe { inner, wanted: self.wanted, names: self.names }
    }

    /// Wraps the seed of an element, whose type is then the wanted one.
    fn seed<'de, S: DeserializeSeed<'de>>(&self, seed: S) -> Probe<'f, S> {
        Probe { wanted: type_name::<S::Value>(), ..self.wrap(seed) }
    }

    fn admit<'de, V: Visitor<'de>, E: Error>(&self) -> Result<(), E> {
        let visitor = type_name::<V>();
        let is_of_serde = visitor.trim_start_matches('<').starts_with("serde_core::de::impls::");
        let is_derived = visitor.contains("::de::Deserialize") && visitor.contains("::deserialize::__");
        let makes_wanted = type_name::<V::Value>() == self.wanted;
        if (is_of_serde || is_derived) && makes_wanted { Ok(()) } else { Err(not_plain()) }
    }

    fn note(&self, hash: u64) {
        self.names.set(self.names.get().wrapping_add(hash));
    }

    fn note_fields(&self, fields: &[&str]) {
        (0..).zip(fields).for_each(|(position, name)| self.note(field_hash(position, name)));
    }
}

fn not_plain<E: Error>() -> E {
    E::custom("the type is not plain")
}

/// Implements methods of `Deserializer`. A `leaf` passes its visitor on, and a `container` wraps it. `named` also notes
/// the name of the container, and `refused` fails.
macro_rules! methods {
    ($treatment:ident: $($method:ident($($name:ident: $type:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $($name: $type,)* visitor: V) -> Result<V::Value, D::Error> {
            self.admit::<V, _>()?;
            methods!(@$treatment self, $method, visitor, $($name),*)
        }
    )*};
    (@leaf $probe:ident, $method:ident, $visitor:ident, $($name:ident),*) => {
        $probe.inner.$method($($name,)* $visitor)
    };
    (@container $probe:ident, $method:ident, $visitor:ident, $($name:ident),*) => {{
        let visitor = $probe.wrap($visitor);
        $probe.inner.$method($($name,)* visitor)
    }};
    (@named $probe:ident, $method:ident, $visitor:ident, $type_name:ident $(, $name:ident)*) => {{
        $probe.note(type_hash($type_name));
        methods!(@container $probe, $method, $visitor, $type_name $(, $name)*)
    }};
    (@refused $probe:ident, $method:ident, $visitor:ident, $($name:ident),*) => {{
        drop($visitor);
        Err(not_plain())
    }};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Probe<'_, D> {
    type Error = D::Error;

    methods! { leaf:
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128() deserialize_f32()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128() deserialize_f64()
        deserialize_bool() deserialize_char() deserialize_str() deserialize_string() deserialize_identifier()
        deserialize_bytes() deserialize_byte_buf() deserialize_unit()
    }
    methods! { container:
        deserialize_option() deserialize_seq() deserialize_map() deserialize_tuple(length: usize)
    }
    methods! { named:
        deserialize_newtype_struct(name: &'static str)
        deserialize_enum(name: &'static str, variants: &'static [&'static str])
    }
    methods! { refused:
        deserialize_any() deserialize_ignored_any() deserialize_tuple_struct(_name: &'static str, _length: usize)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.admit::<V, _>()?;
        self.note_fields(fields);
        methods!(@named self, deserialize_struct, visitor, name, fields)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.admit::<V, _>()?;
        self.note(type_hash(name));
        self.inner.deserialize_unit_struct(name, visitor)
    }

    fn is_human_readable(&self) -> bool {
        self.inner.is_human_readable()
    }
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Probe<'_, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }

    fn visit_none<E: Error>(self) -> Result<V::Value, E> {
        self.inner.visit_none()
    }

    fn visit_some<D: Deserializer<'de>>(self, input: D) -> Result<V::Value, D::Error> {
        let inside = self.wanted.strip_circumfix("core::option::Option<", '>');
        let input = Probe { wanted: inside.ok_or_else(not_plain)?, ..self.wrap(input) };
        self.inner.visit_some(input)
    }

    /// A derived newtype also takes a sequence, and only in that form does it name the type of its field.
    fn visit_newtype_struct<D: Deserializer<'de>>(self, input: D) -> Result<V::Value, D::Error> {
        self.visit_seq(OneElement(Some(input)))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, access: A) -> Result<V::Value, A::Error> {
        let access = self.wrap(access);
        self.inner.visit_seq(access)
    }

    fn visit_map<A: MapAccess<'de>>(self, access: A) -> Result<V::Value, A::Error> {
        let access = self.wrap(access);
        self.inner.visit_map(access)
    }

    fn visit_enum<A: EnumAccess<'de>>(self, access: A) -> Result<V::Value, A::Error> {
        let access = self.wrap(access);
        self.inner.visit_enum(access)
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Probe<'_, S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<S::Value, D::Error> {
        let input = self.wrap(input);
        self.inner.deserialize(input)
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Probe<'_, A> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        let seed = self.seed(seed);
        self.inner.next_element_seed(seed)
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Probe<'_, A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        let seed = self.seed(seed);
        self.inner.next_key_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        let seed = self.seed(seed);
        self.inner.next_value_seed(seed)
    }
}

impl<'de, 'f, A: EnumAccess<'de>> EnumAccess<'de> for Probe<'f, A> {
    type Error = A::Error;
    type Variant = Probe<'f, A::Variant>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self::Variant), A::Error> {
        let seed = self.seed(seed);
        let Self { inner, wanted, names } = self;
        let (name, inner) = inner.variant_seed(seed)?;
        Ok((name, Probe { inner, wanted, names }))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Probe<'_, A> {
    type Error = A::Error;

    fn unit_variant(self) -> Result<(), A::Error> {
        self.inner.unit_variant()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        let seed = self.seed(seed);
        self.inner.newtype_variant_seed(seed)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, _: V) -> Result<V::Value, A::Error> {
        Err(not_plain())
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, A::Error> {
        self.admit::<V, _>()?;
        self.note_fields(fields);
        methods!(@container self, struct_variant, visitor, fields)
    }
}

/// A sequence with the one value of a deserializer.
struct OneElement<D>(Option<D>);

impl<'de, D: Deserializer<'de>> SeqAccess<'de> for OneElement<D> {
    type Error = D::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, D::Error> {
        self.0.take().map(|input| seed.deserialize(input)).transpose()
    }
}
