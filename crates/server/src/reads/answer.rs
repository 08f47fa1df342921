//! Answers one read of the wire protocol from a keyspace: a get, a get of many keys, the metadata of a key, a
//! page of a range, the *extent* (the newest and oldest commits, and the number of keys), or the pairs of one
//! commit in the batch log.
//!
//! The caller has checked the client's rights, and has waited until the keyspace satisfies the consistency of
//! the request. So all reads here are eventual. Most of them take a view, so that the reply can name the
//! commit that it reflects. `check_answer` refuses a reply that would not fit into a message.

use std::future::poll_fn;
use std::sync::Arc;

use pentad_keyspace::budget::Budget;
use pentad_keyspace::{Bytes, Consistency, KeyRange, Keyspace, Lookup, Result, Status, View};
use pentad_protocol::wire::{self, reply::Kind as Reply, within_request::Kind as Read};

use super::pages::{answer_range, view};
use super::sizes::{bytes_of, check_answer};
use super::threads::ReadThreads;

/// The most concurrent lookups of one call.
pub(crate) const LANES: usize = 32;
/// The number of keys that a get of many keys asks a bucket for at once. Each chunk is read twice, and is
/// small enough that its blocks stay in the cache between the two reads.
const REMOTE_CHUNK_KEYS: usize = 8 * LANES;

/// Answers one read from `source`. Long counts run on `threads`.
///
/// `restriction` is the prefix of a token that does not cover all keys. Counts and sizes then depend on no
/// key outside of that prefix.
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
            let is_local = keyspace.files().is_some();
            let values = values_of(&*view, &request.keys, is_local).await?;
            Reply::GetMulti(wire::GetMultiResponse { values, applied_sequence: view.sequence() })
        }
        Read::Describe(request) => {
            Reply::Describe(describe(keyspace, &request.key, request.at_sequence).await?)
        }
        Read::Range(request) => {
            Reply::Range(Box::pin(answer_range(threads, keyspace, &request, restriction.as_ref())).await?)
        }
        Read::Extent(_) => Reply::Extent(extent(threads, keyspace, restriction).await?),
        Read::Batch(request) => Reply::Batch(pairs_of_commit(keyspace, request.sequence).await?),
    })
}

/// The metadata of a key, at the commit `at_sequence` or else at the newest commit.
async fn describe(
    keyspace: &dyn Keyspace,
    key: &[u8],
    at_sequence: Option<u64>,
) -> Result<wire::DescribeResponse> {
    let view = view(keyspace, at_sequence).await?;
    let absent = wire::DescribeResponse {
        now_ns: view.time(),
        applied_sequence: view.sequence(),
        ..Default::default()
    };
    let Some(info) = view.info(Lookup::Key(key)).await? else { return Ok(absent) };
    Ok(wire::DescribeResponse {
        found: true,
        value_bytes: info.length,
        modified_sequence: info.sequence,
        created_sequence: info.created,
        versions: info.versions,
        checksum: info.checksum,
        deadline_ns: info.deadline,
        ..absent
    })
}

/// The `status` of the keyspace as a response of the wire protocol.
async fn extent(
    threads: &ReadThreads,
    keyspace: &dyn Keyspace,
    restriction: Option<Bytes>,
) -> Result<wire::ExtentResponse> {
    let (status, now_ns) = status(threads, keyspace, restriction).await?;
    Ok(wire::ExtentResponse {
        sequence: status.sequence,
        oldest_batch: status.oldest_commit,
        live_keys: status.entries,
        now_ns,
        oldest_readable: if status.sequence > 0 { status.oldest_view } else { None },
        namespaces_fault: keyspace.files().and_then(|files| files.report().namespaces_fault),
    })
}

/// The keys and values that a commit wrote, if the batch log still has that commit.
async fn pairs_of_commit(keyspace: &dyn Keyspace, sequence: u64) -> Result<wire::BatchResponse> {
    let pairs = keyspace.pairs(sequence).await?;
    let found = pairs.is_some();
    let row = |(key, value)| wire::Row { key, value, deadline_ns: None };
    let rows = Vec::from_iter(pairs.into_iter().flatten().map(row));
    check_answer("a commit", rows.iter().map(bytes_of).sum())?;
    Ok(wire::BatchResponse { found, pairs: rows })
}

