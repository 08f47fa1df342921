//! `KeyFolder`: finds, creates and changes the key objects of a location.
//!
//! The user's `EncryptionKey` *remembers* the data key and the key object of each location that it has
//! opened. `KeyFolder` has four jobs:
//!
//! - `unlock` finds the data key when a location is opened, or creates one in an empty location.
//! - `check` confirms that the location still has the key object for the data key in use.
//! - `mend` puts a lost key object back from memory.
//! - `change` wraps the data key with a new key of the user.
//!
//! Key objects can be lost, or be copied in from another place. In such doubt, the code reads *samples*, the
//! beginnings of a few other objects, and tests which data key opens them.
//!
//! The code applies four tests, each of which needs different knowledge:
//!
//! | test | needs | shows |
//! | --- | --- | --- |
//! | `is_intact` | nothing | The checksum of the key object is right. |
//! | `unwrap_with` | the user's key | That key decrypts the key object, which gives the data key. |
//! | `holds` | a data key | The key object was made for that data key, whichever user's key wraps it. |
//! | `opens_any` | a data key | That key decrypts a sample, so it belongs to this location. |
//!
//! `check` rests on `holds`, and `check_fits` rests on `opens_any`. `unlock`, `mend` and `put_back` return a
//! warning as an `Error` inside `Ok`: the call has succeeded, but the user should hear of the loss.
//!
//! Invariants: the newest intact key object is the valid one. The first key object is created only in an
//! empty location, and before any other object. An old key object is deleted only after its successor was
//! read back. So a crash leaves a key that works.

use futures_util::{StreamExt as _, TryStreamExt as _};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStoreExt as _, PutMode};

use super::cipher::{self, Cipher, OnDamage, SEGMENT_BYTES};
use super::data_key::{DataKey, FOLDER, KeyObject, Unlocked, name_of};
use super::key::EncryptionKey;
use crate::background::Threads;
use crate::error::{self, Error, ErrorKind, Result};
use crate::location::Location;
use crate::options::{IfMissing, ObjectOptions};

/// The most objects that are sampled.
const SAMPLES: usize = 8;
/// The most attempts to read the key objects. An attempt fails if a change of the key deletes a listed key
/// object.
const ATTEMPTS_MAX: usize = 5;

impl ObjectOptions {
    /// Replaces the [key](Self::encryption_key) of the store or the backups at `url` with `new`. No data is
    /// rewritten, and running programs go on.
    ///
    /// The data key stays the same, so a former holder of the old key may still read the objects. After a
    /// leak, copy the data to a new place instead.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::InvalidInput`] if neither key fits. After any other error or a crash, one of the two keys
    /// works. Keep both, and repeat the call.
    pub fn change_encryption_key(&self, url: impl AsRef<str>, new: &EncryptionKey) -> Result<()> {
        let location = Location::of_url(url.as_ref(), self, IfMissing::Fail)?;
        let Some(encrypted) = &location.encrypted else {
            return Err(Error::new(
                ErrorKind::InvalidInput,
                "a change of the encryption key needs the old key too",
            ));
        };
        Threads::start(&location.name)?.background.wait(encrypted.keys.change(new))
    }
}

/// Returns a better explanation than `error` for an unreadable location, if encryption is the cause: the
/// location has the key object of another place, or it needs a key and none was given. Otherwise returns
/// `error`.
pub(crate) async fn refuse_encrypted(location: &Location, error: Error) -> Error {
    if let Some(encrypted) = &location.encrypted
        && error.kind() == ErrorKind::Damaged
    {
        return encrypted.check_key_fits().await.err().unwrap_or(error);
    }
    let is_unreadable = matches!(error.kind(), ErrorKind::NotAStore | ErrorKind::Damaged);
    if is_unreadable && location.encrypted.is_none() {
        let has_key_objects = key_numbers(location).await.is_ok_and(|numbers| !numbers.is_empty());
        if has_key_objects {
            return missing_key(location);
        }
    }
    error
}

