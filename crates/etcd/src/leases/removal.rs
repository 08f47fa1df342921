//! Deletes leases with their keys, and the stale attachments of living leases.
//!
//! `layout.rs` explains the attachments of keys to leases, and when one is stale.
//!
//! - `revoke` deletes a lease, its attachments, and the keys of its current attachments. It runs when a
//!   client revokes the lease, and when the lease expires.
//! - `sweep` deletes stale attachments in the background. It runs on the lessor, the node that expires
//!   leases.
//!
//! Invariant: a lease outlives its keys. One commit deletes them all, unless they exceed `REVOKED_BYTES_MAX`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use pentad_keyspace::{
    Batch, Consistency, ErrorKind, Expect, KeyRange, Keyspace, Result, Scan, Transaction, View,
};
use tokio::time::sleep;

use super::layout::{
    Attachment, Attachments, LISTINGS, attachment_key, attachments, lease_key, listing_key, version_of,
};

/// The most bytes of keys that disappear together with their lease.
const REVOKED_BYTES_MAX: usize = 4 << 20;
/// The most bytes of keys in a commit that need not be atomic. Other writes wait only briefly for such a
/// commit. The longest key fits.
const PAGE_BYTES_MAX: usize = 128 << 10;
/// The pause between two sweeps.
const SWEEP_PAUSE: Duration = Duration::from_secs(2);
/// The pause for each attachment that a sweep keeps. With it, a sweep takes a small and constant share of a
/// processor, beyond its deletes.
const SWEEP_PAUSE_PER_KEY: Duration = Duration::from_millis(2);

/// The keys of entries, each with the version that it must have: the sequence of its commit, or `None` for an
/// absent entry. A removal gives up without an error as soon as one of them has another version.
type Expected<'e> = &'e [(Bytes, Option<u64>)];

/// The entries that [`delete_page`] deletes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Removal {
    /// The attachments of keys that have left their lease.
    StaleAttachments,
    /// All attachments, and the keys of those that are current.
    AllWithKeys,
}

/// The result of `delete_page`.
#[derive(Default)]
struct Page {
    /// The number of attachments in the page that were not deleted.
    kept: u32,
    /// Whether another page follows.
    has_more: bool,
}

/// Deletes a lease and its keys. `namespace` is that of the leases.
///
/// If the attachments are too many for one commit, this first deletes the stale ones page by page, and tries
/// again. If there are still too many, it deletes all attachments with their keys page by page. The last
/// commit deletes the lease.
pub(super) async fn revoke(namespace: &Arc<dyn Keyspace>, id: i64, expected: Expected<'_>) -> Result<()> {
    let begin = || Transaction::begin(Arc::clone(namespace));
    let listings = KeyRange::prefix(listing_key(id, b""));
    let mut transaction = begin().await?;
    let mut next_removal = Removal::StaleAttachments;
    loop {
        let leases = Arc::clone(transaction.view());
        let Attachments { found, is_complete } =
            attachments(&*leases, listings.clone(), REVOKED_BYTES_MAX).await?;
        // An incomplete list is not deleted here. The call with an empty list only checks `expected`.
        let deleted = if is_complete { &found[..] } else { &[] };
        let Some(batch) = deletion_batch(&*leases, deleted, expected).await? else { return Ok(()) };
        if !is_complete {
            let mut remaining = listings.clone();
            drop((transaction, leases));
            while delete_page(namespace, &mut remaining, next_removal, expected).await?.has_more {}
            next_removal = Removal::AllWithKeys;
            transaction = begin().await?;
            continue;
        }

        transaction.delete(lease_key(id));
        // Opening a scan makes the commit depend on the range. So the commit fails if a client attaches
        // another key first.
        drop(transaction.scan(Scan::keys(listings.clone())));
        transaction = match transaction.commit_with(batch).await {
            Ok(_) => return Ok(()),
            Err(error) if error.kind() == ErrorKind::Conflict => transaction.again().await?,
            Err(error) => return Err(error),
        };
    }
}

