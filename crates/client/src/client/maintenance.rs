//! Compaction and verification of the replica of one running node, as methods of `Cluster`.
//!
//! Each is one gRPC call, on a connection of its own. The node answers with a stream of events: a progress
//! report every second, the damaged places that a verification finds, and at last the result.
//!
//! Invariant: the deadline of the client does not limit this work. A call fails only if the node fails,
//! refuses, or stops reporting its progress.

use std::time::Duration;

use pentad_protocol::failure_of_request;
use pentad_protocol::wire::maintenance_client::MaintenanceClient;
use pentad_protocol::wire::maintenance_response::Event;
use pentad_protocol::wire::{
    CompactRequest, Compacted, Damage, Failure, FailureKind, Feed, FeedsRequest, MaintenanceProgress,
    MaintenanceResponse, Verified, VerifyRequest,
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
    /// If the node fails or does not respond, or the token lacks the scope admin.
    pub async fn compact(
        self,
        address: &str,
        request: CompactRequest,
        mut progress: impl FnMut(MaintenanceProgress),
    ) -> Result<Compacted, Failure> {
        let mut events = Events::open(self.maintenance_client(address)?.compact(request)).await?;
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
        let mut events = Events::open(self.maintenance_client(address)?.verify(VerifyRequest {})).await?;
        let mut damages = Vec::new();
        loop {
            match events.next(&mut progress).await? {
                Event::Damage(damage) => damages.push(damage),
                Event::Verified(verified) => return Ok((verified, damages)),
                Event::Progress(_) | Event::Compacted(_) => {}
            }
        }
    }

    /// The named feeds, with the log that the node at `address` keeps for them.
    ///
    /// # Errors
    ///
    /// As [`Self::compact`].
    pub async fn feeds(self, address: &str) -> Result<Vec<Feed>, Failure> {
        let response = await_answer(self.maintenance_client(address)?.feeds(FeedsRequest {})).await?;
        Ok(response.into_inner().feeds)
    }

    fn maintenance_client(self, address: &str) -> Result<MaintenanceClient<Route>, Failure> {
        Ok(MaintenanceClient::new(self.client.inner.known_nodes.dialer.route(address)?))
    }
}

/// The events of one compaction or verification.
struct Events {
    messages: Streaming<MaintenanceResponse>,
}

impl Events {
    /// Waits until the node has accepted `call`.
    async fn open(
        call: impl Future<Output = Result<Response<Streaming<MaintenanceResponse>>, Status>>,
    ) -> Result<Self, Failure> {
        Ok(Self { messages: await_answer(call).await?.into_inner() })
    }

    /// The next event that is not a progress report. The reports before it go to `progress`.
    async fn next(&mut self, progress: &mut impl FnMut(MaintenanceProgress)) -> Result<Event, Failure> {
        loop {
            let Some(message) = await_answer(self.messages.message()).await? else {
                return Err(Failure::new(
                    FailureKind::Unavailable,
                    "the node ended the call without a result",
                ));
            };
            match message.event {
                Some(Event::Progress(report)) => progress(report),
                Some(event) => return Ok(event),
                // This version of the client does not know the event.
                None => {}
            }
        }
    }
}

/// Waits for an answer of the node, at most for `SILENCE_MAX`.
async fn await_answer<T>(answer: impl Future<Output = Result<T, Status>>) -> Result<T, Failure> {
    match timeout(SILENCE_MAX, answer).await {
        Ok(result) => result.map_err(failure_of_request),
        Err(_elapsed) => {
            let text = format!("the node has sent nothing for {} seconds", SILENCE_MAX.as_secs());
            Err(Failure::new(FailureKind::TimedOut, text))
        }
    }
}
