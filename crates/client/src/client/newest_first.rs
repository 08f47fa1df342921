//! `NewestFirst`: the entries of a keyspace by age, streamed from one node. `Client::newest_first` returns
//! it.
//!
//! `open` tries node after node, the leader first, until one accepts the request. That node then sends the
//! entries in messages of several rows, and `next` hands them out one by one.
//!
//! Invariant: all entries come from one view, a snapshot that only the sending node has. So the listing
//! cannot continue at another node if that node fails.

use std::collections::VecDeque;
use std::fmt;

use pentad_protocol::wire::{Failure, FailureKind, NewestFirstRequest, NewestFirstResponse, NewestRow};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Streaming;

use super::backoff::Backoff;
use super::handle::Client;
use super::stream_pool::Slot;
use super::watch::is_retryable;

/// The entries of a keyspace in one view, newest first, fetched as they are consumed.
pub struct NewestFirst {
    /// The messages of the node, or the failure that has ended them.
    messages: Result<Streaming<NewestFirstResponse>, Failure>,
    /// The rows of the last message that have not been returned yet.
    rows: VecDeque<NewestRow>,
    /// Keeps the place of this stream on a pooled connection, which carries a limited number of streams.
    _slot: Slot,
}

impl fmt::Debug for NewestFirst {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NewestFirst").field("fetched", &self.rows.len()).finish_non_exhaustive()
    }
}

impl NewestFirst {
    /// Opens the listing. It repeats the request until the client's deadline, if the failures allow that.
    pub(super) async fn open(client: &Client, request: NewestFirstRequest) -> Result<Self, Failure> {
        let until = Instant::now() + client.deadline;
        // Like every call, the listing waits for the watches that the client is still opening.
        client.wait_for_watches(until).await?;
        let mut backoff = Backoff::default();
        loop {
            client.inner.known_nodes.runtime.check()?;
            let link = client.inner.known_nodes.leader_or_next();
            let slot = link.stream_pool.reserve(&client.inner.known_nodes.dialer, link.address())?;
            let opening = async {
                // The request does not name its cluster, so the client checks the node's cluster first.
                client.inner.check_member(&link).await?;
                Ok(slot.keys().newest_first(request.clone()).await?)
            };
            let failure = match timeout_at(until, opening).await {
                Ok(Ok(response)) => {
                    return Ok(Self {
                        messages: Ok(response.into_inner()),
                        rows: VecDeque::new(),
                        _slot: slot,
                    });
                }
                Ok(Err(failure)) => failure,
                Err(_elapsed) => {
                    // The connection may be at the node's limit of streams, so it gets no further streams.
                    link.stream_pool.retire(&slot);
                    let text = format!("{}: no answer in time", link.address());
                    return Err(Failure::new(FailureKind::TimedOut, text));
                }
            };
            let pause = backoff.next();
            if !is_retryable(&failure) || Instant::now() + pause >= until {
                return Err(failure);
            }
            link.back_off();
            sleep(pause).await;
        }
    }

    /// The next entry; `None` after the oldest one.
    ///
    /// # Errors
    ///
    /// If the node fails, or cannot read an entry. Every later call returns the same error.
    pub async fn next(&mut self) -> Result<Option<NewestRow>, Failure> {
        while self.rows.is_empty() {
            let messages = self.messages.as_mut().map_err(|failure| failure.clone())?;
            match messages.message().await {
                Ok(Some(message)) => self.rows = message.rows.into(),
                Ok(None) => return Ok(None),
                // The next round of the loop returns this failure.
                Err(status) => self.messages = Err(status.into()),
            }
        }
        Ok(self.rows.pop_front())
    }
}
