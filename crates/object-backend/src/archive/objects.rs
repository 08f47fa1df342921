//! `Objects`: reads and writes the objects of an archive, for `Archive` and its files.
//!
//! A writer makes an *attempt* at the next generation:
//!
//! 1. It reads the newest index, whose generation is n.
//! 2. It uploads new chunks, and names them with n + 1.
//! 3. It creates the index n + 1 by a conditional put, which fails if that index exists. So only one of
//!    several writers wins. The others fail with `Locked`, and must begin again.
//!
//! A chunk is named by its hash. So a writer can reuse the leftovers of the same generation. The hash also
//! lets a check notice a chunk that has changed.
//!
//! The first check switches modes. Before it, a failed read is only an error, and no read compares hashes.
//! After it, a read also records the loss. The writer may have built on that chunk, so a loss that a read has
//! found blocks publishing until the next check has reported it.
//!
//! A conditional put alone does not prove a win, because a cleanup deletes old indexes and so frees their
//! names. `publish` confirms the win by a listing. `publish_unlisted` is cheaper, and confirms it by finding
//! the previous index still in place.
//!
//! In an encrypted archive, the location encrypts and decrypts, so this file sees plain bytes and lengths.
//! But the key object can be lost or replaced, so this file checks it before it creates an index.
//!
//! Invariant: the winner removes only unused chunks up to its own generation, and never those of a writer
//! that can still win.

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
use crate::error::{self, Error, ErrorKind, Result};
use crate::location::Location;
use crate::options::IfMissing;

/// The chunk that tests conditional puts. No index has generation 0, so every cleanup removes it.
const PROBE: &str = "000000000000-00000000000000000000000000000000";

/// How often the probe is put before the service counts as ignoring conditional puts. The second put should
/// fail, but the cleanup of another writer may remove the probe between two puts.
const PROBE_PUTS_MAX: u32 = 3;
/// The name of an index or a chunk begins with its generation, in this many digits.
const GENERATION_DIGITS: usize = 12;
/// The name of a chunk is its generation, a dash, and 32 hexadecimal digits.
const CHUNK_NAME_LENGTH: usize = GENERATION_DIGITS + 1 + 32;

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
    /// `None` before the first check. Until then, no loss is recorded.
    losses: Option<Losses>,
    /// Whether reads return zeros for the damaged parts of encrypted objects, instead of failing.
    pub(super) salvages: bool,
    /// In an encrypted archive: the objects that are known to belong to its data key. A cleanup reads any
    /// other object before it deletes it.
    own_objects: BTreeSet<Path>,
}

/// The work on the next generation.
#[derive(Debug, Default)]
struct Attempt {
    /// The names and lengths of the chunks that earlier attempts have uploaded, and that this attempt has not
    /// reused.
    leftovers: BTreeMap<String, u64>,
    reused_bytes: u64,
    uploaded_bytes: u64,
}

/// The chunks that are missing or have changed.
#[derive(Debug, Default)]
struct Losses {
    names: BTreeSet<String>,
    /// The first loss that a read has found since the last check. The writer may have built on that chunk, so
    /// no index is published until the next check.
    unchecked: Option<Error>,
}

/// An index that [`Objects::create_index`] has stored.
struct CreatedIndex {
    generation: u64,
    bytes: u64,
}

/// The object of a chunk, as a listing describes it.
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

    /// Whether the object of `chunk` exists, and has the right length.
    fn has(&self, chunk: &Chunk) -> bool {
        self.chunks.get(&chunk.name).is_some_and(|listed| listed.length == chunk.length())
    }

    /// Whether the object of `chunk` is newer than the first listed index that can name it. A writer uploads
    /// its chunks before its index, so somebody has then overwritten the chunk.
    fn is_overwritten(&self, chunk: &Chunk) -> bool {
        let Some(listed) = self.chunks.get(&chunk.name) else { return false };
        let first_index = self.indexes.range(listed.generation..).next();
        first_index.is_some_and(|(_, published)| listed.modified > *published)
    }

    /// The newest generation that was published at least `age` before the generation `current`.
    fn newest_before(&self, current: u64, age: Duration) -> Option<u64> {
        let cutoff = self.indexes.get(&current)?.checked_sub(age)?;
        let mut newest_first = self.indexes.range(..=current).rev();
        let (generation, _) = newest_first.find(|(_, published)| **published <= cutoff)?;
        Some(*generation)
    }
}

