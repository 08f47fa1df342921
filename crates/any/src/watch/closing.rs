//! Ends the watches of a client when its store is closed. A directory ends its own.

use std::pin::Pin;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Context, Poll};

use futures_util::task::AtomicWaker;
use futures_util::{Stream, StreamExt as _};
use pentad_keyspace::{Error, ErrorKind, Event, Result, Watch};

/// The open watches of a store and of its namespaces.
#[derive(Debug, Default)]
pub(crate) struct OpenWatches(Mutex<Vec<Weak<Signal>>>);

#[derive(Debug, Default)]
struct Signal {
    is_closed: AtomicBool,
    waker: AtomicWaker,
}

impl OpenWatches {
    /// The watch of `opening`. A close during the opening ends it too.
    pub(crate) async fn add(
        &self,
        opening: impl Future<Output = Result<Box<dyn Watch>>>,
    ) -> Result<Box<dyn Watch>> {
        let signal = self.new_signal();
        Ok(Box::new(ClosingWatch { events: Ok(opening.await?), signal }))
    }

    fn new_signal(&self) -> Arc<Signal> {
        let mut signals = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if signals.len() == signals.capacity() {
            signals.retain(|signal| signal.strong_count() > 0);
            // As many calls as there are open watches share the cost of the next sweep.
            let open = signals.len();
            signals.reserve(open);
        }
        let signal = Arc::default();
        signals.push(Arc::downgrade(&signal));
        signal
    }

    pub(crate) fn close(&self) {
        let signals = std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner));
        for signal in signals.iter().filter_map(Weak::upgrade) {
            signal.is_closed.store(true, SeqCst);
            signal.waker.wake();
        }
    }
}

struct ClosingWatch {
    /// After the close, only the position remains.
    events: Result<Box<dyn Watch>, u64>,
    signal: Arc<Signal>,
}

impl Stream for ClosingWatch {
    type Item = Result<Event>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        let Ok(events) = &mut this.events else { return Poll::Ready(None) };
        this.signal.waker.register(context.waker());
        if !this.signal.is_closed.load(SeqCst) {
            return events.poll_next_unpin(context);
        }
        this.events = Err(events.resume_at());
        Poll::Ready(Some(Err(Error::new(ErrorKind::Closed, "the store of this watch was closed"))))
    }
}

impl Watch for ClosingWatch {
    fn resume_at(&self) -> u64 {
        self.events.as_ref().map_or_else(|position| *position, |events| events.resume_at())
    }
}
