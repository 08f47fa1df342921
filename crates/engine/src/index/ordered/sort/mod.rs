//! Sorting by keys.

mod by_key;
pub(crate) mod distribution;
mod external;
#[cfg(all(test, not(loom)))]
mod tests;

pub(crate) use by_key::{KeyPiece, sort};
pub(crate) use external::{Item, Sorted, Sorter};
