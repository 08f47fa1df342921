//! Streams entries by age.
//!
//! Invariants: all entries come from one view, which is held until the stream ends. A message has at most 1
//! MiB of rows, unless it is a single row, and is built only when the receiver is ready for it.

use std::pin::Pin;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pentad_keyspace::{Aged, Items, Keyspace, Result, Values};
use pentad_protocol::PAGE_BYTES_MAX;
use pentad_protocol::wire::{NewestFirstRequest, NewestFirstResponse, NewestRow};

use super::pages::view;
use super::sizes::{bytes_of, check_answer};

pub(crate) async fn newest_first(
    keyspace: &dyn Keyspace,
    request: &NewestFirstRequest,
) -> Result<Items<NewestFirstResponse>> {
    let view = view(keyspace, None).await?;
    let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
    let entries = view.newest_first(if request.keys_only { Values::None } else { Values::All }, limit);
    let row = |Aged { key, hash, value, sequence }| NewestRow {
        key,
        key_hash: hash,
        value: value.unwrap_or_default(),
        sequence,
    };
    let applied_sequence = view.sequence();
    let is_local = keyspace.files().is_some();
    let messages = stream::try_unfold(entries.map_ok(row).peekable(), move |mut all| async move {
        let Some(first) = all.try_next().await? else { return Ok(None) };
        let mut bytes = bytes_of(&first);
        let mut rows = vec![first];
        check_answer("a row", bytes)?;
        // A remote row can take a request, and the client should not wait for a page of them.
        while is_local && let Some(Ok(next)) = Pin::new(&mut all).peek().await {
            bytes += bytes_of(next);
            if bytes > PAGE_BYTES_MAX {
                break;
            }
            rows.extend(all.try_next().await?);
        }
        Ok(Some((NewestFirstResponse { rows, applied_sequence }, all)))
    });
    Ok(messages.boxed())
}
