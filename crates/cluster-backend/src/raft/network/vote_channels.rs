//! Lets the requests of one election share a connection.
//!
//! openraft asks for a new link for each request. On a busy machine, a TLS handshake can outlast a round of the
//! election. The answer to a pre-vote still counts in the next round, but the answer to a vote does not.
//!
//! Invariant: only a connection that has just answered is used again. An older one may be dead without knowing it.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use tokio::time::Instant;

use crate::env::{self, Channel};

/// The connection to each address that has just answered.
#[derive(Default)]
pub(in crate::raft) struct VoteChannels(Mutex<BTreeMap<String, KeptChannel>>);

struct KeptChannel {
    channel: Channel,
    until: Instant,
}

impl VoteChannels {
    pub(super) fn keep(&self, address: &str, channel: Channel, until: Instant) {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(address.to_owned(), KeptChannel { channel, until });
    }

    pub(super) fn get(&self, address: &str) -> Option<Channel> {
        let mut channels = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        channels.retain(|_, kept| env::now() < kept.until);
        channels.get(address).map(|kept| kept.channel.clone())
    }
}
