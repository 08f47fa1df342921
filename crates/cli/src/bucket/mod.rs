//! Stores and backups on object storage. No other module names `pentad-object-backend`.
//!
//! Without the feature `object`, `disabled.rs` has the same functions, and they refuse every URL.

#[cfg(feature = "object")]
mod backups;
#[cfg(not(feature = "object"))]
mod disabled;
#[cfg(feature = "object")]
mod maintenance;
#[cfg(feature = "object")]
mod mount;
#[cfg(feature = "object")]
mod open;

#[cfg(not(feature = "object"))]
pub(crate) use disabled::{
    Mount, backup, compact, has_backups, list_backups, open_options, restore, shared, verify,
};
#[cfg(feature = "object")]
pub(crate) use {
    backups::{backup, has_backups, list_backups, restore},
    maintenance::{compact, verify},
    mount::Mount,
    open::{open_options, shared},
};
