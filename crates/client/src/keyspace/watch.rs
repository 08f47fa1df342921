//! `Keyspace::watch` and `Keyspace::commits` of a client, built on the client's own [watch](crate::Watch).
//!
//! Both read the batch log, and begin by asking the cluster for its two ends.
//!
//! - `RemoteWatch` follows the log without an end, and converts the events to those of the keyspace.
//! - `commits` reads the log up to the commit that was the newest when it was called.
//!
//! Invariant: the start of a watch and the end of the log come from a linearizable read. The node that
//! streams the commits may lag behind.

use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use futures_util::{Stream, StreamExt as _, stream};
use pentad_keyspace::{Change, Commit, Error, ErrorKind, Event, Items, Result, WatchFilter, WatchRequest};
use pentad_protocol::wire::{ExtentResponse, FailureKind, WatchedCommit, WatchedExpiry};

use crate::{Client, WatchEvent, WatchFrom};

pub(super) struct RemoteWatch {
    client: Client,
    /// `None` after an error, or after the end of the stream.
    watch: Option<crate::Watch>,
    /// The first commit that has not been returned yet.
    resume_at: u64,
    /// Whether commits that are no longer retained give an `Event::Lost` instead of an error.
    skip_lost: bool,
    /// Whether the first requested commit is gone, and the caller has not been told yet.
    has_unreported_loss: bool,
}

impl RemoteWatch {
    /// Opens a watch of the namespace `name`, and waits until a node has accepted it.
    pub(super) async fn open(client: &Client, name: &str, request: WatchRequest) -> Result<Self> {
        let WatchRequest { filter, from, previous, skip_lost } = request;
        // The log may be pruned between the read of its ends and the start of the watch. The loop then tries
        // again with the new ends, and gives up when the same start is refused twice.
        let mut refused_start = None;
        loop {
            let LogEnds { oldest, next_commit } =
                LogEnds::of(&client.reads(name, pentad_keyspace::Consistency::Linearizable).extent().await?);
            // The first commit of a store has the sequence 1.
            let requested = from.unwrap_or(next_commit).max(1);
            if requested > next_commit {
                let text =
                    format!("commit {requested} does not exist yet; the next one will be {next_commit}");
                return Err(Error::new(ErrorKind::InvalidInput, text));
            }
            let start = if skip_lost { requested.max(oldest) } else { requested };
            let watch_from = WatchFrom { previous, ..WatchFrom::sequence(start) };
            let mut watch = client.watch_in_namespace(name, filter.clone(), watch_from).with_progress();

            // The first event only says that a node has accepted the watch, so it is not passed on.
            let first_event = client.drive(watch.next()).await;
            if let Some(Err(failure)) = first_event {
                let may_retry = failure.kind() == FailureKind::Pruned && refused_start != Some(start);
                if !may_retry {
                    return Err(failure.into());
                }
                refused_start = Some(start);
                continue;
            }
            return Ok(Self {
                client: client.clone(),
                watch: Some(watch),
                resume_at: start,
                skip_lost,
                has_unreported_loss: start != requested,
            });
        }
    }

    /// Converts an event of the client's watch to an event of the keyspace.
    fn convert_event(&self, event: WatchEvent) -> Result<Event> {
        Ok(match event {
            WatchEvent::Commit(commit) => Event::Commit(commit_of(commit)),
            WatchEvent::Expired(WatchedExpiry { key, sequence, deadline_ns }) => {
                Event::Expired { key, deadline: deadline_ns, sequence }
            }
            WatchEvent::Watching(next) => Event::Progress(next),
            WatchEvent::Lost(oldest) if self.skip_lost => Event::Lost(oldest),
            WatchEvent::Lost(oldest) => return Err(loss_error(self.resume_at, oldest)),
        })
    }
}

