//! `EncryptedObjects`: an object store that encrypts every put, and authenticates every get.
//!
//! Its callers see plain bytes and plain lengths, and no key objects.
//!
//! Invariants: nothing is read or written before [`EncryptedObjects::unlock`]. An empty object is the fence of a writer,
//! so even a request for its length authenticates it.

use std::fmt;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _, future};
use lru::LruCache;
use object_store::path::Path;
use object_store::{
    Attributes, CopyOptions, Error, Extensions, GetOptions, GetRange, GetResult, GetResultPayload,
    ListResult, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt as _, PutMultipartOptions,
    PutOptions, PutPayload, PutResult, Result,
};
use slatedb_common::retry::NonRetryable;

use super::cipher::{self, Cipher, HEADER_BYTES, OnDamage, SEGMENT_BYTES, Sealer};
use super::data_key::DataKey;
use super::key::EncryptionKey;
use super::key_folder::KeyFolder;
use super::upload::Upload;
use crate::location::Location;
use crate::warning::warning;

/// The number of objects whose ciphers stay in memory, at about 700 bytes each. A range of such an object needs no
/// second request for the header.
const CIPHERS_MAX: NonZeroUsize = NonZeroUsize::new(4096).unwrap();

/// Ends the message for a changed object. SlateDB keeps only the text of some errors, so this text marks the damage.
pub(crate) const UNAUTHENTIC: &str = "fails its authentication: it was changed, cut or swapped";

/// An extension of a get: damaged segments come back as zeros.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Salvage;

pub(crate) struct EncryptedObjects {
    pub(super) keys: Arc<KeyFolder>,
    state: Mutex<State>,
}

struct State {
    data_key: Option<DataKey>,
    ciphers: LruCache<Path, Arc<Cipher>>,
}

impl EncryptedObjects {
    pub(crate) fn new(stored: Location, endpoint: Option<&str>, key: EncryptionKey) -> Self {
        let id = format!("{} {endpoint:?} {}", stored.objects, stored.prefix);
        let state = State { data_key: None, ciphers: LruCache::new(CIPHERS_MAX) };
        Self { keys: Arc::new(KeyFolder { stored, key, id }), state: Mutex::new(state) }
    }

    /// Reads the data key, also if it is known already. See [`KeyFolder::unlock`].
    pub(crate) async fn unlock(&self, may_write: bool) -> crate::Result<Option<crate::Error>> {
        let (data_key, loss) = self.keys.unlock(may_write).await?;
        let mut state = self.state();
        state.data_key = Some(data_key);
        state.ciphers.clear();
        Ok(loss)
    }

    pub(crate) fn is_unlocked(&self) -> bool {
        self.state().data_key.is_some()
    }

    /// Fails unless another program could still find the data key.
    pub(crate) async fn check_key(&self) -> crate::Result<()> {
        self.keys.check(&self.data_key()?).await
    }

    /// Fails if the data key is that of another place.
    pub(crate) async fn check_key_fits(&self) -> crate::Result<()> {
        self.keys.check_fits(&self.data_key()?).await
    }

    /// Like [`Self::check_key`], but puts a lost key object back, with a warning.
    pub(crate) async fn mend_key(&self) -> crate::Result<()> {
        if let Some(loss) = self.keys.mend(&self.data_key()?).await? {
            warning!("{loss}");
        }
        Ok(())
    }

