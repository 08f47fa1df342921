//! The rules of the `AsyncDataStoreWriter` suite about refused calls: the error gives the cause, and nothing
//! is written.
//!
//! Most rules create a store with one entry, make calls that must fail, and check that the store is untouched.

use std::io::{Error, ErrorKind};

use super::writes::tail_of;
use crate::AsyncDataStoreWriter;
use crate::conformance::DataStoreFactory;
use crate::conformance::check::{
    Check, Unmet, ensure, equal, names_limit_and_size, refused, shown, skip, works,
};
use crate::conformance::data_store_reader::{counts, reads};

/// A store with "old" under "k", and the tail of its log.
async fn create_with_one_entry<F: DataStoreFactory>(factory: &F) -> Result<(F::Store, u64), Unmet> {
    let store = factory.create().await;
    let tail = works("write", store.write(b"k", b"old").await)?;
    Ok((store, tail))
}

/// Checks that the store still holds only "old" under "k", and that its tail is still `tail`.
async fn is_untouched<F: DataStoreFactory>(store: &F::Store, tail: u64) -> Check {
    reads(store, b"k", Some(b"old")).await?;
    counts(store, 1).await?;
    equal("the tail after refused writes", tail_of(store).await?, tail)
}

pub(super) async fn an_empty_payload_is_invalid_and_writes_nothing<F: DataStoreFactory>(
    factory: &F,
) -> Check {
    let (store, tail) = create_with_one_entry(factory).await?;
    let is_invalid = |method: &str, result: std::io::Result<u64>| {
        let error = refused(format_args!("{method} of an empty payload"), result)?;
        equal(format_args!("the kind of error of {method}"), error.kind(), ErrorKind::InvalidInput)
    };
    is_invalid("write", store.write(b"k", b"").await)?;
    is_invalid("write", store.write(b"new", b"").await)?;
    is_invalid("write_with_key_hash", store.write_with_key_hash(1, b"").await)?;
    is_invalid("batch_write", store.batch_write(&[(b"k", b"")]).await)?;
    for allow_null_bytes in [true, false] {
        let result = store.batch_write_with_key_hashes(vec![(1, b"")], allow_null_bytes).await;
        is_invalid("batch_write_with_key_hashes", result)?;
    }

    is_untouched::<F>(&store, tail).await
}

pub(super) async fn messages_name_the_key_escaped_and_bounded<F: DataStoreFactory>(factory: &F) -> Check {
    let store = factory.create().await;
    let error = refused("rename of a missing key", store.rename(b"a-missing-key", b"new").await)?;
    let text = error.to_string();
    ensure(text.contains("a-missing-key"), format_args!("the message {text:?} does not name the key"))?;

    // Long keys of line breaks and of invalid UTF-8, and a key with terminal escape codes.
    for key in [vec![b'\n'; 20_000], vec![0xff; 20_000], b"\x1b[31mred\x07\0".to_vec()] {
        let error = refused("rename of a missing key", store.rename(&key, b"new").await)?;
        let text = error.to_string();
        let is_bounded = text.len() <= 1_000;
        // A replacement character shows that bytes were converted lossily, and not escaped.
        let is_escaped = !text.chars().any(|c| c.is_control() || c == char::REPLACEMENT_CHARACTER);
        ensure(
            is_bounded && is_escaped,
            format_args!("the message about a binary key, {}, is not escaped or not bounded", shown(&text)),
        )?;
    }
    Ok(())
}

/// Checks that `error` is of a kind that refuses a size, and that its message gives both `limit` and `size`.
fn is_beyond_limit(error: &Error, limit: usize, size: usize) -> Check {
    ensure(
        matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::QuotaExceeded),
        format_args!("the kind of error is {:?}, neither InvalidInput nor QuotaExceeded", error.kind()),
    )?;
    names_limit_and_size(&error.to_string(), limit, size)
}

pub(super) async fn a_key_beyond_the_limit_is_refused_with_limit_and_size<F: DataStoreFactory>(
    factory: &F,
) -> Check {
    let (store, tail) = create_with_one_entry(factory).await?;
    let limit = factory.limits().key_bytes_max;
    let key = vec![b'x'; limit + 1];
    let is_refused = |method: &str, result| is_beyond_limit(&refused(method, result)?, limit, limit + 1);
    is_refused("write", store.write(&key, b"v").await)?;
    is_refused("batch_write", store.batch_write(&[(&key, b"v")]).await)?;
    is_refused("write_stream", store.write_stream(&key, &mut &b"v"[..]).await)?;
    is_refused("rename", store.rename(b"k", &key).await)?;

    is_untouched::<F>(&store, tail).await
}

pub(super) async fn a_payload_beyond_the_limit_is_refused_with_limit_and_size<F: DataStoreFactory>(
    factory: &F,
) -> Check {
    let (store, tail) = create_with_one_entry(factory).await?;
    let limit = factory.limits().value_bytes_max;
    let payload = vec![0; limit + 1];
    let is_refused = |method: &str, result| is_beyond_limit(&refused(method, result)?, limit, limit + 1);
    is_refused("write", store.write(b"k", &payload).await)?;
    is_refused("write_with_key_hash", store.write_with_key_hash(1, &payload).await)?;
    is_refused("batch_write", store.batch_write(&[(b"k", &payload)]).await)?;

    is_untouched::<F>(&store, tail).await
}

pub(super) async fn a_batch_of_too_many_entries_is_refused_with_limit_and_size<F: DataStoreFactory>(
    factory: &F,
) -> Check {
    let (store, tail) = create_with_one_entry(factory).await?;
    let limit = factory.limits().batch_operations_max;
    let is_refused = |method: &str, result| is_beyond_limit(&refused(method, result)?, limit, limit + 1);
    is_refused("batch_write", store.batch_write(&vec![(&b"k"[..], &b"v"[..]); limit + 1]).await)?;
    let entries = vec![(1, &b"v"[..]); limit + 1];
    is_refused("batch_write_with_key_hashes", store.batch_write_with_key_hashes(entries, true).await)?;
    is_refused("batch_delete", store.batch_delete(&vec![&b"k"[..]; limit + 1]).await)?;
    is_refused("batch_delete_key_hashes", store.batch_delete_key_hashes(&vec![1; limit + 1]).await)?;

    is_untouched::<F>(&store, tail).await
}

pub(super) async fn a_batch_of_too_many_bytes_is_refused_with_limit_and_size<F: DataStoreFactory>(
    factory: &F,
) -> Check {
    let Some((payload_bytes, entry_count)) = factory.limits().values_beyond_batch_bytes() else {
        return skip("the other limits do not let a batch get that large");
    };
    let (store, tail) = create_with_one_entry(factory).await?;
    let payload = vec![0; payload_bytes];
    // The keys are empty, so the size of the batch is that of its payloads.
    let entries = vec![(&b""[..], &payload[..]); entry_count];
    let error = refused("batch_write", store.batch_write(&entries).await)?;
    is_beyond_limit(&error, factory.limits().batch_bytes_max, payload_bytes * entry_count)?;

    is_untouched::<F>(&store, tail).await
}
