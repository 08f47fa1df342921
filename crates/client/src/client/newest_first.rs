//! `NewestFirst`: the entries of a keyspace by age, streamed from one node.
//!
//! Invariant: all entries come from one view. Only the node that started the stream has that view. The client
//! looks for a node until one starts, but cannot continue at another if it fails.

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
    open: Result<Streaming<NewestFirstResponse>, Failure>,
    rows: VecDeque<NewestRow>,
    _slot: Slot,
}

impl fmt::Debug for NewestFirst {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NewestFirst").field("fetched", &self.rows.len()).finish_non_exhaustive()
    }
}

impl NewestFirst {
    pub(super) async fn open(client: &Client, request: NewestFirstRequest) -> Result<Self, Failure> {
        let until = Instant::now() + client.deadline;
        client.wait_for_watches(until).await?;
        let mut backoff = Backoff::default();
        loop {
            let link = client.inner.known_nodes.leader_or_next();
            let slot = link.stream_pool.reserve(&client.inner.known_nodes.dialer, link.address())?;
            let opened = async {
                client.inner.check_member(&link).await?;
                Ok(slot.keys().newest_first(request.clone()).await?)
            };
            let failure = match timeout_at(until, opened).await {
                Ok(Ok(opened)) => {
                    return Ok(Self { open: Ok(opened.into_inner()), rows: VecDeque::new(), _slot: slot });
                }
                Ok(Err(failure)) => failure,
                Err(_) => {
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
            match self.open.as_mut().map_err(|failure| failure.clone())?.message().await {
                Ok(Some(message)) => self.rows = message.rows.into(),
                Ok(None) => return Ok(None),
                Err(status) => self.open = Err(status.into()),
            }
        }
        Ok(self.rows.pop_front())
    }
}
