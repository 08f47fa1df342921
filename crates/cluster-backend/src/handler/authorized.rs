//! `Authorized`: answers the calls that the client's token permits.
//!
//! Invariant: each call is checked immediately before it is executed, and each message of a watch before it
//! is sent. Revoking a token therefore also ends its open streams.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::future::Either;
use futures_util::{Stream, StreamExt as _};
use pentad_client::Failure;
use pentad_client::wire::complete::reply::Kind;
use pentad_client::wire::complete::watch_request::Filter;
use pentad_client::wire::complete::{Call, NewestFirstRequest, Reply, WatchRequest};
use tonic::Request;

use super::call_handler::CallHandler;
use super::summaries::Summary;
use crate::access::Access;
use crate::calls::reply_to;
use crate::raft::offset_of_commits;
use crate::state::ServiceLimits;

/// The rights that the guard has found for a request. Only tests run without a guard, with full access.
pub(crate) fn access_of<T>(request: &Request<T>) -> Access {
    request.extensions().get::<Access>().cloned().unwrap_or_default()
}

/// A service, and the rights of one client.
#[derive(Clone)]
pub(crate) struct Authorized<A> {
    handler: A,
    access: Access,
}

impl<A: CallHandler> Authorized<A> {
    /// Limits `handler` to the rights of this request.
    pub(crate) fn new<T>(handler: &A, request: &Request<T>) -> Self {
        Self::with_access(handler, access_of(request))
    }

    /// Limits `handler` to the calls that `access` permits.
    pub(crate) fn with_access(handler: &A, access: Access) -> Self {
        Self { handler: handler.clone(), access }
    }

    /// The rights of the client.
    pub(crate) fn access(&self) -> &Access {
        &self.access
    }
}

impl<A: CallHandler> CallHandler for Authorized<A> {
    type Watching = CheckedStream<A::Watching>;
    type NewestFirst = CheckedStream<A::NewestFirst>;

    fn call(&self, mut call: Call) -> impl Future<Output = Reply> + Send + 'static {
        let number = call.number;
        let checked = call
            .kind
            .as_mut()
            .map_or(Ok(()), |kind| self.access.narrow_deletes(kind).and_then(|()| self.access.check(kind)));
        let checked = checked.and_then(|()| self.access.count());
        let answering =
            checked.and_then(|()| Summary::of(&call, &self.access)).map(|summary| match summary {
                // Boxed, because the future of every call is as large as its largest path.
                Some(summary) => Either::Left(Box::pin(summary.answer(self.handler.clone()))),
                None => Either::Right(self.handler.call(call)),
            });
        let access = self.access.clone();
        async move {
            let mut answer = match answering {
                Ok(answering) => answering.await,
                Err(failure) => return reply_to(number, Kind::Failure(failure)),
            };
            if let Some(Kind::Namespaces(namespaces)) = &mut answer.kind
                && let Err(failure) = access.hide(namespaces)
            {
                return reply_to(number, Kind::Failure(failure));
            }
            if let Some(Kind::Write(result)) = &mut answer.kind
                && result.tail > 0
                && !access.covers_all_keys()
            {
                result.tail = offset_of_commits(result.last_sequence);
            }
            answer
        }
    }

    async fn watch(&self, namespace: String, request: WatchRequest) -> Result<Self::Watching, Failure> {
        let prefix = match &request.filter {
            Some(Filter::Key(key) | Filter::Prefix(key)) => key.clone(),
            None => bytes::Bytes::new(),
        };
        self.access.check_stream_rights(&namespace, &prefix)?;
        self.access.count()?;
        let stream = self.handler.watch(namespace, request).await?;
        Ok(CheckedStream { stream: Some(Box::pin(stream)), access: self.access.clone() })
    }

    async fn newest_first(&self, request: NewestFirstRequest) -> Result<Self::NewestFirst, Failure> {
        self.access.check_stream_rights(&request.namespace, b"")?;
        self.access.count()?;
        let stream = self.handler.newest_first(request).await?;
        Ok(CheckedStream { stream: Some(Box::pin(stream)), access: self.access.clone() })
    }

    fn check_stream(&self, cluster_id: &[u8], group_id: u64) -> Result<(), Failure> {
        self.handler.check_stream(cluster_id, group_id)
    }

    fn limits(&self) -> ServiceLimits {
        self.handler.limits()
    }
}

/// A stream that ends when its token becomes invalid.
pub(crate) struct CheckedStream<S> {
    stream: Option<Pin<Box<S>>>,
    access: Access,
}

impl<T, S: Stream<Item = Result<T, Failure>>> Stream for CheckedStream<S> {
    type Item = Result<T, Failure>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(stream) = &mut self.stream else { return Poll::Ready(None) };
        let message = std::task::ready!(stream.poll_next_unpin(context));
        if let Err(failure) = self.access.check_scope(None) {
            self.stream = None;
            return Poll::Ready(Some(Err(failure)));
        }
        Poll::Ready(message)
    }
}
