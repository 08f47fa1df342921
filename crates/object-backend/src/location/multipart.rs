//! `VerifiedUpload`: an upload in parts that recognizes its own object after a failed completion.
//!
//! If the answer to a completion is lost, the request is repeated. A service may refuse the repetition, because the
//! upload has ended. SlateDB gives each upload a random id as metadata, but looks for it only after other errors.
//!
//! Invariant: a failed completion counts as a success only if the stored object has the metadata of this upload.

use std::sync::Arc;

use async_trait::async_trait;
use object_store::path::Path;
use object_store::{
    Attribute, Attributes, GetOptions, MultipartUpload, ObjectStore, PutMultipartOptions, PutPayload,
    PutResult, Result, UploadPart,
};

#[derive(Debug)]
pub(super) struct VerifiedUpload {
    parts: Box<dyn MultipartUpload>,
    objects: Arc<dyn ObjectStore>,
    path: Path,
    attributes: Attributes,
}

impl VerifiedUpload {
    pub(super) async fn begin(
        objects: &Arc<dyn ObjectStore>,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Self> {
        let attributes = options.attributes.clone();
        let parts = objects.put_multipart_opts(path, options).await?;
        Ok(Self { parts, objects: Arc::clone(objects), path: path.clone(), attributes })
    }
}

#[async_trait]
impl MultipartUpload for VerifiedUpload {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        self.parts.put_part(data)
    }

    async fn complete(&mut self) -> Result<PutResult> {
        match self.parts.complete().await {
            Err(error) => find_own_object(&*self.objects, &self.path, &self.attributes).await.ok_or(error),
            completed => completed,
        }
    }

    async fn abort(&mut self) -> Result<()> {
        self.parts.abort().await
    }
}

/// The object at `path`; `None` unless a lookup shows that it has the metadata in `attributes`.
async fn find_own_object(
    objects: &dyn ObjectStore,
    path: &Path,
    attributes: &Attributes,
) -> Option<PutResult> {
    let metadata = Vec::from_iter(attributes.iter().filter(|(key, _)| matches!(key, Attribute::Metadata(_))));
    // Without metadata, any object would pass.
    if metadata.is_empty() {
        return None;
    }
    let found = objects.get_opts(path, GetOptions::new().with_head(true)).await.ok()?;
    let is_own = metadata.into_iter().all(|(key, value)| found.attributes.get(key) == Some(value));
    is_own.then_some(PutResult {
        e_tag: found.meta.e_tag,
        version: found.meta.version,
        extensions: found.extensions,
    })
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;
    use pentad_keyspace::wait;

    use super::*;

    #[test]
    fn only_an_object_with_the_metadata_of_the_upload_is_its_own() {
        let with_id = |id: &'static str| Attributes::from_iter([(Attribute::Metadata("id".into()), id)]);
        let objects = InMemory::new();
        let path = Path::from("table");
        let is_own = |attributes| wait(find_own_object(&objects, &path, &attributes)).is_some();
        assert!(!is_own(with_id("first")));
        wait(objects.put_opts(&path, "rows".into(), with_id("first").into())).unwrap();
        assert!(is_own(with_id("first")));
        assert!(!is_own(with_id("second")));
        assert!(!is_own(Attributes::new()));
    }
}
