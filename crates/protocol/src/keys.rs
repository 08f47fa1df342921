//! `Keys`: typed methods for the calls that `ClientApi` and `KvBackend` lack.
//!
//! Most methods build one request, send it through a [`Caller`], and unwrap the reply.
//!
//! Reads in a [`View`] take more work. A view is a commit and a store time. A node reads the commit at the
//! time of that commit, but the view may have been taken later, because an expiry makes no commit:
//!
//! ```text
//! time 10    commit 7 puts "a" with the deadline 15
//! time 20    the view is taken: commit 7, time 20
//! ```
//!
//! The node still returns `a`, although it has expired in the view. So the methods with the suffix
//! `_at_commit` return the node's answer, and their callers fetch the deadlines and drop such keys.
//!
//! | reads | commit | deadlines are judged at | keys are dropped here |
//! | --- | --- | --- | --- |
//! | by default | the latest | the node's present time | no |
//! | after `Keys::at` | the given one | the time of that commit | no |
//! | in a view from `Keys::view` | that of the view | the view's *own time* | yes |
//!
//! In the last case, `get` and `page` always fetch the deadlines: `get` in a concurrent call, and `page` with
//! its rows. `get_many` would need a call for each key, and `count` a listing. So these two first ask whether
//! the time has moved at all (`may_have_expired`).
//!
//! Invariant: one method reads one consistent view. Only [`Keys::rows`] may read several.

use bytes::Bytes;
use futures_util::future::try_join;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use pentad_traits::ScanResult;

use crate::batch::{Batch, searched_key};
use crate::caller::Caller;
use crate::namespace::Within;
use crate::view::View;
use crate::wire::{
    BatchRequest, Bounds, Consistency, DescribeRequest, DescribeResponse, Estimate, ExtentRequest,
    ExtentResponse, Failure, FailureKind, GetMultiRequest, GetRequest, NamespacesRequest, NamespacesResponse,
    PruneBatches, PruneBatchesRequest, RangeRequest, Row, WriteRequest, WriteResult, call, reply,
};

/// How many calls [`Keys::get_many`] has in flight at a time when it asks for the deadlines of its keys.
const DESCRIBES_MAX: usize = 256;
/// The most attempts of a scan. A scan starts over if its commit is pruned before the last page.
const SCAN_ATTEMPTS_MAX: u32 = 4;

/// `ask!(keys, Get(request))` sends a call of the kind `Get`, and evaluates to the reply of the same kind, or
/// to a failure. If the caller itself fails, the macro returns from the enclosing function.
macro_rules! ask {
    ($keys:ident, $kind:ident($request:expr)) => {{
        let call = call::Kind::$kind($request);
        let is_write = matches!(call, call::Kind::Write(_) | call::Kind::PruneBatches(_));
        match $keys.caller.call(call).await? {
            reply::Kind::$kind(answer) => Ok(answer),
            reply::Kind::Failure(failure) => Err(failure),
            _ => Err(Failure::wrong_reply(is_write)),
        }
    }};
}

/// Reads and writes of keys over a [`Caller`]. `Client::keys` returns them for a client.
///
/// **New programs use `pentad_any::AsyncStore` or `pentad_any::Store`**, which also have transactions and
/// tables. Open `pentad://host:port` there, or pass `Client::keyspace` to their `new`.
///
/// Reads are linearizable and see the latest commit, unless [`Keys::reading`], [`Keys::at`] or
/// [`Keys::in_view`] change that. Writes are durable on a majority when they return.
///
/// ```no_run
/// # use pentad_protocol::{Batch, Expect};
/// # async fn example(keys: pentad_protocol::Keys<&impl pentad_protocol::Caller>) -> Result<(), pentad_protocol::Failure> {
/// let mut sale = Batch::new();
/// sale.require("stock:tea", Expect::Value("3".into())).put("stock:tea", "2").put("order:1", "tea");
/// assert!(keys.commit(sale).await?.applied);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Keys<C> {
    pub(crate) caller: C,
    consistency: Consistency,
    /// The state that reads see; `None` for the latest commit.
    view: Option<View>,
}

