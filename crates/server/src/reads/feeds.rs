//! `Feeds`: one reader of the log for each watched namespace, whatever the protocols of its watches.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt as _;
use pentad_keyspace::feed::Feed;
use pentad_keyspace::{KeyRange, Result, Watch, WatchRequest};
use tokio::runtime::Handle;

use crate::backend::Source;

/// A feed keeps its index of past commits at most this long.
const HISTORY_LIFETIME: Duration = Duration::from_secs(10);

/// By the address of the generation, and the namespace.
#[derive(Default)]
pub(crate) struct Feeds(Mutex<BTreeMap<(usize, String), Weak<Feed>>>);

impl Feeds {
    /// Opens a watch, which may leave out the commits that change no key of `range`. A bucket has no feed.
    pub(crate) async fn watch(
        &self,
        runtime: &Handle,
        source: &Source,
        request: WatchRequest,
        range: Option<KeyRange>,
    ) -> Result<Box<dyn Watch>> {
        // The store checks the request.
        let direct = source.keyspace.watch(request.clone()).await?;
        let Some(files) = source.keyspace.files() else { return Ok(direct) };
        let generation = source.generation.as_ref().map_or(0, |it| Arc::as_ptr(it).addr());
        let name = (generation, source.keyspace.name().to_owned());
        let mut feeds = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let feed = match feeds.get(&name).and_then(Weak::upgrade) {
            Some(feed) if !feed.has_ended() => feed,
            _ => {
                let feed = Feed::open(files)?;
                runtime.spawn(drive(Arc::downgrade(&feed)).boxed());
                feeds.retain(|_, feed| feed.strong_count() > 0);
                feeds.insert(name, Arc::downgrade(&feed));
                feed
            }
        };
        drop(feeds);
        let first = request.from.unwrap_or(direct.resume_at());
        Ok(feed.subscribe(Arc::clone(&source.keyspace), request, first, range))
    }
}

/// Ends with the last watch of the feed.
async fn drive(feed: Weak<Feed>) {
    let mut timer =
        tokio::time::interval_at(tokio::time::Instant::now() + HISTORY_LIFETIME, HISTORY_LIFETIME);
    poll_fn(|context| {
        let Some(feed) = feed.upgrade() else { return Poll::Ready(()) };
        feed.drive(context.waker());
        while timer.poll_tick(context).is_ready() {
            feed.forget_history();
        }
        Poll::Pending
    })
    .await;
}
