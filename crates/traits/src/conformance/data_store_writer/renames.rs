//! The rules of the `AsyncDataStoreWriter` suite about renames. A rename is one commit.
//!
//! `SHORT` and `MEDIUM` are times to live. `MEDIUM` is long enough to rename the entry before it expires.

use std::cell::Cell;
use std::io::ErrorKind;

use super::writes::tail_of;
use crate::conformance::DataStoreFactory;
use crate::conformance::check::{Check, Unmet, ensure, equal, refused, works};
use crate::conformance::data_store_reader::{
    MEDIUM, SHORT, counts, payloads, reads, reads_hash, wait_past_medium, wait_past_short,
};
use crate::conformance::driving::{both, yield_once};
use crate::{AsyncDataStoreReader, AsyncDataStoreWriter};

/// Checks that `payload` is under "new" and not under "old", by key and by hash, beside one other entry.
async fn has_moved<F: DataStoreFactory>(factory: &F, store: &F::Store, payload: &[u8]) -> Check {
    reads(store, b"old", None).await?;
    reads(store, b"new", Some(payload)).await?;
    reads_hash(store, factory.key_hash(b"old"), None).await?;
    reads_hash(store, factory.key_hash(b"new"), Some(payload)).await?;
    counts(store, 2).await
}

pub(super) async fn the_entry_moves<F: DataStoreFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    let payload = [b'x'; 5_000];
    works("write", store.write(b"old", &payload).await)?;
    works("write", store.write(b"bystander", b"v").await)?;

    works("rename", store.rename(b"old", b"new").await)?;
    has_moved(factory, &store, &payload).await?;

    works("rename back", store.rename(b"new", b"old").await)?;
    works("rename again", store.rename(b"old", b"new").await)?;
    has_moved(factory, &store, &payload).await?;

    let store = factory.reopen(store).await;
    reads(&store, b"old", None).await?;
    reads(&store, b"new", Some(&payload)).await
}

pub(super) async fn a_missing_old_key_is_not_found<F: DataStoreFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    works("write", store.write(b"new", b"v").await)?;
    works("write", store.write(b"deleted", b"v").await)?;
    works("delete", store.delete(b"deleted").await)?;
    factory.put_expiring(&store, b"expired", b"v", SHORT).await;
    wait_past_short(factory).await;

    let tail = tail_of(&store).await?;
    for missing in [&b"missing"[..], b"deleted", b"expired"] {
        let error = refused("rename of a missing key", store.rename(missing, b"new").await)?;
        equal("the kind of error", error.kind(), ErrorKind::NotFound)?;
    }
    reads(&store, b"new", Some(b"v")).await?;
    equal("the tail after refused renames", tail_of(&store).await?, tail)
}

pub(super) async fn to_itself_is_invalid<F: DataStoreFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    works("write", store.write(b"k", b"v").await)?;
    let tail = tail_of(&store).await?;
    let error = refused("rename of a key to itself", store.rename(b"k", b"k").await)?;
    equal("the kind of error", error.kind(), ErrorKind::InvalidInput)?;
    reads(&store, b"k", Some(b"v")).await?;
    equal("the tail after a refused rename", tail_of(&store).await?, tail)
}

pub(super) async fn an_existing_new_key_is_overwritten<F: DataStoreFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    works("batch_write", store.batch_write(&[(b"old", b"1"), (b"new", b"2")]).await)?;
    works("rename", store.rename(b"old", b"new").await)?;
    reads(&store, b"old", None).await?;
    reads(&store, b"new", Some(b"1")).await?;
    counts(&store, 1).await
}

pub(super) async fn the_deadline_moves_along<F: DataStoreFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    factory.put_expiring(&store, b"expiring", b"1", MEDIUM).await;
    works("rename", store.rename(b"expiring", b"moved").await)?;

    // An entry without a deadline must not inherit the deadline of the entry that it replaces.
    works("write", store.write(b"staying", b"2").await)?;
    factory.put_expiring(&store, b"target", b"3", SHORT).await;
    works("rename", store.rename(b"staying", b"target").await)?;

    wait_past_medium(factory).await;
    reads(&store, b"moved", None).await?;
    reads(&store, b"target", Some(b"2")).await
}

/// Renames "a" to "b" and back, many times. Yields after each rename, so that a concurrent reader runs.
async fn rename_back_and_forth<S: AsyncDataStoreWriter>(store: &S) -> Check {
    const RENAMES: usize = 40;
    let mut from = b"a";
    let mut to = b"b";
    for _ in 0..RENAMES {
        works("rename", store.rename(from, to).await)?;
        std::mem::swap(&mut from, &mut to);
        yield_once().await;
    }
    Ok(())
}

pub(super) async fn no_reader_sees_both_keys_or_neither<F: DataStoreFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    works("write", store.write(b"a", b"v").await)?;

    let is_writer_done = Cell::new(false);
    let writer = async {
        let result = rename_back_and_forth(&store).await;
        is_writer_done.set(true);
        result
    };
    let reader = async {
        while !is_writer_done.get() {
            let found = works("batch_read", store.batch_read(&[b"a", b"b"]).await)?;
            let keys_present = found.iter().flatten().count();
            ensure(
                keys_present == 1,
                format_args!("while a key was renamed, a reader saw {:?}", payloads(&found)),
            )?;
            yield_once().await;
        }
        Ok::<_, Unmet>(())
    };
    let (writer_result, reader_result) = both(writer, reader).await;
    writer_result?;
    reader_result
}

/// An entry that was written under the hash of a key is renamed by that key.
pub(super) async fn an_entry_moves_by_either_name<F: DataStoreFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    for key in [b"a", b"b", b"c"] {
        works("write_with_key_hash", store.write_with_key_hash(factory.key_hash(key), key).await)?;
    }
    works("rename", store.rename(b"a", b"b").await)?;
    reads(&store, b"a", None).await?;
    reads(&store, b"b", Some(b"a")).await?;

    // `put_expiring` writes through another trait, which may leave the entry without a key beside the new
    // one. The rename must not uncover that older entry. The deadline is too far away to matter.
    factory.put_expiring(&store, b"c", b"newer", std::time::Duration::from_secs(3_600)).await;
    works("rename", store.rename(b"c", b"d").await)?;
    reads(&store, b"c", None).await?;
    reads(&store, b"d", Some(b"newer")).await?;
    counts(&store, 2).await
}
