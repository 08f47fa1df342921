//! `Objects`: reads and writes the objects of an archive.
//!
//! Invariants: a writer that has read generation n names its chunks with n + 1, and creates the index
//! n + 1 last, only if it does not exist. So one of several writers wins. The winner removes only
//! unused chunks up to its own generation, and never those of a writer that can still win.
//!
//! A chunk is named by its hash. So a writer reuses the *leftovers* of a failed attempt at the same generation, and a
//! check notices a chunk that has changed.

mod cleanup;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::path::Path;
use object_store::{GetOptions, ObjectStoreExt as _, PutMode};

use super::index::{Chunk, Index};
use crate::background::Threads;
use crate::encryption::{Salvage, refuse_ciphertext, refuse_encrypted, refuse_key_object};
use crate::error::{Error, ErrorKind, Result};
use crate::location::Location;

/// The chunk that tests conditional puts. No index has generation 0, so every cleanup removes it.
const PROBE: &str = "000000000000-00000000000000000000000000000000";

/// The objects of an archive. All methods block.
#[derive(Debug)]
pub(super) struct Objects {
    pub(super) location: Location,
    threads: Threads,
    /// The generation that was read or published last; 0 in a new archive.
    generation: u64,
    /// The length of the index of that generation.
    index_bytes: u64,
    attempt: Attempt,
    /// `None` before the first check.
    losses: Option<Losses>,
    /// See [`Archive::salvage`](super::Archive::salvage).
    pub(super) salvages: bool,
    /// In an encrypted archive: the objects that are known to belong to its data key. A cleanup reads any other object
    /// before it deletes it.
    own_objects: BTreeSet<Path>,
}

/// The work on the next generation.
#[derive(Debug, Default)]
struct Attempt {
    /// The lengths of the chunks that earlier attempts have uploaded, and that this one has not used.
    leftovers: BTreeMap<String, u64>,
    reused_bytes: u64,
    uploaded_bytes: u64,
}

/// The chunks that are missing or have changed.
#[derive(Debug, Default)]
struct Losses {
    names: BTreeSet<String>,
    /// The first loss since the last check. The writer may have built on that chunk.
    unchecked: Option<Error>,
}

/// An index that [`Objects::create_index`] has stored.
struct CreatedIndex {
    generation: u64,
    bytes: u64,
}

struct ListedChunk {
    generation: u64,
    length: u64,
    modified: SystemTime,
}

/// The objects that exist.
#[derive(Default)]
struct Listing {
    /// The generation of each index, and its time by the clock of the object store.
    indexes: BTreeMap<u64, SystemTime>,
    chunks: BTreeMap<String, ListedChunk>,
    /// One object that is not part of an archive.
    foreign: Option<Path>,
}

impl Listing {
    /// The newest generation; 0 if there is no index.
    fn newest(&self) -> u64 {
        self.indexes.last_key_value().map_or(0, |(generation, _)| *generation)
    }

    fn has(&self, chunk: &Chunk) -> bool {
        self.chunks.get(&chunk.name).is_some_and(|listed| listed.length == chunk.length())
    }

    /// Whether somebody has written the chunk after an index that names it.
    fn is_overwritten(&self, chunk: &Chunk) -> bool {
        let Some(listed) = self.chunks.get(&chunk.name) else { return false };
        let first_index = self.indexes.range(listed.generation..).next();
        first_index.is_some_and(|(_, published)| listed.modified > *published)
    }

    /// The generation that was the newest at the time `age` before the generation `own` appeared.
    fn newest_before(&self, own: u64, age: Duration) -> Option<u64> {
        let limit = self.indexes.get(&own)?.checked_sub(age)?;
        self.indexes.range(..=own).rev().find(|(_, time)| **time <= limit).map(|(generation, _)| *generation)
    }
}

impl Objects {
    /// Reads the newest index.
    pub(super) fn open(location: Location, may_create: bool) -> Result<(Self, Index)> {
        let threads = Threads::start(&location.name)?;
        threads.background.wait(location.unlock(may_create))?;
        let mut objects = Self {
            location,
            threads,
            generation: 0,
            index_bytes: 0,
            attempt: Attempt::default(),
            losses: None,
            salvages: false,
            own_objects: BTreeSet::new(),
        };
        let index = objects.load(&objects.list()?)?;
        Ok((objects, index))
    }

