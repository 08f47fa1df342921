//! `EncryptedObjects`: a layer over an object store that encrypts every put, and authenticates every get.
//!
//! Its callers, SlateDB and the archive, see plain bytes and lengths. Listings omit the key objects.
//!
//! A put encrypts the whole object. A get of a range has three steps:
//!
//! 1. It widens the plain range to whole segments, and fetches them.
//! 2. It derives the *cipher* of the object from the header. If the range does not include the header, the
//!    cipher comes from a cache, or the header costs a second request.
//! 3. It decrypts the segments, and trims the result to the plain range.
//!
//! For example, the first segment holds 4,040 plain bytes, and each later one 4,080. The plain range
//! `5000..9000` thus lies in the segments 1 and 2, which are the stored range `4096..12288`. They decrypt to
//! the plain range `4040..12200`, and step 3 drops the first 960 bytes and the last 3,200.
//!
//! Invariants: nothing is encrypted or decrypted before [`EncryptedObjects::unlock`]. A request for the
//! length of an object reports 0 only after it has authenticated the object. The reason is that an empty
//! object has a meaning: a new writer of a store stops the previous writer with one.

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
use crate::options::IfMissing;
use crate::warning::warning;

/// The number of objects whose ciphers stay in memory, at about 700 bytes each. A range of such an object
/// needs no second request for the header.
const CIPHERS_MAX: NonZeroUsize = NonZeroUsize::new(4096).unwrap();

/// Ends the message for a changed object. SlateDB keeps only the text of some errors, so this text marks the
/// damage.
pub(crate) const UNAUTHENTIC: &str = "fails its authentication: it was changed, cut or swapped";

/// A marker in the `extensions` of a get's options. With it, damaged segments come back as zeros.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Salvage;

pub(crate) struct EncryptedObjects {
    /// The key objects. `keys.stored` is the location below this layer.
    pub(super) keys: Arc<KeyFolder>,
    state: Mutex<State>,
}

struct State {
    /// `None` until the unlock.
    data_key: Option<DataKey>,
    /// The ciphers of the objects of which a part was read recently.
    ciphers: LruCache<Path, Arc<Cipher>>,
}

/// The answer to a get of stored bytes.
struct Fetched {
    /// The metadata. Its payload has moved to `bytes`.
    response: GetResult,
    bytes: Bytes,
}

impl EncryptedObjects {
    pub(crate) fn new(stored: Location, endpoint: Option<&str>, key: EncryptionKey) -> Self {
        // The user's key remembers the data key of this location under this id.
        let id = format!("{} {endpoint:?} {}", stored.objects, stored.prefix);
        let state = State { data_key: None, ciphers: LruCache::new(CIPHERS_MAX) };
        Self { keys: Arc::new(KeyFolder { stored, key, id }), state: Mutex::new(state) }
    }

    /// Reads the data key, even if it is known already. With `IfMissing::Create`, this creates a data key in
    /// an empty location, and puts back a lost key object. It returns the warning about such a loss.
    pub(crate) async fn unlock(&self, if_missing: IfMissing) -> crate::Result<Option<crate::Error>> {
        let (data_key, loss) = self.keys.unlock(if_missing).await?;
        let mut state = self.state();
        state.data_key = Some(data_key);
        state.ciphers.clear();
        Ok(loss)
    }

    pub(crate) fn is_unlocked(&self) -> bool {
        self.state().data_key.is_some()
    }

    /// Fails unless the location still has a key object for the data key, so that other programs can find
    /// that key.
    pub(crate) async fn check_key(&self) -> crate::Result<()> {
        self.keys.check(&self.data_key()?).await
    }

    /// Fails if the data key opens none of the sampled objects, which shows that it belongs to another place.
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

