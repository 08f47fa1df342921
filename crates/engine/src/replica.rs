//! The parts for programs that replicate a store, such as `pentad-cluster-backend`.
//!
//! | task | use |
//! | --- | --- |
//! | keep the log of a consensus protocol | [`RecordLog`] |
//! | store a long value of that log without a second copy | [`SharedRecord`] |
//! | commit the applied position together with the data | [`Batch::put_system`](crate::Batch::put_system) |
//! | give a commit the same time on every replica | [`Batch::at`](crate::Batch::at) |
//! | send a backup piece by piece | [`LentBackup`] |
//! | receive a snapshot piece by piece | [`ArrivingBackup`] |
//! | let a program read a replica and not write to it | [`Store::read_only_handle`](crate::Store::read_only_handle) |

pub use crate::backup::{ArrivingBackup, LentBackup, MissingPart};
#[doc(hidden)]
pub use crate::backup::{BackupPosition, BackupScrub, BackupSource};
pub use crate::index::entry_size;
pub use crate::record_log::share::SharedRecord;
pub use crate::record_log::{
    Group, RECORD_BYTES_MAX, RecordLog, RecordLogOptions, RecordLogStats, SMALL_BYTES_MAX, SMALL_COUNT_MAX,
    SMALL_KEY_BYTES_MAX,
};
#[doc(hidden)]
pub use crate::state::size::{
    oldest::OldEntry,
    protected::{is_exempt_entry, is_protected_namespace},
};