/// The status as a token with this `restriction` sees it, and the store time.
pub(crate) async fn status(
    threads: &ReadThreads,
    keyspace: &dyn Keyspace,
    restriction: Option<Bytes>,
) -> Result<(Status, u64)> {
    // Clients go on to read the returned sequence at the returned time, so the time is taken first. A time
    // from after a later commit would show keys as expired although that commit has renewed them.
    let view = view(keyspace, None).await?;
    let mut status = keyspace.status(Consistency::Eventual).await?;
    if let Some(prefix) = restriction.filter(|prefix| !prefix.is_empty()) {
        status.entries = threads.count(&view, KeyRange::prefix(prefix)).await?;
    }
    // Sequence 0 is the empty store. After the first commit, the protocol offers no view of it.
    status.oldest_view =
        if status.sequence == 0 { Some(0) } else { status.oldest_view.map(|oldest| oldest.max(1)) };
    Ok((status, view.time()))
}

/// The value of a key, and the commit that the read reflects.
async fn get(keyspace: &dyn Keyspace, request: &wire::GetRequest) -> Result<(Option<Bytes>, u64)> {
    let lookup = Lookup::Key(&request.key);
    if request.at_sequence.is_none() && keyspace.files().is_some() {
        // The fast path of a local store needs no view: if no commit happens during the lookup, the value is
        // that of the commit `before`.
        let before = keyspace.sequence_seen();
        let value = keyspace.get(lookup, Consistency::Eventual).await?;
        if keyspace.sequence_seen() == before {
            return Ok((value, before));
        }
    }
    let view = view(keyspace, request.at_sequence).await?;
    Ok((view.get(lookup).await?, view.sequence()))
}

/// Reads the values of `keys`, and fails as soon as they exceed a message. `is_local` says that this process
/// has the files of the store; otherwise the view reads from a bucket.
async fn values_of(view: &dyn View, keys: &[Bytes], is_local: bool) -> Result<Vec<wire::Previous>> {
    let mut values = Vec::with_capacity(keys.len());
    let mut bytes = 0;
    let mut add = |value| {
        // `Previous` is the protocol's message for an optional value.
        let added = values.push_mut(wire::Previous { value });
        bytes += bytes_of(added);
        check_answer("an answer", bytes)
    };
    // The budget makes this task yield now and then, so that a long list does not hold up other tasks.
    let mut budget = Budget::default();
    if is_local {
        for key in keys {
            poll_fn(|context| budget.spend(context)).await;
            add(view.get(Lookup::Key(key)).await?)?;
        }
        return Ok(values);
    }
    for chunk in keys.chunks(REMOTE_CHUNK_KEYS) {
        poll_fn(|context| budget.spend(context)).await;
        let lookups = Vec::from_iter(chunk.iter().map(|key| Lookup::Key(key)));
        // The values of a chunk are read concurrently, so their lengths are checked before they take memory.
        let infos = view.info_many(&lookups).await?;
        let chunk_bytes: u64 = infos.iter().flatten().map(|info| info.length).sum();
        check_answer("an answer", usize::try_from(chunk_bytes).unwrap_or(usize::MAX))?;
        for value in view.get_many(&lookups).await? {
            add(value)?;
        }
    }
    Ok(values)
}

/// Converts the consistency of a request. A request that names none is linearizable.
pub(crate) fn consistency_of(consistency: pentad_protocol::Consistency) -> Consistency {
    match consistency {
        pentad_protocol::Consistency::Eventual => Consistency::Eventual,
        pentad_protocol::Consistency::Lease => Consistency::Lease,
        pentad_protocol::Consistency::Linearizable | pentad_protocol::Consistency::Unspecified => {
            Consistency::Linearizable
        }
    }
}
