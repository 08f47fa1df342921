//! zlayer's `KvBackend` over Pentad's.
//!
//! The store enforces the limits, because only it can count the keys atomically with a write.

use std::path::Path;

use pentad_client::{Client, ClientBuilder, Failure, async_trait};
use pentad_local_backend::{self as pentad, LocalBackend};
use zlayer_agent::{KvBackend, KvError, KvStore};

/// zlayer's default limit on the length of a value: 1 MiB.
pub const VALUE_BYTES_MAX: usize = 1 << 20;
/// zlayer's default limit on the number of keys.
pub const KEYS_MAX: u64 = 10_000;

/// A backend for [`KvStore::with_backend`].
#[derive(Clone, Debug)]
pub struct Backend<B> {
    inner: B,
    has_key_rules: bool,
}

impl Backend<LocalBackend> {
    /// Opens or creates the store in the directory `path`, with zlayer's limits.
    ///
    /// # Errors
    ///
    /// As [`LocalBackend::open`].
    pub fn open(path: impl AsRef<Path>) -> Result<Self, pentad::Error> {
        let options =
            LocalBackend::options().kv_value_bytes_max(VALUE_BYTES_MAX as u64).kv_keys_max(KEYS_MAX);
        options.open(path).map(Self::new)
    }
}

impl Backend<Client> {
    /// Connects to a cluster with the settings of `builder` and zlayer's limits.
    ///
    /// # Errors
    ///
    /// As [`ClientBuilder::connect`].
    pub async fn connect(
        builder: ClientBuilder,
        addresses: impl IntoIterator<Item = impl Into<String>>,
    ) -> Result<Self, Failure> {
        builder
            .kv_value_bytes_max(VALUE_BYTES_MAX)
            .kv_keys_max(KEYS_MAX)
            .connect(addresses)
            .await
            .map(Self::new)
    }
}

impl<B> Backend<B> {
    /// Wraps any implementation of Pentad's `KvBackend`, with the limits that it already has.
    pub fn new(inner: B) -> Self {
        Self { inner, has_key_rules: false }
    }

    /// Refuses the keys that [`KvStore::validate_key`] refuses, and hides those that other programs wrote.
    #[must_use]
    pub fn with_key_rules(self) -> Self {
        Self { has_key_rules: true, ..self }
    }

    fn checked<'k>(&self, key: &'k str) -> Result<&'k str, KvError> {
        if self.has_key_rules {
            KvStore::validate_key(key)?;
        }
        Ok(key)
    }
}

#[async_trait]
impl<B: pentad::KvBackend> KvBackend for Backend<B> {
    async fn get(&self, key: &str) -> Result<Option<Vec<u8>>, KvError> {
        self.inner.get(self.checked(key)?).await.map_err(convert)
    }

    async fn set(&self, key: &str, value: &[u8]) -> Result<(), KvError> {
        self.inner.set(self.checked(key)?, value).await.map_err(convert)
    }

    async fn set_with_ttl(&self, key: &str, value: &[u8], ttl_ns: u64) -> Result<(), KvError> {
        self.inner.set_with_ttl(self.checked(key)?, value, ttl_ns).await.map_err(convert)
    }

    async fn delete(&self, key: &str) -> Result<bool, KvError> {
        self.inner.delete(self.checked(key)?).await.map_err(convert)
    }

    /// An invalid key does not exist, as in zlayer's own store.
    async fn exists(&self, key: &str) -> Result<bool, KvError> {
        let Ok(key) = self.checked(key) else { return Ok(false) };
        match self.inner.exists(key).await {
            Err(pentad::KvError::InvalidKey) => Ok(false),
            result => result.map_err(convert),
        }
    }

    async fn list_keys(&self, prefix: &str) -> Result<Vec<String>, KvError> {
        let mut keys = self.inner.list_keys(prefix).await.map_err(convert)?;
        keys.retain(|key| self.checked(key).is_ok());
        Ok(keys)
    }

    async fn increment(&self, key: &str, delta: i64) -> Result<i64, KvError> {
        self.inner.increment(self.checked(key)?, delta).await.map_err(convert)
    }

    async fn compare_and_swap(
        &self,
        key: &str,
        expected: Option<&[u8]>,
        new: &[u8],
    ) -> Result<bool, KvError> {
        self.inner.compare_and_swap(self.checked(key)?, expected, new).await.map_err(convert)
    }
}

fn convert(error: pentad::KvError) -> KvError {
    match error {
        pentad::KvError::NotFound => KvError::NotFound,
        pentad::KvError::ValueTooLarge => KvError::ValueTooLarge,
        pentad::KvError::QuotaExceeded => KvError::QuotaExceeded,
        pentad::KvError::InvalidKey => KvError::InvalidKey,
        pentad::KvError::Storage(message) => KvError::Storage(message),
    }
}

/// Copies the live entries of `source` to `target` and returns their number. zlayer does not reveal
/// deadlines, so the copies have none.
///
/// # Errors
///
/// The first error of either side. The entries before it stay, and the call can be repeated.
pub async fn copy_to_backend(source: &KvStore, target: &dyn KvBackend) -> Result<u64, KvError> {
    let mut copied = 0;
    for key in source.list_keys_async("").await? {
        if let Some(value) = source.get_async(&key).await? {
            target.set(&key, &value).await?;
            copied += 1;
        }
    }
    Ok(copied)
}
