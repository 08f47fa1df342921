//! `KeyFolder`: finds, creates and changes the key objects of a location.
//!
//! Invariants: the newest intact key object counts. The first one is created only in an empty location, and before any
//! other object. An old one is deleted only after its successor was read back. So a crash leaves a key that works.

use futures_util::{StreamExt as _, TryStreamExt as _};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStoreExt as _, PutMode};

use super::cipher::{self, Cipher, OnDamage, SEGMENT_BYTES};
use super::data_key::{DataKey, FOLDER, KeyObject, Unlocked, name_of};
use super::key::EncryptionKey;
use crate::background::Threads;
use crate::error::{Error, ErrorKind, Result};
use crate::location::Location;
use crate::options::ObjectOptions;

/// So many objects show whether a location without a key object is encrypted.
const SAMPLES: usize = 8;
/// How often a read starts again because a change of the key has deleted its object.
const ATTEMPTS_MAX: usize = 5;

impl ObjectOptions {
    /// Replaces the [key](Self::encryption_key) of the store or the backups at `url` with `new`. No data is rewritten,
    /// and running programs go on.
    ///
    /// The data key stays the same, so a former holder of the old key may still read the objects. After a leak, copy the
    /// data to a new place instead.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::InvalidInput`] if neither key fits. After any other error or a crash, one of the two keys works.
    /// Keep both, and repeat the call.
    pub fn change_encryption_key(&self, url: impl AsRef<str>, new: &EncryptionKey) -> Result<()> {
        let location = Location::of_url(url.as_ref(), self, false)?;
        let Some(encrypted) = &location.encrypted else {
            return Err(Error::new(
                ErrorKind::InvalidInput,
                "a change of the encryption key needs the old key too",
            ));
        };
        Threads::start(&location.name)?.background.wait(encrypted.keys.change(new))
    }
}

/// Explains why a location is unreadable: returns another error in place of `error` if it needs a key, or if it has
/// the key object of another place.
pub(crate) async fn refuse_encrypted(location: &Location, error: Error) -> Error {
    if let Some(encrypted) = &location.encrypted
        && error.kind() == ErrorKind::Damaged
    {
        return encrypted.check_key_fits().await.err().unwrap_or(error);
    }
    let is_unreadable = matches!(error.kind(), ErrorKind::NotAStore | ErrorKind::Damaged);
    if is_unreadable
        && location.encrypted.is_none()
        && numbers(location).await.is_ok_and(|all| !all.is_empty())
    {
        return missing_key(location);
    }
    error
}

/// Fails if `path` is a key object. A location with a key lists none.
pub(crate) fn refuse_key_object(location: &Location, path: &Path) -> Result<()> {
    if number_of(location, path).is_some() { Err(missing_key(location)) } else { Ok(()) }
}

/// Fails if a location without a key has an encrypted object, which shows that its key object is lost.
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

fn number_of(location: &Location, path: &Path) -> Option<u64> {
    let number = path.filename()?.parse().ok()?;
    (*path == path_of(location, number)).then_some(number)
}

/// The numbers of the key objects, ascending.
async fn numbers(location: &Location) -> object_store::Result<Vec<u64>> {
    let listed: Vec<_> =
        location.objects.list(Some(&location.prefix.clone().join(FOLDER))).try_collect().await?;
    let mut numbers =
        Vec::from_iter(listed.iter().filter_map(|object| number_of(location, &object.location)));
    numbers.sort_unstable();
    Ok(numbers)
}

#[derive(Debug)]
pub(super) struct KeyFolder {
    /// The objects as they are stored.
    pub(super) stored: Location,
    pub(super) key: EncryptionKey,
    /// The name under which the key remembers this location.
    pub(super) id: String,
}

/// The key objects at one moment.
struct Found {
    numbers: Vec<u64>,
    /// The newest intact key object.
    object: Option<KeyObject>,
}

/// The first segment of an object.
struct Sample {
    meta: ObjectMeta,
    start: Vec<u8>,
}

impl KeyFolder {
    pub(super) fn contains(&self, path: &Path) -> bool {
        number_of(&self.stored, path).is_some()
    }

    /// Finds the data key. A writer creates a new one in an empty location. It also puts back a lost key object that it
    /// remembers, and then returns that loss.
    pub(super) async fn unlock(&self, may_write: bool) -> Result<(DataKey, Option<Error>)> {
        let found = self.read().await?;
        if found.object.is_some() {
            return Ok((self.open(found).await?, None));
        }
        let samples = self.samples().await?;
        // The samples may come from a program that has created the location meanwhile.
        let found = self.read().await?;
        if found.object.is_some() {
            return Ok((self.open(found).await?, None));
        }
        if !may_write {
            return Err(self.explain_absence(&found, &samples));
        }
        let mut loss = None;
        if samples.is_empty() && found.numbers.is_empty() {
            self.create().await?;
        } else {
            loss = Some(self.put_back(&found, &samples).await?);
        }
        Ok((self.open(self.read().await?).await?, loss))
    }

