//! `Objects`: reads and writes the objects of an archive.
//!
//! Invariants: a writer that has read generation n names its chunks with n + 1, and creates the index
//! n + 1 last, only if it does not exist. So one of several writers wins. The winner removes only
//! unused chunks up to its own generation, and never those of a writer that can still win.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::path::Path;
use object_store::{ObjectStoreExt as _, PutMode};

use super::index::{Chunk, Index};
use crate::background::Threads;
use crate::error::{Error, ErrorKind, Result};
use crate::location::Location;

/// The objects of an archive. All methods block.
#[derive(Debug)]
pub(super) struct Objects {
    location: Location,
    threads: Threads,
    /// The generation that was read or published last; 0 in a new archive.
    generation: u64,
}

/// The objects that exist.
#[derive(Default)]
struct Listing {
    /// The generation of each index, and its time by the clock of the object store.
    indexes: BTreeMap<u64, SystemTime>,
    /// The generation and the length of each chunk.
    chunks: BTreeMap<String, (u64, u64)>,
    /// One object that is not part of an archive.
    foreign: Option<Path>,
}

impl Listing {
    fn newest(&self) -> u64 {
        self.indexes.last_key_value().map_or(0, |(generation, _)| *generation)
    }

    /// The generation that was the newest one `age` before the generation `own` appeared.
    fn newest_before(&self, own: u64, age: Duration) -> Option<u64> {
        let limit = self.indexes.get(&own)?.checked_sub(age)?;
        self.indexes.range(..=own).rev().find(|(_, time)| **time <= limit).map(|(generation, _)| *generation)
    }
}

impl Objects {
    /// Reads the newest index.
    pub(super) fn open(location: Location) -> Result<(Self, Index)> {
        let mut objects = Self { threads: Threads::start(&location.name)?, location, generation: 0 };
        let listing = objects.list()?;
        objects.generation = listing.newest();
        let index = match (objects.generation, listing.foreign) {
            (0, None) => Index::default(),
            (0, Some(other)) => {
                let text = format!(
                    "{} contains other objects, such as {other}; nothing was changed",
                    objects.location.name
                );
                return Err(Error::new(ErrorKind::NotAStore, text));
            }
            (generation, _) => {
                let path = objects.index_path(generation);
                let index = Index::decode(&objects.get(&path)?);
                index.ok_or_else(|| objects.damaged(&path, "fails its checksum, or has a newer format"))?
            }
        };
        Ok((objects, index))
    }

    /// Stores the bytes of a file from `start` on.
    pub(super) fn put_chunk(&self, start: u64, bytes: Bytes) -> Result<Chunk> {
        let mut random = [0; 16];
        getrandom::fill(&mut random)
            .map_err(|error| Error::new(ErrorKind::Internal, format!("cannot generate a name: {error}")))?;
        let name = format!("{:012}-{:032x}", self.generation + 1, u128::from_le_bytes(random));
        let end = start + bytes.len() as u64;
        self.request("write to", self.location.objects.put(&self.chunk_path(&name), bytes.into()))?;
        Ok(Chunk { name, start, end })
    }

    pub(super) fn get_chunk(&self, chunk: &Chunk) -> Result<Bytes> {
        let path = self.chunk_path(&chunk.name);
        let bytes = self.get(&path)?;
        if bytes.len() as u64 != chunk.end - chunk.start {
            return Err(self.damaged(&path, "does not have the length in the index"));
        }
        Ok(bytes)
    }

    /// Makes `index` the next generation.
    pub(super) fn publish(&mut self, index: &Index) -> Result<()> {
        let listing = self.list()?;
        let is_there = |chunk: &Chunk| {
            listing.chunks.get(&chunk.name).is_some_and(|(_, length)| *length == chunk.end - chunk.start)
        };
        if let Some(chunk) = index.named().flat_map(|(_, chunks)| chunks).find(|chunk| !is_there(chunk)) {
            // The winner of this generation may have removed it.
            self.check_newest(self.generation)?;
            return Err(
                self.damaged(&self.chunk_path(&chunk.name), "is missing or truncated; use a new prefix")
            );
        }
        if listing.newest() != self.generation {
            return Err(self.fenced());
        }
        let generation = self.create_index(index)?;
        // Others may have created this generation and removed it again since the listing.
        self.check_newest(generation)?;
        self.generation = generation;
        Ok(())
    }