/// Fails if the listed `path` is a key object. The encryption layer hides key objects from listings, so
/// seeing one means that the location is encrypted, but was opened without a key.
pub(crate) fn refuse_key_object(location: &Location, path: &Path) -> Result<()> {
    if number_of(location, path).is_some() { Err(missing_key(location)) } else { Ok(()) }
}

/// Fails if `object` looks encrypted, although the location was opened without a key. The caller has seen no
/// key object, so the key object must be lost.
pub(crate) fn refuse_ciphertext(location: &Location, object: &[u8]) -> Result<()> {
    let is_ciphertext = location.encrypted.is_none() && object.first() == Some(&cipher::FIRST_BYTE);
    if is_ciphertext { Err(lost_key_object(location)) } else { Ok(()) }
}

fn lost_key_object(location: &Location) -> Error {
    let mut text = format!(
        "{} is encrypted, but its object in keys/ is missing or damaged; put a copy back",
        location.name
    );
    if location.directory.is_some() {
        text += ", or mount the disk if the directory is empty";
    }
    Error::new(ErrorKind::Damaged, text)
}

fn missing_key(location: &Location) -> Error {
    let text = format!(
        "{} is encrypted, but no encryption key was given; the command takes it with --encryption-key-file",
        location.name
    );
    Error::new(ErrorKind::InvalidInput, text)
}

fn path_of(location: &Location, number: u64) -> Path {
    name_of(number).split('/').fold(location.prefix.clone(), Path::join)
}

/// The number of the key object at `path`; `None` for any other object.
fn number_of(location: &Location, path: &Path) -> Option<u64> {
    let number = path.filename()?.parse().ok()?;
    (*path == path_of(location, number)).then_some(number)
}

/// The numbers of the key objects, ascending.
async fn key_numbers(location: &Location) -> object_store::Result<Vec<u64>> {
    let listed: Vec<_> =
        location.objects.list(Some(&location.prefix.clone().join(FOLDER))).try_collect().await?;
    let mut numbers =
        Vec::from_iter(listed.iter().filter_map(|object| number_of(location, &object.location)));
    numbers.sort_unstable();
    Ok(numbers)
}

#[derive(Debug)]
pub(super) struct KeyFolder {
    /// The location without the encryption layer, which shows the objects as they are stored.
    pub(super) stored: Location,
    pub(super) key: EncryptionKey,
    /// The name under which `key` remembers this location.
    pub(super) id: String,
}

/// The key objects at one moment.
struct KeyListing {
    /// The numbers of all key objects, intact or not, ascending.
    numbers: Vec<u64>,
    /// The newest key object whose checksum is right.
    newest_intact: Option<KeyObject>,
}

/// An object that is not a key object.
struct Sample {
    meta: ObjectMeta,
    /// The stored bytes of its first segment. Empty if the object is empty, or has vanished since the
    /// listing.
    first_segment: Vec<u8>,
}

impl KeyFolder {
    /// Whether `path` is a key object of this location.
    pub(super) fn contains(&self, path: &Path) -> bool {
        number_of(&self.stored, path).is_some()
    }

    /// Finds the data key.
    ///
    /// If there is no intact key object, `IfMissing::Create` allows two remedies. An empty location gets a
    /// new data key. Any other location gets its remembered key object back, and the second result is then
    /// the warning about that loss.
    pub(super) async fn unlock(&self, if_missing: IfMissing) -> Result<(DataKey, Option<Error>)> {
        let listing = self.list_keys().await?;
        if listing.newest_intact.is_some() {
            return Ok((self.data_key_in(listing).await?, None));
        }

        // Another program may be creating the location, and the samples may be its objects. That program
        // writes its key object first, so a second look after the samples finds the key object.
        let samples = self.samples().await?;
        let listing = self.list_keys().await?;
        if listing.newest_intact.is_some() {
            return Ok((self.data_key_in(listing).await?, None));
        }

        if if_missing == IfMissing::Fail {
            return Err(self.explain_absence(&listing, &samples));
        }
        let is_empty_location = samples.is_empty() && listing.numbers.is_empty();
        let loss = if is_empty_location {
            self.create().await?;
            None
        } else {
            Some(self.put_back(&listing, &samples).await?)
        };
        // Read the key object back, because another program may have stored its own first.
        let listing = self.list_keys().await?;
        Ok((self.data_key_in(listing).await?, loss))
    }

