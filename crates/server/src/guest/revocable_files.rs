//! `RevocableFiles`: the files that a server lends to a backup in its own process.
//!
//! A store neither compacts nor closes while it lends its files, and the target of a backup may hang. So the
//! backup gets only a weak reference to the files. A task of the server holds the strong one, and takes the
//! files back by dropping it. Later reads of the backup then fail.
//!
//! Invariant: the server takes the files back when it closes, or when the backup stops reading them.

use std::sync::{Arc, Weak};
use std::time::Duration;

use pentad_keyspace::files::BackupFiles;
use pentad_keyspace::{Error, ErrorKind, Result};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::host::spawn;

/// How long a backup may work on its target between two reads.
const IDLE_MAX: Duration = Duration::from_secs(600);

pub(super) struct RevocableFiles {
    /// A copy of the record that describes the backup. It stays readable after the files are taken back.
    record: Vec<u8>,
    /// A task of the server owns the files.
    files: Weak<dyn BackupFiles>,
    /// Notifies that task of each read. Dropping this sender ends the task.
    reads: watch::Sender<()>,
}

impl RevocableFiles {
    /// Starts the task that owns `files` until `closing` ends, at the latest. Call this on the threads of the
    /// server.
    pub(super) fn new(
        files: Arc<dyn BackupFiles>,
        closing: impl Future<Output = ()> + Send + 'static,
    ) -> Self {
        let (reads, seen_reads) = watch::channel(());
        let revocable = Self { record: files.record().to_vec(), files: Arc::downgrade(&files), reads };
        spawn(async move {
            tokio::select! {
                () = wait_until_unused(seen_reads) => {}
                () = closing => {}
            }
            drop(files);
        });
        revocable
    }
}

/// Returns when the backup has not read for `IDLE_MAX`, or has dropped its `RevocableFiles`.
async fn wait_until_unused(mut reads: watch::Receiver<()>) {
    loop {
        let has_read = matches!(timeout(IDLE_MAX, reads.changed()).await, Ok(Ok(())));
        if !has_read {
            return;
        }
    }
}

impl BackupFiles for RevocableFiles {
    fn record(&self) -> &[u8] {
        &self.record
    }

    fn length(&self, segment: &str) -> Option<u64> {
        self.files.upgrade()?.length(segment)
    }

    fn read(&self, segment: &str, at: u64, buffer: &mut [u8]) -> Result<()> {
        let Some(files) = self.files.upgrade() else {
            let text =
                "the server has taken its files back, because it is stopping or the backup has stalled";
            return Err(Error::new(ErrorKind::Unavailable, text));
        };
        self.reads.send_replace(());
        files.read(segment, at, buffer)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    struct NoFiles;

    impl BackupFiles for NoFiles {
        fn record(&self) -> &[u8] {
            &[]
        }

        fn length(&self, _: &str) -> Option<u64> {
            None
        }

        fn read(&self, _: &str, _: u64, _: &mut [u8]) -> Result<()> {
            Ok(())
        }
    }

    /// Regression: a target that hung kept a node from compacting for ever.
    #[tokio::test(start_paused = true)]
    async fn only_a_stalled_backup_loses_its_files() {
        let files = RevocableFiles::new(Arc::new(NoFiles), std::future::pending());
        // Regular reads keep the files for longer than `IDLE_MAX`.
        for _ in 0..5 {
            sleep(IDLE_MAX / 2).await;
            files.read("", 0, &mut []).unwrap();
        }

        sleep(IDLE_MAX * 2).await;
        assert_eq!(files.read("", 0, &mut []).unwrap_err().kind(), ErrorKind::Unavailable);
    }
}