/// A request for one page. [`PageRequest::new`] asks for the first page in ascending order, with as many rows
/// as the node chooses.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PageRequest {
    /// The range of keys.
    pub bounds: Bounds,
    /// Maximum number of rows. With 0 the node decides. A page has at most 1 MiB in any case, unless it is a
    /// single row.
    pub limit: u32,
    /// Lists the keys in descending order.
    pub descending: bool,
    /// Omits the values.
    pub keys_only: bool,
    /// [`Page::next`] of the previous page; `None` for the first page.
    pub token: Option<Bytes>,
    /// Includes the deadlines.
    pub deadlines: bool,
    /// Reads the following pages from the same view, as long as that view is retained.
    pub one_view: bool,
}

impl PageRequest {
    /// The first page of the keys in `bounds`.
    pub fn new(bounds: Bounds) -> Self {
        Self { bounds, ..Self::default() }
    }
}

/// A page of rows.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Page {
    /// The rows in the requested order.
    pub rows: Vec<Row>,
    /// The token for the next page; `None` after the last page.
    pub next: Option<Bytes>,
    /// The commit that the page was read at.
    pub sequence: u64,
}

impl<C: Caller> Keys<C> {
    /// Keys over `caller`.
    pub fn new(caller: C) -> Self {
        Self { caller, consistency: Consistency::Linearizable, view: None }
    }

    /// Reads with `consistency` from here on.
    #[must_use]
    pub fn reading(mut self, consistency: Consistency) -> Self {
        self.consistency = consistency;
        self
    }

    /// Reads the store as of the commit `sequence`, as long as it is retained. Keys that had not expired at
    /// the time of that commit are present. To hold the present state, use [`Keys::view`].
    #[must_use]
    pub fn at(self, sequence: u64) -> Self {
        self.in_view(View::of_commit(sequence))
    }

    /// The present state, for [`Keys::in_view`].
    ///
    /// ```no_run
    /// # async fn example(keys: pentad_protocol::Keys<&impl pentad_protocol::Caller>) -> Result<(), pentad_protocol::Failure> {
    /// let snapshot = keys.in_view(keys.view().await?);
    /// let (debit, credit) = (snapshot.get("debit").await?, snapshot.get("credit").await?);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// As [`Keys::get`].
    pub async fn view(&self) -> Result<View, Failure> {
        Ok(View::of_extent(&self.extent().await?))
    }

    /// Reads in `view` from here on. Reads fail with `PRUNED` when its commit is no longer retained.
    ///
    /// If the store time has moved since that commit, [`Keys::count`] has to list the keys, and
    /// [`Keys::get_many`] has to ask for the deadline of each.
    #[must_use]
    pub fn in_view(mut self, view: View) -> Self {
        self.view = Some(view);
        self
    }

