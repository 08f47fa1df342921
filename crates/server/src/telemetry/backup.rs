//! The state of the continuous backup of a server. Its program runs the backup, and the server only shows it.

use std::fmt::Debug;
use std::time::Duration;

/// Reports the state of a backup, without waiting.
pub trait BackupMonitor: Debug + Send + Sync {
    fn state(&self) -> BackupState;
}

#[derive(Debug, Default)]
pub struct BackupState {
    /// False while the backup is the task of another node.
    pub is_active: bool,
    pub lag: Duration,
    /// The last commit in the backup.
    pub sequence: Option<u64>,
    pub failures: u64,
    /// The reason why the last round has failed.
    pub error: Option<String>,
}
