//! Deletes the keys of leases that have ended.
//!
//! Every node that speaks the protocol looks; the leader first, so that the others mostly find nothing left to do.

use std::time::Duration;

use futures_util::StreamExt as _;
use pentad_client::Failure;
use pentad_client::wire::{Role, WatchRequest, watch_request::Filter, watch_response::Event};
use pentad_cluster_backend::{Gateway, Guest};

use crate::leases::{NAMESPACE, end, orphans};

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
        let request = WatchRequest { filter: Some(Filter::Prefix("l".into())), ..WatchRequest::default() };
        let Ok(mut watching) = guest.watch(NAMESPACE, request).await else {
            tokio::time::sleep(RETRY).await;
            continue;
        };
        if let Err(failure) = round(&guest).await {
            tracing::debug!(%failure, "the keys of ended leases could not be deleted; this is tried again");
        }
        let expiry = async {
            while let Some(Ok(message)) = watching.next().await {
                if let Some(Event::Expired(_)) = message.event {
                    return;
                }
            }
            tokio::time::sleep(RETRY).await;
        };
        drop(tokio::time::timeout(ROUND, expiry).await);
    }
}

async fn round(guest: &Guest) -> Result<(), Failure> {
    if guest.status().role() != Role::Leader {
        tokio::time::sleep(AFTER_LEADER).await;
    }
    for id in orphans(guest).await? {
        end(guest, id).await?;
    }
    Ok(())
}
