//! `CallHandler`: the interface between the service `Keys` and its data. The node implements it; tests use a
//! plain store instead.

use futures_util::Stream;
use pentad_client::Failure;
use pentad_client::wire::complete::{
    Call, NewestFirstRequest, NewestFirstResponse, Reply, WatchRequest, WatchResponse,
};

use crate::state::ServiceLimits;

/// Answers calls and watches.
///
/// The reply has the number of its call and arrives within the call's `timeout_ms`, or within the
/// implementation's own limit if that is lower. The future of a call may be dropped; nobody needs its outcome
/// then.
pub(crate) trait CallHandler: Clone + Send + Sync + Unpin + 'static {
    /// The stream of a watch.
    type Watching: Stream<Item = Result<WatchResponse, Failure>> + Send + 'static;
    /// The stream of entries by age.
    type NewestFirst: Stream<Item = Result<NewestFirstResponse, Failure>> + Send + 'static;

    /// Executes one call.
    fn call(&self, call: Call) -> impl Future<Output = Reply> + Send + 'static;

    /// Starts a watch in a namespace; an empty name means the default keyspace.
    fn watch(
        &self,
        namespace: String,
        request: WatchRequest,
    ) -> impl Future<Output = Result<Self::Watching, Failure>> + Send;

    /// Starts a stream of entries by age.
    fn newest_first(
        &self,
        request: NewestFirstRequest,
    ) -> impl Future<Output = Result<Self::NewestFirst, Failure>> + Send;

    /// Refuses a stream of calls for another cluster or group.
    fn check_stream(&self, cluster_id: &[u8], group_id: u64) -> Result<(), Failure>;

    /// The limits on clients.
    fn limits(&self) -> ServiceLimits {
        ServiceLimits::default()
    }
}
