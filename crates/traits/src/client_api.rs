//! `ClientApi`: the asynchronous trait for gets, puts, compare-and-swap and prefix scans, with a choice of
//! read consistency. It is the same for embedded, served and replicated stores.
//!
//! This file declares the trait and its contract. The child modules have the types in its signatures, and the
//! backends implement it in their own crates.
//!
//! Invariant: a read returns the state at one instant between call and return, unless the caller chose a
//! weaker policy. A write with an unknown outcome is never reported as not applied.

mod batch_op;
mod error;
mod error_code;
mod node;
mod read_consistency_policy;
mod scan_result;

use async_trait::async_trait;
use bytes::Bytes;

pub use batch_op::BatchOp;
pub use error::{ClientApiError, ClientApiResult, LeaderHint};
pub use error_code::{ErrorCode, UnknownNumber};
pub use node::{NodeMeta, NodeRole, NodeStatus};
pub use read_consistency_policy::ReadConsistencyPolicy;
pub use scan_result::ScanResult;

/// A client of a store. Keys and values are generic, so `b"key"`, `String` and `Bytes` can be passed
/// directly. Because of these generic methods, the trait cannot be used as `dyn ClientApi`.
///
/// ```
/// use pentad_traits::{ClientApi, ClientApiResult};
///
/// async fn register(client: &impl ClientApi) -> ClientApiResult<()> {
///     client.put_with_ttl("service/web", "10.0.0.7:80", 30).await?;
///     for (name, address) in client.scan_prefix("service/").await?.entries {
///         println!("{name:?} is at {address:?}");
///     }
///     Ok(())
/// }
/// ```
///
/// Source: the trait of the same name in d-engine, a Raft store with embedded and gRPC clients. The front
/// page of this crate has the rules that all traits share.
///
/// Keys have 0 to 65,535 bytes and values 0 bytes to 1 GiB; empty ones are ordinary.
///
/// # Writes
///
/// Writes are linearizable. A write returns once it is durable: on the disk of a single node, or on a
/// majority of the nodes of a cluster.
///
/// # A single node
///
/// A local store implements the whole trait. It is the leader and the only member,
/// `{ id: 1, address: "", role: Leader, status: Active }`, and every read sees the latest commit under every
/// policy.
///
/// # Errors
///
/// - [`ClientApiError::Network`]: the store could not be reached or did not respond. With
///   [`ErrorCode::ConnectionTimeout`] the outcome of a write **is unknown**: it may have been applied, or may
///   still be. Before you repeat it, read the key, or make the write conditional;
/// - [`ClientApiError::Business`]: the request was refused and changed nothing: no leader, a limit exceeded
///   (the message gives the limit and the actual size), too many requests;
/// - [`ClientApiError::Storage`]: the disk is full or failed, or stored bytes are damaged;
/// - [`ClientApiError::Protocol`]: the two sides speak different versions;
/// - [`ClientApiError::General`]: everything else.
///
/// # Where this differs from d-engine
///
/// | d-engine | Pentad | reason |
/// | --- | --- | --- |
/// | acknowledges a write from memory | from the disk | a power cut must not lose it |
/// | reports a timeout like a refusal | as an unknown outcome | the write may still be applied |
/// | keys of any length | at most 65,535 bytes | the file format has this limit |
/// | the order of a scan depends on the storage | scans are sorted | the index is ordered |
/// | a revision is a Raft index | the sequence of a commit | local stores have sequences too |
///
/// `interop/d-engine/README.md` in the repository is the guide for moving data and code over.
#[async_trait]
pub trait ClientApi: Send + Sync {
    /// Stores `value` under `key` without a deadline.
    async fn put(&self, key: impl AsRef<[u8]> + Send, value: impl AsRef<[u8]> + Send) -> ClientApiResult<()>;

    /// Stores `value` under `key` for `ttl_secs` seconds, counted from the moment when the write is accepted.
    /// The seconds are those of *store time*, the store's own clock, which never runs backwards.
    ///
    /// 0 means no expiry, unlike [`KvBackend::set_with_ttl`](crate::KvBackend::set_with_ttl), where the key
    /// expires at once. A deadline beyond the range of store time becomes the end of that range.
    async fn put_with_ttl(
        &self,
        key: impl AsRef<[u8]> + Send,
        value: impl AsRef<[u8]> + Send,
        ttl_secs: u64,
    ) -> ClientApiResult<()>;

