//! `Upload`: encrypts an object that arrives in parts, and passes it on to a multipart upload.
//!
//! The format encrypts whole segments of 4 KiB, and marks the last segment of an object. So the caller's
//! parts cannot be encrypted one by one. `put_part` collects the plain bytes, and uploads a stored part
//! whenever more than a full part is pending. `complete` encrypts the remaining bytes as the last part.
//!
//! Invariant: all stored parts but the last have the same length, because some services demand that.

use std::fmt;

use async_trait::async_trait;
use futures_util::{FutureExt as _, TryFutureExt as _, future};
use object_store::{MultipartUpload, PutPayload, PutResult, Result, UploadPart};

use super::cipher::{SEGMENT_BYTES, Sealer};
use super::objects::permanent;

/// S3 refuses a shorter part before the last one.
const PART_BYTES_MIN: usize = 5 << 20;

pub(super) struct Upload {
    /// The upload to the underlying object store.
    parts: Box<dyn MultipartUpload>,
    /// Encrypts the segments in order. `None` once the last part was encrypted.
    sealer: Option<Sealer>,
    /// The plain bytes that fill no part yet.
    pending: Vec<u8>,
    /// The number of segments in a stored part. The length of the caller's first part decides it.
    segments_per_part: Option<usize>,
    /// Whether the upload of the last part has succeeded.
    has_last_part: bool,
}

impl Upload {
    pub(super) fn new(parts: Box<dyn MultipartUpload>, sealer: Sealer) -> Self {
        Self {
            parts,
            sealer: Some(sealer),
            pending: Vec::new(),
            segments_per_part: None,
            has_last_part: false,
        }
    }
}

impl fmt::Debug for Upload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Upload").finish_non_exhaustive()
    }
}

#[async_trait]
impl MultipartUpload for Upload {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        let Some(sealer) = &mut self.sealer else {
            return future::err(permanent("the upload has ended")).boxed();
        };
        let length = data.content_length();
        let segments = *self.segments_per_part.get_or_insert(length.max(PART_BYTES_MIN) / SEGMENT_BYTES);
        self.pending.reserve_exact(length);
        for piece in data.iter() {
            self.pending.extend_from_slice(piece);
        }
        let mut uploads = Vec::new();
        while let Some(part) = sealer.take_part(&mut self.pending, segments) {
            uploads.push(self.parts.put_part(part.into()));
        }
        future::try_join_all(uploads).map_ok(drop).boxed()
    }

    async fn complete(&mut self) -> Result<PutResult> {
        if let Some(sealer) = self.sealer.take() {
            let last_part = sealer.finish(std::mem::take(&mut self.pending));
            self.parts.put_part(last_part.into()).await?;
            self.has_last_part = true;
        }
        // An earlier call has encrypted the last part, but did not finish its upload. Those bytes are gone,
        // and the object would be incomplete.
        if !self.has_last_part {
            return Err(permanent("the last part of the upload has failed"));
        }
        self.parts.complete().await
    }

    async fn abort(&mut self) -> Result<()> {
        self.parts.abort().await
    }
}