impl Objects {
    /// Unlocks the location if it is encrypted, and reads the newest index.
    pub(super) fn open(location: Location, if_missing: IfMissing) -> Result<(Self, Index)> {
        let threads = Threads::start(&location.name)?;
        threads.background.wait(location.unlock(if_missing))?;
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

    /// Replaces `index` with the newest index, and checks its chunks. Returns the newly found losses. A key
    /// object that had to be put back counts as a loss too.
    pub(super) fn reload(&mut self, index: &mut Index) -> Result<Vec<Error>> {
        let mut losses = Vec::new();
        if let Some(encrypted) = &self.location.encrypted {
            losses.extend(self.threads.background.wait(encrypted.unlock(IfMissing::Create))?);
        }
        let listing = self.list()?;
        *index = self.load(&listing)?;
        losses.extend(self.find_losses(index, &listing)?);
        Ok(losses)
    }

    /// Reads the newest index of `listing`, and notes the leftovers of failed attempts at the next
    /// generation.
    fn load(&mut self, listing: &Listing) -> Result<Index> {
        let generation = listing.newest();
        let (index, index_bytes) = if generation == 0 {
            self.check_may_start_empty(listing)?;
            (Index::default(), 0)
        } else {
            self.read_index(generation)?
        };
        self.advance_to(generation, index_bytes);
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

    /// For a location without an index: fails unless it can be taken for a new, empty archive.
    fn check_may_start_empty(&self, listing: &Listing) -> Result<()> {
        if let Some(other) = &listing.foreign {
            let text = format!(
                "{} contains other objects, such as {other}; nothing was changed",
                self.location.name
            );
            return Err(Error::new(ErrorKind::NotAStore, text));
        }
        // Chunks without an index may be intact data under another data key: an operator may have moved the
        // indexes away, because a key object from another place did not open them.
        if let Some(encrypted) = &self.location.encrypted
            && !listing.chunks.is_empty()
        {
            self.threads.background.wait(encrypted.check_key_fits())?;
        }
        Ok(())
    }

    /// The index of `generation`, and its length in bytes. If a missing or foreign key explains a failure,
    /// the error says so.
    fn read_index(&self, generation: u64) -> Result<(Index, u64)> {
        let path = self.index_path(generation);
        let explain = |error| self.threads.background.wait(refuse_encrypted(&self.location, error));
        let text = self.get(&path).map_err(explain)?;
        refuse_ciphertext(&self.location, &text)?;
        let index = Index::decode(&text)
            .ok_or_else(|| self.damaged(&path, "fails its checksum, or has a newer format"))?;
        Ok((index, text.len() as u64))
    }

    /// Makes `generation` the current one, and begins an attempt at the next generation.
    fn advance_to(&mut self, generation: u64, index_bytes: u64) {
        self.index_bytes = index_bytes;
        self.generation = generation;
        self.attempt = Attempt::default();
        self.note_own(self.index_path(generation));
    }

    /// Records that the object at `path` is encrypted with the data key of this archive.
    fn note_own(&mut self, path: Path) {
        if self.location.encrypted.is_some() {
            self.own_objects.insert(path);
        }
    }

    /// Finds the chunks of `index` that are missing or overwritten, and returns the newly found losses.
    pub(super) fn check(&mut self, index: &Index) -> Result<Vec<Error>> {
        self.find_losses(index, &self.list()?)
    }

    /// [`Self::check`] with a given listing. It reads only the chunks for which the listing suggests a
    /// change.
    fn find_losses(&mut self, index: &Index, listing: &Listing) -> Result<Vec<Error>> {
        let mut new_losses = Vec::from_iter(self.losses.get_or_insert_default().unchecked.clone());
        for chunk in index.chunks() {
            let was_lost = self.is_lost(chunk);
            // A chunk needs a read if the listing contradicts what is known about it, or shows it
            // overwritten.
            let is_in_doubt = if listing.has(chunk) {
                // An operator may have brought a lost chunk back.
                was_lost || listing.is_overwritten(chunk)
            } else {
                !was_lost
            };
            if !is_in_doubt {
                continue;
            }
            // A listing is no snapshot, so only a read proves a loss. `get_chunk` records the loss.
            match self.get_chunk(chunk) {
                Ok(_) => {
                    self.losses.get_or_insert_default().names.remove(&chunk.name);
                }
                Err(error) if error.kind() != ErrorKind::Damaged => return Err(error),
                Err(_) if was_lost => {}
                Err(error) => new_losses.push(error),
            }
        }
        self.losses.get_or_insert_default().unchecked = None;
        Ok(new_losses)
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

    /// Fails unless this program may write, and the service refuses to create an object twice. It first
    /// removes the temporary files of killed programs, which may fill the disk.
    pub(super) fn check_writable(&self) -> Result<()> {
        self.remove_temporary_files()?;
        let path = self.chunk_path(PROBE);
        for _ in 0..PROBE_PUTS_MAX {
            let put = self.location.objects.put_opts(&path, "probe".into(), PutMode::Create.into());
            match self.threads.background.wait(put) {
                Ok(_) => {}
                Err(object_store::Error::AlreadyExists { .. }) => return Ok(()),
                Err(error) => return Err(self.failed("write to", &error)),
            }
        }
        let text = format!(
            "cannot write to {}: the service ignores conditional puts (If-None-Match), so two runs \
             could destroy each other's backups; use another service",
            self.location.name
        );
        Err(Error::new(ErrorKind::InvalidInput, text))
    }

    /// Whether this attempt had to upload chunks, and the unused leftovers still outweigh all the chunks that
    /// it has uploaded or reused.
    pub(super) fn are_leftovers_piling_up(&self) -> bool {
        let Attempt { leftovers, reused_bytes, uploaded_bytes } = &self.attempt;
        *uploaded_bytes > 0 && leftovers.values().sum::<u64>() > reused_bytes + uploaded_bytes
    }

    /// Makes this attempt upload all further chunks, because a leftover may be damaged.
    pub(super) fn forget_leftovers(&mut self) {
        self.attempt.leftovers.clear();
    }

    /// Stores `bytes` as the chunk at the offset `start` of a file. It uploads nothing if a leftover has
    /// these bytes.
    pub(super) fn put_chunk(&mut self, start: u64, bytes: Bytes) -> Result<Chunk> {
        let generation = self.generation + 1;
        let mut chunk = Chunk::of(generation, start, &bytes);
        if let Some(encrypted) = &self.location.encrypted {
            // A plain hash in the name would let an outsider confirm a guess of the contents.
            chunk.name = format!("{generation:012}-{:032x}", encrypted.disguise(&chunk.name)?);
        }
        let leftover_length = self.attempt.leftovers.remove(&chunk.name);
        if leftover_length == Some(chunk.length()) && !self.is_lost(&chunk) {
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

    /// Reads a chunk. Once the archive has been checked, a damaged chunk is recorded as lost.
    pub(super) fn get_chunk(&mut self, chunk: &Chunk) -> Result<Bytes> {
        let path = self.chunk_path(&chunk.name);
        let was_checked = self.losses.is_some();
        // Before a check the hash is ignored, so that a salvage gets the changed bytes. An encrypted chunk
        // needs no hash, because each read authenticates it.
        let compares_hash = was_checked && self.location.encrypted.is_none();
        let error = match self.get(&path) {
            Ok(bytes) if bytes.len() as u64 != chunk.length() => {
                self.damaged(&path, "does not have the length in the index")
            }
            Ok(bytes) if compares_hash && chunk.contradicts(&bytes) => {
                self.damaged(&path, "fails its checksum")
            }
            Ok(bytes) => return Ok(bytes),
            Err(error) if error.kind() == ErrorKind::Damaged => error,
            Err(error) => return Err(error),
        };
        if !was_checked && self.is_removed_by_later_generation(chunk) {
            let what = "is missing; another program has removed backups meanwhile, so try again";
            return Err(self.damaged(&path, what));
        }
        if let Some(losses) = &mut self.losses {
            let is_new = losses.names.insert(chunk.name.clone());
            if is_new {
                losses.unchecked.get_or_insert_with(|| error.clone());
            }
        }
        Err(error)
    }

    /// Whether a fresh listing shows that another writer has published, and that `chunk` is gone.
    fn is_removed_by_later_generation(&self, chunk: &Chunk) -> bool {
        self.list().is_ok_and(|listing| listing.newest() > self.generation && !listing.has(chunk))
    }

    /// Makes `index` the next generation. A listing before the put checks that its chunks exist, apart from
    /// the known losses. A listing after the put checks that it is the newest index.
    pub(super) fn publish(&mut self, index: &Index) -> Result<()> {
        let listing = self.list()?;
        if let Some(chunk) = index.chunks().find(|chunk| !listing.has(chunk) && !self.is_lost(chunk)) {
            // If another writer has won, its cleanup may have removed the chunk. That is a lost race, not
            // damage.
            self.check_newest(self.generation)?;
            return Err(self.damaged(&self.chunk_path(&chunk.name), "is missing or truncated"));
        }
        if listing.newest() != self.generation {
            return Err(self.lost_race());
        }
        let created = self.create_index(index)?;
        // The put also succeeds if other writers have created this generation and removed it again since the
        // first listing. A later index then exists.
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
        // The put also succeeds if other writers have created this generation and removed it again. But they
        // would have removed its predecessor too, so an unchanged predecessor shows that this writer has won.
        match self.threads.background.wait(self.location.objects.head(&self.index_path(self.generation))) {
            Ok(predecessor) if predecessor.size == self.index_bytes => self.advance_to(generation, bytes),
            Ok(_) | Err(object_store::Error::NotFound { .. }) => {
                match self.list() {
                    Ok(_) => {}
                    // The listing has met a key object, so somebody has emptied the location and begun an
                    // encrypted archive. The plain index that was just created would hide the index of that
                    // archive.
                    Err(error) if error.kind() == ErrorKind::InvalidInput => {
                        self.withdraw(index, generation)?
                    }
                    Err(error) => return Err(error),
                }
                return Err(self.lost_race());
            }
            Err(error) => return Err(self.failed("read", &error)),
        }
        Ok(())
    }

    /// Deletes the index of `generation`, and the chunks that it has added.
    fn withdraw(&self, index: &Index, generation: u64) -> Result<()> {
        let name_prefix = format!("{generation:012}-");
        let added = index.chunks().filter(|chunk| chunk.name.starts_with(&name_prefix));
        let paths = added.map(|chunk| self.chunk_path(&chunk.name));
        self.delete(paths.chain([self.index_path(generation)]))
    }

    /// Stores `index` as the next generation, unless another writer has created that generation. The caller
    /// must still confirm the win, and then call `advance_to`.
    fn create_index(&self, index: &Index) -> Result<CreatedIndex> {
        // The writer may have built on a chunk that has since turned out to be lost.
        if let Some(loss) = self.losses.as_ref().and_then(|losses| losses.unchecked.clone()) {
            return Err(loss);
        }
        // If the data key was lost or replaced, nobody could read this index, and it would hide all older
        // ones.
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
            Err(object_store::Error::AlreadyExists { .. }) => return Err(self.lost_race()),
            Err(error) => return Err(self.failed("write to", &error)),
        }
        Ok(CreatedIndex { generation, bytes: text.len() as u64 })
    }

    /// Deletes objects. An object that is gone already is no error.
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

    /// Fails as a lost race unless a fresh listing has `generation` as its newest index.
    fn check_newest(&self, generation: u64) -> Result<()> {
        if self.list()?.newest() == generation { Ok(()) } else { Err(self.lost_race()) }
    }

    /// Lists the location, and sorts its objects into indexes, chunks and others. Fails with `InvalidInput`
    /// if the location is encrypted, but this program has no key.
    fn list(&self) -> Result<Listing> {
        let found: Vec<_> = self.request("list", async { self.location.list().try_collect().await })?;
        let mut listing = Listing::default();
        for object in found {
            refuse_key_object(&self.location, &object.location)?;
            let name = object.location.filename().unwrap_or_default();
            let generation_in_name = name.get(..GENERATION_DIGITS).and_then(|digits| digits.parse().ok());
            match generation_in_name {
                Some(generation) if object.location == self.index_path(generation) => {
                    listing.indexes.insert(generation, object.last_modified.into());
                }
                Some(generation)
                    if name.len() == CHUNK_NAME_LENGTH && object.location == self.chunk_path(name) =>
                {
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

    /// Reads a whole object. A missing object counts as damage.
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

    /// Blocks until `request` has ended. An error reads "cannot `verb` LOCATION".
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
        error::of_request(format!("cannot {verb} {}", self.location.name), error)
    }

    fn damaged(&self, path: &Path, what: &str) -> Error {
        Error::new(ErrorKind::Damaged, format!("the object {path} of {} {what}", self.location.name))
    }

    fn lost_race(&self) -> Error {
        let text = format!(
            "another program has written to {} meanwhile, or removed objects; try again",
            self.location.name
        );
        Error::new(ErrorKind::Locked, text)
    }
}