    /// Works in a namespace, which must exist; an empty name means the default keyspace. The batch log and
    /// its extent remain those of the whole store.
    ///
    /// ```no_run
    /// # async fn example(keys: pentad_protocol::Keys<&impl pentad_protocol::Caller>) -> Result<(), pentad_protocol::Failure> {
    /// keys.make_namespace("orders").await?;
    /// let orders = keys.in_namespace("orders");
    /// # use pentad_protocol::Batch;
    /// let mut batch = Batch::new();
    /// batch.put("17", "tea");
    /// orders.commit(batch).await?;
    /// assert!(keys.get("17").await?.is_none() && orders.get("17").await?.is_some());
    /// # Ok(())
    /// # }
    /// ```
    pub fn in_namespace(self, name: &str) -> Keys<Within<'_, C>> {
        let Self { caller, consistency, view } = self;
        Keys { caller: Within::new(caller, name), consistency, view }
    }

    /// Creates a namespace if it does not exist.
    ///
    /// # Errors
    ///
    /// As [`Keys::commit`]; `INVALID_INPUT` if the name is empty or has more than 255 bytes.
    pub async fn make_namespace(&self, name: &str) -> Result<(), Failure> {
        let mut batch = Batch::new();
        batch.make_namespace(name);
        self.commit(batch).await.map(drop)
    }

    /// Drops a namespace with its contents and returns whether it existed. The cost of this commit does not
    /// depend on the size of the namespace.
    ///
    /// # Errors
    ///
    /// As [`Keys::commit`].
    pub async fn drop_namespace(&self, name: &str) -> Result<bool, Failure> {
        let mut batch = Batch::new();
        batch.drop_namespace(name);
        Ok(self.commit(batch).await?.deleted > 0)
    }

    /// The names of all namespaces. This call ignores the view.
    ///
    /// # Errors
    ///
    /// As [`Keys::get`]; `UNSUPPORTED` if the node is too old for namespaces.
    pub async fn namespaces(&self) -> Result<NamespacesResponse, Failure> {
        let request = NamespacesRequest { consistency: self.consistency.into() };
        ask!(self, Namespaces(request))
    }

    /// The value of `key`.
    ///
    /// # Errors
    ///
    /// The failure that the [`Caller`] reports, as for all methods here.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>, Failure> {
        let key = searched_key(key);
        if !self.view_has_own_time() {
            return self.get_at_commit(key).await;
        }
        // `describe` returns `None` for a key that has expired in the view.
        let (value, metadata) = try_join(self.get_at_commit(key.clone()), self.describe(key)).await?;
        Ok(metadata.and(value))
    }

    /// The value of `key` as the node reads it: at the time of the commit.
    async fn get_at_commit(&self, key: Bytes) -> Result<Option<Bytes>, Failure> {
        let get = GetRequest { key, consistency: self.consistency.into(), at_sequence: self.sequence() };
        Ok(ask!(self, Get(get))?.value)
    }

    /// The values of `keys` in their order, in one consistent view.
    ///
    /// # Errors
    ///
    /// As [`Keys::get`].
    pub async fn get_many(&self, keys: Vec<Bytes>) -> Result<Vec<Option<Bytes>>, Failure> {
        let may_have_expired = match keys.first() {
            Some(first) => self.may_have_expired(first.clone()).await?,
            None => false,
        };
        if !may_have_expired {
            return self.get_many_at_commit(keys).await;
        }
        let values = self.get_many_at_commit(keys.clone()).await?;
        let checks: Vec<_> =
            keys.into_iter().zip(values).map(|(key, value)| self.unless_expired(key, value)).collect();
        stream::iter(checks).buffered(DESCRIBES_MAX).try_collect().await
    }

    /// Returns `value`, unless its `key` has expired in the view.
    async fn unless_expired(&self, key: Bytes, value: Option<Bytes>) -> Result<Option<Bytes>, Failure> {
        let Some(value) = value else { return Ok(None) };
        let is_live = self.describe(key).await?.is_some();
        Ok(is_live.then_some(value))
    }

    /// The values of `keys` as the node reads them: at the time of the commit.
    async fn get_many_at_commit(&self, keys: Vec<Bytes>) -> Result<Vec<Option<Bytes>>, Failure> {
        let key_count = keys.len();
        let get =
            GetMultiRequest { keys, consistency: self.consistency.into(), at_sequence: self.sequence() };
        let values = ask!(self, GetMulti(get))?.values;
        if values.len() != key_count {
            return Err(Failure::malformed(format!(
                "the reply has {} values for {key_count} keys",
                values.len()
            )));
        }
        Ok(values.into_iter().map(|value| value.value).collect())
    }

    /// Commits a batch. `applied` in the result says whether its conditions held.
    ///
    /// # Errors
    ///
    /// As [`Keys::get`]. A failed commit changed nothing, unless `outcome_unknown` is set.
    pub async fn commit(&self, batch: Batch) -> Result<WriteResult, Failure> {
        let write = WriteRequest { write: Some(batch.into_write()?), ..WriteRequest::default() };
        ask!(self, Write(write))
    }

    /// One page of rows. In a view, a page may have fewer rows than the limit, or none, and still have a
    /// successor.
    ///
    /// # Errors
    ///
    /// As [`Keys::get`]; `PRUNED` if the view of the first page is no longer retained.
    pub async fn page(&self, request: PageRequest) -> Result<Page, Failure> {
        let PageRequest { bounds, limit, descending, keys_only, deadlines, token, one_view } = request;
        let range = RangeRequest {
            bounds: Some(bounds),
            limit,
            descending,
            keys_only,
            // The deadlines also show which rows have expired in the view.
            deadlines: deadlines || self.view_has_own_time(),
            token: token.unwrap_or_default(),
            one_view,
            ..self.range_request()
        };
        let mut answer = ask!(self, Range(range))?;
        if let Some(view) = self.view {
            answer.rows.retain(|row| view.is_live(row.deadline_ns));
            if !deadlines {
                for row in &mut answer.rows {
                    row.deadline_ns = None;
                }
            }
        }
        let next = (!answer.token.is_empty()).then_some(answer.token);
        Ok(Page { rows: answer.rows, next, sequence: answer.applied_sequence })
    }

    /// The rows of `request`. The stream fetches further pages as the rows are consumed. Each page has its
    /// own view, unless [`PageRequest::one_view`] is set. The stream ends after an error.
    pub fn rows(&self, request: PageRequest) -> impl Stream<Item = Result<Row, Failure>> + Send + '_ {
        // The state is the request for the next page, or `None` after the last page.
        let pages = stream::try_unfold(Some(request), async move |request| {
            let Some(request) = request else { return Ok::<_, Failure>(None) };
            let page = self.page(request.clone()).await?;
            let next_request = page.next.map(|token| PageRequest { token: Some(token), ..request });
            let rows = stream::iter(page.rows.into_iter().map(Ok));
            Ok(Some((rows, next_request)))
        });
        pages.try_flatten()
    }

    /// All entries whose keys start with `prefix`, in one consistent view, collected from its pages.
    ///
    /// # Errors
    ///
    /// As [`Keys::page`]; `LIMIT_EXCEEDED` if the keys and values have more than `bytes_max` bytes.
    pub async fn scan_prefix(&self, prefix: &[u8], bytes_max: usize) -> Result<ScanResult, Failure> {
        let keys_only = false;
        self.collect_prefix(prefix, keys_only, bytes_max).await
    }

    /// Collects all pages of the keys with `prefix` from one view. With `keys_only` the values are empty.
    pub(crate) async fn collect_prefix(
        &self,
        prefix: &[u8],
        keys_only: bool,
        bytes_max: usize,
    ) -> Result<ScanResult, Failure> {
        let mut request =
            PageRequest { keys_only, one_view: true, ..PageRequest::new(Bounds::prefix(prefix)) };
        let mut entries = Vec::new();
        let mut collected_bytes = 0;
        let mut attempts = 1;
        loop {
            let page = match self.page(request.clone()).await {
                Err(failure) if failure.kind() == FailureKind::Pruned && attempts < SCAN_ATTEMPTS_MAX => {
                    // The view is gone, so the scan starts over.
                    entries = Vec::new();
                    collected_bytes = 0;
                    request.token = None;
                    attempts += 1;
                    continue;
                }
                page => page?,
            };
            collected_bytes += page.rows.iter().map(|row| row.key.len() + row.value.len()).sum::<usize>();
            if collected_bytes > bytes_max {
                let text = format!("the scan exceeds the limit of {bytes_max} bytes: use a longer prefix");
                return Err(Failure::new(FailureKind::LimitExceeded, text));
            }
            entries.extend(page.rows.into_iter().map(|row| (row.key, row.value)));
            let Some(next) = page.next else { return Ok(ScanResult { entries, revision: page.sequence }) };
            request.token = Some(next);
        }
    }

    /// The number of keys in `bounds`, in one call. A large range of a bucket can outlast the deadline of
    /// that call; a view of `Client::keyspace` counts it page by page.
    ///
    /// # Errors
    ///
    /// As [`Keys::get`].
    pub async fn count(&self, bounds: Bounds) -> Result<u64, Failure> {
        if self.may_have_expired(bounds.start.clone()).await? {
            // The node's count could include keys that have expired in the view, so the keys are listed.
            let rows = self.rows(PageRequest { keys_only: true, ..PageRequest::new(bounds) });
            return rows.try_fold(0, |count, _| std::future::ready(Ok(count + 1))).await;
        }
        let range = RangeRequest { bounds: Some(bounds), count_only: true, ..self.range_request() };
        Ok(ask!(self, Range(range))?.count)
    }

    /// Estimates the number of keys in `bounds` and their bytes on the disk of the node that responds. The
    /// cost is a few searches, whatever the size of the range.
    ///
    /// # Errors
    ///
    /// As [`Keys::get`]; `UNSUPPORTED` if the node is too old for estimates.
    pub async fn estimate(&self, bounds: Bounds) -> Result<Estimate, Failure> {
        // An older node ignores `estimate_only`, and lists at most this one row.
        let range = RangeRequest {
            bounds: Some(bounds),
            estimate_only: true,
            keys_only: true,
            limit: 1,
            ..self.range_request()
        };
        let answer = ask!(self, Range(range))?;
        answer.estimate.ok_or_else(|| {
            Failure::new(FailureKind::Unsupported, "the node is too old to estimate the size of a range")
        })
    }

    /// The metadata of `key`: length, version, deadline. `None` if it is absent.
    ///
    /// # Errors
    ///
    /// As [`Keys::get`].
    pub async fn describe(&self, key: impl AsRef<[u8]>) -> Result<Option<DescribeResponse>, Failure> {
        let mut answer = self.describe_at_commit(searched_key(key)).await?;
        if let Some(view) = self.view {
            answer.found &= view.is_live(answer.deadline_ns);
            answer.now_ns = answer.now_ns.max(view.time_ns());
        }
        Ok(answer.found.then_some(answer))
    }

    /// The metadata of `key` as the node reads it: at the time of the commit.
    #[doc(hidden)]
    pub async fn describe_at_commit(&self, key: Bytes) -> Result<DescribeResponse, Failure> {
        let consistency = self.consistency.into();
        let describe = DescribeRequest { key, consistency, at_sequence: self.sequence() };
        ask!(self, Describe(describe))
    }

    /// Whether the reads use a view whose time may be later than the time of its commit.
    fn view_has_own_time(&self) -> bool {
        self.view.is_some_and(View::has_own_time)
    }

    /// Whether keys may have expired between the commit of the view and the time of the view.
    ///
    /// The node reports the time of the commit in its reply to a describe. So this describes `any_key`, which
    /// can be any key that the client may read.
    async fn may_have_expired(&self, any_key: Bytes) -> Result<bool, Failure> {
        match self.view {
            Some(view) if view.has_own_time() => {
                let commit_time_ns = self.describe_at_commit(any_key).await?.now_ns;
                Ok(commit_time_ns < view.time_ns())
            }
            _ => Ok(false),
        }
    }

    /// The number of keys, and the range of retained commits. This call ignores the view.
    ///
    /// # Errors
    ///
    /// As [`Keys::get`].
    pub async fn extent(&self) -> Result<ExtentResponse, Failure> {
        let extent = ExtentRequest { consistency: self.consistency.into() };
        ask!(self, Extent(extent))
    }

    /// The pairs that the commit `sequence` wrote, in the order of the batch; `None` if it is not retained.
    ///
    /// # Errors
    ///
    /// As [`Keys::get`].
    pub async fn batch(&self, sequence: u64) -> Result<Option<Vec<(Bytes, Bytes)>>, Failure> {
        let batch = BatchRequest { sequence, consistency: self.consistency.into() };
        let answer = ask!(self, Batch(batch))?;
        if !answer.found {
            return Ok(None);
        }
        Ok(Some(answer.pairs.into_iter().map(|row| (row.key, row.value)).collect()))
    }

    /// Drops the commits before `before` from the batch log on all nodes and returns their number.
    ///
    /// # Errors
    ///
    /// As [`Keys::commit`].
    pub async fn prune(&self, before: u64) -> Result<u64, Failure> {
        let prune = PruneBatchesRequest { prune: Some(PruneBatches { before }), request: None };
        Ok(ask!(self, PruneBatches(prune))?.dropped)
    }

    /// The commit at which the node reads; `None` for the newest commit.
    fn sequence(&self) -> Option<u64> {
        self.view.map(View::sequence)
    }

    /// A request for a range that has only the consistency and the commit of these reads.
    fn range_request(&self) -> RangeRequest {
        let consistency = self.consistency.into();
        RangeRequest { consistency, at_sequence: self.sequence(), ..RangeRequest::default() }
    }
}

#[cfg(test)]
mod tests;
