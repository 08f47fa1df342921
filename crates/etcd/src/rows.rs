//! Builds etcd's `KeyValue` rows, with create revision, mod revision, version and lease.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryFutureExt as _, TryStreamExt as _};
use pentad_keyspace::{At, Info, Keyspace, Lookup, Scan, Values, View};
use tonic::Status;

use crate::errors;
use crate::leases;
use crate::ranges::single_key;
use crate::revisions::Revisions;
use crate::wire::KeyValue;

/// The view of a revision. Revision 0 is `present`.
pub(crate) async fn view_at(
    keyspace: &dyn Keyspace,
    present: &Arc<dyn View>,
    wanted: i64,
) -> Result<Arc<dyn View>, Status> {
    let revisions = Revisions::of_view(&**present);
    match revisions.revision(present.sequence()) {
        now if wanted <= 0 || wanted == now => Ok(Arc::clone(present)),
        now if wanted > now => Err(errors::future_revision()),
        _ if revisions.is_lost(wanted) => Err(errors::compacted()),
        _ => keyspace.view(At::Commit(revisions.sequence(wanted))).await.map_err(errors::of),
    }
}

/// The row of one key.
pub(crate) async fn row(view: &dyn View, key: &Bytes) -> Result<Option<KeyValue>, Status> {
    let Some((value, info)) = view.entry(Lookup::Key(key)).await.map_err(errors::of)? else {
        return Ok(None);
    };
    let attachments = view.namespace(leases::NAMESPACE).await.map_err(errors::of)?;
    Ok(Some(complete(view, key.clone(), value, info, attachments.as_deref()).await?))
}

/// The row of one key with an empty value, which saves a lookup.
pub(crate) async fn row_without_value(view: &dyn View, key: &Bytes) -> Result<Option<KeyValue>, Status> {
    let Some(info) = view.info(Lookup::Key(key)).await.map_err(errors::of)? else { return Ok(None) };
    let attachments = view.namespace(leases::NAMESPACE).await.map_err(errors::of)?;
    Ok(Some(complete(view, key.clone(), Bytes::new(), info, attachments.as_deref()).await?))
}

pub(crate) type Rows = BoxStream<'static, Result<KeyValue, Status>>;

/// The rows of a scan, one by one.
pub(crate) fn stream_rows(view: Arc<dyn View>, scan: Scan) -> Rows {
    let rows = async move {
        if let Some(key) = single_key(&scan.range) {
            let mut found = row(&*view, key).await?;
            if scan.values == Values::None
                && let Some(row) = &mut found
            {
                row.value.clear();
            }
            return Ok(stream::iter(found).map(Ok).boxed());
        }
        let attachments = view.namespace(leases::NAMESPACE).await.map_err(errors::of)?;
        let rows = view.scan(scan).map_err(errors::of).try_filter_map(move |row| {
            let (key, value) = row.into_pair();
            let view = Arc::clone(&view);
            let attachments = attachments.clone();
            async move {
                tokio::task::coop::consume_budget().await;
                let Some(info) = view.info(Lookup::Key(&key)).await.map_err(errors::of)? else {
                    return Ok(None);
                };
                complete(&*view, key, value, info, attachments.as_deref()).await.map(Some)
            }
        });
        Ok(rows.boxed())
    };
    rows.try_flatten_stream().boxed()
}

/// All rows of a scan.
pub(crate) async fn rows(view: &Arc<dyn View>, scan: Scan) -> Result<Vec<KeyValue>, Status> {
    let mut bytes = 0;
    stream_rows(Arc::clone(view), scan)
        .map(|row| row.and_then(|row| count_bytes(&mut bytes, &row).map(|()| row)))
        .try_collect()
        .await
}

/// Adds the length of a row in a response to `bytes`. Fails at 2 GiB, where gRPC messages end.
pub(crate) fn count_bytes(bytes: &mut u32, row: &KeyValue) -> Result<(), Status> {
    let sum = i32::try_from(*bytes as usize + prost::encoding::message::encoded_len(2, row));
    *bytes = sum.map_err(|_| errors::response_too_large())?.cast_unsigned();
    Ok(())
}

/// Builds the row of an entry: converts its sequences to revisions, and looks up its lease in `attachments`.
async fn complete(
    view: &dyn View,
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
    let revisions = Revisions::of_view(view);
    Ok(KeyValue {
        create_revision: revisions.revision(info.created.unwrap_or(info.sequence)),
        mod_revision: revisions.revision(info.sequence),
        // Early versions of Pentad did not record it.
        version: info.versions.map_or(1, i64::from),
        lease: attachment.and_then(|(id, _)| leases::id(&id)).unwrap_or(0),
        key,
        value,
    })
}