/// Deletes stale attachments, again and again. A write through any interface can make an attachment stale,
/// and the other interfaces know nothing of leases. So the writes cannot clean up by themselves.
pub(super) async fn sweep(namespace: Arc<dyn Keyspace>) {
    // The newest commit at the start of the last complete sweep. Without a later commit, nothing is to do.
    let mut swept_sequence = None;
    loop {
        sleep(SWEEP_PAUSE).await;
        let newest_sequence = namespace.sequence_seen();
        if swept_sequence == Some(newest_sequence) {
            continue;
        }
        match sweep_once(&namespace).await {
            Ok(()) => swept_sequence = Some(newest_sequence),
            // The lessor reports an outage itself.
            Err(error) if matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Closed) => {}
            Err(error) => {
                tracing::warn!(%error, "cannot delete the stale records of leases; retrying");
            }
        }
    }
}

/// Passes over the attachments of all leases, and deletes the stale ones.
async fn sweep_once(namespace: &Arc<dyn Keyspace>) -> Result<()> {
    let mut remaining = KeyRange::prefix(LISTINGS);
    loop {
        let page = delete_page(namespace, &mut remaining, Removal::StaleAttachments, &[]).await?;
        sleep(SWEEP_PAUSE_PER_KEY * page.kept).await;
        if !page.has_more {
            return Ok(());
        }
    }
}

/// Deletes from one page of attachments at the start of `remaining`, a range of listings. Then moves the
/// start of `remaining` behind that page. If an expected entry has changed, this reports an empty last page.
async fn delete_page(
    namespace: &Arc<dyn Keyspace>,
    remaining: &mut KeyRange,
    removal: Removal,
    expected: Expected<'_>,
) -> Result<Page> {
    let mut transaction = Transaction::begin_with(Arc::clone(namespace), Consistency::Eventual).await?;
    loop {
        let leases = Arc::clone(transaction.view());
        let Attachments { mut found, is_complete } =
            attachments(&*leases, remaining.clone(), PAGE_BYTES_MAX).await?;
        let Some(last_listing) = found.last().map(|last| last.listing.clone()) else {
            return Ok(Page::default());
        };
        let page_length = found.len();
        if removal == Removal::StaleAttachments {
            found.retain(|attachment| !attachment.is_current);
        }
        let kept = u32::try_from(page_length - found.len()).unwrap_or(u32::MAX);

        let Some(batch) = deletion_batch(&*leases, &found, expected).await? else {
            return Ok(Page::default());
        };
        let committed =
            if found.is_empty() { Ok(()) } else { transaction.commit_with(batch).await.map(drop) };
        match committed {
            Ok(()) => {
                let reverse = false;
                remaining.pass(last_listing, reverse);
                return Ok(Page { kept, has_more: !is_complete });
            }
            Err(error) if error.kind() == ErrorKind::Conflict => transaction = transaction.again().await?,
            Err(error) => return Err(error),
        }
    }
}

/// The batch that deletes the attachments `found`, and the keys of those that are current. Each delete has
/// the condition that its entry is unchanged. `None` if an expected entry has changed already.
async fn deletion_batch(
    leases: &dyn View,
    found: &[Attachment],
    expected: Expected<'_>,
) -> Result<Option<Batch>> {
    let mut batch = Batch::new();
    for (key, sequence) in expected {
        if version_of(leases, key).await? != *sequence {
            return Ok(None);
        }
        batch.when(key, sequence.map_or(Expect::Absent, Expect::Unmodified));
    }
    for Attachment { key, listing, sequence, .. } in found {
        let lease_of_key = attachment_key(key);
        // If the key was attached again since, this entry belongs to the newer attachment, and stays.
        if version_of(leases, &lease_of_key).await? == Some(*sequence) {
            batch.when(&lease_of_key, Expect::Unmodified(*sequence)).delete(&lease_of_key);
        }
        batch.when(listing, Expect::Unmodified(*sequence)).delete(listing);
        tokio::task::coop::consume_budget().await;
    }
    // The keys themselves are in the main keyspace.
    batch.in_namespace("");
    for Attachment { key, sequence, .. } in found.iter().filter(|attachment| attachment.is_current) {
        batch.when(key, Expect::Unmodified(*sequence)).delete(key);
    }
    Ok(Some(batch))
}