    /// A name for a chunk, in place of one that would confirm a guess of its contents.
    pub(crate) fn disguise(&self, chunk_name: &str) -> crate::Result<u128> {
        let mac = ring::hmac::sign(&self.data_key()?.for_macs(), format!("chunks/{chunk_name}").as_bytes());
        Ok(u128::from_be_bytes(*mac.as_ref().first_chunk().expect("an HMAC has 32 bytes")))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn stored(&self) -> &Arc<dyn ObjectStore> {
        &self.keys.stored.objects
    }

    fn data_key(&self) -> crate::Result<DataKey> {
        let locked =
            || crate::Error::new(crate::ErrorKind::Internal, "the encryption key was not checked yet");
        self.state().data_key.clone().ok_or_else(locked)
    }

    fn sealer(&self, path: &Path) -> Result<Sealer> {
        let name = self.keys.stored.name_of(path);
        self.data_key().and_then(|key| Sealer::new(key.for_objects(), &name)).map_err(permanent)
    }

    fn cipher(&self, path: &Path, start: &[u8]) -> Result<Option<Arc<Cipher>>> {
        let data_key = self.data_key().map_err(permanent)?;
        Ok(Cipher::new(data_key.for_objects(), &self.keys.stored.name_of(path), start).map(Arc::new))
    }

    /// Answers a request for the metadata of an object, with its plain length.
    async fn describe(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        let mut found = self.stored().get_opts(path, GetOptions { range: None, ..options }).await?;
        found.meta.size = cipher::plain_length(found.meta.size).ok_or_else(|| unauthentic(path))?;
        if found.meta.size == 0 {
            return self.read(path, &GetOptions::default(), None).await?.ok_or_else(|| unauthentic(path));
        }
        let payload = GetResultPayload::Stream(stream::empty().boxed());
        Ok(GetResult { payload, range: 0..found.meta.size, ..found })
    }

    /// Gets and decrypts the segments that `options` ask for. Without a `cached` cipher, it also gets the header.
    /// Returns `None` if the object fails its authentication.
    async fn read(
        &self,
        path: &Path,
        options: &GetOptions,
        cached: Option<Arc<Cipher>>,
    ) -> Result<Option<GetResult>> {
        let (start, range) = match &options.range {
            None => (0, None),
            Some(range) => self.segments_of(path, range).await.map(|(start, range)| (start, Some(range)))?,
        };
        let of_segments = GetOptions { range, ..options.clone() };
        let is_new = cached.is_none() || start == 0;
        let (cipher, (found, bytes)) = match cached {
            // The first segment contains the header.
            _ if start == 0 => {
                let (found, bytes) = self.fetch(path, of_segments).await?;
                (self.cipher(path, &bytes)?, (found, bytes))
            }
            Some(cipher) => (Some(cipher), self.fetch(path, of_segments).await?),
            None => {
                let range = Some((0..HEADER_BYTES as u64).into());
                let header = self.fetch(path, GetOptions { range, ..options.clone() });
                let both = Box::pin(future::try_join(header, self.fetch(path, of_segments)));
                let ((_, header), segments) = both.await?;
                (self.cipher(path, &header)?, segments)
            }
        };
        let Some(cipher) = cipher else { return Ok(None) };
        let Some(found) = decrypt(&cipher, found, bytes, start, options) else { return Ok(None) };
        if is_new && options.range.is_some() && found.range != (0..found.meta.size) {
            self.state().ciphers.put(path.clone(), cipher);
        }
        Ok(Some(found))
    }

    /// The offset of the first segment that holds a part of the plain `range`, and the stored range of all of them.
    async fn segments_of(&self, path: &Path, range: &GetRange) -> Result<(u64, GetRange)> {
        range.is_valid().map_err(permanent)?;
        let plain_start = match range {
            GetRange::Bounded(Range { start, .. }) | GetRange::Offset(start) => *start,
            GetRange::Suffix(length) => {
                let size = cipher::plain_length(self.stored().head(path).await?.size);
                size.ok_or_else(|| unauthentic(path))?.saturating_sub(*length.max(&1))
            }
        };
        let start = cipher::segment_start(plain_start);
        let GetRange::Bounded(range) = range else { return Ok((start, GetRange::Offset(start))) };
        let end = cipher::segment_start(range.end - 1).saturating_add(SEGMENT_BYTES as u64);
        Ok((start, GetRange::Bounded(start..end)))
    }

    /// Gets stored bytes. The answer has no payload.
    async fn fetch(&self, path: &Path, options: GetOptions) -> Result<(GetResult, Bytes)> {
        let range = options.range.clone();
        let mut found = match self.stored().get_opts(path, options).await {
            Ok(found) => found,
            // No kind of error stands for a range behind the end, which means that the object was cut.
            Err(error @ Error::Generic { .. }) if error.to_string().to_lowercase().contains("range") => {
                let size = self.stored().head(path).await?.size;
                let is_cut = range.is_some_and(|range| range.as_range(size).is_err());
                return Err(if is_cut { unauthentic(path) } else { error });
            }
            Err(error) => return Err(error),
        };
        // Only a whole `GetResult` can collect its payload. This stand-in costs no copies of the metadata.
        let body = GetResult {
            payload: std::mem::replace(&mut found.payload, GetResultPayload::Stream(stream::empty().boxed())),
            meta: ObjectMeta { location: Path::default(), e_tag: None, version: None, ..found.meta },
            range: found.range.clone(),
            attributes: Attributes::new(),
            extensions: Extensions::new(),
        };
        Ok((found, body.bytes().await?))
    }

    fn show_all(
        &self,
        listed: BoxStream<'static, Result<ObjectMeta>>,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let keys = Arc::clone(&self.keys);
        listed.try_filter_map(move |object| future::ok(show(&keys, object))).boxed()
    }
}

/// Turns the segments from `start` on into the answer for `options`.
fn decrypt(
    cipher: &Cipher,
    mut found: GetResult,
    bytes: Bytes,
    start: u64,
    options: &GetOptions,
) -> Option<GetResult> {
    let size = cipher::plain_length(found.meta.size)?;
    let range = match &options.range {
        Some(range) => range.as_range(size).ok()?,
        None => 0..size,
    };
    let is_salvage = options.extensions.get::<Salvage>().is_some();
    let on_damage = if is_salvage { OnDamage::FillWithZeros } else { OnDamage::Fail };
    // A service that sends more than the length that it states must not evade the mark of the last segment.
    if bytes.len() as u64 > found.meta.size.checked_sub(start)? {
        return None;
    }
    let mut plain = cipher.open(bytes.into(), start..found.meta.size, on_damage)?;
    let position = |offset: u64| usize::try_from(offset.checked_sub(cipher::plain_before(start))?).ok();
    let plain_end = position(range.end).filter(|end| *end <= plain.len())?;
    plain.truncate(plain_end);
    plain.drain(..position(range.start)?);
    // A cache counts only the length of a block, so a block must not keep much more alive.
    if plain.capacity() - plain.len() > plain.len() / 16 {
        plain.shrink_to_fit();
    }
    let wanted = Bytes::from(plain);
    found.meta.size = size;
    Some(GetResult { payload: GetResultPayload::Stream(stream::iter([Ok(wanted)]).boxed()), range, ..found })
}

/// An object of a listing as the callers see it.
fn show(keys: &KeyFolder, object: ObjectMeta) -> Option<ObjectMeta> {
    // The console of a service makes an empty object for a folder.
    let is_folder = object.size == 0 && object.location == keys.stored.prefix;
    if is_folder || keys.contains(&object.location) {
        return None;
    }
    // A damaged object must not pass for an empty one. Its read will fail.
    Some(ObjectMeta { size: cipher::plain_length(object.size).unwrap_or(1), ..object })
}

/// An error that SlateDB does not retry.
pub(super) fn permanent(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::Generic { store: "encryption", source: Box::new(NonRetryable(cause.into())) }
}

fn unauthentic(path: &Path) -> Error {
    permanent(format!("the object {path} {UNAUTHENTIC}"))
}

impl fmt::Debug for EncryptedObjects {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EncryptedObjects").finish_non_exhaustive()
    }
}

