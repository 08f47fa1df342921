//! `RetryConflicts`: a layer over an object store that repeats a put after the HTTP status 409, Conflict.
//!
//! `object_store` reports three different answers as `AlreadyExists`:
//!
//! | answer | meaning |
//! | --- | --- |
//! | 412 | The object exists. |
//! | 409 from Azure | The object exists. |
//! | 409 from S3 | The put overlapped another request for its object, and stored nothing. |
//!
//! The callers take `AlreadyExists` as proof that another writer was first. So after a 409 for a conditional
//! create, this layer looks the object up. If the object does not exist, or the put was of another kind, the
//! layer repeats the put with a growing delay. An upload in parts becomes a [`VerifiedUpload`]. All other
//! requests pass through unchanged.
//!
//! Invariant: a put fails with `AlreadyExists` only if the object has existed during the call.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures_util::stream::BoxStream;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    ObjectStoreExt as _, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};

use super::multipart::VerifiedUpload;

/// The delay before the first retry. It doubles with each retry, up to `DELAY_MAX`.
const DELAY_MIN: Duration = Duration::from_millis(10);
const DELAY_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct RetryConflicts {
    pub(super) objects: Arc<dyn ObjectStore>,
    /// How long the retries last, from the first conflict on.
    pub(super) patience: Duration,
}

impl RetryConflicts {
    async fn exists(&self, path: &Path) -> Result<bool> {
        match self.objects.head(path).await {
            Ok(_) => Ok(true),
            Err(Error::NotFound { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

impl fmt::Display for RetryConflicts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.objects.fmt(f)
    }
}

#[async_trait]
impl ObjectStore for RetryConflicts {
    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        let mut first_conflict_at = None;
        let mut delay = DELAY_MIN;
        loop {
            let source = match self.objects.put_opts(path, payload.clone(), options.clone()).await {
                Err(Error::AlreadyExists { source, .. }) => source,
                result => return result,
            };
            // A failed precondition is the answer 412. It proves without a lookup that the object exists.
            let is_precondition_failure = matches!(source.downcast_ref(), Some(Error::Precondition { .. }));
            if options.mode == PutMode::Create && (is_precondition_failure || self.exists(path).await?) {
                return Err(Error::AlreadyExists { path: path.to_string(), source });
            }
            if first_conflict_at.is_some_and(|first: Instant| first.elapsed() >= self.patience) {
                let text = format!("every put of {path} meets a conflict: {source}");
                return Err(Error::Generic { store: "object store", source: text.into() });
            }
            first_conflict_at.get_or_insert_with(Instant::now);
            tokio::time::sleep(delay).await;
            delay = DELAY_MAX.min(2 * delay);
        }
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        Ok(Box::new(VerifiedUpload::begin(&self.objects, path, options).await?))
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.objects.get_opts(path, options).await
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.objects.delete_stream(paths)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.objects.list(prefix)
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.objects.list_with_offset(prefix, offset)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.objects.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.objects.copy_opts(from, to, options).await
    }
}
