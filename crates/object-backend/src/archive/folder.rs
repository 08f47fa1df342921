//! `Folder`: presents files of an archive as a read-only object store.
//!
//! SlateDB can then verify the backup of a store where it lies, without a restore. Each file becomes one
//! object. A get reads the chunks that overlap the requested range. Only gets and plain listings are
//! supported.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, ObjectStoreExt as _, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};

use super::index::Index;
use super::objects::Objects;
use crate::location::Location;

#[derive(Debug)]
pub(super) struct Folder {
    objects: Arc<dyn ObjectStore>,
    /// The chunks of each file in order, by the path under which the file is presented.
    files: BTreeMap<Path, Vec<Part>>,
}

/// The object of a chunk, and its range in the file.
#[derive(Debug)]
struct Part {
    object: Path,
    range: Range<u64>,
}

impl Folder {
    /// A location whose objects are the files with names that begin with `prefix`. The paths omit the prefix.
    pub(super) fn locate(objects: &Objects, index: &Index, prefix: &str) -> Location {
        let mut files = BTreeMap::new();
        for (full_name, file) in &index.names {
            let Some(name) = full_name.strip_prefix(prefix) else { continue };
            let parts = index.files[*file]
                .iter()
                .map(|chunk| Part { object: objects.chunk_path(&chunk.name), range: chunk.start..chunk.end });
            files.insert(name.into(), parts.collect());
        }
        let folder = Self { objects: Arc::clone(&objects.location.objects), files };
        Location { objects: Arc::new(folder), prefix: Path::default(), ..objects.location.clone() }
    }
}

/// The metadata of the file with these `parts`.
fn describe(path: &Path, parts: &[Part]) -> ObjectMeta {
    let size = parts.last().map_or(0, |part| part.range.end);
    ObjectMeta { location: path.clone(), last_modified: Default::default(), size, e_tag: None, version: None }
}

fn unsupported<T>() -> Result<T> {
    Err(Error::NotSupported { source: "a backup supports only reads and plain listings".into() })
}

impl fmt::Display for Folder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.objects.fmt(f)
    }
}

#[async_trait]
impl ObjectStore for Folder {
    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        let missing = |source| Error::NotFound { path: path.to_string(), source };
        let parts = self.files.get(path).ok_or_else(|| missing("the backup lacks it".into()))?;
        let meta = describe(path, parts);
        let range = match options.range {
            // A request for the metadata reads no bytes.
            _ if options.head => 0..0,
            Some(range) => range.as_range(meta.size).map_err(|error| missing(error.into()))?,
            None => 0..meta.size,
        };
        let mut pieces = Vec::new();
        for part in parts {
            // Read the overlap of the requested range and this chunk.
            let start = range.start.max(part.range.start);
            let end = range.end.min(part.range.end);
            if start < end {
                let range_in_chunk = start - part.range.start..end - part.range.start;
                pieces.push(Ok(self.objects.get_range(&part.object, range_in_chunk).await?));
            }
        }
        let payload = GetResultPayload::Stream(stream::iter(pieces).boxed());
        Ok(GetResult { payload, meta, range, attributes: Default::default(), extensions: Default::default() })
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let mut listed = Vec::new();
        for (path, parts) in &self.files {
            if prefix.is_none_or(|prefix| path.prefix_matches(prefix)) {
                listed.push(Ok(describe(path, parts)));
            }
        }
        stream::iter(listed).boxed()
    }

    async fn list_with_delimiter(&self, _: Option<&Path>) -> Result<ListResult> {
        unsupported()
    }

    async fn put_opts(&self, _: &Path, _: PutPayload, _: PutOptions) -> Result<PutResult> {
        unsupported()
    }

    async fn put_multipart_opts(&self, _: &Path, _: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        unsupported()
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        paths.map(|_| unsupported()).boxed()
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        unsupported()
    }
}
