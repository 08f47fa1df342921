//! The lease reaper: a background task that deletes the keys of expired leases.
//!
//! Every node that serves etcd runs it. The leader acts first, so the followers usually find nothing to do.

use std::time::Duration;

use futures_util::StreamExt as _;
use pentad_client::wire::Role;
use pentad_cluster_backend::{Gateway, Guest};
use pentad_keyspace::{Event, Result, WatchFilter, WatchRequest};

use crate::leases::{end, orphans, records};

/// The interval between full scans of the leases, which catch expiries that no watch reported.
const SCAN_INTERVAL: Duration = Duration::from_secs(10);
/// How long a follower waits for the leader to act.
const AFTER_LEADER: Duration = Duration::from_secs(2);
/// The pause while the leases cannot be watched, for example before the first one is granted.
const RETRY: Duration = Duration::from_millis(500);

/// Runs as long as the node.
pub(crate) async fn run(gateway: Gateway) {
    let caller = gateway.trusted();
    loop {
        // The watch begins before the scan, so that no lease expires unnoticed between the two.
        let request = WatchRequest { filter: WatchFilter::prefix("l"), ..WatchRequest::default() };
        let watching = async { records(&caller).await.ok()??.watch(request).await.ok() };
        let Some(mut watching) = watching.await else {
            tokio::time::sleep(RETRY).await;
            continue;
        };
        if let Err(failure) = reap(&caller).await {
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
        drop(tokio::time::timeout(SCAN_INTERVAL, expiry).await);
    }
}

async fn reap(caller: &Guest) -> Result<()> {
    if caller.status().role() != Role::Leader {
        tokio::time::sleep(AFTER_LEADER).await;
    }
    for id in orphans(caller).await? {
        end(caller, id).await?;
    }
    Ok(())
}
