//! Answers the reads of the wire protocol from a bucket. `reads` does the same from a replica, without waiting.

use std::sync::Arc;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pentad_client::PAGE_BYTES_MAX;
use pentad_client::wire::complete::{self as wire, call, reply::Kind as Reply, within_request::Kind as Read};
use pentad_keyspace::{
    At, Bytes, Consistency, Error, ErrorKind, Estimate, Keyspace, Lookup, PageToken, Result, Row, Scan,
    Values, View,
};

use super::server::BucketServer;
use crate::reads::{bytes_of, check_answer, consistency_of, page_token, range_of};

/// The most concurrent lookups of one call.
pub(crate) const LANES: usize = 32;

pub(crate) async fn answer(server: &BucketServer, kind: call::Kind) -> Result<Reply> {
    let consistency = consistency_of(kind.consistency());
    let main = |read| (String::new(), Some(read));
    let (name, read) = match kind {
        call::Kind::Get(request) => main(Read::Get(request)),
        call::Kind::GetMulti(request) => main(Read::GetMulti(request)),
        call::Kind::Range(request) => main(Read::Range(request)),
        call::Kind::Describe(request) => main(Read::Describe(request)),
        call::Kind::Extent(request) => main(Read::Extent(request)),
        call::Kind::Batch(request) => main(Read::Batch(request)),
        call::Kind::Within(request) => (request.namespace, request.kind),
        call::Kind::Namespaces(_) => {
            let keyspace = server.keyspace("", consistency).await?;
            let (applied_sequence, found) =
                (keyspace.sequence_seen(), keyspace.namespaces(Consistency::Eventual).await?);
            return Ok(Reply::Namespaces(wire::NamespacesResponse {
                names: found.names,
                fault: found.fault,
                applied_sequence,
            }));
        }
        call::Kind::Write(_) | call::Kind::PruneBatches(_) | call::Kind::View(_) | call::Kind::Turn(_) => {
            Default::default()
        }
    };
    let read = read.ok_or_else(|| {
        Error::new(ErrorKind::Unsupported, "this server does not know the read; is the client newer?")
    })?;
    let keyspace = match &read {
        Read::Get(wire::GetRequest { key, .. }) | Read::Describe(wire::DescribeRequest { key, .. }) => {
            server.keyspace_for_key(&name, key, consistency).await?
        }
        _ => server.keyspace(&name, consistency).await?,
    };
    let reply = read_from(&*keyspace, read).await?;
    check_answer("an answer", reply.encoded_len())?;
    Ok(reply)
}

async fn view(keyspace: &dyn Keyspace, at: Option<u64>) -> Result<Arc<dyn View>> {
    keyspace.view(at.map_or(At::Now(Consistency::Eventual), At::Commit)).await
}

async fn read_from(keyspace: &dyn Keyspace, read: Read) -> Result<Reply> {
    Ok(match read {
        Read::Get(request) => {
            let view = view(keyspace, request.at_sequence).await?;
            Reply::Get(wire::GetResponse {
                value: view.get(Lookup::Key(&request.key)).await?,
                applied_sequence: view.sequence(),
            })
        }
        Read::GetMulti(request) => {
            let view = view(keyspace, request.at_sequence).await?;
            let values = values_of(&*view, &request.keys).await?;
            Reply::GetMulti(wire::GetMultiResponse { values, applied_sequence: view.sequence() })
        }
        Read::Describe(request) => {
            let view = view(keyspace, request.at_sequence).await?;
            let absent = wire::DescribeResponse {
                now_ns: view.time(),
                applied_sequence: view.sequence(),
                ..Default::default()
            };
            Reply::Describe(view.info(Lookup::Key(&request.key)).await?.map_or(absent, |info| {
                wire::DescribeResponse {
                    found: true,
                    value_bytes: info.length,
                    modified_sequence: info.sequence,
                    created_sequence: info.created,
                    versions: info.versions,
                    checksum: info.checksum,
                    deadline_ns: info.deadline,
                    ..absent
                }
            }))
        }
        Read::Range(request) => Reply::Range(page(keyspace, &request).await?),
        Read::Extent(_) => {
            let (now_ns, status) =
                (view(keyspace, None).await?.time(), keyspace.status(Consistency::Eventual).await?);
            Reply::Extent(wire::ExtentResponse {
                sequence: status.sequence,
                oldest_batch: status.oldest_commit,
                live_keys: status.entries,
                now_ns,
                oldest_readable: status.oldest_view.filter(|oldest| *oldest > 0),
                namespaces_fault: None,
            })
        }
        Read::Batch(request) => {
            let pairs = keyspace.pairs(request.sequence).await?;
            let row = |(key, value)| wire::Row { key, value, deadline_ns: None };
            Reply::Batch(wire::BatchResponse {
                found: pairs.is_some(),
                pairs: pairs.into_iter().flatten().map(row).collect(),
            })
        }
    })
}