    /// A keyed hash to use in place of `chunk_name`. The plain name has the hash of the chunk, and would let
    /// an outsider confirm a guess of the contents.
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
        let locked = || crate::error::internal("the encryption key was not checked yet");
        self.state().data_key.clone().ok_or_else(locked)
    }

    /// A new encryptor for the object at `path`. The result is bound to that name.
    fn sealer(&self, path: &Path) -> Result<Sealer> {
        let name = self.keys.stored.name_of(path);
        self.data_key().and_then(|key| Sealer::new(key.for_objects(), &name)).map_err(permanent)
    }

    /// The cipher of the object at `path`; `None` if its `first_bytes` have no header.
    fn cipher(&self, path: &Path, first_bytes: &[u8]) -> Result<Option<Arc<Cipher>>> {
        let data_key = self.data_key().map_err(permanent)?;
        let name = self.keys.stored.name_of(path);
        Ok(Cipher::new(data_key.for_objects(), &name, first_bytes).map(Arc::new))
    }

    /// Answers a request for the metadata of an object, with its plain length.
    async fn describe(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        let mut found = self.stored().get_opts(path, GetOptions { range: None, ..options }).await?;
        found.meta.size = cipher::plain_length(found.meta.size).ok_or_else(|| unauthentic(path))?;
        if found.meta.size == 0 {
            // An object counts as empty only after a read has authenticated it.
            return self.read(path, &GetOptions::default(), None).await?.ok_or_else(|| unauthentic(path));
        }
        let payload = GetResultPayload::Stream(stream::empty().boxed());
        Ok(GetResult { payload, range: 0..found.meta.size, ..found })
    }

    /// Gets and decrypts the segments that `options` ask for. Without a `cached` cipher, it also gets the
    /// header. Returns `None` if the object fails its authentication. That is no error yet, because the cause
    /// may be a stale cached cipher, and the caller can then try again without it.
    async fn read(
        &self,
        path: &Path,
        options: &GetOptions,
        cached: Option<Arc<Cipher>>,
    ) -> Result<Option<GetResult>> {
        let (stored_start, stored_range) = match &options.range {
            None => (0, None),
            Some(plain_range) => {
                let (start, range) = self.segments_of(path, plain_range).await?;
                (start, Some(range))
            }
        };
        let segment_options = GetOptions { range: stored_range, ..options.clone() };

        let is_new_cipher = cached.is_none() || stored_start == 0;
        let (cipher, segments) = match cached {
            // The first segment contains the header.
            _ if stored_start == 0 => {
                let segments = self.fetch(path, segment_options).await?;
                (self.cipher(path, &segments.bytes)?, segments)
            }
            Some(cipher) => (Some(cipher), self.fetch(path, segment_options).await?),
            // Fetch the header and the segments at the same time.
            None => {
                let range = Some((0..HEADER_BYTES as u64).into());
                let header = self.fetch(path, GetOptions { range, ..options.clone() });
                let both = Box::pin(future::try_join(header, self.fetch(path, segment_options)));
                let (header, segments) = both.await?;
                (self.cipher(path, &header.bytes)?, segments)
            }
        };
        let Some(cipher) = cipher else { return Ok(None) };
        let Some(plain) = decrypt(&cipher, segments, stored_start, options) else { return Ok(None) };

        // Only the cipher of a partly read object is cached, for reads of its other ranges.
        let is_partial_read = options.range.is_some() && plain.range != (0..plain.meta.size);
        if is_new_cipher && is_partial_read {
            self.state().ciphers.put(path.clone(), cipher);
        }
        Ok(Some(plain))
    }

    /// Finds the segments that hold the plain `range`. Returns the stored offset of the first segment, and
    /// the stored range of all of them.
    async fn segments_of(&self, path: &Path, range: &GetRange) -> Result<(u64, GetRange)> {
        range.is_valid().map_err(permanent)?;
        let plain_start = match range {
            GetRange::Bounded(Range { start, .. }) | GetRange::Offset(start) => *start,
            GetRange::Suffix(length) => {
                let stored_size = self.stored().head(path).await?.size;
                let plain_size = cipher::plain_length(stored_size).ok_or_else(|| unauthentic(path))?;
                // Even an empty suffix fetches the last segment, instead of a range after the end.
                plain_size.saturating_sub(*length.max(&1))
            }
        };
        let start = cipher::segment_start(plain_start);
        let GetRange::Bounded(range) = range else { return Ok((start, GetRange::Offset(start))) };
        let end = cipher::segment_start(range.end - 1).saturating_add(SEGMENT_BYTES as u64);
        Ok((start, GetRange::Bounded(start..end)))
    }

    /// Gets stored bytes, and collects them in memory.
    async fn fetch(&self, path: &Path, options: GetOptions) -> Result<Fetched> {
        let range = options.range.clone();
        let mut found = match self.stored().get_opts(path, options).await {
            Ok(found) => found,
            // A range after the end means that the object was cut. `object_store` has no kind of error for
            // such a range, so this looks at the message, and confirms the cut by the length of the object.
            Err(error @ Error::Generic { .. }) if error.to_string().to_lowercase().contains("range") => {
                let size = self.stored().head(path).await?.size;
                let is_cut = range.is_some_and(|range| range.as_range(size).is_err());
                return Err(if is_cut { unauthentic(path) } else { error });
            }
            Err(error) => return Err(error),
        };
        // Collecting a payload consumes its `GetResult`, but the caller needs the metadata. So the payload
        // moves to a stand-in, which copies none of the strings in the metadata.
        let body = GetResult {
            payload: std::mem::replace(&mut found.payload, GetResultPayload::Stream(stream::empty().boxed())),
            meta: ObjectMeta { location: Path::default(), e_tag: None, version: None, ..found.meta },
            range: found.range.clone(),
            attributes: Attributes::new(),
            extensions: Extensions::new(),
        };
        let bytes = body.bytes().await?;
        Ok(Fetched { response: found, bytes })
    }

    /// Converts a listing of stored objects to the listing that the callers see.
    fn plain_listing(
        &self,
        listed: BoxStream<'static, Result<ObjectMeta>>,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let keys = Arc::clone(&self.keys);
        listed.try_filter_map(move |object| future::ok(plain_meta(&keys, object))).boxed()
    }
}

