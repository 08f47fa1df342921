//! `CallHandler` for the node itself.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::Stream;
use futures_util::stream::{BoxStream, StreamExt as _, TryStreamExt as _};
use pentad_client::wire::complete::{
    Call, NewestFirstRequest, NewestFirstResponse, Reply, WatchRequest, WatchResponse,
};
use pentad_client::{Consistency, Failure};
use pentad_keyspace::Items;

use super::call_handler::CallHandler;
use crate::bucket::streams;
use crate::error::{Error, ErrorKind, failure_in};
use crate::reads::{Watching, keyspace};
use crate::state::{ServiceLimits, Shared};
use crate::telemetry::OpenGuard;

/// A watch that ends when the node is removed from its cluster, because a removed node receives no new
/// commits.
pub(crate) struct UntilRemoved {
    watching: Option<BoxStream<'static, Result<WatchResponse, Failure>>>,
    removal: Pin<Box<dyn Future<Output = ()> + Send>>,
    shared: Arc<Shared>,
    _open: OpenGuard,
}

impl Stream for UntilRemoved {
    type Item = Result<WatchResponse, Failure>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(watching) = &mut self.watching else { return Poll::Ready(None) };
        // Send the pending events first.
        if let Poll::Ready(message) = Pin::new(watching).poll_next(context) {
            return Poll::Ready(message);
        }
        ready!(self.removal.as_mut().poll(context));
        self.watching = None;
        Poll::Ready(self.shared.check_not_removed().err().map(|error| Err(error.into())))
    }
}

impl CallHandler for Arc<Shared> {
    type Watching = UntilRemoved;
    type NewestFirst = BoxStream<'static, Result<NewestFirstResponse, Failure>>;

    fn call(&self, call: Call) -> impl Future<Output = Reply> + Send + 'static {
        let shared = Self::clone(self);
        async move { shared.answer(call).await }
    }

    /// Streams the commits that this replica applies. The stream ends when a snapshot replaces the store, or
    /// when the node is removed from its cluster. The client then continues from its position, here or at
    /// another node.
    async fn watch(&self, namespace: String, request: WatchRequest) -> Result<UntilRemoved, Failure> {
        self.check_not_removed()?;
        let watching = match self.bucket() {
            Some(server) => with_failures(streams::watch(server, &namespace, request).await)?,
            None => {
                let mut store = self.group()?.view().store();
                if keyspace(&store, &namespace).is_err() {
                    // The replica may not have applied the creation yet, which takes no sequence.
                    store = self.store_for(Consistency::Linearizable, Shared::read_deadline()).await?;
                }
                Watching::new(&keyspace(&store, &namespace)?, request)?.boxed()
            }
        };
        Ok(UntilRemoved {
            watching: Some(watching),
            removal: Box::pin(self.me.removal()),
            shared: Self::clone(self),
            _open: self.telemetry.watches.one(),
        })
    }

    async fn newest_first(&self, request: NewestFirstRequest) -> Result<Self::NewestFirst, Failure> {
        match self.bucket() {
            Some(server) => with_failures(streams::newest_first(server, request).await),
            None => Ok(Shared::newest_first(self, request).await?.boxed()),
        }
    }

    fn check_stream(&self, cluster_id: &[u8], group_id: u64) -> Result<(), Failure> {
        let me = self.me.now();
        if me.cluster_id.is_empty() {
            let text = format!("the node at {} belongs to no cluster yet; ask another one", me.address);
            return Err(Error::new(ErrorKind::Unavailable, text).into());
        }
        if group_id != 0 {
            return Err(Error::new(
                ErrorKind::Mismatch,
                format!("there is no group {group_id} on this node"),
            )
            .into());
        }
        if !cluster_id.is_empty() && cluster_id != me.cluster_id {
            let text = format!("the node at {} belongs to another cluster", me.address);
            return Err(Error::new(ErrorKind::Mismatch, text).into());
        }
        Ok(())
    }

    fn limits(&self) -> ServiceLimits {
        self.service_limits()
    }
}

fn with_failures<T: 'static>(
    items: pentad_keyspace::Result<Items<T>>,
) -> Result<BoxStream<'static, Result<T, Failure>>, Failure> {
    Ok(items.map_err(|error| failure_in(&error))?.map_err(|error| failure_in(&error)).boxed())
}
