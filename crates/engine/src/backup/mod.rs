//! Backups: consistent copies of a store, taken while writes continue.
//!
//! A repository is a directory with the backups of one store. It has one record per backup, and one copy of
//! each segment to which the records refer. Sealed segments never change, so a backup adds only the new ones:
//! as hard links if the file system has them, otherwise as copies. The active segment is copied up to the end
//! of the log. The record is written last and makes the backup valid.
//!
//! Begin with `take`.
//!
//! | module | contents |
//! | --- | --- |
//! | `take` | takes a backup of an open store |
//! | `point` | captures the point in the log at which a backup ends |
//! | `plan` | decides which bytes the repository lacks |
//! | `arriving` | verifies and writes these bytes, for every kind of backup |
//! | `segment_check`, `file_check` | verify passing bytes, and files |
//! | `markers` | remember the files on which no backup may build |
//! | `verify`, `scrub` | verify a repository at once, or in small steps |
//! | `retention` | removes backups and leftovers |
//! | `transfer` | copies one file |
//! | `repository` | opens the directory, locks it, and lists backups |
//! | `restore` | makes a store from a backup and verifies it |
//! | `destination` | moves that store into its place |
//! | `lend` | lends the files of a backup to a server |
//! | `receive` | receives a backup of a cluster's replica over a network |
//! | `source` | lends backups of a directory that another process writes |
//! | `continuous` | plans a round of a backup that follows the log |
//! | `timelines`, `fork` | record and find the places where a store has lost commits |
//! | `bridge` | lets the backup of a new leader begin where that of the former one ends |
//! | `cut` | ends the log of such a backup at the point of a restore |
//! | `report` | the public reports |

mod arriving;
mod bridge;
mod continuous;
mod cut;
mod destination;
mod file_check;
mod fork;
mod lend;
mod markers;
mod plan;
mod point;
mod receive;
mod report;
mod repository;
mod restore;
mod retention;
mod scrub;
mod segment_check;
mod source;
mod take;
mod timelines;
mod transfer;
mod verify;

pub use arriving::ArrivingBackup;
pub use lend::{BackupPosition, LentBackup};
pub use receive::MissingPart;
pub use report::{BackupCheck, BackupInfo, BackupReport, RestorePoint, RestoreReport};
pub use repository::Backups;
pub use scrub::BackupScrub;
pub use source::BackupSource;
