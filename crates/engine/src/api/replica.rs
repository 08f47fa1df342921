//! The methods of `Store` for programs that replicate a store, such as `pentad-cluster-backend`.
//!
//! They give out read-only handles, read system entries, identify the store, and report positions in its log.
//! Ordinary reads and counts do not see system entries, so a replica can record its own progress in the same
//! commit as the data.

use bytes::Bytes;

use super::store::Store;
use crate::error::Result;
use crate::numbers::{LogOffset, Timestamp};
use crate::value::Value;

/// # For replicas
///
/// These methods serve programs that replicate a store. Ordinary programs need none of them.
impl Store {
    /// A handle of the same store and keyspace that refuses every change, and closing, with
    /// [`ErrorKind::ReadOnly`](crate::ErrorKind::ReadOnly). It can read, watch, verify and take backups.
    /// Handles of namespaces that are opened through it are read-only as well.
    ///
    /// ```
    /// # let dir = tempfile::tempdir()?;
    /// # let store = pentad_engine::Store::open(dir.path())?;
    /// let reader = store.read_only_handle();
    /// store.put("key", "value")?;
    /// assert!(reader.contains_key("key")? && reader.is_read_only());
    /// assert_eq!(reader.delete("key").unwrap_err().kind(), pentad_engine::ErrorKind::ReadOnly);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn read_only_handle(&self) -> Self {
        Self { reads_only: true, ..self.clone() }
    }

    /// Reads a system entry without copying its value; see [`Batch::put_system`](crate::Batch::put_system).
    ///
    /// ```
    /// # let dir = tempfile::tempdir()?;
    /// # let store = pentad_engine::Store::open(dir.path())?;
    /// let mut batch = pentad_engine::Batch::new();
    /// batch.put("stock", "7").put_system("feed/position", "1024");
    /// store.commit(batch)?;
    /// assert_eq!(store.get_system("feed/position")?.as_deref(), Some(&b"1024"[..]));
    /// assert_eq!((store.len(), store.get("feed/position")?.is_none()), (1, true));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// As [`Store::get`].
    pub fn get_system(&self, key: impl AsRef<[u8]>) -> Result<Option<Value>> {
        self.state().system_value(key.as_ref())
    }

    /// The system entries whose keys start with `prefix`, sorted by key; all of them for an empty prefix.
    /// Each entry is the newest one. While others write, the entries need not belong to one moment.
    ///
    /// # Errors
    ///
    /// As [`Store::get`], and [`ErrorKind::Damaged`](crate::ErrorKind::Damaged) when a damaged entry could be
    /// one of them.
    pub fn system_entries(&self, prefix: impl AsRef<[u8]>) -> Result<Vec<(Bytes, Bytes)>> {
        self.state().system_pairs(prefix.as_ref())
    }

    /// Sixteen random bytes that distinguish this store from every other one, including a restored copy of
    /// it.
    pub fn incarnation(&self) -> [u8; 16] {
        self.state().log.identity.incarnation
    }

    /// The wall clock at the last restore of this store from a backup; `None` if it was never restored. The
    /// replicas of a cluster agree on this value.
    ///
    /// A restored store uses the sequences of its lost commits again. So a program that keeps a sequence
    /// elsewhere should keep this value with it, and start anew when the value changes.
    pub fn restored_at(&self) -> Option<Timestamp> {
        self.state().log.identity.restored_at()
    }

    /// Records [`Store::clock_offset`], the lead of store time over the wall clock, as permanent, so that
    /// replicas of this store use it too. The store must not be shared between processes.
    #[doc(hidden)]
    pub fn make_clock_offset_permanent(&self) -> Result<()> {
        let store = self.writable()?.current();
        store.state.lifecycle.check_writable()?;
        store.state.make_clock_offset_permanent();
        store.committer.record_settings()
    }

    /// The end of the log as of the last visible commit.
    pub fn tail(&self) -> LogOffset {
        self.state().published.tail()
    }

    /// For the `pentad` command: the bytes of the commits that the log retains. The call searches the log for
    /// the oldest of these commits.
    #[doc(hidden)]
    pub fn retained_bytes(&self) -> Result<u64> {
        Ok(self.state().retained_bytes(self.tail())?.unwrap_or(0))
    }

    /// The next store time at which an entry of any keyspace expires; `None` if no entry has a deadline.
    ///
    /// The result can be the deadline of an entry that has been replaced since. Such a stale deadline is
    /// reported at most once, and forgotten when it has passed. The call takes time in proportion to the
    /// number of deadlines that have passed since the last call.
    pub fn next_deadline(&self) -> Option<Timestamp> {
        self.state().index.next_deadline(self.now())
    }
}
