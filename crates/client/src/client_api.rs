//! `ClientApi` for every caller.
//!
//! Invariant: each method is one call, except that a scan reads the pages of one view. Rust's orphan rule
//! forbids an implementation of this trait for all callers at once, so a macro implements it. Clients and
//! nodes get the trait from their keyspace instead.

use pentad_traits::{NodeMeta, ReadConsistencyPolicy, ScanResult};

use crate::caller::Caller;
use crate::keys::{Keys, PageRequest};
use crate::wire::{Bounds, Consistency, Failure, FailureKind};

/// How often a scan begins, if its view is dropped before the last page.
const SCAN_ATTEMPTS_MAX: u32 = 4;

/// Implements [`ClientApi`](crate::ClientApi) for a [`Caller`](crate::Caller).
///
/// ```
/// use pentad_client::wire::{MembersResponse, call, reply};
/// use pentad_client::{Caller, Client, Failure};
///
/// #[derive(Debug)]
/// struct Logged(Client);
///
/// impl Caller for Logged {
///     async fn call(&self, kind: call::Kind) -> Result<reply::Kind, Failure> {
///         println!("{kind:?}");
///         self.0.call(kind).await
///     }
///
///     async fn members(&self) -> Result<MembersResponse, Failure> {
///         self.0.members().await
///     }
/// }
///
/// pentad_client::client_api_over_caller!(Logged);
/// pentad_client::kv_backend_over_caller!(Logged);
/// ```
#[macro_export]
macro_rules! client_api_over_caller {
    ($caller:ty) => {
        #[$crate::async_trait]
        impl $crate::ClientApi for $caller {
            async fn put(
                &self,
                key: impl AsRef<[u8]> + Send,
                value: impl AsRef<[u8]> + Send,
            ) -> $crate::ClientApiResult<()> {
                self.put_with_ttl(key, value, 0).await
            }

            async fn put_with_ttl(
                &self,
                key: impl AsRef<[u8]> + Send,
                value: impl AsRef<[u8]> + Send,
                ttl_secs: u64,
            ) -> $crate::ClientApiResult<()> {
                let expiry = match ttl_secs {
                    0 => $crate::Expiry::Never,
                    secs => $crate::Expiry::After(::std::time::Duration::from_secs(secs)),
                };
                let mut batch = $crate::Batch::new();
                batch.put_expiring(key, value, expiry);
                $crate::Keys::new(self).commit(batch).await?;
                Ok(())
            }

            async fn get(
                &self,
                key: impl AsRef<[u8]> + Send,
            ) -> $crate::ClientApiResult<Option<$crate::Bytes>> {
                self.get_linearizable(key).await
            }

            async fn get_multi(
                &self,
                keys: &[$crate::Bytes],
            ) -> $crate::ClientApiResult<Vec<Option<$crate::Bytes>>> {
                self.get_multi_with_policy(keys, None).await
            }

            async fn delete(&self, key: impl AsRef<[u8]> + Send) -> $crate::ClientApiResult<()> {
                let mut batch = $crate::Batch::new();
                batch.delete(key);
                $crate::Keys::new(self).commit(batch).await?;
                Ok(())
            }

            async fn batch(&self, ops: Vec<$crate::BatchOp>) -> $crate::ClientApiResult<()> {
                let mut batch = $crate::Batch::new();
                for op in ops {
                    match op {
                        $crate::BatchOp::Insert { key, value } => batch.put(key, value),
                        $crate::BatchOp::Delete { key } => batch.delete(key),
                    };
                }
                $crate::Keys::new(self).commit(batch).await?;
                Ok(())
            }

            async fn compare_and_swap(
                &self,
                key: impl AsRef<[u8]> + Send,
                expected_value: Option<impl AsRef<[u8]> + Send>,
                new_value: impl AsRef<[u8]> + Send,
            ) -> $crate::ClientApiResult<bool> {
                let expected = expected_value.as_ref().map(AsRef::as_ref);
                let batch = $crate::Batch::swapping(key.as_ref(), expected, new_value.as_ref());
                Ok($crate::Keys::new(self).commit(batch).await?.applied)
            }

            async fn list_members(&self) -> $crate::ClientApiResult<Vec<$crate::NodeMeta>> {
                Ok($crate::Members::of(self).await?.nodes())
            }

            async fn get_leader_id(&self) -> $crate::ClientApiResult<Option<u32>> {
                Ok($crate::Members::of(self).await?.leader_id())
            }

            async fn get_multi_with_policy(
                &self,
                keys: &[$crate::Bytes],
                consistency_policy: Option<$crate::ReadConsistencyPolicy>,
            ) -> $crate::ClientApiResult<Vec<Option<$crate::Bytes>>> {
                let reads = $crate::Keys::new(self).reading(consistency_policy.unwrap_or_default().into());
                Ok(reads.get_many(keys.to_vec()).await?)
            }

            async fn get_linearizable(
                &self,
                key: impl AsRef<[u8]> + Send,
            ) -> $crate::ClientApiResult<Option<$crate::Bytes>> {
                Ok($crate::Keys::new(self).get(key).await?)
            }

            async fn get_lease(
                &self,
                key: impl AsRef<[u8]> + Send,
            ) -> $crate::ClientApiResult<Option<$crate::Bytes>> {
                Ok($crate::Keys::new(self).reading($crate::Consistency::Lease).get(key).await?)
            }

            async fn get_eventual(
                &self,
                key: impl AsRef<[u8]> + Send,
            ) -> $crate::ClientApiResult<Option<$crate::Bytes>> {
                Ok($crate::Keys::new(self).reading($crate::Consistency::Eventual).get(key).await?)
            }

            async fn scan_prefix(
                &self,
                prefix: impl AsRef<[u8]> + Send,
            ) -> $crate::ClientApiResult<$crate::ScanResult> {
                Ok($crate::Keys::new(self).scan_prefix(prefix.as_ref(), usize::MAX).await?)
            }
        }
    };
}

