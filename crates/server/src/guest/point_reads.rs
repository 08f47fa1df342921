//! `PointReads`: a view for the keys of one pipeline.
//!
//! Invariant: each read is checked against the token as it is now, and counts against its rate.

use std::sync::Arc;

use bytes::Bytes;
use pentad_keyspace::{At, Consistency, Info, Lookup, Result, View};

use super::handle::Guest;
use crate::backend::Source;
use crate::telemetry::CallKind;

/// Unlike a [`View`] of the guest, this does not look for a newer store before each read. So a read may fail with
/// `Closed` when a snapshot from the leader replaces the store.
#[derive(Debug)]
pub struct PointReads<'g> {
    guest: &'g Guest,
    namespace: &'g str,
    view: Arc<dyn View>,
}

impl Guest {
    /// Takes a view for reads that follow at once.
    #[doc(hidden)]
    pub async fn point_reads<'g>(
        &'g self,
        namespace: &'g str,
        consistency: Consistency,
    ) -> Result<PointReads<'g>> {
        self.admit_namespace(namespace)?;
        let view = async {
            let Source { keyspace, .. } = self.source(namespace, consistency).await?;
            keyspace.view(At::Now(Consistency::Eventual)).await
        };
        Ok(PointReads { guest: self, namespace, view: self.measured(CallKind::View, view).await? })
    }
}

impl PointReads<'_> {
    pub async fn value(&self, key: &[u8]) -> Result<Option<Bytes>> {
        let lookup = self.guest.admit_value(self.namespace, Lookup::Key(key))?;
        match self.view.direct() {
            Some(view) => view.value(key),
            None => self.view.get(lookup).await,
        }
    }

    /// The value and its metadata. The offset is 0, because a replica would need another read for it.
    pub async fn entry(&self, key: &[u8]) -> Result<Option<(Bytes, Info)>> {
        let Some(value) = self.value(key).await? else { return Ok(None) };
        let info = self.view.info(Lookup::Key(key)).await?;
        Ok(info.map(|info| (value, Info { offset: 0, ..info })))
    }
}
