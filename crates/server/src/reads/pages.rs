//! Answers a request for a range, and opens the views that the other reads use too.
//!
//! A client lists a long range page by page. Each page but the last has a *page token* with its last key. The
//! client sends that token with its next request, to any node, and the scan continues after that key. Each
//! page takes a new view, unless the request sets `one_view`: the token then names the view of the first page
//! too.
//!
//! Invariants:
//! - A page reflects one view. It has at most 1 MiB of rows, unless it is a single row.
//! - All pages of a listing together have every key that existed the whole time exactly once, in order.
//! - With `one_view` all pages use the view of the first page, including its time: keys that had expired then
//!   are omitted, even if the commit is older than their deadline.

use std::sync::Arc;

use futures_util::TryStreamExt as _;
use pentad_keyspace::budget::yielding;
use pentad_keyspace::{
    At, Consistency, Error, ErrorKind, Estimate, KeyRange, Keyspace, Lookup, PageToken, Result, Row, Scan,
    Values, View,
};
use pentad_protocol::{PAGE_BYTES_MAX, wire};

use super::sizes::{bytes_of, check_answer};
use super::{ReadThreads, page_token, range_of};

/// The most rows whose average size stands for a range.
const SAMPLE_ROWS_MAX: usize = 256;
/// How long a page from a bucket may take.
const PAGE_SECONDS_MAX: u64 = 2;

/// Ends a page after two seconds, so that a slow download from a bucket does not reach the deadline of its
/// call. It holds the start of the page, or `None` if the page has no time limit.
#[derive(Default)]
pub(crate) struct PageTimer(pub(crate) Option<tokio::time::Instant>);

impl PageTimer {
    /// Starts the timer. A keyspace that makes estimates has its index in this process, and gets no time
    /// limit.
    pub(crate) fn start(keyspace: &dyn Keyspace) -> Self {
        Self((!keyspace.capabilities().estimates).then(tokio::time::Instant::now))
    }

    pub(crate) fn is_over(&self) -> bool {
        self.0.is_some_and(|start| start.elapsed().as_secs() >= PAGE_SECONDS_MAX)
    }
}

/// A view of the commit `at`. Without `at`, a view of the newest commit that the keyspace has now.
pub(super) async fn view(keyspace: &dyn Keyspace, at: Option<u64>) -> Result<Arc<dyn View>> {
    keyspace.view(at.map_or(At::Now(Consistency::Eventual), At::Commit)).await
}

/// Opens a view again from the history of the store, at exactly this sequence and this time. A client needs
/// that when the server or the store that held its view is gone.
pub(crate) async fn retained(keyspace: &dyn Keyspace, sequence: u64, time: u64) -> Result<Arc<dyn View>> {
    if !keyspace.capabilities().history {
        let text = "the server that held this view is gone, and a bucket keeps no older states; read again";
        return Err(Error::new(ErrorKind::NotRetained, text));
    }
    let view = view(keyspace, Some(sequence)).await?;
    // The store may have the commit only at a later time, when more entries have expired. Such a view cannot
    // go back in time. That does not matter for sequence 0, which has no entries.
    if let Some(view_at_time) = view.later(time)
        && (view.time() <= time || sequence == 0)
    {
        return Ok(view_at_time);
    }
    let text = format!(
        "the store as of commit {sequence} is not kept at the time of the view, usually because its server \
         has restarted; begin a new snapshot or transaction"
    );
    Err(Error::new(ErrorKind::NotRetained, text))
}

/// An estimate that depends on no key outside of `range`, for a client whose token covers only some keys. It
/// counts the keys, and multiplies that count by the average size of evenly spread rows. It reads no value.
pub(crate) async fn sampled_estimate(view: &dyn View, range: KeyRange) -> Result<Estimate> {
    let mut rows = yielding(view.scan(Scan::keys(range)), |_| 0);
    let mut keys = 0_u64;
    let mut sample = Vec::new();
    let mut step = 1;
    while let Some(row) = rows.try_next().await? {
        if keys.is_multiple_of(step) {
            // The key of the row may share a larger buffer.
            sample.push(row.key.to_vec());
        }
        keys += 1;
        if sample.len() == SAMPLE_ROWS_MAX {
            sample = sample.into_iter().step_by(2).collect();
            step *= 2;
        }
    }
    let mut sample_bytes = 0;
    for key in &sample {
        let value_bytes = view.info(Lookup::Key(key)).await?.map_or(0, |info| info.length);
        sample_bytes += key.len() as u64 + value_bytes;
    }
    let bytes = keys.saturating_mul(sample_bytes) / (sample.len() as u64).max(1);
    Ok(Estimate { keys, bytes })
}

