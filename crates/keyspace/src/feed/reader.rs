//! Reads the keys of new commits, and finds their watches.
//!
//! Invariant: the queue of a subscriber gets each of its events that the reader passes, in order.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use futures_util::StreamExt as _;

use super::queue::{Notice, Queue, push, push_expiry};
use crate::error::Result;
use crate::range::KeyRange;
use crate::watch::{Event, Watch, WatchRequest};

/// Opens watches in one generation of a shared store, and keeps its files. The compaction of another process begins
/// a new generation, which lacks the previous values of earlier commits.
pub type Generation = Arc<dyn Fn(WatchRequest) -> Result<Box<dyn Watch>> + Send + Sync>;

pub(super) struct Subscriber {
    pub(super) range: KeyRange,
    pub(super) queue: Queue,
    pub(super) needs_previous: bool,
    /// The generation in which `queue` begins, if the watch needs previous values.
    pub(super) generation: Option<Generation>,
    pub(super) waker: Option<Waker>,
}

pub(super) struct Reader {
    pub(super) log: Box<dyn Watch>,
    pub(super) end: Option<Result<()>>,
    /// By a prefix of all their keys, and a number.
    pub(super) subscribers: BTreeMap<(Bytes, u64), Subscriber>,
    pub(super) last_number: u64,
    pub(super) task: Waker,
}

impl Reader {
    /// Reads the log to its end. The caller must wake `wakers`.
    pub(super) fn read(&mut self, wakers: &mut Vec<Waker>) {
        while self.end.is_none() {
            let Poll::Ready(next) = self.log.poll_next_unpin(&mut Context::from_waker(&self.task)) else {
                break;
            };
            match next {
                Some(Ok(Event::Commit(commit))) => commit.changes.iter().for_each(|change| {
                    self.notify(&change.key, wakers, |queue| {
                        push(queue, commit.sequence..commit.sequence + 1)
                    });
                }),
                Some(Ok(ref event @ Event::Expired { ref key, .. })) => {
                    let passed = self.log.resume_at();
                    self.notify(key, wakers, |queue| push_expiry(queue, key, event.clone(), passed));
                }
                Some(Ok(event)) => self.subscribers.values_mut().for_each(|subscriber| {
                    subscriber.queue.push_back(Notice::Event(event.clone()));
                    wakers.extend(subscriber.waker.take());
                }),
                end => {
                    self.end = Some(end.transpose().map(drop));
                    wakers.extend(self.subscribers.values_mut().filter_map(|it| it.waker.take()));
                }
            }
        }
    }

    /// Visits the prefixes of `key` from the longest one down, and jumps over all other subscribers.
    fn notify(&mut self, key: &Bytes, wakers: &mut Vec<Waker>, add: impl Fn(&mut Queue)) {
        let mut longest = Some(key.len());
        while let Some(length) = longest.take() {
            for ((prefix, _), it) in self.subscribers.range_mut(..(key.slice(..length), u64::MAX)).rev() {
                if !key.starts_with(prefix) {
                    longest = Some(key.iter().zip(prefix).take_while(|(a, b)| a == b).count());
                    break;
                } else if it.range.holds(key) {
                    add(&mut it.queue);
                    if it.needs_previous && it.generation.is_none() {
                        it.generation = self.log.generation();
                    }
                    wakers.extend(it.waker.take());
                }
            }
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.task.wake_by_ref();
    }
}