    /// Fails unless the location still has `data_key`. This usually takes one get.
    pub(super) async fn check(&self, data_key: &DataKey) -> Result<()> {
        if let Some(known) = self.remembered() {
            match self.get(known.object.number).await {
                Ok(object) if object.holds(data_key) => return Ok(()),
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(self.failed("read the key object of", &error)),
            }
        }
        let newest = self.read().await?.object;
        let object = newest.filter(|object| object.holds(data_key)).ok_or_else(|| self.lost())?;
        self.remember(data_key, object);
        Ok(())
    }

    /// Fails if the location has encrypted objects, and `data_key` opens none of the samples.
    pub(super) async fn check_fits(&self, data_key: &DataKey) -> Result<()> {
        let mut samples = self.samples().await?;
        samples.retain(|sample| sample.start.first() == Some(&cipher::FIRST_BYTE));
        // A single object may as well be damaged.
        if samples.len() < 2 || self.fits(data_key, &samples) {
            return Ok(());
        }
        let text = "has the key object of another place in keys/, which opens none of its objects. Put back the \
                    keys/ of this place, and leave the other objects as they are; nothing was changed";
        Err(self.error(ErrorKind::Damaged, text))
    }

    /// Like [`Self::check`], but puts a lost key object back, and then returns that loss.
    pub(super) async fn mend(&self, data_key: &DataKey) -> Result<Option<Error>> {
        match self.check(data_key).await {
            Err(error) if error.kind() == ErrorKind::Damaged => {}
            checked => return checked.map(|()| None),
        }
        let samples = self.samples().await?;
        let found = self.read().await?;
        let mut loss = None;
        if found.object.is_none() {
            loss = Some(self.put_back(&found, &samples).await?);
        }
        self.check(data_key).await.map(|()| loss)
    }

    async fn create(&self) -> Result<()> {
        // The user will destroy a replaced key, and would not know that this location needs it.
        if self.key.opened().values().any(|known| known.object.unwrap_with(&self.key).is_none()) {
            let text = "is empty, and the encryption key of this program has been replaced; start it again with the new key";
            return Err(self.error(ErrorKind::InvalidInput, text));
        }
        self.put(&KeyObject::new(1, &DataKey::draw()?, &self.key)?, PutMode::Create).await
    }

    /// Stores the remembered key object again, if it fits the samples. Returns the warning for the user.
    async fn put_back(&self, found: &Found, samples: &[Sample]) -> Result<Error> {
        let Some(known) = self.remembered().filter(|known| self.fits(&known.data_key, samples)) else {
            return Err(self.explain_absence(found, samples));
        };
        let is_damaged = found.numbers.contains(&known.object.number);
        self.put(&known.object, if is_damaged { PutMode::Overwrite } else { PutMode::Create }).await?;
        let text = "had lost its key object, so the last known one was put back. If you have changed the key since this \
                    program started, the earlier key may apply again: repeat the change";
        Ok(self.error(ErrorKind::Damaged, text))
    }