impl fmt::Display for EncryptedObjects {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self.stored(), f)
    }
}

#[async_trait]
impl ObjectStore for EncryptedObjects {
    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        // This takes over the memory of a payload that has no other owner.
        let plain = Vec::from(Bytes::from(payload));
        self.stored().put_opts(path, self.sealer(path)?.finish(plain).into(), options).await
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        let sealer = self.sealer(path)?;
        Ok(Box::new(Upload::new(self.stored().put_multipart_opts(path, options).await?, sealer)))
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        if options.head {
            // Rare paths are boxed, because each get allocates and moves this future.
            return Box::pin(self.describe(path, options)).await;
        }
        let cached = self.state().ciphers.get(path).cloned();
        let mut found = self.read(path, &options, cached).await?;
        if found.is_none() && options.range.is_some() {
            // The object may have been written again since its header was read.
            found = Box::pin(self.read(path, &options, None)).await?;
        }
        found.ok_or_else(|| unauthentic(path))
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.stored().delete_stream(paths)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.show_all(self.stored().list(prefix))
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.show_all(self.stored().list_with_offset(prefix, offset))
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        let mut listed = self.stored().list_with_delimiter(prefix).await?;
        listed.objects = listed.objects.into_iter().filter_map(|object| show(&self.keys, object)).collect();
        Ok(listed)
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        Err(Error::NotSupported { source: "an encrypted object is bound to its name".into() })
    }
}
