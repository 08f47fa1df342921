//! The gRPC service `Maintenance`: compacts or verifies the store while the server serves.
//!
//! Each call becomes a `Job`. The job waits until no other job works, and then does its work on a thread that
//! may block. A task streams the job's progress to the caller, and finally its result.
//!
//! Invariants: one call works at a time, so waiting calls hold no thread. The caller gets a message every
//! second until the result. The work stops when the caller leaves, the node shuts down, or a snapshot
//! replaces the store.

use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use pentad_keyspace::feeds::FeedStatus;
use pentad_keyspace::files::{CompactReport, Damage, Observer, VerifyReport};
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

const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// How long the replica may take to catch up before a compaction.
const CATCH_UP_MAX: Duration = Duration::from_secs(30);
/// A compaction on a full disk fails after this many attempts in a row without progress.
const FUTILE_ATTEMPTS_MAX: u32 = 8;
/// A compaction in steps copies a segment at most this often. That bounds the number of useful attempts,
/// because further ones repeat earlier work.
const COPIES_MAX: u64 = 3;
/// After an attempt without progress, a compaction waits for replaced files to disappear. The wait grows by
/// this much with each such attempt in a row.
const RELEASE_DELAY: Duration = Duration::from_millis(400);

type Responses = ReceiverStream<Result<MaintenanceResponse, Status>>;

pub(super) struct MaintenanceService {
    service: Arc<Service>,
    /// Held by the job that works.
    work_lock: Arc<Mutex<()>>,
}

impl MaintenanceService {
    pub(super) fn new(service: &Arc<Service>) -> Self {
        Self { service: Arc::clone(service), work_lock: Arc::default() }
    }

    /// Builds the future of a new job with `work_of`, and runs it in a task. Returns the stream for the
    /// caller.
    fn start<F>(&self, work_of: impl FnOnce(Job) -> F) -> Response<Responses>
    where
        F: Future<Output = Result<Vec<Event>>> + Send + 'static,
    {
        let (progress, progress_receiver) = watch::channel(Progress::default());
        let job =
            Job { service: Arc::clone(&self.service), work_lock: Arc::clone(&self.work_lock), progress };
        let work = work_of(job);
        let (sender, responses) = mpsc::channel(1);
        let closing = self.service.host.closing();
        spawn(run_and_report(work, progress_receiver, sender, closing));
        Response::new(ReceiverStream::new(responses))
    }
}

