//! Watches and the batch log of a keyspace, over the [watches](crate::Watch) of a client.
//!
//! Invariant: the start of a watch and the end of the log come from a linearizable read. The node that streams
//! the commits may lag behind.

use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use futures_util::{Stream, StreamExt as _, stream};
use pentad_keyspace::{Change, Commit, Error, ErrorKind, Event, Items, Result, WatchFilter, WatchRequest};
use pentad_protocol::wire::{ExtentResponse, FailureKind, WatchedCommit, WatchedExpiry};

use crate::{Client, WatchEvent, WatchFrom};

pub(super) struct RemoteWatch {
    client: Client,
    /// `None` after an error.
    watch: Option<crate::Watch>,
    next: u64,
    skip_lost: bool,
    /// Whether the first requested commit is gone, and the caller has not heard of it yet.
    began_late: bool,
}

impl RemoteWatch {
    pub(super) async fn open(client: &Client, name: &str, request: WatchRequest) -> Result<Self> {
        let WatchRequest { filter, from, previous, skip_lost } = request;
        let filter = match filter {
            WatchFilter::All => crate::WatchFilter::All,
            WatchFilter::Key(key) => crate::WatchFilter::Key(key),
            WatchFilter::Prefix(prefix) => crate::WatchFilter::Prefix(prefix),
        };
        // A start that a node has refused as pruned. The loop tries again, but not twice from the same start.
        let mut refused = None;
        loop {
            let LogEnds { oldest, coming } = LogEnds::of(&client.keys().in_namespace(name).extent().await?);
            let wanted = from.unwrap_or(coming).max(1);
            if wanted > coming {
                let text = format!("commit {wanted} does not exist yet; the next one will be {coming}");
                return Err(Error::new(ErrorKind::InvalidInput, text));
            }
            let next = if skip_lost { wanted.max(oldest) } else { wanted };
            let start = WatchFrom { previous, ..WatchFrom::sequence(next) };
            let mut watch = client.watch_in_namespace(name, filter.clone(), start).with_progress();
            // The first event says that a node has accepted the watch.
            match client.drive(watch.next()).await {
                Some(Err(failure)) if failure.kind() != FailureKind::Pruned || refused == Some(next) => {
                    return Err(failure.into());
                }
                Some(Err(_)) => refused = Some(next),
                Some(Ok(_)) | None => {
                    let began_late = next != wanted;
                    return Ok(Self {
                        client: client.clone(),
                        watch: Some(watch),
                        next,
                        skip_lost,
                        began_late,
                    });
                }
            }
        }
    }

    fn event(&self, event: WatchEvent) -> Result<Event> {
        Ok(match event {
            WatchEvent::Commit(commit) => Event::Commit(commit_of(commit)),
            WatchEvent::Expired(WatchedExpiry { key, sequence, deadline_ns }) => {
                Event::Expired { key, deadline: deadline_ns, sequence }
            }
            WatchEvent::Watching(next) => Event::Progress(next),
            WatchEvent::Lost(oldest) if self.skip_lost => Event::Lost(oldest),
            WatchEvent::Lost(oldest) => return Err(lost(self.next, oldest)),
        })
    }
}

impl Stream for RemoteWatch {
    type Item = Result<Event>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        if std::mem::take(&mut this.began_late) {
            return Poll::Ready(Some(Ok(Event::Lost(this.next))));
        }
        let Some(watch) = &mut this.watch else { return Poll::Ready(None) };
        let event = ready!(pin!(this.client.drive(watch.next())).poll(context));
        let next = watch.resume_at();
        let event = event.map(|event| this.event(event?));
        match event {
            Some(Ok(_)) => this.next = next.unwrap_or(this.next),
            Some(Err(_)) | None => this.watch = None,
        }
        Poll::Ready(event)
    }
}

impl pentad_keyspace::Watch for RemoteWatch {
    fn resume_at(&self) -> u64 {
        self.next
    }
}

/// Streams the retained commits from `from` up to the present, for
/// [`Keyspace::commits`](pentad_keyspace::Keyspace::commits).
pub(super) async fn commits(client: &Client, name: &str, from: u64) -> Result<Items<Commit>> {
    let LogEnds { oldest, coming } = LogEnds::of(&client.keys().in_namespace(name).extent().await?);
    let client = client.clone();
    let name = name.to_owned();
    let commits = stream::try_unfold((from.max(oldest), None), move |(next, mut open)| {
        let client = client.clone();
        let name = name.clone();
        async move {
            let mut position = next;
            while position < coming {
                let start = WatchFrom { until_now: true, whole_log: true, ..WatchFrom::sequence(position) };
                let watch = open
                    .get_or_insert_with(|| client.watch_in_namespace(&name, crate::WatchFilter::All, start));
                match client.drive(watch.next()).await.transpose()? {
                    Some(WatchEvent::Commit(commit)) if commit.sequence < coming => {
                        let next = commit.sequence + 1;
                        return Ok(Some((commit_of(commit), (next, open))));
                    }
                    Some(WatchEvent::Commit(_)) => break,
                    Some(WatchEvent::Lost(oldest)) => return Err(lost(position, oldest)),
                    Some(WatchEvent::Watching(_) | WatchEvent::Expired(_)) => {}
                    // The node lags behind, so a new watch continues at the next node.
                    None => {
                        position = watch.resume_at().unwrap_or(position);
                        open = None;
                    }
                }
            }
            Ok(None)
        }
    });
    Ok(commits.boxed())
}

/// The two ends of the batch log.
struct LogEnds {
    /// The oldest retained commit, or `coming` if the log is empty.
    oldest: u64,
    /// The sequence that the next commit will get.
    coming: u64,
}

impl LogEnds {
    fn of(extent: &ExtentResponse) -> Self {
        let coming = extent.sequence + 1;
        Self { oldest: extent.oldest_batch.unwrap_or(coming), coming }
    }
}

fn lost(next: u64, oldest: u64) -> Error {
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