    /// Fails unless the location still has a key object for `data_key`. This usually takes one get.
    pub(super) async fn check(&self, data_key: &DataKey) -> Result<()> {
        if let Some(remembered) = self.remembered() {
            match self.get(remembered.object.number).await {
                Ok(object) if object.holds(data_key) => return Ok(()),
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(self.failed("read the key object of", &error)),
            }
        }
        // The remembered key object is gone or has changed, perhaps through a change of the user's key.
        let newest = self.list_keys().await?.newest_intact;
        let object = newest.filter(|object| object.holds(data_key)).ok_or_else(|| self.lost_error())?;
        self.remember(data_key, object);
        Ok(())
    }

    /// Fails if the location has encrypted objects, and `data_key` opens none of the samples.
    pub(super) async fn check_fits(&self, data_key: &DataKey) -> Result<()> {
        let mut samples = self.samples().await?;
        samples.retain(|sample| sample.first_segment.first() == Some(&cipher::FIRST_BYTE));
        // One encrypted object proves nothing, because that object may be damaged.
        if samples.len() < 2 || self.opens_any(data_key, &samples) {
            return Ok(());
        }
        let text = "has the key object of another place in keys/, which opens none of its objects. \
                    Put back the keys/ of this place, and leave the other objects as they are; \
                    nothing was changed";
        Err(self.error(ErrorKind::Damaged, text))
    }

    /// Like [`Self::check`], but puts a lost key object back. It then returns the warning about that loss.
    pub(super) async fn mend(&self, data_key: &DataKey) -> Result<Option<Error>> {
        match self.check(data_key).await {
            Err(error) if error.kind() == ErrorKind::Damaged => {}
            checked => return checked.map(|()| None),
        }
        let samples = self.samples().await?;
        let listing = self.list_keys().await?;
        let mut loss = None;
        if listing.newest_intact.is_none() {
            loss = Some(self.put_back(&listing, &samples).await?);
        }
        self.check(data_key).await.map(|()| loss)
    }

    /// Draws a data key, and stores it in the first key object.
    async fn create(&self) -> Result<()> {
        // If the user's key no longer opens a key object that it remembers, of any location, the user has
        // replaced that key. The user will destroy the old key, and would not know that this new location
        // needs it.
        let is_key_replaced =
            self.key.opened().values().any(|remembered| remembered.object.unwrap_with(&self.key).is_none());
        if is_key_replaced {
            let text = "is empty, and the encryption key of this program has been replaced; start \
                        it again with the new key";
            return Err(self.error(ErrorKind::InvalidInput, text));
        }
        let first_number = 1;
        self.put(&KeyObject::new(first_number, &DataKey::draw()?, &self.key)?, PutMode::Create).await
    }

    /// Stores the remembered key object again, if its data key opens the samples. Returns the warning for the
    /// user.
    async fn put_back(&self, listing: &KeyListing, samples: &[Sample]) -> Result<Error> {
        let Some(remembered) =
            self.remembered().filter(|remembered| self.opens_any(&remembered.data_key, samples))
        else {
            return Err(self.explain_absence(listing, samples));
        };
        let is_damaged = listing.numbers.contains(&remembered.object.number);
        let mode = if is_damaged { PutMode::Overwrite } else { PutMode::Create };
        self.put(&remembered.object, mode).await?;
        let text = "had lost its key object, so the last known one was put back. If you have \
                    changed the key since this program started, the earlier key may apply again: \
                    repeat the change";
        Ok(self.error(ErrorKind::Damaged, text))
    }

