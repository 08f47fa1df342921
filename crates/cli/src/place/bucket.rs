//! Stores on object storage, and encryption. No other module names `pentad-object-backend`.
//!
//! Without the feature `object`, `disabled.rs` has the same functions, and they refuse every URL and key.

#[cfg(not(feature = "object"))]
mod disabled;
#[cfg(feature = "object")]
mod key;
#[cfg(feature = "object")]
mod maintenance;
#[cfg(feature = "object")]
mod open;

#[cfg(not(feature = "object"))]
pub(crate) use disabled::{
    compact, open_options, run_key, session_options, shared, verify, with_key, with_store_key,
};
#[cfg(feature = "object")]
pub(crate) use {
    key::{run_key, with_key, with_store_key},
    maintenance::{compact, verify},
    open::{open_options, session_options, shared},
};
