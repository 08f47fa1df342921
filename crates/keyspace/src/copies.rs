//! Moves entries between two keyspaces, in any two backends.
//!
//! Invariant: at every moment of a transfer at least one of the two has the entry. An overwrite between the copy and
//! the delete is not lost, because the delete depends on the version that was copied.

use crate::batch::{Batch, Content, Durability, Expect, Outcome};
use crate::blocking::Blocking;
use crate::error::{Error, ErrorKind, Result, escape_key};
use crate::handoff::on_thread;
use crate::keyspace::{At, Keyspace};
use crate::view::{Info, Lookup, SHORT_BYTES_MAX, View};

/// A transfer that reads its own copy this often in a row has its source as its target.
const COPIES_MAX: usize = 100;

/// Copies the entry of `key` with its deadline, and returns the end of the target's log. As in
/// `AsyncDataStoreWriter`, a key and its hash name one entry.
///
/// # Errors
///
/// The errors of both backends. [`ErrorKind::KeyNotFound`] if the key is absent, and
/// [`ErrorKind::InvalidInput`] if the target is the source.
pub async fn copy(source: &dyn Keyspace, key: &[u8], target: &dyn Keyspace) -> Result<u64> {
    let copy = async {
        let copied = put(source, key, target, Durability::Default).await?.ok_or_else(|| missing(source))?;
        Ok(copied.outcome.tail)
    };
    copy.await.map_err(attempted("copy", key, target))
}

/// Like [`copy`], and deletes the entry from `source` when it is durable in `target`.
///
/// # Errors
///
/// As [`copy`].
pub async fn transfer(source: &dyn Keyspace, key: &[u8], target: &dyn Keyspace) -> Result<u64> {
    let transfer = async {
        let mut last: Option<Copied> = None;
        // A directory and its server have different ids. But there each copy is the next version of the source.
        let mut own_copies = 0;
        while own_copies < COPIES_MAX {
            let Some(Copied { outcome, info }) = put(source, key, target, Durability::Durable).await? else {
                // If the entry is gone after a copy, another caller has deleted it. The transfer has succeeded then.
                return last.map(|last| last.outcome.tail).ok_or_else(|| missing(source));
            };
            let mut delete = Batch::new();
            delete.merges_hashes = true;
            delete.when(key, Expect::Unmodified(info.sequence)).delete(key);
            if source.commit(delete).await?.applied {
                return Ok(outcome.tail);
            }
            if let Some(last) = &last {
                if last.info.sequence == info.sequence {
                    let text = "the entry is stored under its hash alone, and the source needs version 0.1.2 to give \
                                it up; both stores have it";
                    return Err(Error::new(ErrorKind::Unsupported, text));
                }
                let is_own_copy =
                    last.outcome.sequence == Some(info.sequence) && last.info.checksum == info.checksum;
                own_copies = if is_own_copy { own_copies + 1 } else { 0 };
            }
            last = Some(Copied { outcome, info });
        }
        Err(Error::new(ErrorKind::InvalidInput, "the source and the target are the same store"))
    };
    transfer.await.map_err(attempted("transfer", key, target))
}

/// A value of `view`, ready for a batch of `target`. A long value is uploaded in bounded memory, by another thread.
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
    let staged = on_thread("pentad-copy", move |caller| {
        for piece in Blocking(pieces) {
            if caller.is_gone() {
                return Err(Error::new(ErrorKind::Other, "the caller cancelled the copy"));
            }
            upload.write(&piece?)?;
        }
        upload.finish()
    });
    Ok(Some((staged?.await??.into(), info)))
}

/// One copy of an entry.
struct Copied {
    /// The outcome of the commit in the target.
    outcome: Outcome,
    /// The version of the entry in the source.
    info: Info,
}

/// Writes the current entry into `target`. Returns `None` if `source` has no such entry.
async fn put(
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
