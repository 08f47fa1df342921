//! `Backlog`: the requests that a client sends while it reads no replies.
//!
//! Most clients write a whole pipeline before they read. The node has to accept all of it, or both sides wait
//! for ever. So while a write of replies waits, the connection keeps reading:
//!
//! 1. It appends the received bytes to `Backlog::tail`, in memory.
//! 2. [`Backlog::spill`] moves each full *chunk* of 128 KiB from there to a temporary file.
//! 3. Later, [`Backlog::take`] returns the bytes in their order: the chunks of the file, and then the tail.
//!
//! [`BacklogFiles`] limits the files of all connections together. An `Account` is the server's record of one
//! connection, through which the connection can be closed.
//!
//! Invariant: the backlog holds about one chunk in memory, and the older chunks in a temporary file.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::sync::{Arc, Mutex};

use bytes::BytesMut;
use pentad_server::accounts::Account;
use pentad_server::host::free_bytes;
use tokio::task::spawn_blocking;

use crate::server::locked;

/// The unit in which the file is written and read.
const CHUNK_BYTES: usize = 128 << 10;
/// The limit on the backlog files of all connections together.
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
    /// Counts `bytes` more in the file of a connection. If the files then exceed their limit, this closes the
    /// connection with the longest file, which may be another connection. `free_bytes` is the free space on
    /// their disk, if it is known.
    fn grow(&mut self, account: &Arc<Account>, bytes: u64, free_bytes: Option<u64>) {
        let new_file = || FileUsage { bytes: 0, account: Arc::clone(account) };
        self.files.entry(account.id()).or_insert_with(new_file).bytes += bytes;
        self.bytes += bytes;
        // Clients that never read must not fill the disk, so the files also leave as much space free as they
        // take.
        let bytes_max = FILES_BYTES_MAX.min(free_bytes.unwrap_or(u64::MAX));
        if self.bytes > bytes_max {
            self.close_longest();
        }
    }

    /// Closes the connection with the longest file, and stops counting that file.
    fn close_longest(&mut self) {
        let Some(longest) = self.files.values().max_by_key(|file| file.bytes) else { return };
        let FileUsage { bytes, account } = longest.clone();
        let from = account.peer().map(tracing::field::display);
        tracing::warn!(from, bytes, "a Redis client sends requests and reads no replies; it is disconnected");
        account.close();
        self.remove(&account);
    }

    /// Stops counting the file of a connection, if it has one.
    fn remove(&mut self, account: &Account) {
        if let Some(file) = self.files.remove(&account.id()) {
            self.bytes -= file.bytes;
        }
    }
}

/// The unparsed requests of one connection: the bytes `read_offset..write_offset` of `file`, followed by
/// `tail`.
pub(crate) struct Backlog {
    account: Arc<Account>,
    /// The lengths of the files of all connections.
    files: Arc<Mutex<BacklogFiles>>,
    /// The newest bytes.
    pub(crate) tail: BytesMut,
    /// The older bytes; `None` if there are none. The file has no name, so it vanishes with the connection or
    /// the process.
    file: Option<Arc<File>>,
    read_offset: u64,
    write_offset: u64,
}

impl Backlog {
    pub(crate) fn new(account: Arc<Account>, files: Arc<Mutex<BacklogFiles>>) -> Self {
        Self { account, files, tail: BytesMut::new(), file: None, read_offset: 0, write_offset: 0 }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.file.is_none() && self.tail.is_empty()
    }

    /// Moves whole chunks from memory into the file.
    pub(crate) async fn spill(&mut self) -> io::Result<()> {
        while self.tail.len() >= CHUNK_BYTES {
            let free_bytes = spawn_blocking(|| free_bytes(&std::env::temp_dir())).await?;
            locked(&self.files).grow(&self.account, CHUNK_BYTES as u64, free_bytes);
            // `grow` may have closed this very connection.
            if self.account.is_closed() {
                return Err(io::ErrorKind::ConnectionAborted.into());
            }
            let file = self.file.take();
            let chunk = self.tail.split_to(CHUNK_BYTES);
            let offset = self.write_offset;
            let written_file = spawn_blocking(move || write_chunk(file, offset, &chunk)).await??;
            self.file = Some(written_file);
            self.write_offset += CHUNK_BYTES as u64;
        }
        Ok(())
    }

    /// Takes the oldest bytes: the next chunk of the file, or else the whole tail.
    pub(crate) async fn take(&mut self) -> io::Result<BytesMut> {
        let Some(file) = self.file.clone() else { return Ok(std::mem::take(&mut self.tail)) };
        let mut chunk = BytesMut::zeroed(CHUNK_BYTES);
        let offset = self.read_offset;
        self.read_offset += CHUNK_BYTES as u64;
        if self.read_offset == self.write_offset {
            // This is the last chunk. The clone in `file` keeps the file open for the read below.
            self.file = None;
            self.read_offset = 0;
            self.write_offset = 0;
            locked(&self.files).remove(&self.account);
        }
        let read = move || {
            (&*file).seek(SeekFrom::Start(offset))?;
            (&*file).read_exact(&mut chunk).map(|()| chunk)
        };
        spawn_blocking(read).await?
    }
}

/// Writes `chunk` at `offset`, into a new temporary file if `file` is `None`. Returns the file.
fn write_chunk(file: Option<Arc<File>>, offset: u64, chunk: &[u8]) -> io::Result<Arc<File>> {
    let file = match file {
        Some(file) => file,
        None => Arc::new(tempfile::tempfile()?),
    };
    (&*file).seek(SeekFrom::Start(offset))?;
    (&*file).write_all(chunk)?;
    Ok(file)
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

    /// The accounts of `N` new connections.
    fn connect<const N: usize>() -> [Arc<Account>; N] {
        let accounts = Arc::<Accounts>::default();
        std::array::from_fn(|_| accounts.unlisted())
    }

    #[test]
    fn f35_the_longest_file_gives_way_when_all_reach_their_limit() {
        let mut files = BacklogFiles::default();
        let accounts = connect();
        // The third file raises the sum to 5 GiB, above the limit of 4 GiB. The file of 3 GiB has to go.
        for (account, gigabytes) in accounts.iter().zip([1, 3, 1]) {
            files.grow(account, gigabytes << 30, None);
        }
        assert_eq!(accounts.map(|account| account.is_closed()), [false, true, false]);
        assert_eq!(files.bytes, 2 << 30);
    }

    /// The limit of 4 GiB alone would let one client fill any smaller disk.
    #[test]
    fn f36_the_files_take_at_most_half_of_the_free_space() {
        let mut files = BacklogFiles::default();
        let accounts = connect::<2>();
        let disk_bytes = 100 << 20;
        files.grow(&accounts[0], 1 << 20, Some(disk_bytes));
        // The second file grows by 1 MiB at a time, until the files take more than the disk has left.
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
        // Each round adds two thirds of a chunk, so chunks begin within the bytes of a round. Every tenth
        // round empties the backlog.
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
