//! `Admitted`: answers the calls that the client's token permits.
//!
//! Invariant: each call is checked immediately before it is executed, and each message of a watch before it
//! is sent. Revoking a token therefore also ends its open streams.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::future::{BoxFuture, Either, ready};
use futures_util::{FutureExt as _, Stream, StreamExt as _};
use pentad_client::Failure;
use pentad_client::wire::complete::{
    Call, NewestFirstRequest, Reply, ViewCall, ViewResponse, WatchRequest, call, reply::Kind,
    watch_request::Filter,
};
use tonic::Request;

use super::Answers;
use super::answers::{reply, unknown_kind};
use super::limits::ServiceLimits;
use super::summaries::Summary;
use crate::access::Access;
use crate::keyspace::{HeldViews, ViewRoom};
use crate::raft::offset_of_commits;

/// The rights that the guard has found for a request. Only tests run without a guard, with full access.
pub(super) fn access_of<T>(request: &Request<T>) -> Access {
    request.extensions().get::<Access>().cloned().unwrap_or_default()
}

/// A service, and the rights of one client.
#[derive(Clone)]
pub(crate) struct Admitted<A> {
    answers: A,
    access: Access,
    views: Option<HeldViews>,
}

impl<A: Answers> Admitted<A> {
    /// Limits `answers` to the rights of this request.
    pub(super) fn new<T>(answers: &A, request: &Request<T>) -> Self {
        Self::with_access(answers, access_of(request))
    }

    /// The answers of `answers` that `access` permits.
    pub(crate) fn with_access(answers: &A, access: Access) -> Self {
        Self { answers: answers.clone(), access, views: None }
    }

    /// Answers calls on views too, and holds the views until the last clone is dropped.
    pub(super) fn holding(self, room: &ViewRoom) -> Self {
        Self { views: Some(HeldViews::new(room.clone())), ..self }
    }

    fn view(&self, views: &HeldViews, number: u64, call: ViewCall) -> BoxFuture<'static, Reply> {
        let answering = match (views.releases(&call), self.answers.host(self.access.uncounted())) {
            (true, _) => ready(Ok(ViewResponse::default())).boxed(),
            (false, None) => return ready(unknown_kind(number)).boxed(),
            (false, Some(host)) => match self.access.count() {
                Ok(()) => views.answer(host, call),
                Err(failure) => ready(Err(failure)).boxed(),
            },
        };
        answering.map(move |page| reply(number, page.map_or_else(Kind::Failure, Kind::View))).boxed()
    }
}

impl<A: Answers> Answers for Admitted<A> {
    type Watching = CheckedStream<A::Watching>;
    type NewestFirst = CheckedStream<A::NewestFirst>;

    fn call(&self, call: Call) -> impl Future<Output = Reply> + Send + 'static {
        let number = call.number;
        let mut call = match (&self.views, call) {
            (Some(views), Call { kind: Some(call::Kind::View(view)), .. }) => {
                return Either::Left(self.view(views, number, view));
            }
            (_, call) => call,
        };
        let judged = call
            .kind
            .as_mut()
            .map_or(Ok(()), |kind| self.access.narrow_deletes(kind).and_then(|()| self.access.check(kind)));
        let judged = judged.and_then(|()| self.access.count());
        let answering = judged.and_then(|()| Summary::of(&call, &self.access)).map(|summary| match summary {
            // Boxed, because the future of every call is as large as its largest path.
            Some(summary) => Either::Left(Box::pin(summary.answer(self.answers.clone()))),
            None => Either::Right(self.answers.call(call)),
        });
        let access = self.access.clone();
        Either::Right(async move {
            let mut answer = match answering {
                Ok(answering) => answering.await,
                Err(failure) => return reply(number, Kind::Failure(failure)),
            };
            if let Some(Kind::Namespaces(namespaces)) = &mut answer.kind
                && let Err(failure) = access.hide(namespaces)
            {
                return reply(number, Kind::Failure(failure));
            }
            if let Some(Kind::Write(result)) = &mut answer.kind
                && result.tail > 0
                && !access.covers_all_keys()
            {
                result.tail = offset_of_commits(result.last_sequence);
            }
            answer
        })
    }

    async fn watch(&self, namespace: String, request: WatchRequest) -> Result<Self::Watching, Failure> {
        let prefix = match &request.filter {
            Some(Filter::Key(key) | Filter::Prefix(key)) => key.clone(),
            None => bytes::Bytes::new(),
        };
        self.access.check_told(&namespace, &prefix)?;
        self.access.count()?;
        let told = self.answers.watch(namespace, request).await?;
        Ok(CheckedStream { told: Some(Box::pin(told)), access: self.access.clone() })
    }

    async fn newest_first(&self, request: NewestFirstRequest) -> Result<Self::NewestFirst, Failure> {
        self.access.check_told(&request.namespace, b"")?;
        self.access.count()?;
        let told = self.answers.newest_first(request).await?;
        Ok(CheckedStream { told: Some(Box::pin(told)), access: self.access.clone() })
    }

    fn check_stream(&self, cluster_id: &[u8], group_id: u64) -> Result<(), Failure> {
        self.answers.check_stream(cluster_id, group_id)
    }

    fn limits(&self) -> ServiceLimits {
        self.answers.limits()
    }
}

/// A stream that ends when its token becomes invalid.
pub(crate) struct CheckedStream<S> {
    told: Option<Pin<Box<S>>>,
    access: Access,
}

impl<T, S: Stream<Item = Result<T, Failure>>> Stream for CheckedStream<S> {
    type Item = Result<T, Failure>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(told) = &mut self.told else { return Poll::Ready(None) };
        let message = std::task::ready!(told.poll_next_unpin(context));
        if let Err(failure) = self.access.check_scope(None) {
            self.told = None;
            return Poll::Ready(Some(Err(failure)));
        }
        Poll::Ready(message)
    }
}