    /// Replaces `index` with the newest one, and checks it.
    pub(super) fn reload(&mut self, index: &mut Index) -> Result<Vec<Error>> {
        let mut losses = Vec::new();
        if let Some(encrypted) = &self.location.encrypted {
            losses.extend(self.threads.background.wait(encrypted.unlock(true))?);
        }
        let listing = self.list()?;
        *index = self.load(&listing)?;
        losses.extend(self.find_losses(index, &listing)?);
        Ok(losses)
    }

    /// Reads the newest index of `listing`, and notes the leftovers of failed attempts at the next generation.
    fn load(&mut self, listing: &Listing) -> Result<Index> {
        let mut index_bytes = 0;
        let index = match (listing.newest(), &listing.foreign) {
            (0, None) => {
                // An operator may have moved away the indexes, because the key object of another place did not open them.
                if let Some(encrypted) = &self.location.encrypted
                    && !listing.chunks.is_empty()
                {
                    self.threads.background.wait(encrypted.check_key_fits())?;
                }
                Index::default()
            }
            (0, Some(other)) => {
                let text = format!(
                    "{} contains other objects, such as {other}; nothing was changed",
                    self.location.name
                );
                return Err(Error::new(ErrorKind::NotAStore, text));
            }
            (generation, _) => {
                let path = self.index_path(generation);
                let explain = |error| self.threads.background.wait(refuse_encrypted(&self.location, error));
                let text = self.get(&path).map_err(explain)?;
                refuse_ciphertext(&self.location, &text)?;
                index_bytes = text.len() as u64;
                Index::decode(&text)
                    .ok_or_else(|| self.damaged(&path, "fails its checksum, or has a newer format"))?
            }
        };
        self.advance_to(listing.newest(), index_bytes);
        for chunk in index.chunks() {
            self.note_own(self.chunk_path(&chunk.name));
        }
        for (name, listed) in &listing.chunks {
            if listed.generation == self.generation + 1 {
                self.attempt.leftovers.insert(name.clone(), listed.length);
            }
        }
        Ok(index)
    }

    fn advance_to(&mut self, generation: u64, index_bytes: u64) {
        self.index_bytes = index_bytes;
        self.generation = generation;
        self.attempt = Attempt::default();
        self.note_own(self.index_path(generation));
    }

    fn note_own(&mut self, path: Path) {
        if self.location.encrypted.is_some() {
            self.own_objects.insert(path);
        }
    }

    /// Finds the chunks that are missing or overwritten, and returns the new findings.
    pub(super) fn check(&mut self, index: &Index) -> Result<Vec<Error>> {
        self.find_losses(index, &self.list()?)
    }

    fn find_losses(&mut self, index: &Index, listing: &Listing) -> Result<Vec<Error>> {
        let mut found = Vec::from_iter(self.losses.get_or_insert_default().unchecked.clone());
        for chunk in index.chunks() {
            let was_lost = self.is_lost(chunk);
            // An operator may have brought a lost chunk back.
            let is_in_doubt =
                if listing.has(chunk) { was_lost || listing.is_overwritten(chunk) } else { !was_lost };
            if !is_in_doubt {
                continue;
            }
            // A listing is no snapshot, so only a read proves the loss.
            match self.get_chunk(chunk) {
                Ok(_) => {
                    self.losses.get_or_insert_default().names.remove(&chunk.name);
                }
                Err(error) if error.kind() != ErrorKind::Damaged => return Err(error),
                Err(_) if was_lost => {}
                Err(error) => found.push(error),
            }
        }
        self.losses.get_or_insert_default().unchecked = None;
        Ok(found)
    }

    pub(super) fn is_lost(&self, chunk: &Chunk) -> bool {
        self.losses.as_ref().is_some_and(|losses| losses.names.contains(&chunk.name))
    }

    pub(super) fn refuse_lost(&self, chunk: &Chunk) -> Result<()> {
        if self.is_lost(chunk) {
            return Err(self.damaged(&self.chunk_path(&chunk.name), "is missing, or fails its checksum"));
        }
        Ok(())
    }

