//! Answers a range request.
//!
//! Invariant: a long answer in key order is never in memory as a whole. gRPC sends the length of a message first,
//! so the node reads such a range twice from one view: to measure it, and to send it.

use std::future::ready;
use std::sync::Arc;

use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use pentad_keyspace::{KeyRange, Scan, View};
use tonic::{Response, Status};

use crate::errors;
use crate::rows::{Rows, count_bytes, rows, stream_rows};
use crate::wire::range_request::{SortOrder, SortTarget};
use crate::wire::{KeyValue, RangeRequest, RangeResponse};

/// A longer answer is sent in parts of about this size.
const PART_BYTES: u32 = 1 << 20;

/// The rows of a long answer. They are an extension of the response, whose message has no rows.
#[derive(Clone)]
pub(crate) struct LongRange {
    /// Their length as fields of the message.
    pub(crate) bytes: u32,
    rows: Arc<dyn Fn() -> Rows + Send + Sync>,
}

impl LongRange {
    pub(crate) fn parts(&self) -> impl Stream<Item = Result<Vec<KeyValue>, Status>> + use<> {
        stream::try_unfold((self.rows)().fuse(), |mut rows| async move {
            let (mut part, mut bytes) = (Vec::new(), 0);
            while bytes < PART_BYTES
                && let Some(row) = rows.try_next().await?
            {
                count_bytes(&mut bytes, &row)?;
                part.push(row);
            }
            Ok((!part.is_empty()).then_some((part, rows)))
        })
    }
}

pub(super) async fn answer(
    view: Arc<dyn View>,
    range: KeyRange,
    request: RangeRequest,
) -> Result<Response<RangeResponse>, Status> {
    let (scan, limit) = (scan_of(&request, range.clone()), limit_of(&request));
    let count = match request.count_only || request.limit > 0 || is_filtered(&request) {
        true => Some(view.count(range).await.map_err(errors::of)?),
        false => None,
    };
    let list: Box<dyn Fn() -> Rows + Send + Sync> = if request.count_only {
        Box::new(|| stream::empty().boxed())
    } else if request.sort_target() == SortTarget::Key {
        let scan = Scan { reverse: request.sort_order() == SortOrder::Descend, ..scan };
        Box::new(move || {
            let request = request.clone();
            stream_rows(Arc::clone(&view), scan.clone())
                .try_filter(move |row| ready(passes(&request, row)))
                .boxed()
        })
    } else {
        let sorted = select(
            &RangeRequest { limit: request.limit.saturating_add(request.limit.signum()), ..request },
            rows(&view, scan).await?,
        )
        .kvs;
        Box::new(move || stream::iter(sorted.clone()).map(Ok).boxed())
    };
    let (mut found, mut response, mut listed, mut bytes) = (list(), RangeResponse::default(), 0, 0);
    while let Some(row) = found.try_next().await? {
        if listed == limit {
            response.more = true;
            break;
        }
        listed += 1;
        count_bytes(&mut bytes, &row)?;
        if bytes <= PART_BYTES { response.kvs.push(row) } else { response.kvs.clear() }
    }
    response.count = count.unwrap_or(listed as u64).cast_signed();
    let mut response = Response::new(response);
    if bytes > PART_BYTES {
        response
            .extensions_mut()
            .insert(LongRange { bytes, rows: Arc::new(move || list().take(limit).boxed()) });
    }
    Ok(response)
}

/// The scan for a request. It has values only if the answer or its order needs them.
pub(super) fn scan_of(request: &RangeRequest, range: KeyRange) -> Scan {
    let needs_values =
        !request.count_only && (!request.keys_only || request.sort_target() == SortTarget::Value);
    if needs_values { Scan::new(range) } else { Scan::keys(range) }
}

fn limit_of(request: &RangeRequest) -> usize {
    usize::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX)
}

fn is_filtered(request: &RangeRequest) -> bool {
    [
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    ] != [0; 4]
}

fn passes(request: &RangeRequest, row: &KeyValue) -> bool {
    let within = |revision: i64, min: i64, max: i64| revision >= min && (max == 0 || revision <= max);
    within(row.mod_revision, request.min_mod_revision, request.max_mod_revision)
        && within(row.create_revision, request.min_create_revision, request.max_create_revision)
}

/// Filters, sorts and limits all rows of a range in memory.
pub(super) fn select(request: &RangeRequest, mut rows: Vec<KeyValue>) -> RangeResponse {
    let count = (rows.len() as u64).cast_signed();
    rows.retain(|row| !request.count_only && passes(request, row));
    let order = |a: &KeyValue, b: &KeyValue| match request.sort_target() {
        SortTarget::Key => a.key.cmp(&b.key),
        SortTarget::Version => a.version.cmp(&b.version),
        SortTarget::Create => a.create_revision.cmp(&b.create_revision),
        SortTarget::Mod => a.mod_revision.cmp(&b.mod_revision),
        SortTarget::Value => a.value.cmp(&b.value),
    };
    // Ties stay in key order, in both directions.
    match request.sort_order() {
        SortOrder::Descend => rows.sort_by(|a, b| order(b, a)),
        SortOrder::None | SortOrder::Ascend => rows.sort_by(order),
    }
    let more = rows.len() > limit_of(request);
    rows.truncate(limit_of(request));
    if request.keys_only {
        rows.iter_mut().for_each(|row| row.value.clear());
    }
    RangeResponse { header: None, kvs: rows, more, count }
}
