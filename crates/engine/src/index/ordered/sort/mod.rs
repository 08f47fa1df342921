//! Sorts by key: [`by_key`] for entries whose keys are cached, and
//! [`external`] for more keys than fit into memory.

mod by_key;
mod external;
#[cfg(all(test, not(loom)))]
mod tests;

pub(crate) use by_key::{KeyWord, sort};
pub(crate) use external::{Item, Sorted, Sorter};
