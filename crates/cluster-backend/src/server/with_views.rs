//! `WithViews`: adds the calls on held views to the handler of one client.
//!
//! Invariant: the views stay until the client releases them or the last clone is dropped.

use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Either, ready};
use pentad_client::wire::complete::reply::Kind;
use pentad_client::wire::complete::{
    Call, NewestFirstRequest, Reply, ViewCall, ViewResponse, WatchRequest, call,
};
use pentad_client::{Failure, InterfaceLimits};
use tokio::runtime::Handle;

use crate::calls::{reply_to, unknown_kind};
use crate::handler::{Authorized, CallHandler};
use crate::keyspace::{HeldViews, Host};
use crate::state::{ServiceLimits, Shared};

#[derive(Clone)]
pub(super) struct WithViews<A> {
    pub(super) handler: Authorized<A>,
    pub(super) views: HeldViews,
    /// The node that reads the views; `None` for a server that has no views, like an older node.
    pub(super) node: Option<Arc<Shared>>,
}

impl<A: CallHandler> WithViews<A> {
    fn view(&self, number: u64, call: ViewCall) -> BoxFuture<'static, Reply> {
        let answering = match (self.views.releases(&call), self.host()) {
            (true, _) => ready(Ok(ViewResponse::default())).boxed(),
            (false, None) => return ready(unknown_kind(number)).boxed(),
            (false, Some(host)) => match self.handler.access().count() {
                Ok(()) => self.views.answer(host, call),
                Err(failure) => ready(Err(failure)).boxed(),
            },
        };
        answering.map(move |page| reply_to(number, page.map_or_else(Kind::Failure, Kind::View))).boxed()
    }

    fn host(&self) -> Option<Host> {
        let (shared, runtime) = (self.node.clone()?, Handle::try_current().ok()?);
        Some(Host {
            shared,
            access: self.handler.access().uncounted(),
            limits: InterfaceLimits::default(),
            runtime,
        })
    }
}

impl<A: CallHandler> CallHandler for WithViews<A> {
    type Watching = <Authorized<A> as CallHandler>::Watching;
    type NewestFirst = <Authorized<A> as CallHandler>::NewestFirst;

    fn call(&self, call: Call) -> impl Future<Output = Reply> + Send + 'static {
        match call {
            Call { number, kind: Some(call::Kind::View(view)), .. } => Either::Left(self.view(number, view)),
            call => Either::Right(self.handler.call(call)),
        }
    }

    async fn watch(&self, namespace: String, request: WatchRequest) -> Result<Self::Watching, Failure> {
        self.handler.watch(namespace, request).await
    }

    async fn newest_first(&self, request: NewestFirstRequest) -> Result<Self::NewestFirst, Failure> {
        self.handler.newest_first(request).await
    }

    fn check_stream(&self, cluster_id: &[u8], group_id: u64) -> Result<(), Failure> {
        self.handler.check_stream(cluster_id, group_id)
    }

    fn limits(&self) -> ServiceLimits {
        self.handler.limits()
    }
}
