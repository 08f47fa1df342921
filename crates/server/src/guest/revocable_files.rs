//! `RevocableFiles`: the files that a server lends to a backup in its own process.
//!
//! A store neither compacts nor closes while it lends its files, and the target of a backup may hang.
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
    record: Vec<u8>,
    /// A task of the server owns the files.
    files: Weak<dyn BackupFiles>,
    /// Notifies that task of each read, and of the drop.
    reads: watch::Sender<()>,
}

impl RevocableFiles {
    /// Must run on the threads of the server.
    pub(super) fn new(
        files: Arc<dyn BackupFiles>,
        closing: impl Future<Output = ()> + Send + 'static,
    ) -> Self {
        let (reads, mut seen_reads) = watch::channel(());
        let revocable = Self { record: files.record().to_vec(), files: Arc::downgrade(&files), reads };
        spawn(async move {
            let unused = async { while let Ok(Ok(())) = timeout(IDLE_MAX, seen_reads.changed()).await {} };
            tokio::select! {
                () = unused => {}
                () = closing => {}
            }
            drop(files);
        });
        revocable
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

    /// A target that hung kept a node from compacting for ever.
    #[tokio::test(start_paused = true)]
    async fn only_a_stalled_backup_loses_its_files() {
        let files = RevocableFiles::new(Arc::new(NoFiles), std::future::pending());
        for _ in 0..5 {
            sleep(IDLE_MAX / 2).await;
            files.read("", 0, &mut []).unwrap();
        }
        sleep(IDLE_MAX * 2).await;
        assert_eq!(files.read("", 0, &mut []).unwrap_err().kind(), ErrorKind::Unavailable);
    }
}
