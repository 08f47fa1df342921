//! Answers the reads by key, and those of the batch log and of the extent.

use std::future::poll_fn;
use std::sync::Arc;

use pentad_keyspace::budget::Budget;
use pentad_keyspace::{Bytes, Consistency, KeyRange, Keyspace, Lookup, Result, Status, View};
use pentad_protocol::wire::complete::{self as wire, reply::Kind as Reply, within_request::Kind as Read};

use super::pages::{page, view};
use super::sizes::{bytes_of, check_answer};
use super::threads::ReadThreads;

/// The most concurrent lookups of one call.
pub(crate) const LANES: usize = 32;

/// Answers one read from `source`.
///
/// `restriction` is the prefix of a token that does not cover all keys. Counts and sizes then depend on no other key.
pub(crate) async fn answer(
    threads: &ReadThreads,
    source: &Arc<dyn Keyspace>,
    read: Read,
    restriction: Option<Bytes>,
) -> Result<Reply> {
    let keyspace = &**source;
    Ok(match read {
        Read::Get(request) => {
            let (value, applied_sequence) = get(keyspace, &request).await?;
            check_answer("a value", value.as_ref().map_or(0, Bytes::len))?;
            Reply::Get(wire::GetResponse { value, applied_sequence })
        }
        Read::GetMulti(request) => {
            let view = view(keyspace, request.at_sequence).await?;
            let values = values_of(&*view, &request.keys, keyspace.files().is_some()).await?;
            Reply::GetMulti(wire::GetMultiResponse { values, applied_sequence: view.sequence() })
        }
        Read::Describe(request) => {
            let view = view(keyspace, request.at_sequence).await?;
            let absent = wire::DescribeResponse {
                now_ns: view.time(),
                applied_sequence: view.sequence(),
                ..Default::default()
            };
            Reply::Describe(match view.info(Lookup::Key(&request.key)).await? {
                None => absent,
                Some(info) => wire::DescribeResponse {
                    found: true,
                    value_bytes: info.length,
                    modified_sequence: info.sequence,
                    created_sequence: info.created,
                    versions: info.versions,
                    checksum: info.checksum,
                    deadline_ns: info.deadline,
                    ..absent
                },
            })
        }
        Read::Range(request) => {
            Reply::Range(Box::pin(page(threads, keyspace, &request, restriction.is_some())).await?)
        }
        Read::Extent(_) => {
            let (status, now_ns) = status(threads, keyspace, restriction).await?;
            Reply::Extent(wire::ExtentResponse {
                sequence: status.sequence,
                oldest_batch: status.oldest_commit,
                live_keys: status.entries,
                now_ns,
                oldest_readable: if status.sequence > 0 { status.oldest_view } else { None },
                namespaces_fault: keyspace.files().and_then(|files| files.report().namespaces_fault),
            })
        }
        Read::Batch(request) => {
            let pairs = keyspace.pairs(request.sequence).await?;
            let row = |(key, value)| wire::Row { key, value, deadline_ns: None };
            let found = pairs.is_some();
            let pairs = Vec::from_iter(pairs.into_iter().flatten().map(row));
            check_answer("a commit", pairs.iter().map(bytes_of).sum())?;
            Reply::Batch(wire::BatchResponse { found, pairs })
        }
    })
}

/// The status as a token with this `restriction` sees it, and the store time.
pub(crate) async fn status(
    threads: &ReadThreads,
    keyspace: &dyn Keyspace,
    restriction: Option<Bytes>,
) -> Result<(Status, u64)> {
    // Clients read this sequence at this time. A time after a later commit would expire keys that it renewed.
    let view = view(keyspace, None).await?;
    let mut status = keyspace.status(Consistency::Eventual).await?;
    if let Some(prefix) = restriction.filter(|prefix| !prefix.is_empty()) {
        status.entries = threads.count(&view, KeyRange::prefix(prefix)).await?;
    }
    // The protocol has no view of the empty store after the first commit.
    status.oldest_view = if status.sequence == 0 { Some(0) } else { status.oldest_view.map(|it| it.max(1)) };
    Ok((status, view.time()))
}

/// The value of a key, and the commit that the read reflects.
async fn get(keyspace: &dyn Keyspace, request: &wire::GetRequest) -> Result<(Option<Bytes>, u64)> {
    let lookup = Lookup::Key(&request.key);
    if request.at_sequence.is_none() && keyspace.files().is_some() {
        // If no commit happened during the lookup, its sequence is known without a view.
        let before = keyspace.sequence_seen();
        let value = keyspace.get(lookup, Consistency::Eventual).await?;
        if keyspace.sequence_seen() == before {
            return Ok((value, before));
        }
    }
    let view = view(keyspace, request.at_sequence).await?;
    Ok((view.get(lookup).await?, view.sequence()))
}

/// Reads the values of `keys`, and fails as soon as they exceed a message. The values of a bucket are read
/// concurrently, so their lengths are checked first.
async fn values_of(view: &dyn View, keys: &[Bytes], is_local: bool) -> Result<Vec<wire::Previous>> {
    let mut values = Vec::with_capacity(keys.len());
    let mut bytes = 0;
    let mut add = |value| {
        bytes += bytes_of(values.push_mut(wire::Previous { value }));
        check_answer("an answer", bytes)
    };
    let mut budget = Budget::default();
    // The blocks of one chunk stay in the cache between the two reads.
    for keys in keys.chunks(if is_local { 1 } else { 8 * LANES }) {
        poll_fn(|context| budget.spend(context)).await;
        if is_local {
            add(view.get(Lookup::Key(&keys[0])).await?)?;
            continue;
        }
        let lookups = Vec::from_iter(keys.iter().map(|key| Lookup::Key(key)));
        let infos = view.info_many(&lookups).await?;
        let length: u64 = infos.iter().flatten().map(|info| info.length).sum();
        check_answer("an answer", usize::try_from(length).unwrap_or(usize::MAX))?;
        for value in view.get_many(&lookups).await? {
            add(value)?;
        }
    }
    Ok(values)
}

pub(crate) fn consistency_of(consistency: pentad_protocol::Consistency) -> Consistency {
    match consistency {
        pentad_protocol::Consistency::Eventual => Consistency::Eventual,
        pentad_protocol::Consistency::Lease => Consistency::Lease,
        pentad_protocol::Consistency::Linearizable | pentad_protocol::Consistency::Unspecified => {
            Consistency::Linearizable
        }
    }
}
