//! The refresher: the task that keeps a reader up to date.
//!
//! Invariants: a replica is refreshed only while no view refers to it, so a view stays at one state. This
//! task refreshes a spare replica and then makes it the visible one, so reads never wait for a periodic
//! refresh. A request to catch up is answered by a refresh that began after it; a probe replaces only periodic ones.

use std::cmp::Reverse;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use super::probe::Probe;
use super::queue::{Answer, reply};
use super::replica::{Opener, Replica};
use super::source::Published;
use crate::error::{Error, ErrorKind, Result};

/// The most states that views can hold. Each has its own copy of the commits that are not in tables yet.
const STATES_MAX: usize = 32;
/// An unchanged store gets another visible replica after this time. Only a refresh renews the checkpoint of a replica.
const VISIBLE_MAX: Duration = Duration::from_secs(60);

/// How long the tables of a replica stay marked as used, if the reader refreshes every `interval`. The longer lifetime
/// distinguishes its checkpoint from the checkpoint of a compaction.
pub(super) fn checkpoint_lifetime(interval: Duration) -> Duration {
    interval.saturating_mul(10).max(20 * VISIBLE_MAX)
}

/// A request to the refresher.
pub(super) enum Request {
    CatchUp(Answer<()>),
    Close(Answer<()>),
}

pub(super) struct Refresher {
    opener: Opener,
    visible: Replica,
    /// The replicas that were visible before. Views may still refer to them.
    spares: Vec<Replica>,
    published: watch::Sender<Published>,
    /// The id of the newest manifest that the last refresh has met.
    manifest_id: u64,
    /// `None` unless the last refresh has succeeded, and has met no new manifest.
    probe: Option<Probe>,
}

impl Refresher {
    pub(super) async fn open(opener: Opener) -> Result<(Self, watch::Receiver<Published>)> {
        let visible = opener.open().await?;
        let (published, receiver) = watch::channel(visible.published());
        let manifest_id = visible.watchdog.manifest_id();
        Ok((Self { opener, visible, spares: Vec::new(), published, manifest_id, probe: None }, receiver))
    }

    /// Refreshes on request and after every `interval`, until the store is closed or all handles are gone.
    pub(super) async fn run(
        mut self,
        mut requests: mpsc::UnboundedReceiver<Request>,
        interval: Option<Duration>,
    ) {
        loop {
            let mut received = Vec::new();
            let receive = requests.recv_many(&mut received, usize::MAX);
            if timeout(interval.unwrap_or(Duration::MAX), receive).await == Ok(0) {
                return;
            }
            let mut waiting = Vec::new();
            for request in received {
                match request {
                    Request::CatchUp(answer) => waiting.push(answer),
                    Request::Close(answer) => return reply(answer, self.close().await),
                }
            }
            if interval.is_none() && waiting.is_empty() {
                continue;
            }
            if waiting.is_empty()
                && let Some(probe) = &self.probe
                && !probe.is_refresh_due(&self.opener.location).await
            {
                continue;
            }
            let refreshed = self.refresh().await;
            let failure = refreshed.clone().err();
            self.published.send_if_modified(|published| {
                let is_modified = published.state != self.visible.state || published.failure != failure;
                *published = Published { failure, ..self.visible.published() };
                is_modified
            });
            for answer in waiting {
                reply(answer, refreshed.clone());
            }
        }
    }

    /// Brings a spare or a new replica up to date, and makes it the visible replica if it has newer commits.
    async fn refresh(&mut self) -> Result<()> {
        self.probe = None;
        // A spare is closed before its checkpoint can expire.
        let idle_max = self.opener.options.checkpoint_lifetime / 3;
        let idle =
            self.spares.extract_if(.., |spare| spare.is_free() && spare.refreshed.elapsed() > idle_max);
        for spare in idle.collect::<Vec<_>>() {
            spare.discard().await;
        }
        self.spares.sort_by_key(|spare| Reverse(spare.refreshed));
        let mut fresh = match self.spares.iter().position(Replica::is_free) {
            Some(free) => match self.spares.remove(free).refresh().await {
                // The writer may have collected the log during the refresh.
                Err(error) if error.kind() == ErrorKind::Damaged => self.opener.open().await?,
                refreshed => refreshed?,
            },
            None if self.spares.len() < STATES_MAX => self.opener.open().await?,
            None => {
                let name = &self.opener.location.name;
                let text =
                    format!("views and snapshots hold more than {STATES_MAX} states of {name}; drop some");
                return Err(Error::new(ErrorKind::LimitExceeded, text));
            }
        };
        // The replica may have met its newest manifest after the replay, so another refresh follows a new manifest.
        let manifest_id = fresh.watchdog.manifest_id();
        if manifest_id == self.manifest_id {
            self.probe = Some(Probe::new(&self.opener.location, &fresh.wal, manifest_id));
        }
        self.manifest_id = manifest_id;
        // Views of an unchanged store share one replica.
        let is_newer = fresh.state.writes > self.visible.state.writes;
        let is_equal = fresh.state.writes == self.visible.state.writes;
        if is_newer || (is_equal && self.visible.refreshed.elapsed() > VISIBLE_MAX) {
            std::mem::swap(&mut fresh, &mut self.visible);
        }
        self.spares.push(fresh);
        Ok(())
    }

    async fn close(self) -> Result<()> {
        for spare in self.spares {
            spare.discard().await;
        }
        self.visible.close().await
    }
}
