//! `HeldTurns`: the turns that one stream of calls has or waits for.
//!
//! Invariant: the end of the stream releases them, also if another member has the queue.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use pentad_protocol::wire::complete::{Call, Reply, TurnRequest, TurnResponse, call, reply};
use tokio::time::Instant;

use super::handle::Guest;
use crate::backend::CALL_MAX;

/// A turn delays nobody this long after its last request. A client need not release it, or may do so on another stream.
const AGE_MAX: Duration = Duration::from_secs(30);
/// The most turns that a stream remembers. Further turns last for their length.
const TURNS_MAX: usize = 8_192;
const RELEASES_AT_ONCE: usize = 64;

pub(crate) struct HeldTurns {
    guest: Arc<Guest>,
    names: Mutex<Names>,
}

struct Names {
    /// The ticket of each waiting turn and the id of each granted one, with the time of its last use.
    used_at: HashMap<u64, Instant>,
    swept_at: Instant,
}

impl HeldTurns {
    pub(crate) fn new(guest: Arc<Guest>) -> Arc<Self> {
        Arc::new(Self {
            guest,
            names: Mutex::new(Names { used_at: HashMap::new(), swept_at: Instant::now() }),
        })
    }

    /// Executes a call, and notes the turn that it asks for, renews or releases.
    pub(crate) async fn answer(self: Arc<Self>, call: Call) -> Reply {
        let Some(call::Kind::Turn(request)) = &call.kind else { return self.guest.answer(call).await };
        let TurnRequest { ticket, release, renew, .. } = *request;
        let others = request.others.iter().map(|other| &other.namespace);
        // The namespaces that an exclusive transaction asks to lock.
        let locked = request
            .exclusive
            .then(|| Vec::from_iter([&request.namespace].into_iter().chain(others).cloned()));
        self.names().replace(None, ticket.or(renew));
        let reply = self.guest.answer(call).await;
        if let Some(reply::Kind::Turn(TurnResponse { id, is_waiting: false, is_held, .. })) = reply.kind {
            self.names().replace(release.or(ticket), id);
            let account = self.guest.account();
            let failed_renewal = if is_held == Some(false) { renew } else { None };
            if let Some(ended) = release.or(failed_renewal) {
                account.remove_lock(ended);
            } else if let Some(renewed) = renew {
                account.confirm_lock(renewed);
            } else if let (Some(id), Some(namespaces), Some(true)) = (id, locked, is_held) {
                account.add_lock(id, namespaces);
            }
        }
        reply
    }

    fn names(&self) -> MutexGuard<'_, Names> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Names {
    /// Forgets the name `old`, and records a use of the name `new`. From time to time this also forgets unused names.
    fn replace(&mut self, old: Option<u64>, new: Option<u64>) {
        let now = Instant::now();
        if now - self.swept_at > AGE_MAX {
            self.used_at.retain(|_, used_at| now - *used_at < AGE_MAX);
            self.swept_at = now;
        }
        if let Some(old) = old {
            self.used_at.remove(&old);
        }
        if let Some(new) = new
            && self.used_at.len() < TURNS_MAX
        {
            self.used_at.insert(new, now);
        }
    }
}

impl Drop for HeldTurns {
    fn drop(&mut self) {
        let names = std::mem::take(&mut self.names().used_at);
        let service = &self.guest.service;
        if names.is_empty() || service.host.is_closing() {
            return;
        }
        let backend = Arc::clone(&service.backend);
        let releases = stream::iter(names.into_keys()).for_each_concurrent(RELEASES_AT_ONCE, move |name| {
            let backend = Arc::clone(&backend);
            let release = call::Kind::Turn(TurnRequest { release: Some(name), ..TurnRequest::default() });
            // If the release fails, the turn runs out.
            async move { drop(backend.write(release, CALL_MAX).await) }
        });
        service.host.runtime.spawn(async { tokio::time::timeout(AGE_MAX, releases).await });
    }
}
