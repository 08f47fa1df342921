//! The service `Maintenance`: compacts or verifies the store while the server serves.
//!
//! Invariants: one call works at a time, so waiting calls hold no thread. The caller gets a message every second
//! until the result. The work stops when the caller leaves, the node shuts down, or a snapshot replaces the store.

use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use pentad_keyspace::files::{Compacted, Damage, Observer, Verified};
use pentad_protocol::wire;
use pentad_protocol::wire::maintenance_response::Event;
use pentad_protocol::wire::maintenance_server::Maintenance;
use pentad_protocol::wire::{MaintenanceProgress as Progress, MaintenanceResponse};
use tokio::sync::{Mutex, mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use crate::access::Service;
use crate::backend::Source;
use crate::error::{FailureKind, Result, failure, failure_of, stopped};
use crate::host::{blocking, spawn};

/// The interval of progress reports.
const REPORT_EVERY: Duration = Duration::from_secs(1);
/// How long the replica may take to catch up before a compaction.
const CATCH_UP_MAX: Duration = Duration::from_secs(30);
/// A compaction on a full disk fails after this many attempts without progress. Each waits one delay longer for
/// replaced files to disappear.
const FUTILE_ATTEMPTS_MAX: u32 = 8;
/// A compaction in steps copies a segment at most this often. Attempts beyond that repeat earlier work.
const COPIES_MAX: u64 = 3;
const RELEASE_DELAY: Duration = Duration::from_millis(400);

type Responses = ReceiverStream<Result<MaintenanceResponse, Status>>;

pub(super) struct MaintenanceService {
    service: Arc<Service>,
    /// Held by the call that works.
    turn: Arc<Mutex<()>>,
}

impl MaintenanceService {
    pub(super) fn new(service: &Arc<Service>) -> Self {
        Self { service: Arc::clone(service), turn: Arc::default() }
    }

    /// Runs `work` in a task, and streams its progress and then its events.
    fn start<F>(&self, work: impl FnOnce(Job) -> F) -> Response<Responses>
    where
        F: Future<Output = Result<Vec<Event>>> + Send + 'static,
    {
        let (progress, done) = watch::channel(Progress::default());
        let work = work(Job { service: Arc::clone(&self.service), turn: Arc::clone(&self.turn), progress });
        let (sender, responses) = mpsc::channel(1);
        let mut closing = Box::pin(self.service.host.closing());
        spawn(async move {
            let response = |event| Ok(MaintenanceResponse { event: Some(event) });
            let mut work = pin!(work);
            let mut ticks = tokio::time::interval(REPORT_EVERY);
            let result = loop {
                tokio::select! {
                    result = &mut work => break result,
                    _ = ticks.tick() => {
                        // A caller that has not read the last report needs no further one.
                        drop(sender.try_send(response(Event::Progress(*done.borrow()))));
                    }
                    () = sender.closed() => return,
                    () = &mut closing => break Err(stopped()),
                }
            };
            // Without a receiver of its progress, the work stops.
            drop(done);
            let last = match result {
                Ok(events) => events.into_iter().map(response).collect(),
                Err(error) => vec![Err(error.into())],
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
#[derive(Clone)]
struct Job {
    service: Arc<Service>,
    turn: Arc<Mutex<()>>,
    progress: watch::Sender<Progress>,
}

impl Job {
    async fn compact(self, request: wire::CompactRequest) -> Result<Vec<Event>> {
        let service = Arc::clone(&self.service);
        if request.catch_up {
            service.backend.refresh(CATCH_UP_MAX).await?;
        }
        let report = self.compact_and_release().await?;
        let Compacted { bytes_before, bytes_after, .. } = report;
        let text = format!("a requested compaction has replaced {bytes_before} bytes by {bytes_after}");
        service.host.telemetry.events.info(text);
        service.backend.after_compaction().await?;
        Ok(vec![Event::Compacted(compacted(report))])
    }

    /// On a full disk, each step of a compaction needs the space of the previous inputs. The snapshot of a node keeps
    /// these, so this releases them and continues for as long as that helps.
    async fn compact_and_release(&self) -> Result<Compacted> {
        let backend = &self.service.backend;
        let report = || Some(backend.current().ok()?.keyspace.files()?.report());
        let compactions = || report().map(|report| report.compactions);
        let segments = report().map_or(0, |report| report.segments);
        let mut attempts_left = u64::from(FUTILE_ATTEMPTS_MAX) + COPIES_MAX * segments;
        let mut futile_attempts = 0;
        loop {
            let before = compactions();
            let result = self.clone().run(|source, observer| source.keyspace.compact_online(observer)).await;
            futile_attempts = if compactions() == before { futile_attempts + 1 } else { 0 };
            match result {
                Err(failure)
                    if failure.kind() == FailureKind::DiskFull
                        && futile_attempts < FUTILE_ATTEMPTS_MAX
                        && attempts_left > 0 =>
                {
                    attempts_left -= 1
                }
                result => return result,
            }
            backend.after_compaction().await?;
            tokio::time::sleep(RELEASE_DELAY * futile_attempts).await;
        }
    }

    async fn verify(self) -> Result<Vec<Event>> {
        let service = Arc::clone(&self.service);
        let Verified { segments, frames, entries, bytes, damage } =
            self.run(|source, observer| source.files()?.verify(observer)).await?;
        if let Some(first) = damage.first() {
            let count = damage.len();
            let file = &first.file;
            let text =
                format!("a requested verification has found damage in {file}; damaged places: {count}");
            service.host.telemetry.events.warn(text);
        }
        let verified = Event::Verified(wire::Verified { segments, frames, entries, bytes });
        Ok(damage.into_iter().map(damaged).chain([verified]).collect())
    }

    /// Waits for its turn, and runs `work` on a thread that may block.
    async fn run<T: Send + 'static>(
        self,
        work: impl FnOnce(&Source, Observer<'_>) -> pentad_keyspace::Result<T> + Send + 'static,
    ) -> Result<T> {
        let turn = self.turn.lock_owned().await;
        let worked = blocking(move || {
            let _turn = turn;
            let source = self.service.backend.current()?;
            let is_replaced = || self.service.backend.is_replaced(&source.generation);
            let result = work(&source, &mut |done_bytes, total_bytes| {
                let is_wanted = self.progress.send(Progress { done_bytes, total_bytes }).is_ok();
                if is_wanted && is_replaced() == Ok(false) {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            });
            let text = "a snapshot from the leader has replaced the store of this node meanwhile; ask again";
            if is_replaced()? { Err(failure(FailureKind::Unavailable, text).into()) } else { result }
        });
        worked.await.map_err(failure_of)
    }
}

fn compacted(report: Compacted) -> wire::Compacted {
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
    Event::Damage(wire::Damage { file, offset, sequence, key, what })
}