/// Decrypts `segments`, which begin at the offset `stored_start`, and returns the plain range that `options`
/// ask for. `None` if they fail their authentication, or do not contain that range.
fn decrypt(cipher: &Cipher, segments: Fetched, stored_start: u64, options: &GetOptions) -> Option<GetResult> {
    let Fetched { mut response, bytes } = segments;
    let stored_size = response.meta.size;
    let plain_size = cipher::plain_length(stored_size)?;
    let range = match &options.range {
        Some(range) => range.as_range(plain_size).ok()?,
        None => 0..plain_size,
    };
    let is_salvage = options.extensions.get::<Salvage>().is_some();
    let on_damage = if is_salvage { OnDamage::FillWithZeros } else { OnDamage::Fail };
    // The stated size decides which segment must carry the mark of the last segment. A service could evade
    // that check by sending more bytes than it states.
    if bytes.len() as u64 > stored_size.checked_sub(stored_start)? {
        return None;
    }
    let mut plain = cipher.open(bytes.into(), stored_start..stored_size, on_damage)?;

    // `plain` has whole segments. Trim both of its ends to `range`.
    let plain_start = cipher::plain_before(stored_start);
    let index_of = |offset: u64| usize::try_from(offset.checked_sub(plain_start)?).ok();
    let end_index = index_of(range.end).filter(|end| *end <= plain.len())?;
    plain.truncate(end_index);
    plain.drain(..index_of(range.start)?);
    // A block cache counts only the length of these bytes, so their spare capacity must stay below a
    // sixteenth of that length.
    if plain.capacity() - plain.len() > plain.len() / 16 {
        plain.shrink_to_fit();
    }

    let payload = GetResultPayload::Stream(stream::iter([Ok(Bytes::from(plain))]).boxed());
    response.meta.size = plain_size;
    Some(GetResult { payload, range, ..response })
}

/// A listed object with its plain length; `None` if the callers must not see it.
fn plain_meta(keys: &KeyFolder, object: ObjectMeta) -> Option<ObjectMeta> {
    // The console of a service makes an empty object for a folder.
    let is_folder = object.size == 0 && object.location == keys.stored.prefix;
    if is_folder || keys.contains(&object.location) {
        return None;
    }
    // An object with an impossible length is damaged. It gets the length 1, so that it does not pass for an
    // empty object. Its read will fail.
    Some(ObjectMeta { size: cipher::plain_length(object.size).unwrap_or(1), ..object })
}

/// An error that SlateDB does not retry.
pub(super) fn permanent(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::Generic { store: "encryption", source: Box::new(NonRetryable(cause.into())) }
}

/// The error for an object that fails its authentication.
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
            // The cached cipher may be stale, because the object may have been overwritten. Try a fresh
            // header.
            found = Box::pin(self.read(path, &options, None)).await?;
        }
        found.ok_or_else(|| unauthentic(path))
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.stored().delete_stream(paths)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.plain_listing(self.stored().list(prefix))
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.plain_listing(self.stored().list_with_offset(prefix, offset))
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        let mut listed = self.stored().list_with_delimiter(prefix).await?;
        listed.objects =
            listed.objects.into_iter().filter_map(|object| plain_meta(&self.keys, object)).collect();
        Ok(listed)
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        Err(Error::NotSupported { source: "an encrypted object is bound to its name".into() })
    }
}
