//! The service `Maintenance`: compacts or verifies the store of this replica while the node serves.
//!
//! Invariants: one call works at a time, so waiting calls hold no thread. The caller gets a message every second
//! until the result. The work stops when the caller leaves, the node shuts down, or a snapshot replaces the store.

use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use pentad_client::wire;
use pentad_client::wire::maintenance_response::Event;
use pentad_client::wire::maintenance_server::Maintenance;
use pentad_client::wire::{Consistency, MaintenanceResponse};
use pentad_engine::{CompactReport, Damage, Progress, Store, VerifyReport};
use tokio::sync::{Mutex, mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use crate::env;
use crate::error::{Error, ErrorKind, Result, status_of};
use crate::state::Shared;

/// The interval of progress reports.
const REPORT_EVERY: Duration = Duration::from_secs(1);
/// How long the replica may take to catch up before a compaction.
const CATCH_UP_MAX: Duration = Duration::from_secs(30);

type Responses = ReceiverStream<Result<MaintenanceResponse, Status>>;

pub(super) struct MaintenanceService {
    shared: Arc<Shared>,
    /// Held by the call that works.
    turn: Arc<Mutex<()>>,
}

impl MaintenanceService {
    pub(super) fn new(shared: &Arc<Shared>) -> Self {
        Self { shared: Arc::clone(shared), turn: Arc::default() }
    }

    /// Runs `work` in a task, and streams its progress and then its events.
    fn start<F>(&self, work: impl FnOnce(Job) -> F) -> Response<Responses>
    where
        F: Future<Output = Result<Vec<Event>>> + Send + 'static,
    {
        let (progress, done) = watch::channel(Progress::default());
        let work = work(Job { shared: Arc::clone(&self.shared), turn: Arc::clone(&self.turn), progress });
        let (sender, responses) = mpsc::channel(1);
        let mut closing = self.shared.closing.subscribe();
        env::spawn(async move {
            let response = |event| Ok(MaintenanceResponse { event: Some(event) });
            let (mut work, mut ticks) = (pin!(work), env::interval(REPORT_EVERY));
            let result = loop {
                tokio::select! {
                    result = &mut work => break result,
                    _ = ticks.tick() => {
                        let Progress { done_bytes, total_bytes } = *done.borrow();
                        // A caller that has not read the last report needs no further one.
                        drop(sender.try_send(response(Event::Progress(wire::MaintenanceProgress { done_bytes, total_bytes }))));
                    }
                    () = sender.closed() => return,
                    _ = closing.wait_for(|closing| *closing) => break Err(shutting_down()),
                }
            };
            // Without a receiver of its progress, the work stops.
            drop(done);
            let last = match result {
                Ok(events) => events.into_iter().map(response).collect(),
                Err(error) => vec![Err(status_of(error))],
            };
            for message in last {
                if sender.send(message).await.is_err() {
                    return;
                }
            }
        });
        Response::new(ReceiverStream::new(responses))
    }
}

#[tonic::async_trait]
impl Maintenance for MaintenanceService {
    type CompactStream = Responses;
    type VerifyStream = Responses;

    async fn compact(&self, request: Request<wire::CompactRequest>) -> Result<Response<Responses>, Status> {
        Ok(self.start(|job| job.compact(request.into_inner())))
    }

    async fn verify(&self, _: Request<wire::VerifyRequest>) -> Result<Response<Responses>, Status> {
        Ok(self.start(Job::verify))
    }
}

/// The work of one call.
struct Job {
    shared: Arc<Shared>,
    turn: Arc<Mutex<()>>,
    progress: watch::Sender<Progress>,
}

/// Takes the progress of the engine, and says whether to continue.
type Observer<'o> = &'o mut dyn FnMut(Progress) -> ControlFlow<()>;

impl Job {
    async fn compact(self, request: wire::CompactRequest) -> Result<Vec<Event>> {
        let shared = Arc::clone(&self.shared);
        if request.catch_up {
            shared.store_for(Consistency::Linearizable, env::now() + CATCH_UP_MAX).await?;
        }
        let report = self.run(|store, observer| store.compact_with(observer)).await?;
        let (before, after) = (report.bytes_before, report.bytes_after);
        shared
            .telemetry
            .events
            .info(format!("a requested compaction has replaced {before} bytes by {after}"));
        // The last snapshot has links to the old segments, so they still take their space.
        match shared.group()?.force_snapshot().await {
            // On a full disk `maintenance/disk_space.rs` takes this snapshot, with the help of the ballast.
            Err(error) if error.kind() != ErrorKind::DiskFull => {
                let text = format!(
                    "the store is compacted, but its old files stay until the next snapshot: {error}"
                );
                Err(Error::new(error.kind(), text))
            }
            _ => Ok(vec![Event::Compacted(compacted(report))]),
        }
    }

    async fn verify(self) -> Result<Vec<Event>> {
        let shared = Arc::clone(&self.shared);
        let VerifyReport { segments, frames, entries, bytes, damage, .. } =
            self.run(|store, observer| store.verify(observer)).await?;
        if let Some(first) = damage.first() {
            let (count, file) = (damage.len(), first.file.display());
            let text =
                format!("a requested verification has found damage in {file}; damaged places: {count}");
            shared.telemetry.events.warn(text);
        }
        let verified = Event::Verified(wire::Verified { segments, frames, entries, bytes });
        Ok(damage.into_iter().map(damaged).chain([verified]).collect())
    }

    /// Waits for its turn, and runs `work` on a thread that may block.
    async fn run<T: Send + 'static>(
        self,
        work: impl FnOnce(&Store, Observer<'_>) -> pentad_engine::Result<T> + Send + 'static,
    ) -> Result<T> {
        let turn = self.turn.lock_owned().await;
        let (group, progress) = (self.shared.group()?, self.progress);
        let worked = env::spawn_blocking(move || {
            let _turn = turn;
            let store = group.view().store();
            let is_replaced = || !Arc::ptr_eq(&group.view().store(), &store);
            let result = work(&store, &mut |done| match progress.send(done).is_err() || is_replaced() {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            });
            if is_replaced() {
                let text =
                    "a snapshot from the leader has replaced the store of this node meanwhile; ask again";
                return Err(Error::new(ErrorKind::Unavailable, text));
            }
            Ok(result?)
        });
        worked.await.unwrap_or_else(|_| Err(shutting_down()))
    }
}

fn shutting_down() -> Error {
    Error::new(ErrorKind::Stopped, "the node is shutting down")
}

fn compacted(report: CompactReport) -> wire::Compacted {
    wire::Compacted {
        segments_before: report.segments_before,
        segments_after: report.segments_after,
        bytes_before: report.bytes_before,
        bytes_after: report.bytes_after,
        entries: report.entries,
        damaged_segments: report.damaged_segments,
        held_back_segments: report.held_back_segments,
    }
}

fn damaged(Damage { file, offset, sequence, key, what }: Damage) -> Event {
    let (file, sequence) = (file.display().to_string(), sequence.map(u64::from));
    Event::Damage(wire::Damage { file, offset, sequence, key, what })
}
