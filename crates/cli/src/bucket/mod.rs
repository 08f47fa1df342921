//! Stores on object storage. No other module names `pentad-object-backend`.
//!
//! Without the feature `object`, `disabled.rs` has the same functions, and they refuse every URL.

#[cfg(not(feature = "object"))]
mod disabled;
#[cfg(feature = "object")]
mod maintenance;
#[cfg(feature = "object")]
mod open;

#[cfg(not(feature = "object"))]
pub(crate) use disabled::{compact, open_options, shared, verify};
#[cfg(feature = "object")]
pub(crate) use {
    maintenance::{compact, verify},
    open::{open_options, shared},
};
