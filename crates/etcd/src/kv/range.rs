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
            let mut part = Vec::new();
            let mut bytes = 0;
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

/// Answers a range request from `view`. The rows of a long answer are a [`LongRange`] in the extensions.
pub(super) async fn answer(
    view: Arc<dyn View>,
    range: KeyRange,
    request: RangeRequest,
) -> Result<Response<RangeResponse>, Status> {
    let scan = scan_of(&request, range.clone());
    let limit = limit_of(&request);
    let count = match request.count_only || request.limit > 0 || is_filtered(&request) {
        true => Some(view.count(range).await.map_err(errors::of)?),
        false => None,
    };
    let list = listing(view, scan, request).await?;
    let mut found = list();
    let mut response = RangeResponse::default();
    let mut listed = 0;
    let mut bytes = 0;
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
        let rows = Arc::new(move || list().take(limit).boxed());
        response.extensions_mut().insert(LongRange { bytes, rows });
    }
    Ok(response)
}

/// A function that streams the rows of the answer in their order, as often as it is called. The stream may go on
/// beyond the limit of the request, which shows that there are more rows.
async fn listing(
    view: Arc<dyn View>,
    scan: Scan,
    request: RangeRequest,
) -> Result<Box<dyn Fn() -> Rows + Send + Sync>, Status> {
    if request.count_only {
        return Ok(Box::new(|| stream::empty().boxed()));
    }
    if request.sort_target() == SortTarget::Key {
        let scan = Scan { reverse: request.sort_order() == SortOrder::Descend, ..scan };
        return Ok(Box::new(move || {
            let request = request.clone();
            let rows = stream_rows(Arc::clone(&view), scan.clone());
            rows.try_filter(move |row| ready(passes(&request, row))).boxed()
        }));
    }
    // Any other order needs all rows in memory. A limit grows by one row, and 0 still means no limit.
    let limit = request.limit.saturating_add(request.limit.signum());
    let all_rows = rows(&view, scan).await?;
    let sorted = select(&RangeRequest { limit, ..request }, all_rows).kvs;
    Ok(Box::new(move || stream::iter(sorted.clone()).map(Ok).boxed()))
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
        for row in &mut rows {
            row.value.clear();
        }
    }
    RangeResponse { header: None, kvs: rows, more, count }
}
