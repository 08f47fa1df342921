//! Finds hashes that fall into a chosen page and line.

use crate::index::hash::page::home;
use crate::index::hash::secret::Secret;

/// Distinct hashes whose leading bits after mixing are `begins`, read from its lowest bit. They have the
/// given home line, if there is one.
pub(super) fn hashes_for(
    secret: u64,
    line: Option<usize>,
    begins: u64,
    bits: u32,
) -> impl Iterator<Item = u64> {
    let secret = Secret::new(secret);
    (0..).filter(move |hash| {
        let mixed = secret.mix(*hash);
        let is_begin = (0..bits).all(|bit| mixed.bit(bit) == ((begins >> bit) & 1 == 1));
        is_begin && line.is_none_or(|line| line == home(mixed))
    })
}