/// Drives `work`, and sends its progress once per interval. At the end, sends its events or its failure.
async fn run_and_report(
    work: impl Future<Output = Result<Vec<Event>>>,
    progress: watch::Receiver<Progress>,
    sender: mpsc::Sender<Result<MaintenanceResponse, Status>>,
    closing: impl Future<Output = ()>,
) {
    let response = |event| Ok(MaintenanceResponse { event: Some(event) });
    let mut work = pin!(work);
    let mut closing = pin!(closing);
    let mut ticks = tokio::time::interval(REPORT_INTERVAL);
    let result = loop {
        tokio::select! {
            result = &mut work => break result,
            _ = ticks.tick() => {
                // A caller that has not read the last report needs no further one.
                drop(sender.try_send(response(Event::Progress(*progress.borrow()))));
            }
            () = sender.closed() => return,
            () = &mut closing => break Err(stopped()),
        }
    };
    // The blocking thread may still be working. It stops when it finds that nobody receives its progress.
    drop(progress);
    let last_messages = match result {
        Ok(events) => events.into_iter().map(response).collect(),
        Err(error) => vec![Err(error.into())],
    };
    for message in last_messages {
        if sender.send(message).await.is_err() {
            return;
        }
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

    async fn feeds(&self, _: Request<wire::FeedsRequest>) -> Result<Response<wire::FeedsResponse>, Status> {
        self.service.backend.refresh(CATCH_UP_MAX).await?;
        let source = self.service.backend.current()?;
        let feeds = source.files()?.feeds().map_err(failure_of)?;
        let message_of =
            |FeedStatus { namespace, name, lag, held_bytes }| wire::Feed { namespace, name, lag, held_bytes };
        Ok(Response::new(wire::FeedsResponse { feeds: feeds.into_iter().map(message_of).collect() }))
    }
}

/// The work of one call.
#[derive(Clone)]
struct Job {
    service: Arc<Service>,
    work_lock: Arc<Mutex<()>>,
    progress: watch::Sender<Progress>,
}

impl Job {
    /// Compacts the store, and returns the event with the result.
    async fn compact(self, request: wire::CompactRequest) -> Result<Vec<Event>> {
        let service = Arc::clone(&self.service);
        if request.catch_up {
            service.backend.refresh(CATCH_UP_MAX).await?;
        }
        let report = self.compact_and_release().await?;
        let CompactReport { bytes_before, bytes_after, .. } = report;
        let text = format!("a requested compaction has replaced {bytes_before} bytes by {bytes_after}");
        service.host.telemetry.events.info(text);
        service.backend.after_compaction().await?;
        Ok(vec![Event::Compacted(compacted_message(report))])
    }

    /// Compacts the store, and tries again while the disk is full.
    ///
    /// On a full disk, a compaction works in steps, and each step needs the space of the files that the
    /// previous step has replaced. The Raft snapshot of a node still keeps those files. So this function has
    /// the backend release them after each attempt, and continues for as long as that helps.
    async fn compact_and_release(&self) -> Result<CompactReport> {
        let backend = &self.service.backend;
        let store_report = || Some(backend.current().ok()?.keyspace.files()?.report());
        // An attempt has made progress if this counter of the store has changed.
        let compactions = || store_report().map(|report| report.compactions);
        let segments = store_report().map_or(0, |report| report.segments);
        let mut attempts_left = u64::from(FUTILE_ATTEMPTS_MAX) + COPIES_MAX * segments;
        let mut futile_attempts = 0;
        loop {
            let compactions_before = compactions();
            let result = self.clone().run(|source, observer| source.keyspace.compact_online(observer)).await;
            futile_attempts = if compactions() == compactions_before { futile_attempts + 1 } else { 0 };
            let is_disk_full = result.as_ref().is_err_and(|failure| failure.kind() == FailureKind::DiskFull);
            let may_retry = futile_attempts < FUTILE_ATTEMPTS_MAX && attempts_left > 0;
            if !is_disk_full || !may_retry {
                return result;
            }
            attempts_left -= 1;
            backend.after_compaction().await?;
            tokio::time::sleep(RELEASE_DELAY * futile_attempts).await;
        }
    }

    /// Verifies the store. Returns an event for each damaged place, and then one with the totals.
    async fn verify(self) -> Result<Vec<Event>> {
        let service = Arc::clone(&self.service);
        let VerifyReport { segments, frames, entries, bytes, damage, .. } =
            self.run(|source, observer| source.files()?.verify(observer)).await?;
        if let Some(first) = damage.first() {
            let count = damage.len();
            let file = first.file.display();
            let text =
                format!("a requested verification has found damage in {file}; damaged places: {count}");
            service.host.telemetry.events.warn(text);
        }
        let verified = Event::Verified(wire::Verified { segments, frames, entries, bytes });
        Ok(damage.into_iter().map(damage_event).chain([verified]).collect())
    }

    /// Waits until no other job works, and runs `work` on a thread that may block. `work` gets the store, and
    /// an observer to which it reports its progress. The observer tells it when to stop.
    async fn run<T: Send + 'static>(
        self,
        work: impl FnOnce(&Source, Observer<'_>) -> pentad_keyspace::Result<T> + Send + 'static,
    ) -> Result<T> {
        let guard = self.work_lock.lock_owned().await;
        let worked = blocking(move || {
            // The thread holds the lock, because it can outlive this future.
            let _guard = guard;
            let source = self.service.backend.current()?;
            let is_replaced = || self.service.backend.is_replaced(&source.generation);
            let result = work(&source, &mut |done_bytes, total_bytes| {
                let has_caller = self.progress.send(Progress { done_bytes, total_bytes }).is_ok();
                if has_caller && is_replaced() == Ok(false) {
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

fn compacted_message(report: CompactReport) -> wire::Compacted {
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

fn damage_event(Damage { file, offset, sequence, key, what }: Damage) -> Event {
    let file = file.display().to_string();
    let sequence = sequence.map(u64::from);
    Event::Damage(wire::Damage { file, offset, sequence, key, what })
}
