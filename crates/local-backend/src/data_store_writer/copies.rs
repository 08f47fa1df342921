//! Moves entries between stores: `copy`, and `transfer`, which deletes the source entry once the copy is
//! durable.
//!
//! Invariant: at every moment of a transfer at least one of the two stores has the entry. An overwrite
//! between the copy and the delete is not lost, because the delete depends on the sequence that was copied.

use std::io::{self, ErrorKind, Write};

use pentad_engine::{Batch, Durability, EntryInfo, Error, Expect, Expiry, Payload, Store, escape_key};

use super::handoff::{Caller, on_thread};
use super::streams::{PIECE_BYTES, in_words, read_piece};
use super::tail_after;
use crate::backend::LocalBackend;
use crate::errors::io_error;

/// The longest value, in bytes, that is verified on the polling thread. Longer ones would hold it up.
const POLLED_BYTES_MAX: u64 = 1 << 20;

/// An entry to be copied: its value, and its metadata at the time of reading.
type Staged = (Payload<'static>, EntryInfo);

/// The arguments of a copy, which the polling thread and the helper thread share.
#[derive(Clone, Debug)]
struct Route {
    source: Store,
    target: Store,
    key: Vec<u8>,
    /// Longer values are copied as streams.
    value_bytes_max: u64,
    attempted: String,
}

impl LocalBackend {
    pub(super) async fn copy_entry(&self, key: &[u8], target: &Self) -> io::Result<u64> {
        let route = self.route("copy", key, target)?;
        let (payload, info) = route.stage().await?.ok_or_else(|| route.missing())?;
        tail_after(target.store.submit(route.put(payload, info)), &route.attempted).await
    }

    pub(super) async fn transfer_entry(&self, key: &[u8], target: &Self) -> io::Result<u64> {
        let route = self.route("transfer", key, target)?;
        let mut copied = None;
        loop {
            let Some((payload, info)) = route.stage().await? else {
                // The entry was copied, and then deleted by another caller or expired. So the target has it,
                // the source does not, and the transfer has succeeded.
                return copied.ok_or_else(|| route.missing());
            };
            let mut put = route.put(payload, info);
            // Sync regardless of the target's default, because the next step deletes the source entry.
            put.durability(Durability::Disk);
            let tail = tail_after(target.store.submit(put), &route.attempted).await?;
            copied = Some(tail);

            let delete = self.commit(|batch| {
                batch.when(key, Expect::Unmodified(info.sequence)).delete(key);
            });
            let outcome = delete.await.map_err(|error| route.failed(error))?;
            if outcome.applied {
                return Ok(tail);
            }
        }
    }

    fn route(&self, verb: &str, key: &[u8], target: &Self) -> io::Result<Route> {
        let path = target.store.path().display();
        let attempted = format!("cannot {verb} {} to {path}", escape_key(key));
        if self.store.same_keyspace(&target.store) {
            let text = format!("{attempted}: that is the store that it is in; nothing was written");
            return Err(io::Error::new(ErrorKind::InvalidInput, text));
        }
        Ok(Route {
            source: self.store.clone(),
            target: target.store.clone(),
            key: key.to_vec(),
            value_bytes_max: target.limits.value_bytes_max,
            attempted,
        })
    }
}

impl Route {
    /// Prepares the entry for the target in a way that suits its length; `None` if it does not exist.
    async fn stage(&self) -> io::Result<Option<Staged>> {
        let Some(info) = self.info()? else { return Ok(None) };
        if info.length <= POLLED_BYTES_MAX.min(self.value_bytes_max) {
            return self.stage_value();
        }
        let route = self.clone();
        on_thread("pentad-copy", move |caller| route.stage_long(caller))?.await?
    }

    /// A value that borrows from the source's memory map. The commit in the target reads it there.
    fn stage_value(&self) -> io::Result<Option<Staged>> {
        self.unchanged(|| self.source.get(&self.key).map_err(|error| self.failed(error)))
            .map(|found| found.map(|(value, info)| (value.into(), info)))
    }

    /// Verifies the value and, if it is too long for a commit, writes it into a stream of the target. Blocks.
    fn stage_long(&self, caller: &Caller<io::Result<Option<Staged>>>) -> io::Result<Option<Staged>> {
        // The entry may have been overwritten since its length was read.
        let Some(info) = self.info()? else { return Ok(None) };
        if info.length <= self.value_bytes_max {
            return self.stage_value();
        }
        let reader = self.unchanged(|| self.source.reader(&self.key).map_err(|error| self.failed(error)))?;
        let Some((mut reader, info)) = reader else { return Ok(None) };
        let mut stream = self.target.stream().map_err(|error| self.failed(error))?;
        let mut piece = vec![0; PIECE_BYTES];
        loop {
            if caller.is_gone() {
                return Err(io::Error::new(
                    ErrorKind::Interrupted,
                    format!("{}: nobody waits for it", self.attempted),
                ));
            }
            let length =
                read_piece(&mut reader, &mut piece).map_err(|error| in_words(&self.attempted, &error))?;
            if length == 0 {
                break;
            }
            stream.write_all(&piece[..length]).map_err(|error| in_words(&self.attempted, &error))?;
        }
        let staged = stream.finish().map_err(|error| self.failed(error))?;
        Ok(Some((staged.into(), info)))
    }

    /// Calls `read` and returns its result with the metadata of the same version of the entry.
    fn unchanged<T>(&self, read: impl Fn() -> io::Result<Option<T>>) -> io::Result<Option<(T, EntryInfo)>> {
        loop {
            let Some(before) = self.info()? else { return Ok(None) };
            let Some(found) = read()? else { continue };
            // A sequence never returns, so equal sequences before and after prove that `read` saw this
            // version.
            match self.info()? {
                Some(after) if after.sequence == before.sequence => return Ok(Some((found, after))),
                _ => {}
            }
        }
    }

    fn info(&self) -> io::Result<Option<EntryInfo>> {
        self.source.entry_info(&self.key).map_err(|error| self.failed(error))
    }

    fn put(&self, payload: Payload<'_>, info: EntryInfo) -> Batch {
        let mut batch = Batch::new();
        let deadline = info.deadline.map(|at| self.target.to_store_time(self.source.to_wall_time(at)));
        batch.put_expiring(&self.key, payload, deadline.map_or(Expiry::Never, Expiry::At));
        batch
    }

    fn missing(&self) -> io::Error {
        let path = self.source.path().display();
        io::Error::new(ErrorKind::NotFound, format!("{}: there is no such key in {path}", self.attempted))
    }

    fn failed(&self, error: Error) -> io::Error {
        io_error(&self.attempted, error)
    }
}
