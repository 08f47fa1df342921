//! Reads etcd's `KeyValue` rows from a view. Ranges, transactions and watches all get their rows here.
//!
//! A row has more than the key and the value, so `build_row` combines two sources:
//!
//! - The metadata of the entry gives the create revision, the mod revision and the version. `Revisions`
//!   converts the store's sequences to etcd's revisions.
//! - The namespace of the leases gives the lease. It has an *attachment* for each key that was put with a
//!   lease.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryFutureExt as _, TryStreamExt as _};
use pentad_keyspace::tables::plain_view;
use pentad_keyspace::{At, Info, Keyspace, Lookup, Row, Scan, Values, View};
use tonic::Status;

use crate::errors;
use crate::leases;
use crate::ranges::single_key;
use crate::revisions::Revisions;
use crate::wire::KeyValue;

/// The view of `revision`. `current` is a view of the newest revision, which a `revision` of 0 or less also
/// means.
pub(crate) async fn view_at(
    keyspace: &dyn Keyspace,
    current: &Arc<dyn View>,
    revision: i64,
) -> Result<Arc<dyn View>, Status> {
    let revisions = Revisions::of_view(&**current);
    let current_revision = revisions.revision(current.sequence());
    if revision <= 0 || revision == current_revision {
        return Ok(Arc::clone(current));
    }
    if revision > current_revision {
        return Err(errors::future_revision());
    }
    // A revision from before a restore counts as compacted.
    if revisions.is_lost(revision) {
        return Err(errors::compacted());
    }
    keyspace.view(At::Commit(revisions.sequence(revision))).await.map_err(errors::of)
}

pub(crate) async fn row(view: &dyn View, key: &Bytes) -> Result<Option<KeyValue>, Status> {
    let Some((value, info)) = view.entry(Lookup::Key(key)).await.map_err(errors::of)? else {
        return Ok(None);
    };
    let attachments = view.namespace(leases::NAMESPACE).await.map_err(errors::of)?;
    Ok(Some(build_row(view, key.clone(), value, info, attachments.as_deref()).await?))
}

/// The row of one key with an empty value, which saves a lookup.
pub(crate) async fn row_without_value(view: &dyn View, key: &Bytes) -> Result<Option<KeyValue>, Status> {
    let Some(info) = view.info(Lookup::Key(key)).await.map_err(errors::of)? else { return Ok(None) };
    let attachments = view.namespace(leases::NAMESPACE).await.map_err(errors::of)?;
    Ok(Some(build_row(view, key.clone(), Bytes::new(), info, attachments.as_deref()).await?))
}

pub(crate) type Rows = BoxStream<'static, Result<KeyValue, Status>>;

/// The rows of a scan, one by one. The rows of typed tables are left out.
pub(crate) fn stream_rows(view: Arc<dyn View>, scan: Scan) -> Rows {
    open_rows(view, scan).try_flatten_stream().boxed()
}

async fn open_rows(view: Arc<dyn View>, scan: Scan) -> Result<Rows, Status> {
    // A single key needs a lookup, and no scan.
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
    let scanned = plain_view(Arc::clone(&view), "", &scan.range)
        .await
        .map_err(errors::of)?
        .scan(scan)
        .map_err(errors::of);
    let rows =
        scanned.try_filter_map(move |row| build_scanned_row(Arc::clone(&view), row, attachments.clone()));
    Ok(rows.boxed())
}

/// Builds etcd's row from the row of a scan. A scan returns no metadata, so this looks the metadata up.
async fn build_scanned_row(
    view: Arc<dyn View>,
    scanned: Row,
    attachments: Option<Arc<dyn View>>,
) -> Result<Option<KeyValue>, Status> {
    let (key, value) = scanned.into_pair();
    tokio::task::coop::consume_budget().await;
    let Some(info) = view.info(Lookup::Key(&key)).await.map_err(errors::of)? else { return Ok(None) };
    build_row(&*view, key, value, info, attachments.as_deref()).await.map(Some)
}

/// All rows of a scan. Fails if they would not fit into a gRPC message.
pub(crate) async fn rows(view: &Arc<dyn View>, scan: Scan) -> Result<Vec<KeyValue>, Status> {
    let mut all_rows = Vec::new();
    let mut bytes = 0;
    let mut found = stream_rows(Arc::clone(view), scan);
    while let Some(row) = found.try_next().await? {
        count_bytes(&mut bytes, &row)?;
        all_rows.push(row);
    }
    Ok(all_rows)
}

/// Adds the length of a row in a response to `bytes`. Fails at 2 GiB, the limit of a gRPC message.
pub(crate) fn count_bytes(bytes: &mut u32, row: &KeyValue) -> Result<(), Status> {
    /// The number of the field `kvs` in the protobuf message `RangeResponse`.
    const KVS_FIELD: u32 = 2;
    let row_bytes = prost::encoding::message::encoded_len(KVS_FIELD, row);
    // The sum fits into an `i32` exactly if it is below 2 GiB.
    let sum = i32::try_from(*bytes as usize + row_bytes).map_err(|_| errors::response_too_large())?;
    *bytes = sum.cast_unsigned();
    Ok(())
}

/// Builds the row of an entry: converts its sequences to revisions, and looks up its lease in `attachments`.
/// That is a view of the namespace of the leases, or `None` if no lease was ever granted.
async fn build_row(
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
    // An attachment counts only if the commit that wrote it also wrote this entry. A later write without a
    // lease leaves a stale attachment behind.
    let lease = match attachment {
        Some((id, attachment_info)) if attachment_info.sequence == info.sequence => leases::id(&id),
        _ => None,
    };
    let revisions = Revisions::of_view(view);
    Ok(KeyValue {
        create_revision: revisions.revision(info.created.unwrap_or(info.sequence)),
        mod_revision: revisions.revision(info.sequence),
        // Early versions of Pentad did not count the versions of a key.
        version: info.versions.map_or(1, i64::from),
        // In etcd, 0 means "no lease".
        lease: lease.unwrap_or(0),
        key,
        value,
    })
}