impl<C: Caller> Keys<C> {
    /// All entries whose keys start with `prefix`, in one consistent view, collected from its pages.
    ///
    /// # Errors
    ///
    /// As [`Keys::page`]; `LIMIT_EXCEEDED` if the keys and values have more than `bytes_max` bytes.
    pub async fn scan_prefix(&self, prefix: &[u8], bytes_max: usize) -> Result<ScanResult, Failure> {
        for _ in 1..SCAN_ATTEMPTS_MAX {
            match self.scan_once(prefix, bytes_max).await {
                Err(failure) if failure.kind() == FailureKind::Pruned => {}
                scanned => return scanned,
            }
        }
        self.scan_once(prefix, bytes_max).await
    }

    async fn scan_once(&self, prefix: &[u8], bytes_max: usize) -> Result<ScanResult, Failure> {
        let mut request = PageRequest { one_view: true, ..PageRequest::new(Bounds::prefix(prefix)) };
        let (mut entries, mut bytes) = (Vec::new(), 0);
        loop {
            let page = self.page(request.clone()).await?;
            bytes += page.rows.iter().map(|row| row.key.len() + row.value.len()).sum::<usize>();
            if bytes > bytes_max {
                let text = format!("the scan exceeds the limit of {bytes_max} bytes: use a longer prefix");
                return Err(Failure::new(FailureKind::LimitExceeded, text));
            }
            entries.extend(page.rows.into_iter().map(|row| (row.key, row.value)));
            let Some(next) = page.next else { return Ok(ScanResult { entries, revision: page.sequence }) };
            request.token = Some(next);
        }
    }
}

impl From<ReadConsistencyPolicy> for Consistency {
    fn from(policy: ReadConsistencyPolicy) -> Self {
        match policy {
            ReadConsistencyPolicy::LeaseRead => Self::Lease,
            ReadConsistencyPolicy::LinearizableRead => Self::Linearizable,
            ReadConsistencyPolicy::EventualConsistency => Self::Eventual,
        }
    }
}

/// The members and the leader of a cluster at one moment.
#[derive(Clone, Debug, PartialEq)]
pub struct Members {
    response: crate::wire::MembersResponse,
}

impl Members {
    /// Asks `caller` for the members of its cluster.
    ///
    /// # Errors
    ///
    /// If no node responds.
    pub async fn of(caller: &impl Caller) -> Result<Self, Failure> {
        Ok(Self { response: caller.members().await? })
    }

    /// The members, learners included, as [`ClientApi`](crate::ClientApi) lists them.
    pub fn nodes(&self) -> Vec<NodeMeta> {
        let members = self.response.members.iter();
        let node = |member: &crate::wire::Member| NodeMeta {
            id: member.id,
            address: member.address.clone(),
            role: member.role,
            status: member.status,
        };
        members.map(node).collect()
    }

    /// The id of the leader, if there is one.
    pub fn leader_id(&self) -> Option<u32> {
        self.response.leader_id
    }
}
