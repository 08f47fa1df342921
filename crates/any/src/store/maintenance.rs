//! The statistics, the compaction and the verification of a store.
//!
//! `compact` and `verify` depend on the store's `Origin`, which says how it was opened. For a cluster, they
//! send a request to one node after the other. Otherwise they run in this process. Both are written as
//! blocking code, and `AsyncStore` runs them on another thread.

use std::ops::ControlFlow;

use pentad_keyspace::Consistency::Linearizable;
use pentad_keyspace::files::check_no_damage;
use pentad_keyspace::{Error, ErrorKind, Result, escape_key};

use crate::backup::Origin;
use crate::blocking::{unblock, with_blocking};
use crate::{AsyncStore, Store};

/// The size of a store; see [`Store::stats`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// The live entries of this namespace.
    pub keys: u64,
    /// The newest commit.
    pub sequence: u64,
    /// The bytes of one copy of the whole store.
    pub stored_bytes: u64,
    /// The bytes of overwritten and deleted entries that no snapshot reads. Only a directory reports them.
    pub dead_bytes: Option<u64>,
}

with_blocking!(
    #[blocking(Store, dropped = "no effect")]
    impl AsyncStore {
        /// The size of the store. A client needs a token with the scope `admin`.
        pub async fn stats(&self) -> Result<Stats> {
            let status = self.keyspace().status(Linearizable).await?;
            Ok(Stats {
                keys: status.entries,
                sequence: status.sequence,
                stored_bytes: self.keyspace().stored_bytes().await?,
                dead_bytes: self.keyspace().files().map(|files| files.report().dead_bytes),
            })
        }
    }
);

/// These methods work on the whole store, while reads and writes go on. A client works on one node after the
/// other, and needs a token with the scope `admin`. An embedded node refuses them, so open its address.
impl Store {
    /// Frees the space of overwritten and deleted entries now. The store also does that by itself. Retained
    /// commits stay, so call `prune(u64::MAX)` first to free everything. A bucket keeps its replaced tables for
    /// at least 15 minutes, so that running reads can finish.
    ///
    /// It waits up to half a minute for a continuous backup that still needs the pruned commits. If the
    /// backup is slower, it compacts the rest, and [warns](crate::on_warning).
    pub fn compact(&self) -> Result<()> {
        #[cfg(feature = "cluster")]
        if let Origin::Cluster { client, is_read_only } = &self.0.origin {
            if *is_read_only {
                return Err(Error::new(ErrorKind::ReadOnly, "a read-only handle cannot compact its store"));
            }
            return compact_cluster(client);
        }
        let report = self.keyspace().compact_online(&mut |_, _| ControlFlow::Continue(()))?;
        check_no_damage(report.damaged_segments)
    }

    /// Reads everything, and checks every checksum. Fails with [`ErrorKind::Damaged`], and names the first
    /// damage.
    pub fn verify(&self) -> Result<()> {
        match &self.0.origin {
            Origin::Keyspace => {
                let Some(files) = self.keyspace().files() else {
                    let text = format!("to verify {}, open it by its address", self.keyspace().place());
                    return Err(Error::new(ErrorKind::Unsupported, text));
                };
                let damage = files.verify(&mut |_, _| ControlFlow::Continue(()))?.damage;
                let Some(first) = damage.first() else { return Ok(()) };
                let file = first.file.to_string_lossy();
                Err(damage_error(damage.len(), &file, first.key.as_deref(), &first.what))
            }
            #[cfg(feature = "cluster")]
            Origin::Cluster { client, .. } => on_each_node(client, async |address| {
                let (_, damage) = client.cluster().verify(address, |_| {}).await?;
                let Some(first) = damage.first() else { return Ok(()) };
                Err(damage_error(damage.len(), &first.file, first.key.as_deref(), &first.what))
            }),
            #[cfg(feature = "object")]
            Origin::Bucket(bucket) => {
                bucket.options.verify(crate::backup::refuse_in_memory(&bucket.url)?)?;
                Ok(())
            }
        }
    }
}

/// These run on another thread. Dropping the future does not stop that thread.
impl AsyncStore {
    /// See [`Store::compact`].
    pub async fn compact(&self) -> Result<()> {
        let store = self.to_blocking();
        unblock(move || store.compact()).await
    }

    /// See [`Store::verify`].
    pub async fn verify(&self) -> Result<()> {
        let store = self.to_blocking();
        unblock(move || store.verify()).await
    }
}

/// Compacts each node of a cluster.
#[cfg(feature = "cluster")]
fn compact_cluster(client: &crate::Client) -> Result<()> {
    on_each_node(client, async |address| {
        let request = crate::client::wire::CompactRequest { catch_up: true };
        let report = client.cluster().compact(address, request, |_progress| {}).await?;
        // Without damage, a node holds segments back only for a continuous backup.
        if report.damaged_segments == 0 && report.held_back_segments > 0 {
            warn_of_held_log(address);
        }
        check_no_damage(report.damaged_segments)
    })
}

/// Reports that a backup has held back a compaction. The engine's own warning appears only on the server.
#[cfg(feature = "cluster")]
fn warn_of_held_log(address: &str) {
    let reason = pentad_keyspace::files::HELD_FOR_BACKUP;
    let text = format!("the compaction of {address} is incomplete: {reason}");
    pentad_keyspace::warnings::warn(module_path!(), &text);
}

/// The error of a verification with `count` findings. The other arguments describe the first finding.
fn damage_error(count: usize, file: &str, key: Option<&[u8]>, what: &str) -> Error {
    let at_key = key.map(|key| format!(" at the key {}", escape_key(key))).unwrap_or_default();
    let text =
        format!("{file} is damaged{at_key}: {what}; `pentad verify` lists all damaged places ({count})");
    Error::new(ErrorKind::Damaged, text)
}

/// Runs `work` with the address of each member, one after the other, and blocks meanwhile. It goes on after a
/// failure, and returns the first error at the end.
#[cfg(feature = "cluster")]
fn on_each_node(client: &crate::Client, work: impl AsyncFn(&str) -> Result<()>) -> Result<()> {
    pentad_keyspace::wait(client.drive(async {
        let statuses = client.cluster().status().await;
        let mut result = Ok(());
        for member in client.keyspace().members().await?.nodes {
            let address = address_of(member.id, &statuses).unwrap_or(&member.address);
            let node_result =
                work(address).await.map_err(|error| error.context(format!("the node {address}")));
            result = result.and(node_result);
        }
        result
    }))
}

/// The address at which the member `id` has answered a status request. `statuses` pairs each address that the
/// client knows with its answer. Behind a forwarded port, the result differs from the advertised address.
#[cfg(feature = "cluster")]
pub(crate) fn address_of<E>(
    id: u32,
    statuses: &[(String, Result<pentad_client::wire::StatusResponse, E>)],
) -> Option<&str> {
    statuses.iter().find_map(|(address, status)| {
        let node = status.as_ref().ok()?.node.as_ref()?;
        (node.node_id == id).then_some(address.as_str())
    })
}
