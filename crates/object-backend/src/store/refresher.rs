//! The refresher: the task that keeps a store up to date that was opened for reading.
//!
//! A *replica* is one reader of SlateDB. Its rows change only when it is refreshed, and views rely on
//! unchanging rows. So the refresher keeps one *visible* replica, which new views use, and some *spares*. In
//! each round it:
//!
//! 1. waits for the poll interval, or for a request to catch up;
//! 2. skips a periodic round if a *probe*, two cheap requests, shows that the store is unchanged;
//! 3. refreshes a spare that no view uses, or opens a new replica;
//! 4. swaps that replica with the visible one if it is newer, and publishes the visible replica.
//!
//! A polling replica has a checkpoint, which only a refresh renews.
//!
//! Invariants: a replica is refreshed only while no view refers to it, so a view stays at one state. Reads
//! never wait for a periodic refresh. A request to catch up is answered by a refresh that began after the
//! request.

use std::cmp::Reverse;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use super::probe::Probe;
use super::queue::{Answer, reply};
use super::replica::{Opener, Replica};
use super::source::Published;
use crate::error::{Error, ErrorKind, Result};

/// The most spares that views can hold. Each has its own copy of the commits that are not in tables yet.
const STATES_MAX: usize = 32;
/// After this time a fresh replica replaces the visible one even if the store is unchanged, so that the
/// visible checkpoint does not expire.
const VISIBLE_MAX: Duration = Duration::from_secs(60);

/// How long the checkpoint of a replica lasts, if the reader refreshes every `interval`. It lasts longer than
/// the checkpoint of a compaction, and the writer tells the two apart by that.
pub(super) fn checkpoint_lifetime(interval: Duration) -> Duration {
    interval.saturating_mul(10).max(20 * VISIBLE_MAX)
}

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
    /// Set only if the last refresh has succeeded and has met no new manifest.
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
            // A timeout begins a periodic round. Zero requests mean that all handles are gone.
            if timeout(interval.unwrap_or(Duration::MAX), receive).await == Ok(0) {
                return;
            }
            let mut catch_ups = Vec::new();
            for request in received {
                match request {
                    Request::CatchUp(answer) => catch_ups.push(answer),
                    Request::Close(answer) => return reply(answer, self.close().await),
                }
            }
            if catch_ups.is_empty() {
                if interval.is_none() {
                    continue;
                }
                if let Some(probe) = &self.probe
                    && !probe.is_refresh_due(&self.opener.location).await
                {
                    continue;
                }
            }
            let refreshed = self.refresh().await;
            self.publish(refreshed.clone().err());
            for answer in catch_ups {
                reply(answer, refreshed.clone());
            }
        }
    }

    /// Publishes the visible replica, and the `failure` of the last refresh. Watchers wake only if the
    /// counters or the failure have changed.
    fn publish(&self, failure: Option<Error>) {
        self.published.send_if_modified(|published| {
            let has_other_failure =
                published.failure.as_ref().map(Error::to_string) != failure.as_ref().map(Error::to_string);
            let is_modified = published.state != self.visible.state || has_other_failure;
            *published = Published { failure, ..self.visible.published() };
            is_modified
        });
    }

    /// Brings a spare or a new replica up to date, and makes it the visible replica if it has newer commits.
    async fn refresh(&mut self) -> Result<()> {
        self.probe = None;
        for spare in self.take_idle_spares() {
            spare.discard().await;
        }
        let mut fresh = match self.take_free_spare() {
            Some(spare) => match spare.refresh().await {
                // The writer may have deleted objects of its write-ahead log during the refresh.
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
        self.prepare_probe(&fresh);
        if self.should_become_visible(&fresh) {
            std::mem::swap(&mut fresh, &mut self.visible);
        }
        self.spares.push(fresh);
        Ok(())
    }

    /// Takes the spares that have long been unused. They must be closed before their checkpoints can expire.
    fn take_idle_spares(&mut self) -> Vec<Replica> {
        let idle_max = self.opener.options.checkpoint_lifetime / 3;
        self.spares.extract_if(.., |spare| spare.is_free() && spare.age() > idle_max).collect()
    }

    /// Takes the most recently refreshed spare that no view uses.
    fn take_free_spare(&mut self) -> Option<Replica> {
        self.spares.sort_by_key(|spare| Reverse(spare.refreshed));
        let index = self.spares.iter().position(Replica::is_free)?;
        Some(self.spares.remove(index))
    }

    /// Sets the probe for changes after `fresh`, unless `fresh` has met a new manifest. The replica may have
    /// met that manifest only after it replayed the log, so the next round must be a full refresh.
    fn prepare_probe(&mut self, fresh: &Replica) {
        let manifest_id = fresh.watchdog.manifest_id();
        if manifest_id == self.manifest_id {
            self.probe = Some(Probe::new(&self.opener.location, &fresh.wal, manifest_id));
        }
        self.manifest_id = manifest_id;
    }

    /// An unchanged store keeps its visible replica for [`VISIBLE_MAX`], so that its views share one replica.
    fn should_become_visible(&self, fresh: &Replica) -> bool {
        let is_newer = fresh.state.writes > self.visible.state.writes;
        let is_equal = fresh.state.writes == self.visible.state.writes;
        is_newer || (is_equal && self.visible.age() > VISIBLE_MAX)
    }

    async fn close(self) -> Result<()> {
        for spare in self.spares {
            spare.discard().await;
        }
        self.visible.close().await
    }
}
