//! `KvBackend` for every caller, through the implementation of the keyspace.

use pentad_keyspace::Adapter;
use pentad_traits::{KvBackend as _, KvError};

use crate::wire::WriteResult;
use crate::{Batch, Caller, Failure, Keys};

/// Implements [`KvBackend`](pentad_traits::KvBackend) for a [`Caller`](crate::Caller).
#[macro_export]
macro_rules! kv_backend_over_caller {
    ($caller:ty) => {
        $crate::forward!(@primitives KvBackend for $caller, $crate::Keys::new);
    };
}

/// The text keys of `KvBackend`, with their limits.
#[derive(Debug)]
pub struct TextKeys<'c, C> {
    caller: &'c C,
}

impl<'c, C: Caller> TextKeys<'c, C> {
    /// Keys over `caller`, with its limits.
    pub fn new(caller: &'c C) -> Self {
        Self { caller }
    }

    /// Checks that `key` is valid.
    ///
    /// # Errors
    ///
    /// [`KvError::InvalidKey`].
    pub fn key(self, key: &str) -> Result<Self, KvError> {
        self.pair(key, &[])
    }

    /// Checks that `key` is valid and `value` is not too long.
    ///
    /// # Errors
    ///
    /// [`KvError::InvalidKey`] and [`KvError::ValueTooLarge`].
    pub fn pair(self, key: &str, value: &[u8]) -> Result<Self, KvError> {
        Adapter(Keys::new(self.caller)).check_kv(key, value).map(|()| self)
    }

    /// Commits a batch within the quota of keys.
    ///
    /// # Errors
    ///
    /// As [`Keys::commit`].
    pub async fn commit(self, mut batch: Batch) -> Result<WriteResult, Failure> {
        if let Some(keys) = self.caller.limits().kv_keys_max {
            batch.limit_keys(keys);
        }
        Keys::new(self.caller).commit(batch).await
    }

    /// All keys with `prefix` that are valid UTF-8 and not empty, in one view.
    ///
    /// # Errors
    ///
    /// [`KvError::Storage`], also if concurrent writes were so many that no view was retained long enough.
    pub async fn list(self, prefix: &str) -> Result<Vec<String>, KvError> {
        Adapter(Keys::new(self.caller)).list_keys(prefix).await
    }
}
