//! Builds etcd's `KeyValue` rows, with create revision, mod revision, version and lease.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use pentad_keyspace::{At, Info, Keyspace, Lookup, Scan, View};
use tonic::Status;

use crate::errors;
use crate::leases;
use crate::ranges::single_key;
use crate::session::{revision, sequence};
use crate::wire::KeyValue;

/// The view of a revision. Revision 0 is `present`.
pub(crate) async fn view_at(
    keyspace: &dyn Keyspace,
    present: &Arc<dyn View>,
    wanted: i64,
) -> Result<Arc<dyn View>, Status> {
    match revision(present.sequence()) {
        now if wanted <= 0 || wanted == now => Ok(Arc::clone(present)),
        now if wanted > now => Err(errors::future_revision()),
        _ => keyspace.view(At::Commit(sequence(wanted))).await.map_err(errors::of),
    }
}

/// The row of one key.
pub(crate) async fn row(view: &dyn View, key: &Bytes) -> Result<Option<KeyValue>, Status> {
    let Some((value, info)) = view.entry(Lookup::Key(key)).await.map_err(errors::of)? else {
        return Ok(None);
    };
    let attachments = view.namespace(leases::NAMESPACE).await.map_err(errors::of)?;
    Ok(Some(complete(key.clone(), value, info, attachments.as_deref()).await?))
}

/// The rows of a scan.
pub(crate) async fn rows(view: &dyn View, scan: Scan) -> Result<Vec<KeyValue>, Status> {
    if let Some(key) = single_key(&scan.range) {
        return Ok(Vec::from_iter(row(view, key).await?));
    }
    let attachments = view.namespace(leases::NAMESPACE).await.map_err(errors::of)?;
    let (mut found, mut rows, mut bytes) = (view.scan(scan), Vec::new(), 0);
    while let Some(row) = found.try_next().await.map_err(errors::of)? {
        let (key, value) = row.into_pair();
        let Some(info) = view.info(Lookup::Key(&key)).await.map_err(errors::of)? else { continue };
        bytes += key.len() + value.len();
        if bytes > pentad_client::VALUE_BYTES_MAX {
            return Err(Status::resource_exhausted("etcdserver: the response is too large; set a limit"));
        }
        rows.push(complete(key, value, info, attachments.as_deref()).await?);
    }
    Ok(rows)
}

async fn complete(
    key: Bytes,
    value: Bytes,
    info: Info,
    attachments: Option<&dyn View>,
) -> Result<KeyValue, Status> {
    let attachment = match attachments {
        Some(attachments) => {
            attachments.entry(Lookup::Key(&leases::attachment_key(&key))).await.map_err(errors::of)?
        }
        None => None,
    };
    // A later write without a lease leaves a stale attachment, which has another sequence.
    let attachment = attachment.filter(|(_, attachment)| attachment.sequence == info.sequence);
    Ok(KeyValue {
        create_revision: revision(info.created.unwrap_or(info.sequence)),
        mod_revision: revision(info.sequence),
        // Early versions of Pentad did not record it.
        version: info.versions.map_or(1, i64::from),
        lease: attachment.and_then(|(id, _)| leases::id(&id)).unwrap_or(0),
        key,
        value,
    })
}