    /// Fails unless this program may write, and the service refuses to create an object twice. It first removes the
    /// temporary files of killed programs, which may fill the disk.
    pub(super) fn check_writable(&self) -> Result<()> {
        self.remove_temporary_files()?;
        let path = self.chunk_path(PROBE);
        // The cleanup of another writer may remove the object between two puts.
        for _ in 0..3 {
            let put = self.location.objects.put_opts(&path, "probe".into(), PutMode::Create.into());
            match self.threads.background.wait(put) {
                Ok(_) => {}
                Err(object_store::Error::AlreadyExists { .. }) => return Ok(()),
                Err(error) => return Err(self.failed("write to", &error)),
            }
        }
        let text = format!(
            "cannot write to {}: the service ignores conditional puts (If-None-Match), so two runs could destroy \
             each other's backups; use another service",
            self.location.name
        );
        Err(Error::new(ErrorKind::InvalidInput, text))
    }

    /// Whether this attempt has uploaded chunks, although most leftovers of earlier attempts were of no use to it.
    pub(super) fn are_leftovers_piling_up(&self) -> bool {
        let Attempt { leftovers, reused_bytes, uploaded_bytes } = &self.attempt;
        *uploaded_bytes > 0 && leftovers.values().sum::<u64>() > reused_bytes + uploaded_bytes
    }

    /// Makes this attempt upload all further chunks, because a leftover may be damaged.
    pub(super) fn forget_leftovers(&mut self) {
        self.attempt.leftovers.clear();
    }

    /// Stores the bytes of a file from `start` on.
    pub(super) fn put_chunk(&mut self, start: u64, bytes: Bytes) -> Result<Chunk> {
        let generation = self.generation + 1;
        let mut chunk = Chunk::of(generation, start, &bytes);
        if let Some(encrypted) = &self.location.encrypted {
            chunk.name = format!("{generation:012}-{:032x}", encrypted.disguise(&chunk.name)?);
        }
        let leftover = self.attempt.leftovers.remove(&chunk.name);
        if leftover == Some(chunk.length()) && !self.is_lost(&chunk) {
            self.attempt.reused_bytes += chunk.length();
            return Ok(chunk);
        }
        self.request("write to", self.location.objects.put(&self.chunk_path(&chunk.name), bytes.into()))?;
        self.attempt.uploaded_bytes += chunk.length();
        self.note_own(self.chunk_path(&chunk.name));
        if let Some(losses) = &mut self.losses {
            losses.names.remove(&chunk.name);
        }
        Ok(chunk)
    }

    /// Reads a chunk. Once the archive has been checked, this also compares the hash and records a loss. Before that,
    /// a salvage gets the changed bytes. An encrypted chunk needs no hash, because each read authenticates it.
    pub(super) fn get_chunk(&mut self, chunk: &Chunk) -> Result<Bytes> {
        let path = self.chunk_path(&chunk.name);
        let error = match self.get(&path) {
            Ok(bytes) if bytes.len() as u64 != chunk.length() => {
                self.damaged(&path, "does not have the length in the index")
            }
            Ok(bytes)
                if self.losses.is_some()
                    && self.location.encrypted.is_none()
                    && chunk.contradicts(&bytes) =>
            {
                self.damaged(&path, "fails its checksum")
            }
            Err(error) if error.kind() == ErrorKind::Damaged => error,
            answer => return answer,
        };
        if self.losses.is_none()
            && self.list().is_ok_and(|now| now.newest() > self.generation && !now.has(chunk))
        {
            return Err(self
                .damaged(&path, "is missing; another program has removed backups meanwhile, so try again"));
        }
        if let Some(losses) = &mut self.losses {
            let is_new = losses.names.insert(chunk.name.clone());
            if is_new {
                losses.unchecked.get_or_insert_with(|| error.clone());
            }
        }
        Err(error)
    }

    /// Makes `index` the next generation.
    pub(super) fn publish(&mut self, index: &Index) -> Result<()> {
        let listing = self.list()?;
        if let Some(chunk) = index.chunks().find(|chunk| !listing.has(chunk) && !self.is_lost(chunk)) {
            // The winner of this generation may have removed it.
            self.check_newest(self.generation)?;
            return Err(self.damaged(&self.chunk_path(&chunk.name), "is missing or truncated"));
        }
        if listing.newest() != self.generation {
            return Err(self.fenced());
        }
        let created = self.create_index(index)?;
        // Others may have created this generation and removed it again since the listing.
        self.check_newest(created.generation)?;
        self.advance_to(created.generation, created.bytes);
        Ok(())
    }

