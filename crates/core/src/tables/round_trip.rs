//! Checks that an encoded value reads back as it was put.
//!
//! The *trial* decodes the bytes, and compares the *parts* of the copy with those of the value. It costs about
//! half as much as a put, so a put skips it if its outcome is certain:
//!
//! - Each part has a *path* from the root of the value, such as "the variant `Member` in the field `role`".
//! - A *plain* type treats all contents at one path alike. `probe` finds out whether a type is plain.
//! - So the paths of a plain value that has passed a trial are *proven*. A value with only such paths needs no trial.
//!
//! Invariant: a put has the same outcome, whichever paths are proven.

mod parts;
mod probe;
mod proven;

use std::any::type_name;
use std::mem::discriminant;

use serde::Serialize;
use serde::de::DeserializeOwned;

use self::parts::{Digest, Sink, mix, walk};
use self::probe::Written;
use super::codec::{Codec, decode};

/// Mixed into the root of a type that is not plain. The result is stored like a proven path, and saves further probes.
const NOT_PLAIN: u64 = u64::MAX;

/// The reason why a value does not read back.
pub(super) enum Loss {
    /// The bytes do not decode, for this reason.
    Unreadable(String),
    /// The bytes decode as another value.
    Changed,
}

/// The check for one type. It holds the decoders, so that a write needs no bound but `Serialize`.
pub(super) struct RoundTrip<V> {
    decode: fn(&[u8]) -> Result<V, String>,
    names_of_plain: fn(&[u8]) -> Option<u64>,
}

// A derived `Clone` would require the type of the values to be `Clone` as well.
impl<V> Clone for RoundTrip<V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<V> Copy for RoundTrip<V> {}

impl<V: DeserializeOwned> RoundTrip<V> {
    pub(super) const fn new() -> Self {
        Self { decode: decode::<V>, names_of_plain: probe::names_of_plain::<V> }
    }
}

impl<V: Serialize> RoundTrip<V> {
    /// Checks that `bytes`, which `codec` has made of `value`, decode as that value.
    #[inline]
    pub(super) fn check(self, codec: Codec, value: &V, bytes: &[u8]) -> Result<(), Loss> {
        // The address stands for the type. Two types may have one name, but they share this function only if they
        // decode alike.
        let root = mix(self.names_of_plain as *const () as u64, codec as u64);
        let mut search = Search { last_path: root, are_all_proven: true };
        if walk(codec, root, value, &mut search).is_ok() && search.are_all_proven {
            return Ok(());
        }
        self.try_and_remember(codec, root, value, bytes)
    }

    #[inline(never)]
    fn try_and_remember(self, codec: Codec, root: u64, value: &V, bytes: &[u8]) -> Result<(), Loss> {
        self.trial(codec, value, bytes)?;
        let not_plain = mix(root, NOT_PLAIN);
        if proven::contains(not_plain) {
            return Ok(());
        }
        let mut written = Written(Some(0));
        walk(codec, root, value, &mut written).map_err(Loss::Unreadable)?;
        if written.0.is_none() || written.0 != (self.names_of_plain)(bytes) {
            proven::insert(not_plain);
            return Ok(());
        }
        walk(codec, root, value, &mut Prove).map_err(Loss::Unreadable)
    }

    /// Decodes `bytes`, and compares the copy with `value`.
    fn trial(self, codec: Codec, value: &V, bytes: &[u8]) -> Result<(), Loss> {
        let copy = (self.decode)(bytes).map_err(Loss::Unreadable)?;
        let digest = Digest::of(codec, value).map_err(Loss::Unreadable)?;
        let is_equal = Digest::of(codec, &copy).map_err(Loss::Unreadable)? == digest;
        // Two untagged variants may have the same parts. A `Cow` always comes back owned, and is equal all the same.
        let is_same_variant =
            discriminant(value) == discriminant(&copy) || type_name::<V>().starts_with("alloc::borrow::Cow<");
        if is_equal && is_same_variant { Ok(()) } else { Err(Loss::Changed) }
    }
}

/// Looks for a path that is not proven.
struct Search {
    /// Saves the look-ups for a sequence of numbers, which all have one path.
    last_path: u64,
    are_all_proven: bool,
}

impl Sink for Search {
    #[inline]
    fn part(&mut self, path: u64, _content: impl FnOnce() -> u64) {
        if path != self.last_path {
            self.last_path = path;
            self.are_all_proven = self.are_all_proven && proven::contains(path);
        }
    }
}

/// Records each path as proven.
struct Prove;

impl Sink for Prove {
    fn part(&mut self, path: u64, _content: impl FnOnce() -> u64) {
        proven::insert(path);
    }
}

#[cfg(test)]
mod tests;