/// The view that a page reads: the view of the first page if `token` names one, or else the requested commit.
async fn view_of_page(
    keyspace: &dyn Keyspace,
    request: &wire::RangeRequest,
    token: Option<&PageToken>,
) -> Result<Arc<dyn View>> {
    let Some((sequence, time)) = token.and_then(|token| token.view) else {
        return view(keyspace, request.at_sequence).await;
    };
    // A bucket cannot go back to the commit of the first page. Its view serves only if it is still at that
    // commit.
    let at = if keyspace.capabilities().history { Some(sequence) } else { request.at_sequence };
    let view = view(keyspace, at).await?;
    if view.sequence() != sequence {
        let text =
            "the bucket has changed since the first page, and keeps no older states; hold a view instead";
        return Err(Error::new(ErrorKind::NotRetained, text));
    }
    Ok(view.later(time).unwrap_or(view))
}

/// Answers a request for a range: with its count, its estimate, or one page of its rows.
///
/// A client with a `restriction` may read only that prefix, so an estimate must not reveal other keys.
pub(super) async fn answer_range(
    threads: &ReadThreads,
    keyspace: &dyn Keyspace,
    request: &wire::RangeRequest,
    restriction: Option<&bytes::Bytes>,
) -> Result<wire::RangeResponse> {
    let mut range = range_of(request.bounds.as_ref())?;
    let token = page_token::decode(request, &range)?;
    let view = view_of_page(keyspace, request, token.as_ref()).await?;
    let empty = wire::RangeResponse { applied_sequence: view.sequence(), ..Default::default() };
    if request.count_only {
        return Ok(wire::RangeResponse { count: threads.count(&view, range).await?, ..empty });
    }
    if request.estimate_only {
        let Estimate { keys, bytes } = if restriction.is_some() {
            sampled_estimate(&*view, range).await?
        } else {
            view.estimate(range).await?
        };
        return Ok(wire::RangeResponse { estimate: Some(wire::Estimate { keys, bytes }), ..empty });
    }
    if let Some(token) = token {
        // Skip the keys of the earlier pages.
        range.pass(token.key, request.descending);
    }
    fill_page(empty, keyspace, &view, range, request).await
}

/// Adds the first rows of `range` to `page`, and a token if further rows follow.
async fn fill_page(
    mut page: wire::RangeResponse,
    keyspace: &dyn Keyspace,
    view: &Arc<dyn View>,
    range: KeyRange,
    request: &wire::RangeRequest,
) -> Result<wire::RangeResponse> {
    let values = if request.keys_only { Values::None } else { Values::All };
    let scan = view.scan(Scan {
        reverse: request.descending,
        values,
        deadlines: request.deadlines,
        // A limit of 0 means no limit. Otherwise one more row shows whether another page follows.
        limit: if request.limit == 0 { usize::MAX } else { (request.limit as usize).saturating_add(1) },
        range,
    });
    // The scan of a directory is always ready, so it is made to yield to other tasks. A row has no extra
    // cost.
    let mut rows = yielding(scan, |_| 0);
    let mut bytes = 0;
    // The timer must not shorten a page in two cases. A caller with a limit may read only this page. And with
    // `one_view`, the next page from a bucket fails after any commit.
    let may_end_early = request.limit == 0 && !request.one_view;
    let timer = PageTimer::start(keyspace);
    while let Some(Row { key, value, deadline }) = rows.try_next().await? {
        let row = wire::Row { key, value: value.unwrap_or_default(), deadline_ns: deadline };
        bytes += bytes_of(&row);
        // The first row always goes into the page, however long it is.
        if let Some(last) = page.rows.last() {
            let is_full = bytes > PAGE_BYTES_MAX || page.rows.len() == request.limit as usize;
            if is_full || (may_end_early && timer.is_over()) {
                let shared_view = request.one_view.then(|| (view.sequence(), view.time()));
                let token = PageToken { key: last.key.clone(), view: shared_view };
                page.token = page_token::encode(&token, request);
                break;
            }
        }
        check_answer("a row", bytes)?;
        page.rows.push(row);
    }
    Ok(page)
}

#[cfg(test)]
mod tests;
