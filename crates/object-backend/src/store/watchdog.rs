//! `Watchdog`: the layer between SlateDB and the object store. It counts failed requests, and ends the waits
//! that they block.
//!
//! SlateDB repeats a failed upload of a table, and a failed compaction, without end and without a report. A
//! commit that depends on that work would hang. The watchdog prevents this in two steps:
//!
//! 1. It implements `ObjectStore`, so it sees the result of each request of SlateDB, and counts the failures.
//! 2. The store waits for SlateDB through [`Watchdog::bound`] or [`Watchdog::call`]. They return the last
//!    failure if the wait is long and the count keeps rising.
//!
//! One endless loop of SlateDB has no failed request. If `manifest/` or `compactions/` has no object above
//! its [`Boundary`], SlateDB reads that folder again and again. So the watchdog also counts the gets in these
//! folders, and checks the boundary from time to time.
//!
//! The watchdog also notes the id of the newest manifest that passes through it, for `manifest_id`.
//!
//! Invariant: the watchdog ends a wait only after several failures during this wait. They may be failures of
//! any request, because it does not know which requests a wait depends on. A slow service ends no wait.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt as _, StreamExt as _};
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, UploadPart,
};
use slatedb::object_store_tag::{ObjectStoreCallTag, TableStoreKind};
use slatedb_common::retry::{NonRetryable, should_retry};
use tokio::sync::watch;

use super::boundary::{Boundary, id_of};
use super::layout::damaged;
use crate::encryption::UNAUTHENTIC;
use crate::error::{self, Error};
use crate::location::Location;

/// How often SlateDB repeats a failed request. The crate `object_store` has retries of its own, but those of
/// SlateDB also recognize a put that took place although its answer was lost.
pub(super) const RETRIES: u32 = 3;
/// A boundary is checked after this many gets in its folder. A check takes two requests.
const GETS_PER_CHECK: u64 = 64;

/// An object store that passes each request on, and counts the failures. Its clones share the counts.
#[derive(Clone, Debug)]
pub(super) struct Watchdog {
    /// The location of the store. Its `objects` serve the requests.
    location: Location,
    /// The watchdog ends no wait before this time has passed, however many requests fail.
    patience: Duration,
    /// A channel, so that a new failure wakes the waits.
    failures: watch::Sender<Failures>,
    /// One state for each element of `Boundary::ALL`, in that order.
    boundaries: Arc<[BoundaryState; Boundary::ALL.len()]>,
    /// The highest id of a manifest that SlateDB has read or written.
    manifest_id: Arc<AtomicU64>,
}

/// The number of failures so far, and the latest of them.
#[derive(Clone, Debug, Default)]
struct Failures {
    count: u64,
    last: Option<Error>,
}

#[derive(Debug, Default)]
struct BoundaryState {
    /// The number of gets in the folder since the boundary last passed a check.
    unchecked_gets: AtomicU64,
    /// The highest value of the boundary that SlateDB has read, or 0 if it has read none. SlateDB keeps using
    /// this value, even if the stored boundary is removed or set back.
    cached: AtomicU64,
}

impl Watchdog {
    pub(super) fn new(location: &Location, patience: Duration) -> Self {
        Self {
            location: location.clone(),
            patience,
            failures: watch::Sender::default(),
            boundaries: Arc::default(),
            manifest_id: Arc::default(),
        }
    }

    /// The object store for a new compactor or garbage collector. It shares the count of failures with
    /// `self`. Its boundary states are new, because the new task has not cached any boundary.
    pub(super) fn for_new_task(&self) -> Arc<dyn ObjectStore> {
        Arc::new(Self { boundaries: Arc::default(), ..self.clone() })
    }

