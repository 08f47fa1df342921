//! Backups. `pentad-any` does the work.

pub(crate) mod continuous;
pub(crate) mod files;
pub(crate) mod options;
