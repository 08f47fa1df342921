//! The rules of the `AsyncDataStoreReader` suite about handles: where they point, and how long they stay
//! valid.
//!
//! A read returns a *handle*, which dereferences to the payload (the value) in the store's own memory. Most
//! rules take a handle, do something that could free or move those bytes, and check that the handle still
//! shows them. "They" in the name of a rule means handles.

use bytes::Bytes;

use crate::conformance::check::{Check, Unmet, equal, skip, works};
use crate::conformance::{DataStoreFactory, Factory, Handle};
use crate::{AsyncDataStoreReader, AsyncDataStoreWriter};

type HandleOf<F> = <<F as Factory>::Store as AsyncDataStoreReader>::EntryHandleType;

/// A payload of 10,240 varied bytes, which shows whether other bytes have replaced it.
fn payload() -> Vec<u8> {
    (0..=u8::MAX).collect::<Vec<_>>().repeat(40)
}

/// A store with [`payload`] under "k", and a handle to that entry.
async fn create_with_handle<F: DataStoreFactory>(factory: &F) -> Result<(F::Store, HandleOf<F>), Unmet> {
    let store = factory.create().await;
    works("write", store.write(b"k", &payload()).await)?;
    let handle = handle_of(&store, b"k").await?;
    Ok((store, handle))
}

async fn handle_of<S: AsyncDataStoreReader>(store: &S, key: &[u8]) -> Result<S::EntryHandleType, Unmet> {
    works("read", store.read(key).await)?.ok_or_else(|| Unmet::broken("a key that was written is missing"))
}

/// Checks that `handle` still shows [`payload`]. `when` describes the moment for the report.
fn check_unchanged(handle: &impl Handle, when: &str) -> Check {
    equal(format_args!("what a handle shows {when}"), &handle[..], &payload()[..])
}

/// Writes 800 KB of other bytes to the store, so that space that was freed too early is overwritten.
async fn fill_freed_space<S: AsyncDataStoreWriter>(store: &S) -> Check {
    for number in 0..40_u8 {
        works("write", store.write(&[number], &vec![number; 20_000]).await)?;
    }
    Ok(())
}

pub(super) async fn they_outlive_overwrite_and_delete<F: DataStoreFactory>(factory: &F) -> Check {
    let (store, handle) = create_with_handle(factory).await?;
    // The new payload has the length of the old one, so a store could be tempted to overwrite it in place.
    works("write", store.write(b"k", &[b'x'; 10_240]).await)?;
    check_unchanged(&handle, "after an overwrite")?;
    works("delete", store.delete(b"k").await)?;
    fill_freed_space(&store).await?;
    check_unchanged(&handle, "after a delete")
}

pub(super) async fn they_outlive_compaction<F: DataStoreFactory>(factory: &F) -> Check {
    let (store, handle) = create_with_handle(factory).await?;
    works("delete", store.delete(b"k").await)?;
    factory.compact(&store).await;
    fill_freed_space(&store).await?;
    check_unchanged(&handle, "after compaction")
}

pub(super) async fn they_outlive_the_store<F: DataStoreFactory>(factory: &F) -> Check {
    let (store, handle) = create_with_handle(factory).await?;
    let store = factory.reopen(store).await;
    check_unchanged(&handle, "after its store was closed")?;
    works("delete", store.delete(b"k").await)?;
    fill_freed_space(&store).await?;
    drop(store);
    check_unchanged(&handle, "after the next store was closed too")
}

pub(super) async fn they_convert_to_bytes_without_copying<F: DataStoreFactory>(factory: &F) -> Check {
    let (store, handle) = create_with_handle(factory).await?;
    let address = handle.as_ptr();
    let bytes: Bytes = handle.clone().into();
    equal("the address of the Bytes", bytes.as_ptr(), address)?;
    equal("the address of a clone", handle.clone().as_ptr(), address)?;

    // The `Bytes` alone keep the payload alive.
    drop(handle);
    works("delete", store.delete(b"k").await)?;
    drop(factory.reopen(store).await);
    equal("what the Bytes show after the store was closed", &bytes[..], &payload()[..])
}

pub(super) async fn they_are_shared_between_threads<F: DataStoreFactory>(factory: &F) -> Check {
    let (_store, handle) = create_with_handle(factory).await?;
    std::thread::scope(|scope| {
        let readers = [(); 3].map(|()| scope.spawn(|| check_unchanged(&handle.clone(), "on another thread")));
        for reader in readers {
            let check =
                reader.join().map_err(|_| Unmet::broken("reading a handle on another thread panicked"))?;
            check?;
        }
        Ok(())
    })
}

/// Two reads of an entry return the same address, so neither has copied the payload.
pub(super) async fn they_point_into_the_store<F: DataStoreFactory>(factory: &F) -> Check {
    if !factory.reads_in_place() {
        return skip("the store is a remote one");
    }
    let (store, handle) = create_with_handle(factory).await?;
    let again = handle_of(&store, b"k").await?;
    equal("the address of the same entry read again", again.as_ptr(), handle.as_ptr())
}

/// Every way of writing a payload puts it at a multiple of the store's alignment.
pub(super) async fn payloads_start_on_the_alignment<F: DataStoreFactory>(factory: &F) -> Check {
    let alignment = factory.payload_alignment();
    if alignment <= 1 {
        return skip("the store has no alignment");
    }
    let store = factory.create().await;

    // Keys and payloads of many lengths leave the end of the log at every possible offset.
    let entries: Vec<(String, Vec<u8>)> =
        (1..=100_usize).map(|length| ("k".repeat(length % 17 + length), vec![b'x'; length])).collect();
    for (key, payload) in &entries {
        works("write", store.write(key.as_bytes(), payload).await)?;
    }
    // The batch has the same payloads, under keys that are one byte shorter.
    let batch: Vec<(&[u8], &[u8])> =
        entries.iter().map(|(key, payload)| (&key.as_bytes()[1..], &payload[..])).collect();
    works("batch_write", store.batch_write(&batch).await)?;
    let hash = 7;
    works("write_with_key_hash", store.write_with_key_hash(hash, b"odd").await)?;
    let mut stream = &[b's'; 1_001][..];
    works("write_stream", store.write_stream(b"stream", &mut stream).await)?;

    let single_keys = entries.iter().map(|(key, _)| key.as_bytes());
    let batch_keys = batch.iter().map(|(key, _)| *key);
    for key in single_keys.chain(batch_keys).chain([&b"stream"[..]]) {
        let handle = handle_of(&store, key).await?;
        let excess = handle.as_ptr().addr() % alignment;
        equal(
            format_args!("the address of a payload of {} bytes, modulo {alignment}", handle.len()),
            excess,
            0,
        )?;
    }
    let handle = works("read_with_key_hash", store.read_with_key_hash(hash).await)?;
    let excess = handle.map(|handle| handle.as_ptr().addr() % alignment);
    equal(format_args!("the address of a payload without a key, modulo {alignment}"), excess, Some(0))
}