    /// Makes `index` the next generation with two requests, however many objects the archive has. The first
    /// generation, and a generation that reuses leftovers, still need the listings of [`Self::publish`].
    pub(super) fn publish_unlisted(&mut self, index: &Index) -> Result<()> {
        if self.generation == 0 || self.attempt.reused_bytes > 0 {
            return self.publish(index);
        }
        let CreatedIndex { generation, bytes } = self.create_index(index)?;
        // Others may have created this generation and removed it again. They would have removed its predecessor too.
        match self.threads.background.wait(self.location.objects.head(&self.index_path(self.generation))) {
            Ok(found) if found.size == self.index_bytes => self.advance_to(generation, bytes),
            Ok(_) | Err(object_store::Error::NotFound { .. }) => {
                match self.list() {
                    // Somebody has emptied the place, and encrypted it. This plain index would hide theirs.
                    Err(error) if error.kind() == ErrorKind::InvalidInput => {
                        self.withdraw(index, generation)?
                    }
                    listed => drop(listed?),
                }
                return Err(self.fenced());
            }
            Err(error) => return Err(self.failed("read", &error)),
        }
        Ok(())
    }

    /// Deletes the index of `generation`, and the chunks that it has added.
    fn withdraw(&self, index: &Index, generation: u64) -> Result<()> {
        let start = format!("{generation:012}-");
        let added = index.chunks().filter(|chunk| chunk.name.starts_with(&start));
        let paths = added.map(|chunk| self.chunk_path(&chunk.name));
        self.delete(paths.chain([self.index_path(generation)]))
    }

    /// Stores `index` as the next generation, unless another writer has created that generation.
    fn create_index(&self, index: &Index) -> Result<CreatedIndex> {
        if let Some(loss) = self.losses.as_ref().and_then(|losses| losses.unchecked.clone()) {
            return Err(loss);
        }
        // An index under a lost or replaced data key would hide all others.
        if let Some(encrypted) = &self.location.encrypted {
            self.threads.background.wait(encrypted.check_key())?;
        }
        let generation = self.generation + 1;
        let path = self.index_path(generation);
        let text = Bytes::from(index.encode());
        let put = self.location.objects.put_opts(&path, text.clone().into(), PutMode::Create.into());
        match self.threads.background.wait(put) {
            Ok(_) => {}
            // A repeated request finds its own object if the first answer was lost.
            Err(object_store::Error::AlreadyExists { .. }) if self.get(&path)? == text => {}
            Err(object_store::Error::AlreadyExists { .. }) => return Err(self.fenced()),
            Err(error) => return Err(self.failed("write to", &error)),
        }
        Ok(CreatedIndex { generation, bytes: text.len() as u64 })
    }

    fn delete(&self, paths: impl Iterator<Item = Path>) -> Result<()> {
        let paths = Vec::from_iter(paths.map(Ok));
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
            refuse_key_object(&self.location, &object.location)?;
            let name = object.location.filename().unwrap_or_default();
            match name.get(..12).and_then(|digits| digits.parse().ok()) {
                Some(generation) if object.location == self.index_path(generation) => {
                    listing.indexes.insert(generation, object.last_modified.into());
                }
                Some(generation) if name.len() == 12 + 1 + 32 && object.location == self.chunk_path(name) => {
                    let listed = ListedChunk {
                        generation,
                        length: object.size,
                        modified: object.last_modified.into(),
                    };
                    listing.chunks.insert(name.to_owned(), listed);
                }
                _ => listing.foreign = Some(object.location),
            }
        }
        Ok(listing)
    }

    fn get(&self, path: &Path) -> Result<Bytes> {
        let mut options = GetOptions::new();
        if self.salvages {
            options.extensions.insert(Salvage);
        }
        let get = async { self.location.objects.get_opts(path, options).await?.bytes().await };
        match self.threads.background.wait(get) {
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

    pub(super) fn chunk_path(&self, name: &str) -> Path {
        self.location.prefix.clone().join("chunks").join(name)
    }

    fn failed(&self, verb: &str, error: &object_store::Error) -> Error {
        Error::object(format!("cannot {verb} {}", self.location.name), error)
    }

    fn damaged(&self, path: &Path, what: &str) -> Error {
        Error::new(ErrorKind::Damaged, format!("the object {path} of {} {what}", self.location.name))
    }

    fn fenced(&self) -> Error {
        let text = format!(
            "another program has written to {} meanwhile, or removed objects; try again",
            self.location.name
        );
        Error::new(ErrorKind::Fenced, text)
    }
}