impl Stream for RemoteWatch {
    type Item = Result<Event>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        if this.has_unreported_loss {
            this.has_unreported_loss = false;
            return Poll::Ready(Some(Ok(Event::Lost(this.resume_at))));
        }
        let Some(watch) = &mut this.watch else { return Poll::Ready(None) };
        // `drive` polls within the client's private runtime, if it has one, so the caller needs no runtime.
        let client_event = ready!(pin!(this.client.drive(watch.next())).poll(context));
        let resume_at = watch.resume_at();
        let event = client_event.map(|event| this.convert_event(event?));
        match event {
            Some(Ok(_)) => this.resume_at = resume_at.unwrap_or(this.resume_at),
            Some(Err(_)) | None => this.watch = None,
        }
        Poll::Ready(event)
    }
}

impl pentad_keyspace::Watch for RemoteWatch {
    fn resume_at(&self) -> u64 {
        self.resume_at
    }
}

/// Streams the retained commits from `from` up to the present, for
/// [`Keyspace::commits`](pentad_keyspace::Keyspace::commits).
pub(super) async fn commits(client: &Client, name: &str, from: u64) -> Result<Items<Commit>> {
    let LogEnds { oldest, next_commit } =
        LogEnds::of(&client.reads(name, pentad_keyspace::Consistency::Linearizable).extent().await?);
    let reader = LogReader {
        watch: None,
        client: client.clone(),
        namespace: name.to_owned(),
        position: from.max(oldest),
        end: next_commit,
    };
    let commits = stream::try_unfold(reader, |mut reader| async move {
        let commit = reader.read_commit().await?;
        Ok::<_, Error>(commit.map(|commit| (commit, reader)))
    });
    Ok(commits.boxed())
}

/// Reads the commits `position..end`, through watches that each end at the newest commit of their node.
struct LogReader {
    /// `None` at first, and after a watch has ended.
    watch: Option<crate::Watch>,
    client: Client,
    namespace: String,
    position: u64,
    end: u64,
}

impl LogReader {
    /// The next commit; `None` at the end.
    async fn read_commit(&mut self) -> Result<Option<Commit>> {
        let Self { watch: open_watch, client, namespace, position, end } = self;
        while *position < *end {
            let start = WatchFrom { until_now: true, whole_log: true, ..WatchFrom::sequence(*position) };
            let watch = open_watch
                .get_or_insert_with(|| client.watch_in_namespace(namespace, WatchFilter::All, start));
            let event = client.drive(watch.next()).await.transpose()?;
            match event {
                Some(WatchEvent::Commit(commit)) if commit.sequence < *end => {
                    *position = commit.sequence + 1;
                    return Ok(Some(commit_of(commit)));
                }
                Some(WatchEvent::Commit(_)) => break,
                Some(WatchEvent::Lost(oldest)) => return Err(loss_error(*position, oldest)),
                Some(WatchEvent::Watching(_) | WatchEvent::Expired(_)) => {}
                // The watch has reached the newest commit of its node. If that node lags behind, a new watch
                // continues at the next node.
                None => {
                    *position = watch.resume_at().unwrap_or(*position);
                    *open_watch = None;
                }
            }
        }
        Ok(None)
    }
}

/// The two ends of the batch log.
struct LogEnds {
    /// The oldest retained commit, or `next_commit` if the log is empty.
    oldest: u64,
    /// The sequence that the next commit will get.
    next_commit: u64,
}

impl LogEnds {
    fn of(extent: &ExtentResponse) -> Self {
        let next_commit = extent.sequence + 1;
        Self { oldest: extent.oldest_batch.unwrap_or(next_commit), next_commit }
    }
}

/// The error of a watch that needs the commit `next`, but was told to continue from `oldest`.
fn loss_error(next: u64, oldest: u64) -> Error {
    // If no commit is missing, the watch has lost only expiries, which have no sequence.
    if oldest <= next {
        let text = format!("this watch was too slow for the keys that expire; resume at {next}");
        return Error::new(ErrorKind::NotRetained, text);
    }
    Error::new(ErrorKind::NotRetained, format!("commit {next} is no longer retained; the oldest is {oldest}"))
}

fn commit_of(commit: WatchedCommit) -> Commit {
    let changes = commit.changes.into_iter().map(|change| Change {
        key: change.key,
        value: change.value,
        deadline: change.deadline_ns,
        previous: change.previous,
    });
    Commit { sequence: commit.sequence, time: commit.time_ns, changes: changes.collect() }
}
