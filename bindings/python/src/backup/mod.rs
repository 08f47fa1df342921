//! Takes backups of a cluster, and lists and restores backups.

pub(crate) mod cluster;
pub(crate) mod files;