    /// The same with two requests, however many objects the archive has.
    pub(super) fn publish_unlisted(&mut self, index: &Index) -> Result<()> {
        if self.generation == 0 {
            return self.publish(index);
        }
        let generation = self.create_index(index)?;
        // Others may have created this generation and removed it again. They would have removed its predecessor too.
        match self.threads.background.wait(self.location.objects.head(&self.index_path(self.generation))) {
            Ok(_) => self.generation = generation,
            Err(object_store::Error::NotFound { .. }) => return Err(self.fenced()),
            Err(error) => return Err(self.failed("read", &error)),
        }
        Ok(())
    }

    /// Creates the next generation, and returns its number.
    fn create_index(&self, index: &Index) -> Result<u64> {
        let generation = self.generation + 1;
        let (path, text) = (self.index_path(generation), Bytes::from(index.encode()));
        let put = self.location.objects.put_opts(&path, text.clone().into(), PutMode::Create.into());
        match self.threads.background.wait(put) {
            Ok(_) => {}
            // A repeated request finds its own object if the first answer was lost.
            Err(object_store::Error::AlreadyExists { .. }) if self.get(&path)? == text => {}
            Err(object_store::Error::AlreadyExists { .. }) => return Err(self.fenced()),
            Err(error) => return Err(self.failed("write to", &error)),
        }
        Ok(generation)
    }

    /// Takes the index that was the newest one `age` before the published one. Removes the chunks that neither it nor a
    /// later index names, and the indexes before its predecessor.
    pub(super) fn remove_unused(&self, age: Duration) -> Result<()> {
        if self.generation == 0 {
            return Ok(());
        }
        let listing = self.list()?;
        let Some(oldest) = listing.newest_before(self.generation, age) else { return Ok(()) };
        let path = self.index_path(oldest);
        let index =
            Index::decode(&self.get(&path)?).ok_or_else(|| self.damaged(&path, "fails its checksum"))?;
        let Listing { indexes, mut chunks, .. } = listing;
        chunks.retain(|_, (generation, _)| *generation <= oldest);
        for chunk in index.files.iter().flatten() {
            chunks.remove(&chunk.name);
        }
        let old = indexes.range(..oldest - 1).map(|(generation, _)| self.index_path(*generation));
        let paths = Vec::from_iter(old.chain(chunks.keys().map(|name| self.chunk_path(name))).map(Ok));
        let deleting =
            async { self.location.objects.delete_stream(stream::iter(paths).boxed()).collect().await };
        let results: Vec<_> = self.threads.background.wait(deleting);
        for deleted in results {
            match deleted {
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(self.failed("remove unused objects of", &error)),
            }
        }
        Ok(())
    }

    fn check_newest(&self, generation: u64) -> Result<()> {
        if self.list()?.newest() == generation { Ok(()) } else { Err(self.fenced()) }
    }

    fn list(&self) -> Result<Listing> {
        let found: Vec<_> = self.request("list", async { self.location.list().try_collect().await })?;
        let mut listing = Listing::default();
        for object in found {
            let name = object.location.filename().unwrap_or_default();
            match name.get(..12).and_then(|digits| digits.parse().ok()) {
                Some(generation) if object.location == self.index_path(generation) => {
                    listing.indexes.insert(generation, object.last_modified.into());
                }
                Some(generation) if name.len() == 12 + 1 + 32 && object.location == self.chunk_path(name) => {
                    listing.chunks.insert(name.to_owned(), (generation, object.size));
                }
                _ => listing.foreign = Some(object.location),
            }
        }
        Ok(listing)
    }

    fn get(&self, path: &Path) -> Result<Bytes> {
        match self.threads.background.wait(async { self.location.objects.get(path).await?.bytes().await }) {
            Err(object_store::Error::NotFound { .. }) => Err(self.damaged(path, "is missing")),
            answer => answer.map_err(|error| self.failed("read", &error)),
        }
    }

    fn request<T>(&self, verb: &str, request: impl Future<Output = object_store::Result<T>>) -> Result<T> {
        self.threads.background.wait(request).map_err(|error| self.failed(verb, &error))
    }

    fn index_path(&self, generation: u64) -> Path {
        self.location.prefix.clone().join("index").join(format!("{generation:012}"))
    }

    fn chunk_path(&self, name: &str) -> Path {
        self.location.prefix.clone().join("chunks").join(name)
    }

    fn failed(&self, verb: &str, error: &object_store::Error) -> Error {
        Error::object(format!("cannot {verb} {}", self.location.name), error)
    }

    fn damaged(&self, path: &Path, what: &str) -> Error {
        Error::new(ErrorKind::Damaged, format!("the object {path} of {} {what}", self.location.name))
    }

    fn fenced(&self) -> Error {
        let text = format!("another program has written to {} meanwhile; try again", self.location.name);
        Error::new(ErrorKind::Fenced, text)
    }
}
