//! Deletes the keys of leases that have ended.
//!
//! Every node that speaks the protocol looks; the leader first, so that the others mostly find nothing left to do.

use std::time::Duration;

use futures_util::StreamExt as _;
use pentad_client::wire::Role;
use pentad_cluster_backend::{Gateway, Guest};
use pentad_keyspace::{Event, Result, WatchFilter, WatchRequest};

use crate::leases::{end, orphans, records};

/// How often all leases are looked at: one may have ended while nobody listened.
const ROUND: Duration = Duration::from_secs(10);
/// How long a follower gives the leader.
const AFTER_LEADER: Duration = Duration::from_secs(2);
/// The pause while the leases cannot be watched, as before the first one is granted.
const RETRY: Duration = Duration::from_millis(500);

/// Runs as long as the node.
pub(crate) async fn keep(gateway: Gateway) {
    let guest = gateway.trusted();
    loop {
        // The watch begins before the round, so that no lease ends unnoticed between the two.
        let request = WatchRequest { filter: WatchFilter::prefix("l"), ..WatchRequest::default() };
        let watching = async { records(&guest).await.ok()??.watch(request).await.ok() };
        let Some(mut watching) = watching.await else {
            tokio::time::sleep(RETRY).await;
            continue;
        };
        if let Err(failure) = round(&guest).await {
            tracing::debug!(%failure, "cannot delete the keys of expired leases; retrying");
        }
        let expiry = async {
            while let Some(Ok(event)) = watching.next().await {
                if let Event::Expired { .. } = event {
                    return;
                }
            }
            tokio::time::sleep(RETRY).await;
        };
        drop(tokio::time::timeout(ROUND, expiry).await);
    }
}

async fn round(guest: &Guest) -> Result<()> {
    if guest.status().role() != Role::Leader {
        tokio::time::sleep(AFTER_LEADER).await;
    }
    for id in orphans(guest).await? {
        end(guest, id).await?;
    }
    Ok(())
}
