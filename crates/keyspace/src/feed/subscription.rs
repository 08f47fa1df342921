//! `Feed`, and its watches. They read only the commits that the feed names.
//!
//! Invariant: a pending subscription has reported every commit that the store had before the poll.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};

use super::history::History;
use super::queue::{Notice, Queue};
use super::reader::{Generation, Reader, Subscriber};
use crate::blocking::wait;
use crate::error::{Error, ErrorKind, Result};
use crate::files::Files;
use crate::keyspace::Keyspace;
use crate::range::KeyRange;
use crate::watch::{Event, Watch, WatchFilter, WatchRequest};

/// The shared reader of one namespace. Its watches keep it alive, and a task has to [drive](Feed::drive) it.
pub struct Feed {
    reader: Mutex<Reader>,
    history: Mutex<History>,
}

impl std::fmt::Debug for Feed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Feed").finish_non_exhaustive()
    }
}

impl Feed {
    pub fn open(files: &dyn Files) -> Result<Arc<Self>> {
        let (log, subscribers, task) = (files.watch_keys(None)?, BTreeMap::new(), Waker::noop().clone());
        let reader = Mutex::new(Reader { log, end: None, subscribers, last_number: 0, task });
        Ok(Arc::new(Self { reader, history: Mutex::default() }))
    }

    /// Wakes the watches that have news. Wakes `task` after the next commit, and when the feed is dropped.
    pub fn drive(&self, task: &Waker) {
        lock(&self.reader).task.clone_from(task);
        self.advance(|_| ());
    }

    /// Whether the log has ended, for example because the store was closed or the namespace dropped.
    pub fn has_ended(&self) -> bool {
        self.advance(|reader| reader.end.is_some())
    }

    /// Frees the index of past commits.
    pub fn forget_history(&self) {
        *lock(&self.history) = History::default();
    }

    /// A watch of the feed's keyspace from the commit `next` on. It may leave out the commits that change no key of
    /// `range`. Do not poll it after an error.
    pub fn subscribe(
        self: Arc<Self>,
        keyspace: Arc<dyn Keyspace>,
        request: WatchRequest,
        next: u64,
        range: Option<KeyRange>,
    ) -> Box<dyn Watch> {
        let prefix = match &request.filter {
            WatchFilter::All => Bytes::new(),
            WatchFilter::Key(prefix) | WatchFilter::Prefix(prefix) => prefix.clone(),
        };
        let range = range.unwrap_or_else(|| request.filter.range());
        let subscriber = Subscriber {
            range: range.clone(),
            queue: Queue::new(),
            needs_previous: request.previous,
            generation: None,
            waker: None,
        };
        let (id, end, generation) = self.advance(|reader| {
            reader.last_number += 1;
            reader.subscribers.insert((prefix.clone(), reader.last_number), subscriber);
            let generation = reader.log.generation().filter(|_| request.previous);
            ((prefix, reader.last_number), reader.log.resume_at(), generation)
        });
        let has_all_keys = range.holds(b"") && range.end == KeyRange::ALL.end;
        let queue = match keyspace.files().filter(|_| next < end && !has_all_keys) {
            Some(files) => {
                lock(&self.history).select(&|from| files.watch_keys(Some(from)), next..end, &id.0, &range)
            }
            None => [Notice::Commits(next..end)].into(),
        };
        Box::new(Subscription {
            feed: self,
            id,
            keyspace,
            request,
            queue,
            log: None,
            generation,
            next,
            has_reported_loss: false,
        })
    }

    /// Reads the log to its end, and then calls `access`.
    fn advance<T>(&self, access: impl FnOnce(&mut Reader) -> T) -> T {
        let (mut reader, mut wakers) = (lock(&self.reader), Vec::new());
        reader.read(&mut wakers);
        let result = access(&mut reader);
        // A waker may call back.
        drop(reader);
        wakers.into_iter().for_each(Waker::wake);
        result
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

struct Subscription {
    feed: Arc<Feed>,
    id: (Bytes, u64),
    keyspace: Arc<dyn Keyspace>,
    request: WatchRequest,
    queue: Queue,
    /// Reads the first span of `queue`.
    log: Option<Box<dyn Watch>>,
    /// Has the previous values of that span. An idle watch keeps no generation.
    generation: Option<Generation>,
    next: u64,
    /// Whether the last event was a loss. The log and the feed may both notice it.
    has_reported_loss: bool,
}

impl Stream for Subscription {
    type Item = Result<Event>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Self { feed, id, keyspace, request, queue, log, generation, next, has_reported_loss } =
            self.get_mut();
        let event = loop {
            match queue.pop_front() {
                None => {
                    // This may unmap files, so it precedes the lock.
                    *generation = None;
                    let (passed, end) = feed.advance(|reader| {
                        let me = reader.subscribers.get_mut(id).expect("only the drop removes it");
                        *queue = std::mem::take(&mut me.queue);
                        *generation = me.generation.take();
                        me.waker = Some(context.waker().clone());
                        (reader.log.resume_at(), reader.end.clone())
                    });
                    if queue.is_empty() {
                        *next = passed.max(*next);
                        return end.map_or(Poll::Pending, |end| Poll::Ready(end.err().map(Err)));
                    }
                }
                Some(Notice::Commits(span)) if span.start.max(*next) >= span.end => *log = None,
                Some(Notice::Commits(span)) => {
                    *next = span.start.max(*next);
                    let open = || {
                        let request = WatchRequest { from: Some(*next), ..request.clone() };
                        match generation {
                            Some(open) => open(request),
                            None => wait(keyspace.watch(request)),
                        }
                    };
                    let mut watch = log.take().map_or_else(open, Ok)?;
                    let Poll::Ready(Some(event)) = watch.poll_next_unpin(context)? else { continue };
                    if matches!(&event, Event::Commit(commit) if commit.sequence >= span.end) {
                        continue;
                    }
                    if request.previous {
                        *generation = watch.generation();
                    }
                    let passed = log.insert(watch).resume_at();
                    queue.push_front(Notice::Commits(span));
                    // The feed reports the expiries.
                    if !matches!(event, Event::Expired { .. }) {
                        *next = passed;
                        break event;
                    }
                }
                Some(Notice::Event(Event::Lost(oldest))) if !request.skip_lost => {
                    let text = match oldest > *next {
                        true => {
                            format!("commit {next} was pruned, the oldest is {oldest}; resume at {oldest}")
                        }
                        false => {
                            format!("this watch was too slow for the keys that expire; resume at {next}")
                        }
                    };
                    return Poll::Ready(Some(Err(Error::new(ErrorKind::NotRetained, text))));
                }
                Some(Notice::Event(Event::Lost(oldest))) if *has_reported_loss && oldest <= *next => {}
                Some(Notice::Event(Event::Lost(oldest))) => {
                    *next = oldest.max(*next);
                    break Event::Lost(*next);
                }
                Some(Notice::Event(event)) => break event,
            }
        };
        *has_reported_loss = matches!(event, Event::Lost(_));
        Poll::Ready(Some(Ok(event)))
    }
}

impl Watch for Subscription {
    fn resume_at(&self) -> u64 {
        self.next
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        // The waker is dropped outside of the lock.
        let _subscriber = lock(&self.feed.reader).subscribers.remove(&self.id);
    }
}
