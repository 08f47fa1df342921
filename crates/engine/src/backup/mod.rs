//! Backups: consistent copies of a store, taken while it is written to.
//!
//! A repository is a directory with the backups of one store: a record per backup, and the segments to which
//! the records refer, each of them once. Sealed segments never change, so a backup adds only those that no
//! earlier backup has: as hard links if the file system has them, otherwise as copies. The active segment is
//! copied up to the end of the log. The record is written last and makes the backup valid.
//!
//! | file | contents |
//! | --- | --- |
//! | `point` | the catalog that the store would have if it ended now |
//! | `repository` | the directory: opens it, lists backups, removes old ones |
//! | `take` | takes a backup of an open store |
//! | `transfer` | links or copies one file |
//! | `restore` | makes a store from a backup and verifies it |
//! | `receive` | receives a backup of a cluster's replica over a network |
//! | `report` | the public reports |

mod point;
mod receive;
mod report;
mod repository;
mod restore;
mod take;
mod transfer;

pub use receive::{ArrivingBackup, MissingPart};
pub use report::{BackupInfo, BackupReport, RestoreReport};
pub use repository::Backups;
