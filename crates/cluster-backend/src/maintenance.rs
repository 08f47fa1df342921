//! The background tasks of a node.
//!
//! | file | contents |
//! | --- | --- |
//! | `tasks` | starts the tasks; proposes clock entries, discards abandoned uploads, promotes learners |
//! | `snapshots` | takes snapshots: by the size of the log, to release deleted files, and on request |
//! | `disk_space` | frees space before the disk is full |
//! | `health_monitor` | reports elections, lost members and slow disks |
//! | `replica_check` | finds replicas that differ |

mod disk_space;
mod health_monitor;
pub(crate) mod replica_check;
pub(crate) mod snapshots;
pub(crate) mod tasks;
