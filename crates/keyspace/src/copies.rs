//! Copies or moves an entry between two keyspaces, in any two backends.
//!
//! - `copy` reads the entry from the source, and puts it into the target.
//! - `transfer` makes a durable copy, and then deletes the entry from the source. The delete has the
//!   condition that the source still has the copied version. If the entry has changed, the transfer copies it
//!   again.
//! - `carry` fetches the value for both. It streams a long value into an upload of the target.
//!
//! Invariant: at every moment of a transfer, at least one of the two keyspaces has the entry. An overwrite
//! between the copy and the delete is not lost, because the delete depends on the version that was copied.

use crate::batch::{Batch, Content, Durability, Expect, Outcome};
use crate::blocking::Blocking;
use crate::error::{Error, ErrorKind, Result, escape_key};
use crate::handoff::on_thread;
use crate::keyspace::{At, Keyspace};
use crate::view::{Info, Lookup, SHORT_BYTES_MAX, View};

/// If a transfer reads its own copy from the source this often in a row, the source and the target must be
/// the same store.
const OWN_COPIES_MAX: usize = 100;

/// One copy of an entry.
struct Copied {
    /// The outcome of the commit in the target.
    outcome: Outcome,
    /// The version of the entry in the source.
    info: Info,
}

/// Copies the entry of `key` with its deadline, and returns the end of the target's log. As in
/// `AsyncDataStoreWriter`, a key and its hash name one entry.
///
/// # Errors
///
/// The errors of both backends. [`ErrorKind::KeyNotFound`] if the key is absent, and
/// [`ErrorKind::InvalidInput`] if the target is the source.
pub async fn copy(source: &dyn Keyspace, key: &[u8], target: &dyn Keyspace) -> Result<u64> {
    let copying = async {
        let copied = copy_once(source, key, target, Durability::Default).await?;
        Ok(copied.ok_or_else(|| missing(source))?.outcome.tail)
    };
    copying.await.map_err(attempted("copy", key, target))
}

/// Like [`copy`], and deletes the entry from `source` when it is durable in `target`.
///
/// # Errors
///
/// As [`copy`].
pub async fn transfer(source: &dyn Keyspace, key: &[u8], target: &dyn Keyspace) -> Result<u64> {
    copy_and_delete(source, key, target).await.map_err(attempted("transfer", key, target))
}

/// The work of `transfer`. Each pass of the loop makes one copy, and tries to delete the copied version.
async fn copy_and_delete(source: &dyn Keyspace, key: &[u8], target: &dyn Keyspace) -> Result<u64> {
    let mut previous_copy: Option<Copied> = None;
    // `copy_once` cannot always tell that the source is the target: a directory and its server have different
    // ids. Each copy then overwrites the source and fails the delete, so this count ends the loop.
    let mut own_copies = 0;
    while own_copies < OWN_COPIES_MAX {
        let Some(Copied { outcome, info }) = copy_once(source, key, target, Durability::Durable).await?
        else {
            return match previous_copy {
                // Another caller has deleted the entry after it was copied, so the transfer has succeeded.
                Some(previous) => Ok(previous.outcome.tail),
                None => Err(missing(source)),
            };
        };
        let mut delete = Batch::new();
        delete.merges_hashes = true;
        delete.when(key, Expect::Unmodified(info.sequence)).delete(key);
        let is_deleted = source.commit(delete).await?.applied;
        if is_deleted {
            return Ok(outcome.tail);
        }

        if let Some(previous) = &previous_copy {
            // The condition has failed twice on an unchanged entry. So the source ignores `merges_hashes`,
            // and its condition does not find the entry.
            if previous.info.sequence == info.sequence {
                let text = "the source cannot delete an entry that is stored under its hash alone; both stores have it";
                return Err(Error::new(ErrorKind::Unsupported, text));
            }
            let is_own_copy =
                previous.outcome.sequence == Some(info.sequence) && previous.info.checksum == info.checksum;
            own_copies = if is_own_copy { own_copies + 1 } else { 0 };
        }
        previous_copy = Some(Copied { outcome, info });
    }
    Err(Error::new(ErrorKind::InvalidInput, "the source and the target are the same store"))
}

/// Reads a value of `view` and its metadata, so that a batch of `target` can put the value. `None` if the
/// entry is absent. A long value is uploaded in bounded memory, by another thread.
///
/// # Errors
///
/// The errors of both backends.
pub async fn carry(
    view: &dyn View,
    lookup: Lookup<'_>,
    target: &dyn Keyspace,
) -> Result<Option<(Content, Info)>> {
    let Some(info) = view.info(lookup).await? else { return Ok(None) };
    if info.length <= SHORT_BYTES_MAX.min(target.capabilities().kv_value_bytes_max) {
        return Ok(view.get(lookup).await?.map(|value| (value.into(), info)));
    }
    let Some(pieces) = view.pieces(lookup).await? else { return Ok(None) };
    let mut upload = target.upload()?;
    let started = on_thread("pentad-copy", move |caller| {
        for piece in Blocking(pieces) {
            if caller.is_gone() {
                return Err(Error::new(ErrorKind::Other, "the caller cancelled the copy"));
            }
            upload.write(&piece?)?;
        }
        upload.finish()
    });
    let uploading = started?;
    // The outer error is a panic of the thread, and the inner error is a failed read or upload.
    let staged = uploading.await??;
    Ok(Some((staged.into(), info)))
}

/// Writes the current entry into `target`. Returns `None` if `source` has no such entry.
async fn copy_once(
    source: &dyn Keyspace,
    key: &[u8],
    target: &dyn Keyspace,
    durability: Durability,
) -> Result<Option<Copied>> {
    if source.store_id() == target.store_id() && source.name() == target.name() {
        return Err(Error::new(
            ErrorKind::InvalidInput,
            "the source and the target are the same store; nothing was written",
        ));
    }
    let view = source.view(At::NOW).await?;
    let Some((value, info)) = carry(&*view, Lookup::KeyOrHash(key), target).await? else { return Ok(None) };
    let mut batch = Batch::new();
    batch.put_content(key, value, info.deadline);
    batch.durability = durability;
    batch.tail = true;
    batch.merges_hashes = true;
    Ok(Some(Copied { outcome: target.commit(batch).await?, info }))
}

fn missing(source: &dyn Keyspace) -> Error {
    Error::new(ErrorKind::KeyNotFound, format!("there is no such key in {}", source.place()))
}

/// Puts the attempted action in front of the message of an error.
fn attempted(verb: &str, key: &[u8], target: &dyn Keyspace) -> impl FnOnce(Error) -> Error {
    move |error| error.context(format_args!("cannot {verb} {} to {}", escape_key(key), target.place()))
}
