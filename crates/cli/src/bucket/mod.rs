//! Stores and backups on object storage. No other module names `pentad-object-backend`.
//!
//! Without the feature `object`, `disabled.rs` has the same functions, and they refuse every URL.

#[cfg(not(feature = "object"))]
mod disabled;
#[cfg(feature = "object")]
mod mount;
#[cfg(feature = "object")]
mod open;

#[cfg(not(feature = "object"))]
pub(crate) use disabled::{Mount, open};
#[cfg(feature = "object")]
pub(crate) use {mount::Mount, open::open};