    /// Wraps the data key with `new` in a further key object, reads that object back, and deletes the older
    /// objects.
    async fn change(&self, new: &EncryptionKey) -> Result<()> {
        if self.key.bytes() == new.bytes() {
            return Err(Error::new(
                ErrorKind::InvalidInput,
                "the new encryption key is the same as the old one",
            ));
        }
        let listing = self.list_keys().await?;
        let Some(current) = &listing.newest_intact else {
            return Err(self.explain_absence(&listing, &self.samples().await?));
        };

        // 1. Store the data key under the new key.
        let data_key = match current.unwrap_with(new) {
            // An earlier, interrupted call has stored the new key object already.
            Some(data_key) => data_key,
            None => {
                let data_key = current
                    .unwrap_with(&self.key)
                    .ok_or_else(|| self.unwrap_error(current, &listing.numbers))?;
                // Refuse a key object from another place. After the change the user would destroy the old
                // key, which the right key object still needs.
                self.check_fits(&data_key).await?;
                let number = listing.numbers.last().map_or(1, |last| last.saturating_add(1));
                self.put(&KeyObject::new(number, &data_key, new)?, PutMode::Create).await?;
                data_key
            }
        };

        // 2. Read the newest key object back.
        let KeyListing { numbers, newest_intact } = self.list_keys().await?;
        let Some(object) =
            newest_intact.filter(|object| object.holds(&data_key) && object.unwrap_with(new).is_some())
        else {
            let text =
                "did not take the new encryption key; another program may have changed the key meanwhile";
            return Err(self.error(ErrorKind::Unavailable, text));
        };

        // 3. Delete the older key objects, so that the old key no longer opens the location.
        for old in numbers.into_iter().filter(|number| *number < object.number) {
            match self.stored.objects.delete(&path_of(&self.stored, old)).await {
                Ok(()) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(self.failed("delete the old key object of", &error)),
            }
        }
        self.remember(&data_key, object);
        Ok(())
    }

    fn remembered(&self) -> Option<Unlocked> {
        self.key.opened().get(&self.id).cloned()
    }

    fn remember(&self, data_key: &DataKey, object: KeyObject) {
        self.key.opened().insert(self.id.clone(), Unlocked { data_key: data_key.clone(), object });
    }

    /// Returns and remembers the data key in the newest intact key object of `listing`.
    async fn data_key_in(&self, listing: KeyListing) -> Result<DataKey> {
        let object = listing.newest_intact.ok_or_else(|| self.lost_error())?;
        let data_key = match self.remembered() {
            // This needs no key of the user, so it also works after that key was changed.
            Some(remembered) if object.holds(&remembered.data_key) => remembered.data_key,
            _ => object.unwrap_with(&self.key).ok_or_else(|| self.unwrap_error(&object, &listing.numbers))?,
        };
        if !object.holds(&data_key) {
            return Err(self.lost_error());
        }
        // The key object may have replaced another one with a different data key. This process may hold the
        // last copy of that earlier data key, so it must not forget it if only that key opens the objects.
        if let Some(remembered) = self.remembered().filter(|remembered| !object.holds(&remembered.data_key)) {
            let samples = self.samples().await?;
            if self.opens_any(&remembered.data_key, &samples) && !self.opens_any(&data_key, &samples) {
                let text =
                    "has the key object of another place in keys/; move it away while this program runs";
                return Err(self.error(ErrorKind::Damaged, text));
            }
        }
        self.remember(&data_key, object);
        Ok(data_key)
    }

    /// Lists the key objects, and reads the newest intact one. It starts again if a listed object has
    /// vanished.
    async fn list_keys(&self) -> Result<KeyListing> {
        let mut attempts = 1;
        loop {
            match self.try_list_keys().await {
                Err(object_store::Error::NotFound { .. }) if attempts < ATTEMPTS_MAX => attempts += 1,
                listing => return listing.map_err(|error| self.failed("read the key object of", &error)),
            }
        }
    }

    async fn try_list_keys(&self) -> object_store::Result<KeyListing> {
        let numbers = key_numbers(&self.stored).await?;
        for &number in numbers.iter().rev() {
            let object = self.get(number).await?;
            if object.is_intact() {
                return Ok(KeyListing { numbers, newest_intact: Some(object) });
            }
        }
        Ok(KeyListing { numbers, newest_intact: None })
    }

    async fn get(&self, number: u64) -> object_store::Result<KeyObject> {
        let bytes = self.stored.objects.get(&path_of(&self.stored, number)).await?.bytes().await?;
        Ok(KeyObject { number, bytes })
    }

