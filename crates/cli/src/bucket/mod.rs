//! Stores and backups on object storage. No other module names `pentad-object-backend`.
//!
//! Without the feature `object`, `disabled.rs` has the same functions, and they refuse every URL.

#[cfg(feature = "object")]
mod alter;
#[cfg(not(feature = "object"))]
mod disabled;
#[cfg(feature = "object")]
mod look;
#[cfg(feature = "object")]
mod mount;
#[cfg(feature = "object")]
mod open;
mod url;

#[cfg(not(feature = "object"))]
pub(crate) use disabled::{Mount, Upload, alter, has_entries, look};
pub(crate) use url::url_of;
#[cfg(feature = "object")]
pub(crate) use {
    mount::Mount,
    open::{alter, has_entries, look},
    pentad_object_backend::Staged as Upload,
};