    /// Waits for `work`. Gives up when the patience is over and more than [`RETRIES`] requests have failed
    /// during the wait. The error is then the last failure, with `context` before its message.
    pub(super) async fn bound<T>(
        &self,
        context: &str,
        work: impl Future<Output = crate::Result<T>>,
    ) -> crate::Result<T> {
        let mut failures = self.failures.subscribe();
        let count_max = failures.borrow().count + u64::from(RETRIES);
        let stalled = async {
            tokio::time::sleep(self.patience).await;
            let too_many = failures.wait_for(|failures| failures.count > count_max).await.ok()?;
            too_many.last.clone()
        };
        tokio::select! {
            biased;
            result = work => result,
            Some(error) = stalled => Err(error::reworded(&error, format!("{context}: {error}"))),
        }
    }

    /// Waits for a call of SlateDB as [`Watchdog::bound`] does, and converts SlateDB's error.
    pub(super) async fn call<T>(
        &self,
        context: &str,
        call: impl Future<Output = Result<T, slatedb::Error>>,
    ) -> crate::Result<T> {
        let call = Box::pin(call);
        self.bound(context, async { call.await.map_err(|error| error::of_slate(context, &error)) }).await
    }

    /// Runs `work`, which reports no errors itself. If any failure was counted meanwhile, returns the last
    /// failure.
    pub(super) async fn reveal(&self, work: impl Future<Output = ()>) -> crate::Result<()> {
        let count_before = self.failures.borrow().count;
        work.await;
        let Failures { count, last } = self.failures.borrow().clone();
        match last {
            Some(error) if count > count_before => Err(error),
            _ => Ok(()),
        }
    }

    /// Counts a failure, and wakes the waits so that they compare the count.
    pub(super) fn record(&self, error: Error) {
        tracing::debug!("{error}");
        self.failures.send_modify(|failures| {
            failures.count += 1;
            failures.last = Some(error);
        });
    }

    /// The id of the newest manifest that SlateDB has read or written. A reader of SlateDB shows only the
    /// manifest of its checkpoint, which may be older.
    pub(super) fn manifest_id(&self) -> u64 {
        self.manifest_id.load(Ordering::Relaxed)
    }

    /// Raises `manifest_id` if `path` names a newer manifest.
    fn note_manifest(&self, path: &Path) {
        if Boundary::MANIFESTS.applies_to(path)
            && let Some(id) = id_of(path)
        {
            self.manifest_id.fetch_max(id, Ordering::Relaxed);
        }
    }

    /// Counts a get of `path`, if its folder has a boundary. After [`GETS_PER_CHECK`] gets it checks the
    /// folder, and fails if no object above the boundary is left.
    async fn check_boundary(&self, path: &Path) -> Result<()> {
        let Some(index) = Boundary::ALL.iter().position(|boundary| boundary.applies_to(path)) else {
            return Ok(());
        };
        let BoundaryState { unchecked_gets, cached } = &self.boundaries[index];
        let earlier_gets = unchecked_gets.fetch_add(1, Ordering::Relaxed);
        if earlier_gets < GETS_PER_CHECK {
            return Ok(());
        }
        let cached_boundary = match cached.load(Ordering::Relaxed) {
            0 => None,
            boundary => Some(boundary),
        };
        if let Some(damage) =
            Box::pin(Boundary::ALL[index].find_damage(&self.location, cached_boundary)).await
        {
            // The count is not reset, so the next get in this folder repeats the check.
            self.record(damage.clone());
            let source = Box::new(NonRetryable(damage.into()));
            return Err(object_store::Error::Generic { store: "watchdog", source });
        }
        unchecked_gets.store(0, Ordering::Relaxed);
        Ok(())
    }

    /// Records the value in `response`, which answers SlateDB's get of the boundary `Boundary::ALL[index]`.
    /// Returns an equal response for SlateDB.
    async fn note_boundary(&self, index: usize, mut response: GetResult) -> Result<GetResult> {
        // Reading the bytes consumes a `GetResult`. So a copy takes the payload, and `response` gets the
        // bytes back as a new payload.
        let copy = GetResult {
            payload: response.payload,
            meta: response.meta.clone(),
            range: response.range.clone(),
            attributes: response.attributes.clone(),
            extensions: response.extensions.clone(),
        };
        let bytes = self.observe(copy.bytes().await)?;
        let boundary = Boundary::parse(&bytes).unwrap_or(0);
        self.boundaries[index].cached.fetch_max(boundary, Ordering::Relaxed);
        response.payload = GetResultPayload::Stream(stream::iter([Ok(bytes)]).boxed());
        Ok(response)
    }

