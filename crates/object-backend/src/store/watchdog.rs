//! `Watchdog`: the object store that SlateDB uses. It counts failed requests, and ends the waits that they block.
//!
//! SlateDB repeats a failed upload of a table, and a failed compaction, without end and without a report.
//!
//! Invariant: a wait ends only after several failures during this wait. A slow service ends none.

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
use crate::error::Error;
use crate::location::Location;

/// `object_store` repeats requests itself. The retries of SlateDB also recognize a put that took place although its
/// answer was lost.
pub(super) const RETRIES: u32 = 3;
/// A boundary is checked after this many gets in its folder. A check takes two requests.
const GETS_PER_CHECK: u64 = 64;

#[derive(Clone, Debug)]
pub(super) struct Watchdog {
    location: Location,
    patience: Duration,
    failures: watch::Sender<Failures>,
    boundaries: Arc<[BoundaryState; Boundary::ALL.len()]>,
    manifest_id: Arc<AtomicU64>,
}

#[derive(Clone, Debug, Default)]
struct Failures {
    count: u64,
    last: Option<Error>,
}

#[derive(Debug, Default)]
struct BoundaryState {
    /// The gets in its folder since it last passed a check.
    unchecked_gets: AtomicU64,
    /// The highest value that SlateDB has read, or 0.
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

    /// The object store for a new compactor or collector. It shares the failures, but has cached no boundary.
    pub(super) fn for_new_task(&self) -> Arc<dyn ObjectStore> {
        Arc::new(Self { boundaries: Arc::default(), ..self.clone() })
    }

    /// Waits for `work`. Gives up when the patience is over and more than [`RETRIES`] requests have failed.
    pub(super) async fn bound<T>(
        &self,
        doing: &str,
        work: impl Future<Output = crate::Result<T>>,
    ) -> crate::Result<T> {
        let mut failures = self.failures.subscribe();
        let allowed = failures.borrow().count + u64::from(RETRIES);
        let stalled = async {
            tokio::time::sleep(self.patience).await;
            failures.wait_for(|failures| failures.count > allowed).await.ok()?.last.clone()
        };
        tokio::select! {
            biased;
            result = work => result,
            Some(error) = stalled => Err(Error::new(error.kind(), format!("{doing}: {error}"))),
        }
    }

    /// Like [`Watchdog::bound`], for a call of SlateDB.
    pub(super) async fn call<T>(
        &self,
        doing: &str,
        call: impl Future<Output = Result<T, slatedb::Error>>,
    ) -> crate::Result<T> {
        let call = Box::pin(call);
        self.bound(doing, async { call.await.map_err(|error| Error::slate(doing, &error)) }).await
    }

    /// Runs `work`, which hides its errors, and returns the last failure during it.
    pub(super) async fn reveal(&self, work: impl Future<Output = ()>) -> crate::Result<()> {
        let count_before = self.failures.borrow().count;
        work.await;
        let Failures { count, last } = self.failures.borrow().clone();
        match last {
            Some(error) if count > count_before => Err(error),
            _ => Ok(()),
        }
    }

    /// Counts a failure.
    pub(super) fn record(&self, error: Error) {
        tracing::debug!("{error}");
        self.failures.send_modify(|failures| {
            failures.count += 1;
            failures.last = Some(error);
        });
    }

    /// The id of the newest manifest that SlateDB has read or written. Its reader shows only that of its checkpoint.
    pub(super) fn manifest_id(&self) -> u64 {
        self.manifest_id.load(Ordering::Relaxed)
    }

    fn note_manifest(&self, path: &Path) {
        if Boundary::MANIFESTS.applies_to(path)
            && let Some(id) = id_of(path)
        {
            self.manifest_id.fetch_max(id, Ordering::Relaxed);
        }
    }

    /// Counts a get of `path`, and fails if a boundary makes SlateDB read that object without end.
    async fn check_boundary(&self, path: &Path) -> Result<()> {
        let Some(index) = Boundary::ALL.iter().position(|boundary| boundary.applies_to(path)) else {
            return Ok(());
        };
        let BoundaryState { unchecked_gets: gets, cached } = &self.boundaries[index];
        if gets.fetch_add(1, Ordering::Relaxed) < GETS_PER_CHECK {
            return Ok(());
        }
        let cached = Some(cached.load(Ordering::Relaxed)).filter(|cached| *cached > 0);
        if let Some(damage) = Box::pin(Boundary::ALL[index].find_damage(&self.location, cached)).await {
            self.record(damage.clone());
            let source = Box::new(NonRetryable(damage.into()));
            return Err(object_store::Error::Generic { store: "watchdog", source });
        }
        gets.store(0, Ordering::Relaxed);
        Ok(())
    }

    /// Notes the value of a boundary on its way to SlateDB.
    async fn note_boundary(&self, index: usize, mut found: GetResult) -> Result<GetResult> {
        let body = GetResult {
            payload: found.payload,
            meta: found.meta.clone(),
            range: found.range.clone(),
            attributes: found.attributes.clone(),
            extensions: found.extensions.clone(),
        };
        let bytes = self.observe(body.bytes().await)?;
        self.boundaries[index].cached.fetch_max(Boundary::parse(&bytes).unwrap_or(0), Ordering::Relaxed);
        found.payload = GetResultPayload::Stream(stream::iter([Ok(bytes)]).boxed());
        Ok(found)
    }

    /// Returns `result`, and counts it as a failure if it shows an outage or a changed object.
    fn observe<T>(&self, result: Result<T>) -> Result<T> {
        match &result {
            Err(error) if should_retry(error) => {
                self.record(Error::object("requests to the object store fail", error))
            }
            Err(error) if error.to_string().contains(UNAUTHENTIC) => {
                self.record(Error::object("the store is damaged", error))
            }
            _ => {}
        }
        result
    }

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
        // Other readers of tables report damage themselves. A retry follows a failed checksum.
        if let Some(ObjectStoreCallTag { kind: TableStoreKind::Compactor, retry, .. }) = tag
            && (retry.is_some() || matches!(result, Err(object_store::Error::NotFound { .. })))
        {
            self.record(damaged(format!("compaction fails because the table {path} is damaged or missing")));
        }
        let mut result = result?;
        if let Some(index) = Boundary::ALL.iter().position(|boundary| boundary.is_at(path)) {
            return Box::pin(self.note_boundary(index, result)).await;
        }
        self.check_boundary(path).await?;
        self.note_manifest(path);
        if let GetResultPayload::Stream(body) = result.payload {
            result.payload = GetResultPayload::Stream(self.observe_all(body));
        }
        Ok(result)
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
