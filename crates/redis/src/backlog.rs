//! The requests that a client sends while it reads no replies.
//!
//! Most clients write a whole pipeline before they read. The node has to accept all of it, or both sides wait
//! for ever. Invariant: the backlog holds about one chunk in memory, and the older chunks in a temporary file.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::sync::{Arc, Mutex};

use bytes::BytesMut;
use pentad_server::accounts::Account;
use pentad_server::host::free_bytes;
use tokio::task::spawn_blocking;

use crate::server::locked;

const CHUNK_BYTES: usize = 128 << 10;
/// The limit on the backlog files of all connections together. Clients that never read must not fill the disk, so the
/// files also leave as much space free as they take.
const FILES_BYTES_MAX: u64 = 4 << 30;

/// The temporary files of a node. Beyond their limit, the connection with the longest file ends.
#[derive(Default)]
pub(crate) struct BacklogFiles {
    /// The files by the id of their connection.
    files: HashMap<u64, FileUsage>,
    /// The length of all files together.
    bytes: u64,
}

/// The length of one backlog file, and the connection that owns the file.
#[derive(Clone)]
struct FileUsage {
    bytes: u64,
    account: Arc<Account>,
}

impl BacklogFiles {
    /// Counts `bytes` more in the file of a connection. `free_bytes` is the free space for the files, if it is known.
    fn grow(&mut self, account: &Arc<Account>, bytes: u64, free_bytes: Option<u64>) {
        let new_file = || FileUsage { bytes: 0, account: Arc::clone(account) };
        self.files.entry(account.id()).or_insert_with(new_file).bytes += bytes;
        self.bytes += bytes;
        if self.bytes > FILES_BYTES_MAX.min(free_bytes.unwrap_or(u64::MAX))
            && let Some(FileUsage { bytes, account: longest }) =
                self.files.values().max_by_key(|file| file.bytes).cloned()
        {
            let from = longest.peer().map(tracing::field::display);
            tracing::warn!(
                from,
                bytes,
                "a Redis client sends requests and reads no replies; it is disconnected"
            );
            longest.close();
            self.remove(&longest);
        }
    }

    fn remove(&mut self, account: &Account) {
        if let Some(file) = self.files.remove(&account.id()) {
            self.bytes -= file.bytes;
        }
    }
}

/// The unparsed requests of one connection: the bytes `read..written` of `file`, followed by `tail`.
pub(crate) struct Backlog {
    account: Arc<Account>,
    files: Arc<Mutex<BacklogFiles>>,
    /// The newest bytes.
    pub(crate) tail: BytesMut,
    /// The file has no name, so it vanishes with the connection or the process.
    file: Option<Arc<File>>,
    read: u64,
    written: u64,
}

impl Backlog {
    pub(crate) fn new(account: Arc<Account>, files: Arc<Mutex<BacklogFiles>>) -> Self {
        Self { account, files, tail: BytesMut::new(), file: None, read: 0, written: 0 }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.file.is_none() && self.tail.is_empty()
    }

    /// Moves whole chunks from memory into the file.
    pub(crate) async fn spill(&mut self) -> io::Result<()> {
        while self.tail.len() >= CHUNK_BYTES {
            let free_bytes = spawn_blocking(|| free_bytes(&std::env::temp_dir())).await?;
            locked(&self.files).grow(&self.account, CHUNK_BYTES as u64, free_bytes);
            if self.account.is_closed() {
                return Err(io::ErrorKind::ConnectionAborted.into());
            }
            let file = self.file.take();
            let chunk = self.tail.split_to(CHUNK_BYTES);
            let offset = self.written;
            let write = move || {
                let file = file.map_or_else(|| tempfile::tempfile().map(Arc::new), Ok)?;
                (&*file).seek(SeekFrom::Start(offset))?;
                (&*file).write_all(&chunk).map(|()| file)
            };
            self.file = Some(spawn_blocking(write).await??);
            self.written += CHUNK_BYTES as u64;
        }
        Ok(())
    }

    /// Takes the oldest bytes.
    pub(crate) async fn take(&mut self) -> io::Result<BytesMut> {
        let Some(file) = self.file.clone() else { return Ok(std::mem::take(&mut self.tail)) };
        let mut chunk = BytesMut::zeroed(CHUNK_BYTES);
        let offset = self.read;
        self.read += CHUNK_BYTES as u64;
        if self.read == self.written {
            self.file = None;
            self.read = 0;
            self.written = 0;
            locked(&self.files).remove(&self.account);
        }
        let read = move || {
            (&*file).seek(SeekFrom::Start(offset))?;
            (&*file).read_exact(&mut chunk).map(|()| chunk)
        };
        spawn_blocking(read).await?
    }
}

impl Drop for Backlog {
    fn drop(&mut self) {
        locked(&self.files).remove(&self.account);
    }
}

#[cfg(test)]
mod tests {
    use pentad_server::accounts::Accounts;

    use super::*;

    fn connect<const N: usize>() -> [Arc<Account>; N] {
        let accounts = Arc::<Accounts>::default();
        std::array::from_fn(|_| accounts.unlisted())
    }

    #[test]
    fn f35_the_longest_file_gives_way_when_all_reach_their_limit() {
        let mut files = BacklogFiles::default();
        let accounts = connect();
        for (account, gigabytes) in accounts.iter().zip([1, 3, 1]) {
            files.grow(account, gigabytes << 30, None);
        }
        assert_eq!(accounts.map(|account| account.is_closed()), [false, true, false]);
        assert_eq!(files.bytes, 2 << 30);
    }

    /// The only limit was 4 GiB, so one client filled any smaller disk.
    #[test]
    fn f36_the_files_take_at_most_half_of_the_free_space() {
        let mut files = BacklogFiles::default();
        let accounts = connect::<2>();
        let disk_bytes = 100 << 20;
        files.grow(&accounts[0], 1 << 20, Some(disk_bytes));
        let mut peak_bytes = 0;
        while !accounts[1].is_closed() {
            peak_bytes = files.bytes;
            files.grow(&accounts[1], 1 << 20, Some(disk_bytes - files.bytes));
        }
        assert_eq!((peak_bytes, files.bytes), (50 << 20, 1 << 20));
        assert!(!accounts[0].is_closed());
    }

    #[tokio::test]
    async fn bytes_keep_their_order_in_bounded_memory() {
        let [account] = connect();
        let mut backlog = Backlog::new(account, Arc::default());
        let mut sent = Vec::new();
        let mut taken = Vec::new();
        for round in 0..20 {
            let bytes = vec![round; CHUNK_BYTES * 2 / 3];
            sent.extend_from_slice(&bytes);
            backlog.tail.extend_from_slice(&bytes);
            backlog.spill().await.unwrap();
            assert!(backlog.tail.len() < CHUNK_BYTES);
            while round % 10 == 9 && !backlog.is_empty() {
                taken.extend_from_slice(&backlog.take().await.unwrap());
            }
        }
        assert!(sent == taken);
        assert_eq!(locked(&backlog.files).bytes, 0);
    }
}
