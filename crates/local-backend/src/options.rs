//! `LocalOptions`: the options of the engine, together with limits on keys and values. It opens a
//! `LocalBackend`.
//!
//! An open passes the limits on in two ways:
//!
//! - The engine gets `key_bytes_max` and `value_bytes_max`, and enforces them for all interfaces.
//! - The backend gets [`Limits`]. With them, `KvBackend` reports a long key or value by its own error
//!   variants, and applies the two `kv_` limits, which hold for that interface alone.
//!
//! Invariant: a limit on the length of all keys or values that is set here reaches both the engine and the
//! backend.

use std::path::Path;

use pentad_engine::{KEY_BYTES_MAX, Options, Result, VALUE_BYTES_MAX};

use crate::backend::LocalBackend;

/// Options of a [`LocalBackend`]. [`LocalOptions::new`] gives working defaults.
///
/// ```no_run
/// use pentad_local_backend::{Durability, LocalBackend, Options};
///
/// let backend = LocalBackend::options()
///     .engine(Options::new().durability(Durability::Os))
///     .kv_keys_max(10_000)
///     .open("cache.pentad")?;
/// # Ok::<(), pentad_local_backend::Error>(())
/// ```
#[derive(Clone, Debug, Default)]
#[must_use = "options do nothing until a store is opened with them"]
pub struct LocalOptions {
    engine: Options,
    // Each limit is `None` until its setter is called.
    key_bytes_max: Option<usize>,
    value_bytes_max: Option<u64>,
    kv_value_bytes_max: Option<u64>,
    kv_keys_max: Option<u64>,
}

/// The limits that the interfaces check themselves.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// Longest key in bytes.
    pub(crate) key_bytes_max: usize,
    /// Longest value that `KvBackend` accepts, in bytes. It is never above [`LocalOptions::value_bytes_max`].
    pub(crate) kv_value_bytes_max: u64,
    /// The most live keys that `KvBackend` may leave in the store.
    pub(crate) kv_keys_max: Option<u64>,
}

impl Default for Limits {
    fn default() -> Self {
        Self { key_bytes_max: KEY_BYTES_MAX, kv_value_bytes_max: VALUE_BYTES_MAX, kv_keys_max: None }
    }
}

impl LocalOptions {
    /// The settings of the engine.
    #[doc(hidden)]
    pub fn engine_options(&self) -> &Options {
        &self.engine
    }

    /// The engine's default options, without any further limit.
    pub fn new() -> Self {
        Self::default()
    }

    /// The options of the engine, such as durability, alignment, retention and segment size.
    ///
    /// Do not set limits on keys and values in `options`. Set them with
    /// [`key_bytes_max`](Self::key_bytes_max) and [`value_bytes_max`](Self::value_bytes_max), so that
    /// `KvBackend` reports a violation with its own error variants. These two setters override the limits in
    /// `options`.
    pub fn engine(mut self, options: Options) -> Self {
        self.engine = options;
        self
    }

    /// For `pentad-any`: changes the options of the engine.
    #[doc(hidden)]
    pub fn map_engine(self, change: impl FnOnce(Options) -> Options) -> Self {
        Self { engine: change(self.engine), ..self }
    }

    /// Lowers the limit on the length of keys, in bytes, for all interfaces. Default and maximum 65,535.
    pub fn key_bytes_max(mut self, bytes: usize) -> Self {
        self.key_bytes_max = Some(bytes.min(KEY_BYTES_MAX));
        self
    }

    /// Lowers the limit on the length of values outside streams, in bytes, for all interfaces. Default and
    /// maximum 1 GiB.
    pub fn value_bytes_max(mut self, bytes: u64) -> Self {
        self.value_bytes_max = Some(bytes.min(VALUE_BYTES_MAX));
        self
    }

    /// Limits the length of the values that `KvBackend` sets or swaps in, in bytes. Longer values fail with
    /// `ValueTooLarge`. Does not apply to the result of an increment, which has at most 20 bytes. Off by
    /// default.
    pub fn kv_value_bytes_max(mut self, bytes: u64) -> Self {
        self.kv_value_bytes_max = Some(bytes);
        self
    }

    /// Limits the number of live keys in the store. A write through `KvBackend` that would add a key beyond
    /// the limit fails with `QuotaExceeded`. Keys of the other interfaces count, but their writes are not
    /// limited. Off by default.
    pub fn kv_keys_max(mut self, keys: u64) -> Self {
        self.kv_keys_max = Some(keys);
        self
    }

    /// Opens the store in the directory `path`. Creates it if it does not exist, unless the engine's options
    /// forbid it.
    ///
    /// Blocks while the store recovers.
    ///
    /// # Errors
    ///
    /// The errors of [`Options::open`].
    pub fn open(&self, path: impl AsRef<Path>) -> Result<LocalBackend> {
        Ok(LocalBackend { store: self.engine_with_limits().open(path)?, limits: self.limits() })
    }

    /// Creates a store in memory. Its contents are gone when it is closed.
    ///
    /// # Errors
    ///
    /// The errors of [`Options::open_in_memory`].
    pub fn open_in_memory(&self) -> Result<LocalBackend> {
        Ok(LocalBackend { store: self.engine_with_limits().open_in_memory()?, limits: self.limits() })
    }

    /// Opens the existing store in the directory `path` for reading. Every write through any interface fails.
    ///
    /// # Errors
    ///
    /// The errors of [`Options::open_read_only`].
    pub fn open_read_only(&self, path: impl AsRef<Path>) -> Result<LocalBackend> {
        Ok(LocalBackend { store: self.engine_with_limits().open_read_only(path)?, limits: self.limits() })
    }

    /// Opens the intact data of the damaged store in the directory `path` for reading.
    ///
    /// # Errors
    ///
    /// The errors of [`Options::open_damaged`].
    #[doc(hidden)]
    pub fn open_damaged(&self, path: impl AsRef<Path>) -> Result<LocalBackend> {
        Ok(LocalBackend { store: self.engine_with_limits().open_damaged(path)?, limits: self.limits() })
    }

    /// The options of the engine, with the limits that were set here in place of its own.
    fn engine_with_limits(&self) -> Options {
        let mut engine = self.engine.clone();
        if let Some(bytes) = self.key_bytes_max {
            engine = engine.key_bytes_max(bytes);
        }
        if let Some(bytes) = self.value_bytes_max {
            engine = engine.value_bytes_max(bytes);
        }
        engine
    }

    /// The limits for the backend, with defaults for those that were not set.
    fn limits(&self) -> Limits {
        let value_bytes_max = self.value_bytes_max.unwrap_or(VALUE_BYTES_MAX);
        Limits {
            key_bytes_max: self.key_bytes_max.unwrap_or(KEY_BYTES_MAX),
            kv_value_bytes_max: self.kv_value_bytes_max.unwrap_or(u64::MAX).min(value_bytes_max),
            kv_keys_max: self.kv_keys_max,
        }
    }
}
