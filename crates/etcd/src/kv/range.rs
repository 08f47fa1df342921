//! Answers etcd's range request: reads the rows of a range from a view, and filters, sorts and limits them.
//!
//! The KV service calls [`answer`], which streams the rows once and measures them:
//!
//! - If they take at most [`PART_BYTES`], they go into the message of the response.
//! - Otherwise the message has no rows, and the response carries a [`LongRange`]. The HTTP layer uses it to
//!   stream the rows a second time, in parts, while it sends them.
//!
//! A range in a transaction is in memory anyway, and uses only [`scan_of`] and [`select`].
//!
//! Invariant: a long answer in key order is never in memory as a whole. gRPC sends the length of a message
//! first, so the node reads such a range twice from one view: to measure it, and to send it.

use std::future::ready;
use std::sync::Arc;

use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use pentad_keyspace::tables::plain_view;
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
    /// The length of all rows as encoded fields of the message.
    pub(crate) bytes: u32,
    /// Starts a new stream of the rows.
    rows: Arc<dyn Fn() -> Rows + Send + Sync>,
}

impl LongRange {
    /// Streams the rows in parts of about [`PART_BYTES`]. No part is empty.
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
            // `None` ends the stream.
            Ok(if part.is_empty() { None } else { Some((part, rows)) })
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
    // etcd's count covers the whole range, whatever the limit and the filters. If the answer may omit rows,
    // the count needs a read of its own.
    let may_omit_rows = request.count_only || request.limit > 0 || is_filtered(&request);
    let range_count = if may_omit_rows { Some(count(&view, range).await.map_err(errors::of)?) } else { None };

    let start_rows = row_source(view, scan, request).await?;
    let mut found = start_rows();
    let mut response = RangeResponse::default();
    let mut row_count = 0;
    let mut bytes = 0;
    while let Some(row) = found.try_next().await? {
        if row_count == limit {
            response.more = true;
            break;
        }
        row_count += 1;
        count_bytes(&mut bytes, &row)?;
        if bytes <= PART_BYTES {
            response.kvs.push(row);
        } else {
            // The answer is long, so the rest of this pass only measures it.
            response.kvs.clear();
        }
    }
    response.count = range_count.unwrap_or(row_count as u64).cast_signed();

    let mut response = Response::new(response);
    if bytes > PART_BYTES {
        let rows = Arc::new(move || start_rows().take(limit).boxed());
        response.extensions_mut().insert(LongRange { bytes, rows });
    }
    Ok(response)
}

/// The number of keys in `range`, without the rows of typed tables.
async fn count(view: &Arc<dyn View>, range: KeyRange) -> pentad_keyspace::Result<u64> {
    plain_view(Arc::clone(view), "", &range).await?.count(range).await
}

/// Returns a function that streams the rows of the answer in their order, as often as it is called. The
/// stream may go on beyond the limit of the request, which shows that there are more rows.
async fn row_source(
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
            rows.try_filter(move |row| ready(passes_filters(&request, row))).boxed()
        }));
    }
    // Any other order needs all rows in memory. One row beyond the limit shows whether there are more. Adding
    // the sign keeps a limit of 0 or less, which means no limit.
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

/// The most rows of the answer. A limit of 0 or less means no limit.
fn limit_of(request: &RangeRequest) -> usize {
    usize::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX)
}

/// Whether the request has a filter on revisions. A bound of 0 is no filter.
fn is_filtered(request: &RangeRequest) -> bool {
    request.min_mod_revision != 0
        || request.max_mod_revision != 0
        || request.min_create_revision != 0
        || request.max_create_revision != 0
}

/// Whether the revisions of a row are within the bounds of the request. A maximum of 0 is no bound.
fn passes_filters(request: &RangeRequest, row: &KeyValue) -> bool {
    let within = |revision: i64, min: i64, max: i64| revision >= min && (max == 0 || revision <= max);
    within(row.mod_revision, request.min_mod_revision, request.max_mod_revision)
        && within(row.create_revision, request.min_create_revision, request.max_create_revision)
}

/// Filters, sorts and limits the rows of a whole range in memory. `rows` must be in key order.
pub(super) fn select(request: &RangeRequest, mut rows: Vec<KeyValue>) -> RangeResponse {
    let count = (rows.len() as u64).cast_signed();
    rows.retain(|row| !request.count_only && passes_filters(request, row));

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
