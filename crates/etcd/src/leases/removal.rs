//! Deletes leases with their keys, and the stale attachments of living leases.
//!
//! Invariant: a lease outlives its keys. One commit deletes them all, unless they exceed [`REVOKED_BYTES_MAX`].

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use pentad_keyspace::{
    Batch, Consistency, ErrorKind, Expect, KeyRange, Keyspace, Result, Scan, Transaction, View,
};
use tokio::time::sleep;

use super::records::{Attachment, LISTINGS, attachment_key, attachments, listing, record, written};

/// The most bytes of keys that disappear together with their lease.
const REVOKED_BYTES_MAX: usize = 4 << 20;
/// The most bytes of keys in a commit that need not be atomic. Other writes wait only briefly for such a commit.
/// The longest key fits.
const PAGE_BYTES_MAX: usize = 128 << 10;
/// The pause between two sweeps, and after each attachment that a sweep keeps. So a sweep takes a small and
/// constant share of a processor, beyond its deletes.
const SWEEP_PAUSE: Duration = Duration::from_secs(2);
const SWEEP_PAUSE_PER_KEY: Duration = Duration::from_millis(2);

/// Records and their versions. A removal gives up as soon as one has another version.
type Expected<'e> = &'e [(Bytes, Option<u64>)];

/// Deletes a lease and its keys.
pub(super) async fn revoke(records: &Arc<dyn Keyspace>, id: i64, expected: Expected<'_>) -> Result<()> {
    let begin = || Transaction::begin(Arc::clone(records));
    let listings = KeyRange::prefix(listing(id, b""));
    let mut transaction = begin().await?;
    let mut has_range_conditions = true;
    let mut next_removal = Removal::StaleAttachments;
    loop {
        let leases = Arc::clone(transaction.view());
        let (found, is_complete) = attachments(&*leases, listings.clone(), REVOKED_BYTES_MAX).await?;
        let deleted = if is_complete { &found[..] } else { &[] };
        let Some(batch) = deletion(&*leases, deleted, expected).await? else { return Ok(()) };
        if !is_complete {
            // The keys may fit into one commit once the stale attachments are gone.
            let mut rest = listings.clone();
            drop((transaction, leases));
            while delete_page(records, &mut rest, next_removal, expected).await?.has_more {}
            next_removal = Removal::AllWithKeys;
            transaction = begin().await?;
            continue;
        }
        transaction.delete(record(id));
        if has_range_conditions {
            // The commit fails if a client attaches another key first.
            drop(transaction.scan(Scan::keys(listings.clone())));
        }
        transaction = match transaction.commit_with(batch).await {
            Ok(_) => return Ok(()),
            Err(error) if error.kind() == ErrorKind::Conflict => transaction.again().await?,
            // A member is too old for conditions on ranges. The next lessor deletes the keys that this misses.
            Err(error)
                if error.kind() == ErrorKind::Unsupported
                    && !error.is_outcome_unknown()
                    && has_range_conditions =>
            {
                has_range_conditions = false;
                begin().await?
            }
            Err(error) => return Err(error),
        };
    }
}

/// Deletes stale attachments for ever. Any interface can make one, so no write can do this by itself.
pub(super) async fn sweep(records: Arc<dyn Keyspace>) {
    let mut swept = None;
    loop {
        sleep(SWEEP_PAUSE).await;
        let mut rest = KeyRange::prefix(LISTINGS);
        let newest = Some(records.sequence_seen());
        while swept != newest {
            match delete_page(&records, &mut rest, Removal::StaleAttachments, &[]).await {
                Ok(page) => {
                    if !page.has_more {
                        swept = newest;
                    }
                    sleep(SWEEP_PAUSE_PER_KEY * page.kept).await;
                }
                // The lessor reports an outage itself.
                Err(error) if matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Closed) => break,
                Err(error) => {
                    tracing::warn!(%error, "cannot delete the stale records of leases; retrying");
                    break;
                }
            }
        }
    }
}

/// The records that [`delete_page`] deletes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Removal {
    /// The attachments of keys that have left their lease.
    StaleAttachments,
    /// All attachments, and the keys that they hold.
    AllWithKeys,
}

#[derive(Default)]
struct Page {
    /// The attachments that stay.
    kept: u32,
    has_more: bool,
}

/// Deletes one page of attachments at the start of `rest`, and moves the start behind that page.
async fn delete_page(
    records: &Arc<dyn Keyspace>,
    rest: &mut KeyRange,
    removal: Removal,
    expected: Expected<'_>,
) -> Result<Page> {
    let mut transaction = Transaction::begin_with(Arc::clone(records), Consistency::Eventual).await?;
    loop {
        let leases = Arc::clone(transaction.view());
        let (mut found, is_complete) = attachments(&*leases, rest.clone(), PAGE_BYTES_MAX).await?;
        let Some(last) = found.last().map(|it| it.listing.clone()) else { return Ok(Page::default()) };
        let stays = |attachment: &mut Attachment| attachment.is_held && removal == Removal::StaleAttachments;
        let kept = found.extract_if(.., stays).map(|_| 1).sum();
        let Some(batch) = deletion(&*leases, &found, expected).await? else { return Ok(Page::default()) };
        let committed =
            if found.is_empty() { Ok(()) } else { transaction.commit_with(batch).await.map(drop) };
        match committed {
            Ok(()) => {
                rest.pass(last, false);
                return Ok(Page { kept, has_more: !is_complete });
            }
            Err(error) if error.kind() == ErrorKind::Conflict => transaction = transaction.again().await?,
            Err(error) => return Err(error),
        }
    }
}

/// The batch that deletes attachments and the keys that they hold; `None` if an expected record has changed.
async fn deletion(leases: &dyn View, found: &[Attachment], expected: Expected<'_>) -> Result<Option<Batch>> {
    let mut batch = Batch::new();
    for (key, sequence) in expected {
        if written(leases, key).await? != *sequence {
            return Ok(None);
        }
        batch.when(key, sequence.map_or(Expect::Absent, Expect::Unmodified));
    }
    for Attachment { key, listing, sequence, .. } in found {
        let named = attachment_key(key);
        if written(leases, &named).await? == Some(*sequence) {
            batch.when(&named, Expect::Unmodified(*sequence)).delete(&named);
        }
        batch.when(listing, Expect::Unmodified(*sequence)).delete(listing);
        tokio::task::coop::consume_budget().await;
    }
    batch.in_namespace("");
    for Attachment { key, sequence, .. } in found.iter().filter(|it| it.is_held) {
        batch.when(key, Expect::Unmodified(*sequence)).delete(key);
    }
    Ok(Some(batch))
}
