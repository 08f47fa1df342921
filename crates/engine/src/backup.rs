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
//! | `fork` | records and finds the places where a store has lost commits |
//! | `continuous/bridge` | lets the backup of a new leader begin where that of the former one ends |
//! | `cut` | ends the log of such a backup at the point of a restore |
//! | `report` | the public reports |
//!
//! Local, received and continuous backups share this code. `docs/format.md` §12 describes their files.
//!
//! | bytes | are verified |
//! | --- | --- |
//! | new ones | on their way, before they are written or linked |
//! | a resumed file, or a received linked segment | by reading them back before the file gets its name |
//! | old ones in a single backup or a first base, and those of a failed round | by reading them again before the record is written |
//! | old ones in a continuous backup | by their lengths in each round, and by a slow scrub |
//! | the newest backup, before a rule removes older ones | unless every state of the older ones needs them too |
//! | the snapshot of a replica | by its receiver |
//!
//! A damaged file gets a marker, and the next attempt copies it again. If the store has compacted that
//! segment, a continuous backup begins a new base. The damaged file stays until then, because a repair can
//! save its sound entries.
//!
//! A store that is set back to a copy writes other frames into the same segment. So each backup compares the
//! end of the known log with the store. After a difference it begins anew, or fails if it would have to
//! replace an earlier backup's file.

mod arriving;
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
mod transfer;
mod verify;

pub use arriving::ArrivingBackup;
pub use lend::{BackupPosition, LentBackup};
pub use receive::MissingPart;
pub use report::{BackupCheck, BackupInfo, BackupReport, RestorePoint, RestoreReport};
pub use repository::Backups;
pub use scrub::BackupScrub;
pub use source::BackupSource;