    /// Returns `result` unchanged. Counts a failure if the result shows an outage, or an encrypted object
    /// that fails its authentication. Other errors, such as a missing object, do not count.
    fn observe<T>(&self, result: Result<T>) -> Result<T> {
        match &result {
            Err(error) if should_retry(error) => {
                self.record(error::of_request("requests to the object store fail", error))
            }
            Err(error) if error.to_string().contains(UNAUTHENTIC) => {
                self.record(error::of_request("the store is damaged", error))
            }
            _ => {}
        }
        result
    }

    /// Passes each item of a stream through [`Watchdog::observe`].
    fn observe_all<T: 'static>(
        &self,
        results: BoxStream<'static, Result<T>>,
    ) -> BoxStream<'static, Result<T>> {
        let watchdog = self.clone();
        results.map(move |result| watchdog.observe(result)).boxed()
    }
}

impl fmt::Display for Watchdog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.location.objects.fmt(f)
    }
}

#[async_trait]
impl ObjectStore for Watchdog {
    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        let stored = self.observe(self.location.objects.put_opts(path, payload, options).await)?;
        self.note_manifest(path);
        Ok(stored)
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        let parts = self.observe(self.location.objects.put_multipart_opts(path, options).await)?;
        Ok(Box::new(Upload { parts, watchdog: self.clone() }))
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        let tag = ObjectStoreCallTag::from_extensions(&options.extensions);
        let result = self.observe(self.location.objects.get_opts(path, options).await);
        // SlateDB tags each get of a table with the part that sends it. The compactor does not report a bad
        // table, unlike the other readers of tables, so its gets are the only sign of that damage.
        if let Some(ObjectStoreCallTag { kind: TableStoreKind::Compactor, retry, .. }) = tag {
            // SlateDB tags a get as a retry after a failed checksum.
            let is_damaged = retry.is_some();
            let is_missing = matches!(result, Err(object_store::Error::NotFound { .. }));
            if is_damaged || is_missing {
                self.record(damaged(format!(
                    "compaction fails because the table {path} is damaged or missing"
                )));
            }
        }
        let mut response = result?;
        if let Some(index) = Boundary::ALL.iter().position(|boundary| boundary.is_at(path)) {
            // SlateDB reads the object that stores a boundary.
            return Box::pin(self.note_boundary(index, response)).await;
        }
        self.check_boundary(path).await?;
        self.note_manifest(path);
        // The download of the body can still fail.
        if let GetResultPayload::Stream(body) = response.payload {
            response.payload = GetResultPayload::Stream(self.observe_all(body));
        }
        Ok(response)
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.observe_all(self.location.objects.delete_stream(paths))
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.observe_all(self.location.objects.list(prefix))
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.observe_all(self.location.objects.list_with_offset(prefix, offset))
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.observe(self.location.objects.list_with_delimiter(prefix).await)
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.observe(self.location.objects.copy_opts(from, to, options).await)
    }
}

/// A multipart upload whose failures the watchdog counts.
#[derive(Debug)]
struct Upload {
    parts: Box<dyn MultipartUpload>,
    watchdog: Watchdog,
}

#[async_trait]
impl MultipartUpload for Upload {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        let watchdog = self.watchdog.clone();
        self.parts.put_part(data).map(move |result| watchdog.observe(result)).boxed()
    }

    async fn complete(&mut self) -> Result<PutResult> {
        self.watchdog.observe(self.parts.complete().await)
    }

    async fn abort(&mut self) -> Result<()> {
        self.parts.abort().await
    }
}
