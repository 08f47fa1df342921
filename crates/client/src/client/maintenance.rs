//! Compaction and verification of the replica of one running node.
//!
//! Invariant: the deadline of the client does not limit this work. A call fails only if the node fails, refuses,
//! or stops reporting its progress.

use std::time::Duration;

use pentad_protocol::failure_of_request;
use pentad_protocol::wire::maintenance_client::MaintenanceClient;
use pentad_protocol::wire::maintenance_response::Event;
use pentad_protocol::wire::{
    CompactRequest, Compacted, Damage, Failure, FailureKind, MaintenanceProgress, MaintenanceResponse,
    Verified, VerifyRequest,
};
use tokio::time::timeout;
use tonic::{Response, Status, Streaming};

use super::address::Route;
use super::cluster::Cluster;

/// Nodes report their progress every second. After this much silence the client gives up.
const SILENCE_MAX: Duration = Duration::from_secs(60);

impl Cluster<'_> {
    /// Compacts the replica of the node at `address`, and no other. The node keeps serving reads and writes.
    /// `progress` is called every second. Dropping the future stops the work.
    ///
    /// # Errors
    ///
    /// If the node fails or does not respond, or the token lacks the scope admin;
    /// [`FailureKind::Unsupported`] if the node is too old.
    pub async fn compact(
        self,
        address: &str,
        request: CompactRequest,
        mut progress: impl FnMut(MaintenanceProgress),
    ) -> Result<Compacted, Failure> {
        let mut events = Events::open(self.maintenance(address)?.compact(request)).await?;
        loop {
            if let Event::Compacted(compacted) = events.next(&mut progress).await? {
                return Ok(compacted);
            }
        }
    }

    /// Checks every checksum in the store of the node at `address`, and returns the amounts and the damaged
    /// places. The store is sound if there are none. Otherwise as [`Self::compact`].
    ///
    /// # Errors
    ///
    /// As [`Self::compact`]. Damage is not an error.
    pub async fn verify(
        self,
        address: &str,
        mut progress: impl FnMut(MaintenanceProgress),
    ) -> Result<(Verified, Vec<Damage>), Failure> {
        let mut events = Events::open(self.maintenance(address)?.verify(VerifyRequest {})).await?;
        let mut found = Vec::new();
        loop {
            match events.next(&mut progress).await? {
                Event::Damage(damage) => found.push(damage),
                Event::Verified(verified) => return Ok((verified, found)),
                Event::Progress(_) | Event::Compacted(_) => {}
            }
        }
    }

    fn maintenance(self, address: &str) -> Result<MaintenanceClient<Route>, Failure> {
        Ok(MaintenanceClient::new(self.client.inner.known_nodes.dialer.route(address)?))
    }
}

/// The messages of one call.
struct Events(Streaming<MaintenanceResponse>);

impl Events {
    async fn open(
        call: impl Future<Output = Result<Response<Streaming<MaintenanceResponse>>, Status>>,
    ) -> Result<Self, Failure> {
        match unless_silent(call).await {
            Ok(response) => Ok(Self(response.into_inner())),
            Err(failure) if failure.kind() == FailureKind::Unsupported => {
                let text = "the node is too old to compact or verify on request; upgrade it";
                Err(Failure::new(FailureKind::Unsupported, text))
            }
            Err(failure) => Err(failure),
        }
    }

    /// The next known event that is not a report of progress.
    async fn next(&mut self, progress: &mut impl FnMut(MaintenanceProgress)) -> Result<Event, Failure> {
        loop {
            let ended = || Failure::new(FailureKind::Unavailable, "the node ended the call without a result");
            match unless_silent(self.0.message()).await?.ok_or_else(ended)?.event {
                Some(Event::Progress(done)) => progress(done),
                Some(event) => return Ok(event),
                None => {}
            }
        }
    }
}

async fn unless_silent<T>(answer: impl Future<Output = Result<T, Status>>) -> Result<T, Failure> {
    let silent = |_| {
        let text = format!("the node has sent nothing for {} seconds", SILENCE_MAX.as_secs());
        Failure::new(FailureKind::TimedOut, text)
    };
    timeout(SILENCE_MAX, answer).await.map_err(silent)?.map_err(failure_of_request)
}
