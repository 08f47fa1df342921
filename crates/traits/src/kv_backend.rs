//! `KvBackend`: a store with text keys, deadlines, counters and compare-and-swap.
//!
//! The trait comes from zlayer-agent, and every backend of Pentad implements it. Deadlines are in store time.
//!
//! Invariant: each method reads and writes at one instant. Counters lose no increment, and of two
//! compare-and-swaps from the same value only one succeeds.

mod error;

use std::fmt::Debug;

use async_trait::async_trait;

pub use error::KvError;

/// A key-value store with text keys. Dyn-compatible; usually held as `Arc<dyn KvBackend>`.
///
/// ```
/// use pentad_traits::{KvBackend, KvError};
///
/// async fn claim_job(store: &dyn KvBackend, worker: &str) -> Result<bool, KvError> {
///     store.increment("job:7:attempts", 1).await?;
///     store.compare_and_swap("job:7:owner", None, worker.as_bytes()).await
/// }
/// ```
///
/// Source: the trait of the same name in zlayer-agent, whose key-value store passes its calls to such a
/// backend in cluster mode. The front page of this crate has the rules that all traits share.
///
/// # Keys and values
///
/// A key is any UTF-8 text of 1 to 65,535 bytes, NUL and line breaks included; every method returns
/// [`KvError::InvalidKey`] for others. A value has 0 bytes to 1 GiB. An implementation may offer limits on
/// the size of values and the number of keys, off by default.
///
/// # Deadlines
///
/// A deadline is a point in store time, fixed once when the write is accepted. From that instant on the key
/// is absent for every method; a cluster may be up to 100 ms late. Deadlines survive restarts. A
/// [`set`](Self::set), an [`increment`](Self::increment) and a successful
/// [`compare_and_swap`](Self::compare_and_swap) clear the deadline.
///
/// # Errors
///
/// A call that returns a [`KvError`] has changed nothing, with one exception: if the outcome of a write is
/// unknown, for example because a connection broke, the text of [`KvError::Storage`] says so.
///
/// # Where this differs from zlayer-agent
///
/// zlayer-agent leaves validation and expiry to each backend. Pentad prescribes both, so local and replicated
/// stores behave alike. Pentad's rules differ from those of zlayer's own store:
///
/// | zlayer | Pentad | reason |
/// | --- | --- | --- |
/// | keys of letters, digits and `-_./:`, at most 1,024 bytes | any text, at most 65,535 bytes | keys of the other traits stay readable |
/// | values of at most 1 MiB, at most 10,000 keys | these limits are options | the values are on a disk |
/// | lists keys in any order | sorted | the index is ordered |
///
/// `interop/zlayer/README.md` in the repository is the guide for moving data and code over. Its adapter
/// restores zlayer's limits and, on request, its rules for keys.
#[async_trait]
pub trait KvBackend: Send + Sync + Debug {
    /// The value of `key`, or `None` if it is absent or expired.
    async fn get(&self, key: &str) -> Result<Option<Vec<u8>>, KvError>;

    /// Stores `value` under `key` without a deadline. Returns once the value is durable.
    ///
    /// # Errors
    ///
    /// [`KvError::ValueTooLarge`]; for a new key also [`KvError::QuotaExceeded`].
    async fn set(&self, key: &str, value: &[u8]) -> Result<(), KvError>;

    /// Stores `value` under `key` for `ttl_ns` nanoseconds of store time, counted from the moment when the
    /// write is accepted.
    ///
    /// With 0 the key expires at once and is absent when the call returns. A deadline beyond the range of
    /// store time becomes the end of that range.
    ///
    /// # Errors
    ///
    /// As [`set`](Self::set).
    async fn set_with_ttl(&self, key: &str, value: &[u8], ttl_ns: u64) -> Result<(), KvError>;

    /// Deletes `key`. Returns whether a live key was deleted.
    async fn delete(&self, key: &str) -> Result<bool, KvError>;

    /// Whether `key` is present and has not expired.
    async fn exists(&self, key: &str) -> Result<bool, KvError>;

    /// The live keys that start with `prefix`, in byte order and one consistent view. An empty prefix lists
    /// all keys.
    ///
    /// The list includes keys that were written through other traits, if they are valid UTF-8 and not empty.
    /// For a prefix longer than the longest possible key it is empty.
    async fn list_keys(&self, prefix: &str) -> Result<Vec<String>, KvError>;

    /// Adds `delta` to the number at `key`, stores the sum without a deadline and returns it, in one atomic
    /// step.
    ///
    /// A number is an ASCII decimal: an optional sign and digits, within `i64`. A missing or expired key
    /// counts as 0. The sum saturates at the ends of `i64` and is stored in its shortest form (`-7`, `0`,
    /// `12`).
    ///
    /// # Errors
    ///
    /// [`KvError::Storage`] with a text that starts with `invalid number: ` if the value is not a number; the
    /// value then stays unchanged. [`KvError::QuotaExceeded`] for a new key.
    async fn increment(&self, key: &str, delta: i64) -> Result<i64, KvError>;

    /// Stores `new` under `key` without a deadline if the current value is `expected`. Returns whether it
    /// did.
    ///
    /// `None` as `expected` requires the key to be absent or expired. On a mismatch the value and its
    /// deadline stay. Values are compared, not versions: a value that was changed and changed back matches.
    ///
    /// # Errors
    ///
    /// As [`set`](Self::set).
    async fn compare_and_swap(&self, key: &str, expected: Option<&[u8]>, new: &[u8])
    -> Result<bool, KvError>;
}