    /// Stores a key object. The result is also `Ok` if another program has created an object with this number
    /// first, so the caller must read it back.
    async fn put(&self, object: &KeyObject, mode: PutMode) -> Result<()> {
        let path = path_of(&self.stored, object.number);
        match self.stored.objects.put_opts(&path, object.bytes.clone().into(), mode.into()).await {
            Ok(_) | Err(object_store::Error::AlreadyExists { .. }) => Ok(()),
            Err(error) => Err(self.failed("write the key object of", &error)),
        }
    }

    /// The first segments of up to [`SAMPLES`] objects that are not key objects.
    async fn samples(&self) -> Result<Vec<Sample>> {
        let failed = |error| self.failed("open", &error);
        let others =
            self.stored.list().try_filter(|object| std::future::ready(!self.contains(&object.location)));
        let listed: Vec<_> = others.take(SAMPLES).try_collect().await.map_err(failed)?;
        let mut samples = Vec::new();
        for meta in listed {
            let mut first_segment = Vec::new();
            if meta.size > 0 {
                let range = 0..meta.size.min(SEGMENT_BYTES as u64);
                match self.stored.objects.get_range(&meta.location, range).await {
                    Ok(bytes) => first_segment = bytes.into(),
                    Err(object_store::Error::NotFound { .. }) => {}
                    Err(error) => return Err(failed(error)),
                }
            }
            samples.push(Sample { meta, first_segment });
        }
        Ok(samples)
    }

    /// Whether `data_key` decrypts at least one of the samples.
    fn opens_any(&self, data_key: &DataKey, samples: &[Sample]) -> bool {
        let decrypt = |Sample { meta, first_segment }: &Sample| {
            let name = self.stored.name_of(&meta.location);
            let cipher = Cipher::new(data_key.for_objects(), &name, first_segment)?;
            cipher.open(first_segment.clone(), 0..meta.size, OnDamage::Fail)
        };
        samples.iter().any(|sample| decrypt(sample).is_some())
    }

    /// The error for a location without an intact key object: it has lost that object, is not encrypted, or
    /// is empty.
    fn explain_absence(&self, listing: &KeyListing, samples: &[Sample]) -> Error {
        let looks_plain = |sample: &&Sample| sample.first_segment.first() != Some(&cipher::FIRST_BYTE);
        let plain = Vec::from_iter(samples.iter().filter(looks_plain));
        // The majority decides, because a few objects of an encrypted location may be damaged or foreign.
        let is_mostly_encrypted = 2 * plain.len() < samples.len();
        if !listing.numbers.is_empty() || is_mostly_encrypted {
            return self.lost_error();
        }
        match plain.first() {
            Some(example) => {
                let text = format!(
                    "has data that is not encrypted, such as {}, but an encryption key was given; \
                     nothing was changed. Only a new place can be encrypted: take new backups \
                     there, or move a store with `pentad copy`",
                    example.meta.location
                );
                self.error(ErrorKind::InvalidInput, &text)
            }
            None => {
                Error::new(ErrorKind::StoreNotFound, format!("there is no store at {}", self.stored.name))
            }
        }
    }

    /// The error for a user's key that does not open `object`, the newest intact key object among `numbers`.
    fn unwrap_error(&self, object: &KeyObject, numbers: &[u64]) -> Error {
        if numbers.last() != Some(&object.number) {
            let text =
                "has a damaged object in keys/, so only its previous encryption key works; repeat the change";
            return self.error(ErrorKind::Damaged, text);
        }
        if !object.has_known_format() {
            return self.error(ErrorKind::NotAStore, "is encrypted in a newer format; nothing was changed");
        }
        let text = format!("this is the wrong encryption key for {}; nothing was changed", self.stored.name);
        Error::new(ErrorKind::InvalidInput, text)
    }

    fn lost_error(&self) -> Error {
        lost_key_object(&self.stored)
    }

    fn error(&self, kind: ErrorKind, what: &str) -> Error {
        Error::new(kind, format!("{} {what}", self.stored.name))
    }

    fn failed(&self, verb: &str, error: &object_store::Error) -> Error {
        error::of_request(format!("cannot {verb} {}", self.stored.name), error)
    }
}
