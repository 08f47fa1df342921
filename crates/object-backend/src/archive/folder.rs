//! `Folder`: presents files of an archive as read-only objects.
//!
//! SlateDB can then verify the backup of a store in its place, without a restore.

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
    files: BTreeMap<Path, Vec<Part>>,
}

/// The object of a chunk, and its range in the file.
#[derive(Debug)]
struct Part {
    object: Path,
    range: Range<u64>,
}

impl Folder {
    /// The location of the files whose names begin with `prefix`.
    pub(super) fn locate(objects: &Objects, index: &Index, prefix: &str) -> Location {
        let mut files = BTreeMap::new();
        for (name, file) in &index.names {
            let Some(name) = name.strip_prefix(prefix) else { continue };
            let chunks = index.files[*file].iter();
            let parts =
                chunks.map(|it| Part { object: objects.chunk_path(&it.name), range: it.start..it.end });
            files.insert(name.into(), parts.collect());
        }
        let folder = Self { objects: Arc::clone(&objects.location.objects), files };
        Location { objects: Arc::new(folder), prefix: Path::default(), ..objects.location.clone() }
    }
}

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
            _ if options.head => 0..0,
            Some(range) => range.as_range(meta.size).map_err(|error| missing(error.into()))?,
            None => 0..meta.size,
        };
        let mut pieces = Vec::new();
        for part in parts {
            let start = range.start.max(part.range.start);
            let end = range.end.min(part.range.end);
            if start < end {
                let within = start - part.range.start..end - part.range.start;
                pieces.push(Ok(self.objects.get_range(&part.object, within).await?));
            }
        }
        let payload = GetResultPayload::Stream(stream::iter(pieces).boxed());
        Ok(GetResult { payload, meta, range, attributes: Default::default(), extensions: Default::default() })
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let files =
            self.files.iter().filter(|(path, _)| prefix.is_none_or(|prefix| path.prefix_matches(prefix)));
        stream::iter(Vec::from_iter(files.map(|(path, parts)| Ok(describe(path, parts))))).boxed()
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