    /// Wraps the data key with `new` in a further key object, reads that object back, and deletes the older objects.
    async fn change(&self, new: &EncryptionKey) -> Result<()> {
        if self.key.bytes() == new.bytes() {
            return Err(Error::new(
                ErrorKind::InvalidInput,
                "the new encryption key is the same as the old one",
            ));
        }
        let found = self.read().await?;
        let Some(current) = &found.object else {
            return Err(self.explain_absence(&found, &self.samples().await?));
        };
        let data_key = match current.unwrap_with(new) {
            // An earlier call has come this far.
            Some(data_key) => data_key,
            None => {
                let data_key =
                    current.unwrap_with(&self.key).ok_or_else(|| self.refusal(current, &found.numbers))?;
                // The user would destroy the old key, which the right key object still needs.
                self.check_fits(&data_key).await?;
                let number = found.numbers.last().map_or(1, |last| last.saturating_add(1));
                self.put(&KeyObject::new(number, &data_key, new)?, PutMode::Create).await?;
                data_key
            }
        };
        let Found { numbers, object } = self.read().await?;
        let Some(object) =
            object.filter(|object| object.holds(&data_key) && object.unwrap_with(new).is_some())
        else {
            let text =
                "did not take the new encryption key; another program may have changed the key meanwhile";
            return Err(self.error(ErrorKind::Unavailable, text));
        };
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

    /// The data key in the newest intact key object of `found`.
    async fn open(&self, found: Found) -> Result<DataKey> {
        let object = found.object.ok_or_else(|| self.lost())?;
        let data_key = match self.remembered() {
            Some(known) if object.holds(&known.data_key) => known.data_key,
            _ => object.unwrap_with(&self.key).ok_or_else(|| self.refusal(&object, &found.numbers))?,
        };
        if !object.holds(&data_key) {
            return Err(self.lost());
        }
        // This process may hold the last copy of the right data key.
        if let Some(known) = self.remembered().filter(|known| !object.holds(&known.data_key)) {
            let samples = self.samples().await?;
            if self.fits(&known.data_key, &samples) && !self.fits(&data_key, &samples) {
                let text =
                    "has the key object of another place in keys/; move it away while this program runs";
                return Err(self.error(ErrorKind::Damaged, text));
            }
        }
        self.remember(&data_key, object);
        Ok(data_key)
    }

    async fn read(&self) -> Result<Found> {
        let mut attempts = 1;
        loop {
            match self.try_read().await {
                Err(object_store::Error::NotFound { .. }) if attempts < ATTEMPTS_MAX => attempts += 1,
                found => return found.map_err(|error| self.failed("read the key object of", &error)),
            }
        }
    }

    async fn try_read(&self) -> object_store::Result<Found> {
        let numbers = numbers(&self.stored).await?;
        for &number in numbers.iter().rev() {
            let object = self.get(number).await?;
            if object.is_intact() {
                return Ok(Found { numbers, object: Some(object) });
            }
        }
        Ok(Found { numbers, object: None })
    }

    async fn get(&self, number: u64) -> object_store::Result<KeyObject> {
        let bytes = self.stored.objects.get(&path_of(&self.stored, number)).await?.bytes().await?;
        Ok(KeyObject { number, bytes })
    }

    /// Stores a key object. The caller must read it back, because another program may have been first.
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
            let mut start = Vec::new();
            if meta.size > 0 {
                let first_segment = 0..meta.size.min(SEGMENT_BYTES as u64);
                match self.stored.objects.get_range(&meta.location, first_segment).await {
                    Err(object_store::Error::NotFound { .. }) => {}
                    bytes => start = bytes.map_err(failed)?.into(),
                }
            }
            samples.push(Sample { meta, start });
        }
        Ok(samples)
    }

    /// Whether the objects were encrypted with `data_key`.
    fn fits(&self, data_key: &DataKey, samples: &[Sample]) -> bool {
        let decrypt = |Sample { meta, start }: &Sample| {
            let cipher = Cipher::new(data_key.for_objects(), &self.stored.name_of(&meta.location), start)?;
            cipher.open(start.clone(), 0..meta.size, OnDamage::Fail)
        };
        samples.iter().any(|sample| decrypt(sample).is_some())
    }

    /// The error for a location without an intact key object.
    fn explain_absence(&self, found: &Found, samples: &[Sample]) -> Error {
        let looks_plain = |sample: &&Sample| sample.start.first() != Some(&cipher::FIRST_BYTE);
        let plain = Vec::from_iter(samples.iter().filter(looks_plain));
        match plain.first() {
            // A few objects of an encrypted location may be damaged or foreign.
            _ if !found.numbers.is_empty() || 2 * plain.len() < samples.len() => self.lost(),
            Some(plain) => {
                let text = format!(
                    "has data that is not encrypted, such as {}, but an encryption key was given; nothing was changed. \
                     Only a new place can be encrypted: take new backups there, or move a store with `pentad copy`",
                    plain.meta.location
                );
                self.error(ErrorKind::InvalidInput, &text)
            }
            None => {
                Error::new(ErrorKind::StoreNotFound, format!("there is no store at {}", self.stored.name))
            }
        }
    }

    /// The error for a key that does not open `object`, the newest intact one among `numbers`.
    fn refusal(&self, object: &KeyObject, numbers: &[u64]) -> Error {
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

    fn lost(&self) -> Error {
        lost_key_object(&self.stored)
    }

    fn error(&self, kind: ErrorKind, what: &str) -> Error {
        Error::new(kind, format!("{} {what}", self.stored.name))
    }

    fn failed(&self, verb: &str, error: &object_store::Error) -> Error {
        Error::object(format!("cannot {verb} {}", self.stored.name), error)
    }
}
