//! The rules of the `AsyncDataStoreWriter` suite about copies and transfers from `store` to `target`.
//!
//! A copy leaves the entry in its source, and a transfer deletes it there.
//!
//! `SHORT` and `MEDIUM` are times to live. `MEDIUM` is long enough to copy the entry before it expires.

use std::io::ErrorKind;

use super::writes::tail_of;
use crate::conformance::DataStoreFactory;
use crate::conformance::check::{Check, ensure, equal, refused, works};
use crate::conformance::data_store_reader::{
    MEDIUM, SHORT, counts, reads, reads_hash, wait_past_medium, wait_past_short,
};
use crate::conformance::driving::{both, yield_once};
use crate::{AsyncDataStoreReader, AsyncDataStoreWriter};

/// Checks that a call has returned the current tail of `target`, and that this tail has grown.
async fn is_new_tail_of<S: AsyncDataStoreWriter>(target: &S, tail_before: u64, returned_tail: u64) -> Check {
    equal("the answer", returned_tail, tail_of(target).await?)?;
    ensure(
        returned_tail > tail_before,
        format_args!("the tail of the target is {returned_tail} after {tail_before}"),
    )
}

pub(super) async fn the_target_gets_the_entry_and_its_tail_is_answered<F: DataStoreFactory>(
    factory: &F,
) -> Check {
    let store = factory.create().await;
    let target = factory.create().await;
    let payload = [b'x'; 5_000];
    works("write", store.write(b"k", &payload).await)?;
    works("write", target.write(b"k", b"overwritten").await)?;
    works("write", target.write(b"bystander", b"v").await)?;

    let tail_before = tail_of(&target).await?;
    let returned_tail = works("copy", store.copy(b"k", &target).await)?;
    is_new_tail_of(&target, tail_before, returned_tail).await?;
    reads(&store, b"k", Some(&payload)).await?;
    reads(&target, b"k", Some(&payload)).await?;
    reads_hash(&target, factory.key_hash(b"k"), Some(&payload)).await?;
    counts(&target, 2).await?;

    // The copy is independent of the source.
    works("delete", store.delete(b"k").await)?;
    drop(store);
    let target = factory.reopen(target).await;
    reads(&target, b"k", Some(&payload)).await
}

pub(super) async fn copying_into_the_same_store_is_invalid<F: DataStoreFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    works("write", store.write(b"k", b"v").await)?;
    let tail = tail_of(&store).await?;
    let error = refused("copy into the same store", store.copy(b"k", &store).await)?;
    equal("the kind of error", error.kind(), ErrorKind::InvalidInput)?;
    equal("the tail after a refused copy", tail_of(&store).await?, tail)
}

pub(super) async fn copying_a_missing_key_is_not_found<F: DataStoreFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    let target = factory.create().await;
    works("write", target.write(b"k", b"v").await)?;
    factory.put_expiring(&store, b"expired", b"v", SHORT).await;
    wait_past_short(factory).await;

    // "k" exists only in the target.
    for missing in [&b"k"[..], b"expired"] {
        let error = refused("copy of a missing key", store.copy(missing, &target).await)?;
        equal("the kind of error", error.kind(), ErrorKind::NotFound)?;
    }
    reads(&target, b"k", Some(b"v")).await?;
    counts(&target, 1).await
}

pub(super) async fn a_copy_carries_the_deadline<F: DataStoreFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    let target = factory.create().await;
    factory.put_expiring(&store, b"k", b"v", MEDIUM).await;
    works("write", store.write(b"staying", b"v").await)?;
    works("copy", store.copy(b"k", &target).await)?;
    works("copy", store.copy(b"staying", &target).await)?;
    wait_past_medium(factory).await;
    reads(&target, b"k", None).await?;
    reads(&target, b"staying", Some(b"v")).await
}

pub(super) async fn the_entry_moves_to_the_target<F: DataStoreFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    let target = factory.create().await;
    let payload = [b'x'; 5_000];
    works("write", store.write(b"k", &payload).await)?;
    works("write", store.write(b"bystander", b"v").await)?;

    let tail_before = tail_of(&target).await?;
    let returned_tail = works("transfer", store.transfer(b"k", &target).await)?;
    is_new_tail_of(&target, tail_before, returned_tail).await?;
    reads(&store, b"k", None).await?;
    reads(&store, b"bystander", Some(b"v")).await?;
    reads(&target, b"k", Some(&payload)).await?;
    reads(&target, b"bystander", None).await?;

    // The transfer is durable in both stores.
    let store = factory.reopen(store).await;
    let target = factory.reopen(target).await;
    reads(&store, b"k", None).await?;
    reads(&target, b"k", Some(&payload)).await
}

pub(super) async fn transferring_into_the_same_store_is_invalid<F: DataStoreFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    works("write", store.write(b"k", b"v").await)?;
    let error = refused("transfer into the same store", store.transfer(b"k", &store).await)?;
    equal("the kind of error", error.kind(), ErrorKind::InvalidInput)?;
    reads(&store, b"k", Some(b"v")).await
}

pub(super) async fn transferring_a_missing_key_is_not_found<F: DataStoreFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    let target = factory.create().await;
    let error = refused("transfer of a missing key", store.transfer(b"k", &target).await)?;
    equal("the kind of error", error.kind(), ErrorKind::NotFound)?;
    counts(&target, 0).await
}

pub(super) async fn a_transfer_carries_the_deadline<F: DataStoreFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    let target = factory.create().await;
    factory.put_expiring(&store, b"k", b"v", MEDIUM).await;
    works("transfer", store.transfer(b"k", &target).await)?;
    wait_past_medium(factory).await;
    reads(&target, b"k", None).await
}

/// Overwrites the source at different moments of the transfer. The new payload must survive, either in the
/// source or in the target.
pub(super) async fn an_overwrite_during_a_transfer_is_not_lost<F: DataStoreFactory>(factory: &F) -> Check {
    for delay_polls in 0..16 {
        let store = factory.create().await;
        let target = factory.create().await;
        works("write", store.write(b"k", b"old").await)?;

        let overwrite = async {
            for _ in 0..delay_polls {
                yield_once().await;
            }
            store.write(b"k", b"new").await
        };
        let (transferred, overwritten) = both(store.transfer(b"k", &target), overwrite).await;
        works("transfer", transferred)?;
        works("write during a transfer", overwritten)?;

        let in_store = works("read", store.read(b"k").await)?;
        match in_store.as_deref() {
            Some(payload) => equal("what is left in the source", payload, &b"new"[..])?,
            None => reads(&target, b"k", Some(b"new")).await?,
        }
    }
    Ok(())
}

/// Entries that were written under the hash of a key are copied and transferred by that key. They replace the
/// target's entries with the same hash.
pub(super) async fn an_entry_is_copied_and_transferred_by_either_name<F: DataStoreFactory>(
    factory: &F,
) -> Check {
    let store = factory.create().await;
    let target = factory.create().await;
    for key in [b"a", b"b"] {
        works("write_with_key_hash", store.write_with_key_hash(factory.key_hash(key), key).await)?;
        works("write_with_key_hash", target.write_with_key_hash(factory.key_hash(key), b"old").await)?;
    }

    works("copy", store.copy(b"a", &target).await)?;
    works("transfer", store.transfer(b"b", &target).await)?;

    reads(&target, b"a", Some(b"a")).await?;
    reads(&target, b"b", Some(b"b")).await?;
    counts(&target, 2).await?;
    reads(&store, b"b", None).await?;
    counts(&store, 1).await
}
