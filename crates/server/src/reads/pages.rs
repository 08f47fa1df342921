//! Reads ranges page by page.
//!
//! Invariants:
//! - A page reflects one view. It has at most 1 MiB of rows, unless it is a single row.
//! - All pages of a listing together have every key that existed the whole time exactly once, in order.
//! - With `one_view` all pages use the view of the first one, including its time: keys that had expired then
//!   are omitted, even if the commit is older than their deadline.

use std::sync::Arc;

use futures_util::TryStreamExt as _;
use pentad_keyspace::budget::yielding;
use pentad_keyspace::{
    At, Consistency, Error, ErrorKind, Estimate, KeyRange, Keyspace, PageToken, Result, Row, Scan, Values,
    View,
};
use pentad_protocol::{PAGE_BYTES_MAX, wire};

use super::sizes::{bytes_of, check_answer};
use super::{ReadThreads, page_token, range_of};

/// The number of rows whose average size stands for a range.
const SAMPLE_ROWS: usize = 100;

/// Ends a page after two seconds, so that a slow download does not reach the deadline of its call.
#[derive(Default)]
pub(crate) struct PageTimer(pub(crate) Option<tokio::time::Instant>);

impl PageTimer {
    /// A keyspace with estimates has its index at hand, and needs no timer.
    pub(crate) fn start(keyspace: &dyn Keyspace) -> Self {
        Self((!keyspace.capabilities().estimates).then(tokio::time::Instant::now))
    }

    pub(crate) fn is_over(&self) -> bool {
        self.0.is_some_and(|start| start.elapsed().as_secs() >= 2)
    }
}

pub(super) async fn view(keyspace: &dyn Keyspace, at: Option<u64>) -> Result<Arc<dyn View>> {
    keyspace.view(at.map_or(At::Now(Consistency::Eventual), At::Commit)).await
}

/// The view with this sequence and this time, from the history.
pub(crate) async fn retained(keyspace: &dyn Keyspace, sequence: u64, time: u64) -> Result<Arc<dyn View>> {
    if !keyspace.capabilities().history {
        let text = "the server that held this view is gone, and a bucket keeps no older states; read again";
        return Err(Error::new(ErrorKind::NotRetained, text));
    }
    // The store may have the commit only at a later time, when more entries have expired.
    let view = view(keyspace, Some(sequence)).await?;
    match view.later(time) {
        Some(later) if view.time() <= time || sequence == 0 => Ok(later),
        _ => {
            let text = format!(
                "the store as of commit {sequence} is not kept at the time of the view, usually because its server has \
             restarted; begin a new snapshot or transaction"
            );
            Err(Error::new(ErrorKind::NotRetained, text))
        }
    }
}

/// An estimate that depends on no key outside of `range`.
pub(crate) async fn sampled_estimate(
    threads: &ReadThreads,
    view: &Arc<dyn View>,
    range: KeyRange,
) -> Result<Estimate> {
    let keys = threads.count(view, range.clone()).await?;
    let sample = view.scan(Scan { limit: SAMPLE_ROWS, ..Scan::new(range) }).map_ok(Row::into_pair);
    let lengths: Vec<_> =
        sample.map_ok(|(key, value)| (key.len() + value.len()) as u64).try_collect().await?;
    let bytes = keys.saturating_mul(lengths.iter().sum()) / (lengths.len() as u64).max(1);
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
pub(super) async fn page(
    threads: &ReadThreads,
    keyspace: &dyn Keyspace,
    request: &wire::RangeRequest,
    is_restricted: bool,
) -> Result<wire::RangeResponse> {
    let mut range = range_of(request.bounds.as_ref())?;
    let token = page_token::decode(request, &range)?;
    let view = view_of_page(keyspace, request, token.as_ref()).await?;
    let mut page = wire::RangeResponse { applied_sequence: view.sequence(), ..Default::default() };
    if request.count_only {
        return Ok(wire::RangeResponse { count: threads.count(&view, range).await?, ..page });
    }
    if request.estimate_only {
        let Estimate { keys, bytes } = if is_restricted {
            sampled_estimate(threads, &view, range).await?
        } else {
            view.estimate(range).await?
        };
        return Ok(wire::RangeResponse { estimate: Some(wire::Estimate { keys, bytes }), ..page });
    }
    if let Some(token) = token {
        range.pass(token.key, request.descending);
    }
    let values = if request.keys_only { Values::None } else { Values::All };
    let rows = view.scan(Scan {
        reverse: request.descending,
        values,
        deadlines: request.deadlines,
        // One more row shows whether another page follows.
        limit: if request.limit == 0 { usize::MAX } else { (request.limit as usize).saturating_add(1) },
        range,
    });
    let mut rows = yielding(rows, |_| 0);
    let mut bytes = 0;
    // A caller with a limit may read one page only. The next page of one view fails after any commit.
    let may_end_early = request.limit == 0 && !request.one_view;
    let timer = PageTimer::start(keyspace);
    while let Some(Row { key, value, deadline }) = rows.try_next().await? {
        let row = wire::Row { key, value: value.unwrap_or_default(), deadline_ns: deadline };
        bytes += bytes_of(&row);
        if let Some(last) = page.rows.last()
            && (bytes > PAGE_BYTES_MAX
                || page.rows.len() == request.limit as usize
                || (may_end_early && timer.is_over()))
        {
            let view = request.one_view.then(|| (view.sequence(), view.time()));
            page.token = page_token::encode(&PageToken { key: last.key.clone(), view }, request);
            break;
        }
        check_answer("a row", bytes)?;
        page.rows.push(row);
    }
    Ok(page)
}

#[cfg(test)]
mod tests;