    /// The value of `key`, or `None` if it is absent or expired. Linearizable.
    async fn get(&self, key: impl AsRef<[u8]> + Send) -> ClientApiResult<Option<Bytes>>;

    /// The values of `keys`, `None` for missing ones, in one consistent view. Linearizable. The result keeps
    /// the order and the duplicates of `keys`.
    async fn get_multi(&self, keys: &[Bytes]) -> ClientApiResult<Vec<Option<Bytes>>>;

    /// Deletes `key`. A missing key is no error.
    async fn delete(&self, key: impl AsRef<[u8]> + Send) -> ClientApiResult<()>;

    /// Applies `ops` in their order, in one commit: all of them or none. A batch that changes nothing takes
    /// no sequence number.
    ///
    /// # Errors
    ///
    /// The other methods cannot write several keys at once, so the default implementation refuses the call
    /// with [`ErrorCode::InvalidRequest`]. Every store of Pentad overrides it.
    async fn batch(&self, ops: Vec<BatchOp>) -> ClientApiResult<()> {
        drop(ops);
        Err(not_implemented::<Self>("batch"))
    }

    /// Stores `new_value` under `key` without a deadline if the current value is `expected_value`. Returns
    /// whether it did.
    ///
    /// `None` as `expected_value` requires the key to be absent or expired. On a mismatch the result is
    /// `Ok(false)`, and the value and its deadline stay. Values are compared, not versions.
    async fn compare_and_swap(
        &self,
        key: impl AsRef<[u8]> + Send,
        expected_value: Option<impl AsRef<[u8]> + Send>,
        new_value: impl AsRef<[u8]> + Send,
    ) -> ClientApiResult<bool>;

    /// All members of the cluster, learners included. A local store returns itself as the only member: the
    /// leader, with id 1 and an empty address.
    async fn list_members(&self) -> ClientApiResult<Vec<NodeMeta>>;

    /// The id of the leader, or `None` while there is no leader.
    async fn get_leader_id(&self) -> ClientApiResult<Option<u32>>;

    /// Like [`get_multi`](Self::get_multi), with a chosen consistency; `None` means
    /// [`ReadConsistencyPolicy::LinearizableRead`].
    ///
    /// Under every policy the result is one consistent view. Only
    /// [`ReadConsistencyPolicy::EventualConsistency`] in a cluster may return an earlier commit than the
    /// latest.
    async fn get_multi_with_policy(
        &self,
        keys: &[Bytes],
        consistency_policy: Option<ReadConsistencyPolicy>,
    ) -> ClientApiResult<Vec<Option<Bytes>>>;

    /// The value of `key` at the latest commit, which a majority has confirmed.
    async fn get_linearizable(&self, key: impl AsRef<[u8]> + Send) -> ClientApiResult<Option<Bytes>>;

    /// The value of `key` at the latest commit, as long as the leader holds its lease. Cheaper than a
    /// linearizable read, and equally strong while all clocks run at about the same speed.
    async fn get_lease(&self, key: impl AsRef<[u8]> + Send) -> ClientApiResult<Option<Bytes>>;

    /// The value of `key` on the node that answers, which may lag behind the writes of other handles.
    async fn get_eventual(&self, key: impl AsRef<[u8]> + Send) -> ClientApiResult<Option<Bytes>>;

    /// The live entries whose keys start with `prefix`, in byte order and one consistent view. Linearizable.
    /// An empty prefix selects all entries.
    ///
    /// # Errors
    ///
    /// The other methods cannot list keys, so the default implementation refuses the call with
    /// [`ErrorCode::InvalidRequest`]. Every store of Pentad overrides it.
    async fn scan_prefix(&self, prefix: impl AsRef<[u8]> + Send) -> ClientApiResult<ScanResult> {
        drop(prefix);
        Err(not_implemented::<Self>("scan_prefix"))
    }
}

/// The error of a default method that the implementing type `T` has not overridden.
fn not_implemented<T: ?Sized>(method: &str) -> ClientApiError {
    ClientApiError::Business {
        code: ErrorCode::InvalidRequest,
        message: format!("{} does not implement {method}", std::any::type_name::<T>()),
        required_action: None,
    }
}
