//! `HeldTurns`: remembers the turns of one stream of calls, and releases them when the stream ends.
//!
//! A client asks for a turn with a random ticket. A granted turn has an *id*. Either number can release the
//! turn, so this file calls both its *name*.
//!
//! The stream passes each request for a turn to [`HeldTurns::answer`]. That method also reports the client's
//! locks to the account of its connection, where operators can see them.
//!
//! Invariant: the end of the stream releases its turns, even if the queue of turns is on another member.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use pentad_protocol::wire::{Call, Reply, TurnRequest, TurnResponse, call, reply};
use tokio::time::Instant;

use super::handle::Guest;
use crate::backend::CALL_MAX;

/// The stream forgets a turn this long after its last request, when the turn delays nobody any more. This is
/// needed because a client may never release a turn, or may do so on another stream.
const AGE_MAX: Duration = Duration::from_secs(30);
/// The most turns that a stream remembers. Further turns are not released with the stream, but run out.
const TURNS_MAX: usize = 8_192;
/// The most releases that run concurrently after the end of a stream.
const RELEASES_AT_ONCE: usize = 64;

pub(crate) struct HeldTurns {
    guest: Arc<Guest>,
    names: Mutex<Names>,
}

/// The names of the turns that the stream has, or waits for.
struct Names {
    /// The ticket of each waiting turn and the id of each granted one, with the time of its last use.
    used_at: HashMap<u64, Instant>,
    /// When the names older than `AGE_MAX` were last removed.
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
        let locked_namespaces = locked_namespaces(request);
        // The name is noted before the call, because the stream may end while the call waits.
        self.names().replace(None, ticket.or(renew));

        let reply = self.guest.answer(call).await;
        let Some(reply::Kind::Turn(TurnResponse { id, is_waiting: false, is_held, .. })) = reply.kind else {
            return reply;
        };

        // A released turn needs no name, and the id of a granted turn takes the place of its ticket.
        self.names().replace(release.or(ticket), id);

        // Tell the account whether a lock has ended, goes on, or has begun.
        let account = self.guest.account();
        let failed_renewal = if is_held == Some(false) { renew } else { None };
        if let Some(ended) = release.or(failed_renewal) {
            account.remove_lock(ended);
        } else if let Some(renewed) = renew {
            account.confirm_lock(renewed);
        } else if is_held == Some(true)
            && let Some(id) = id
            && let Some(namespaces) = locked_namespaces
        {
            account.add_lock(id, namespaces);
        }
        reply
    }

    fn names(&self) -> MutexGuard<'_, Names> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The namespaces that an exclusive transaction asks to lock; `None` if the request is not exclusive.
fn locked_namespaces(request: &TurnRequest) -> Option<Vec<String>> {
    if !request.exclusive {
        return None;
    }
    let others = request.others.iter().map(|other| &other.namespace);
    Some(Vec::from_iter([&request.namespace].into_iter().chain(others).cloned()))
}

impl Names {
    /// Forgets the name `old`, and records a use of the name `new`. From time to time this also forgets
    /// unused names.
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
    /// Releases the remembered turns in a task of the server.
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
