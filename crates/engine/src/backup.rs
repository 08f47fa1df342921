//! Backups: consistent copies of a store, taken while writes continue.
//!
//! A *repository* is a directory with the backups of one store or cluster. It has one *manifest* per backup:
//! a catalog that lists the backup's segments. Backups share the files of these segments. Sealed segments
//! never change, so a backup adds only the new ones: as copies, or on request as
//! hard links. The active segment is copied up to the end of the log. The manifest is written last and makes the
//! backup valid.
//!
//! There are three kinds of backups. They share this code, and `docs/format.md` §12 describes their files.
//!
//! - A *local* backup reads the files of a store that is open in this process.
//! - A *received* backup gets its bytes from a sender, which *lends* its files for the time of the transfer.
//! - A *continuous* backup begins with a full backup, its *base*. Each later round adds the new log. A
//!   restore can then choose any state since the base.
//!
//! The files of this folder also share these terms:
//!
//! | term | meaning |
//! | --- | --- |
//! | part | A range of bytes of a segment that the store must send. |
//! | nonce | A random value that the store draws when it begins a segment. It tells apart two segments with one id. |
//! | incarnation | A random id of a store. A restored copy has the same owner as the original, but a new incarnation. |
//! | history | A series of backups that continue each other: those of one cluster, or of one incarnation of a store. |
//! | timeline | A series of backups of a cluster between which no commit was lost. |
//!
//! Begin with `take`, which shows the steps of a local backup.
//!
//! | module | contents |
//! | --- | --- |
//! | `take` | takes a backup of an open store |
//! | `point` | captures the point in the log at which a backup ends |
//! | `plan` | decides which bytes the repository lacks |
//! | `arriving` | verifies and writes these bytes, for every kind of backup |
//! | `segment_check`, `file_check` | verify a segment while it is copied, or from its file |
//! | `markers` | remember the files on which no backup may build |
//! | `verify`, `scrub` | verify a repository at once, or in small steps |
//! | `retention` | removes backups and leftovers |
//! | `transfer` | copies one file |
//! | `repository` | opens the directory, locks it, and lists backups |
//! | `restore` | makes a store from a backup and verifies it |
//! | `revocations` | keeps a restore of an earlier state from reviving tokens |
//! | `destination` | moves the restored store into its place |
//! | `lend` | lends the files of a backup to a server |
//! | `receive` | receives a backup of a cluster's replica over a network |
//! | `source` | lends backups of a directory that another process writes |
//! | `continuous` | plans a round of a backup that follows the log |
//! | `fork` | records and finds the places where a store has lost commits |
//! | `continuous/bridge` | lets the backup of a new leader begin where the former leader's backup ends |
//! | `cut` | ends the log of a continuous backup at the point of a restore |
//! | `report` | the public reports |
//!
//! # Verification
//!
//! *Old* bytes are those that the repository had before the present backup or round.
//!
//! | bytes | are verified |
//! | --- | --- |
//! | new bytes | before they are written or linked |
//! | a resumed copy, or a received linked segment | by reading the file back before it gets its name |
//! | old bytes in a single backup or a first base | by reading them again before the manifest is written |
//! | bytes that a failed round has left | by reading them again before the manifest is written |
//! | old bytes in a continuous backup | by the lengths of the files in each round, and by a slow scrub |
//! | the newest backup | before a rule removes older backups, except files that all their states need too |
//! | the snapshot of a replica | by its receiver |
//!
//! A damaged file gets a *marker*, an empty file that names it, and the next attempt copies it again. If the
//! store has compacted that segment, a continuous backup begins a new base. The damaged file stays until
//! then, because a repair can save its sound entries.
//!
//! # A store that was set back
//!
//! An operator may replace a store by an older copy of its directory. The store then writes other frames into
//! a segment that the repository already has. So each backup compares the end of the repository's log with
//! the store. After a difference the backup begins anew, or fails if it would have to replace a file of an
//! earlier backup.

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
mod revocations;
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