/// Looks the keys up concurrently. The lengths come first, so values that exceed a message are never read.
async fn values_of(view: &dyn View, keys: &[Bytes]) -> Result<Vec<wire::Previous>> {
    let (mut values, mut bytes) = (Vec::new(), 0_usize);
    // The blocks of one chunk stay in the cache between the two reads.
    for keys in keys.chunks(8 * LANES) {
        let lookups = Vec::from_iter(keys.iter().map(|key| Lookup::Key(key)));
        let infos = Vec::from_iter(lookups.iter().map(|lookup| view.info(*lookup)));
        let mut infos = stream::iter(infos).buffer_unordered(LANES);
        while let Some(info) = infos.try_next().await? {
            bytes = bytes
                .saturating_add(info.map_or(0, |info| usize::try_from(info.length).unwrap_or(usize::MAX)));
            check_answer("an answer", bytes)?;
        }
        values.extend(view.get_many(&lookups).await?.into_iter().map(|value| wire::Previous { value }));
    }
    Ok(values)
}

async fn page(keyspace: &dyn Keyspace, request: &wire::RangeRequest) -> Result<wire::RangeResponse> {
    let mut range = range_of(request.bounds.as_ref())?;
    let token = page_token::decode(request, &range)?;
    let view = view(keyspace, request.at_sequence).await?;
    if token.as_ref().and_then(|token| token.view).is_some_and(|(sequence, _)| sequence != view.sequence()) {
        let text =
            "the bucket has changed since the first page, and keeps no older states; hold a view instead";
        return Err(Error::new(ErrorKind::NotRetained, text));
    }
    let mut page = wire::RangeResponse { applied_sequence: view.sequence(), ..Default::default() };
    if request.count_only {
        return Ok(wire::RangeResponse { count: view.count(range).await?, ..page });
    }
    if request.estimate_only {
        let Estimate { keys, bytes } = view.estimate(range).await?;
        return Ok(wire::RangeResponse { estimate: Some(wire::Estimate { keys, bytes }), ..page });
    }
    if let Some(token) = token {
        range.pass(token.key, request.descending);
    }
    let values = if request.keys_only { Values::None } else { Values::All };
    let (mut rows, mut bytes) = (
        view.scan(Scan {
            reverse: request.descending,
            values,
            deadlines: request.deadlines,
            // One more row shows whether another page follows.
            limit: if request.limit == 0 { usize::MAX } else { (request.limit as usize).saturating_add(1) },
            range,
        }),
        0,
    );
    while let Some(Row { key, value, deadline }) = rows.try_next().await? {
        let row = wire::Row { key, value: value.unwrap_or_default(), deadline_ns: deadline };
        bytes += bytes_of(&row);
        if let Some(last) = page.rows.last()
            && (bytes > PAGE_BYTES_MAX || page.rows.len() == request.limit as usize)
        {
            let view = request.one_view.then(|| (view.sequence(), view.time()));
            page.token = page_token::encode(&PageToken { key: last.key.clone(), view }, request);
            break;
        }
        page.rows.push(row);
    }
    Ok(page)
}
