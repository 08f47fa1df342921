//! A node that speaks the protocol, and clients of its services.

use std::time::Duration;

use futures_util::future::join_all;
use pentad_client::wire::Role;
use pentad_cluster_backend::{Node, NodeBuilder};
use pentad_etcd::Etcd;
use pentad_etcd::wire::watch_request::RequestUnion;
use pentad_etcd::wire::{
    DeleteRangeRequest, PutRequest, RangeRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest,
    WatchResponse, kv_client::KvClient, watch_client::WatchClient,
};
use pentad_testkit::{PATIENCE, eventually, free_address};
use pentad_testkit_nodes::Member;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::metadata::MetadataMap;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status, Streaming};

/// A node in its own directory.
pub(crate) struct Served {
    pub(crate) node: Member,
    pub(crate) channel: Channel,
    pub(crate) address: String,
}

impl Served {
    pub(crate) async fn start() -> Self {
        Self::serve(Member::start(&Self::options).await).await
    }

    fn options(builder: NodeBuilder) -> NodeBuilder {
        builder.whole_history(true)
    }

    pub(crate) async fn serve(node: Member) -> Self {
        let address = free_address();
        node.serve_protocol(&address, Etcd::default()).await.unwrap();
        Self { node, channel: connect(&address), address }
    }

    /// Three voters. The first one leads.
    pub(crate) async fn three() -> Vec<Self> {
        join_all(Member::three(Self::options).await.map(Self::serve)).await
    }

    pub(crate) async fn join_two(first: &Node) -> Vec<Self> {
        join_all(Member::join_two(first, Self::options).await.map(Self::serve)).await
    }

    pub(crate) async fn restart_after(&mut self, pause: Duration) {
        self.node.shutdown().await;
        sleep(pause).await;
        self.node.resume();
        eventually("the port is free", async || {
            self.node.serve_protocol(&self.address, Etcd::default()).await.is_ok()
        })
        .await;
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.node.status().role() == Role::Leader
    }

    pub(crate) fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channel.clone())
    }
}

pub(crate) fn connect(address: &str) -> Channel {
    Endpoint::from_shared(format!("http://{address}")).unwrap().connect_lazy()
}

/// A stream of watches.
pub(crate) struct Watching {
    requests: mpsc::UnboundedSender<WatchRequest>,
    pub(crate) responses: Streaming<WatchResponse>,
}

impl Watching {
    pub(crate) async fn open(channel: &Channel, first: WatchCreateRequest) -> Result<Self, Status> {
        Self::open_with(channel, first, MetadataMap::new()).await
    }

    /// Opens a stream that fails while the node knows no leader.
    pub(crate) async fn open_with_leader(
        channel: &Channel,
        first: WatchCreateRequest,
    ) -> Result<Self, Status> {
        let mut metadata = MetadataMap::new();
        metadata.insert("hasleader", "true".parse().unwrap());
        Self::open_with(channel, first, metadata).await
    }

    async fn open_with(
        channel: &Channel,
        first: WatchCreateRequest,
        metadata: MetadataMap,
    ) -> Result<Self, Status> {
        let (requests, sent) = mpsc::unbounded_channel();
        requests.send(WatchRequest { request_union: Some(RequestUnion::CreateRequest(first)) }).unwrap();
        let mut request = Request::new(UnboundedReceiverStream::new(sent));
        *request.metadata_mut() = metadata;
        Ok(Self { requests, responses: WatchClient::new(channel.clone()).watch(request).await?.into_inner() })
    }

    pub(crate) fn create(&self, request: WatchCreateRequest) {
        self.requests
            .send(WatchRequest { request_union: Some(RequestUnion::CreateRequest(request)) })
            .unwrap();
    }

    /// If the stream has ended, its responses say so.
    pub(crate) fn ask_for_progress(&self) {
        drop(self.requests.send(WatchRequest {
            request_union: Some(RequestUnion::ProgressRequest(WatchProgressRequest {})),
        }));
    }

    pub(crate) async fn next(&mut self) -> Result<WatchResponse, Status> {
        Ok(timeout(PATIENCE, self.responses.message())
            .await
            .expect("it comes in time")?
            .expect("the stream goes on"))
    }
}

/// A watch of all keys, with previous values.
pub(crate) fn everything() -> WatchCreateRequest {
    WatchCreateRequest { range_end: vec![0].into(), prev_kv: true, ..Default::default() }
}

pub(crate) fn put(key: &str, value: &str) -> PutRequest {
    PutRequest { key: key.to_owned().into(), value: value.to_owned().into(), ..PutRequest::default() }
}

pub(crate) fn get(key: &str) -> RangeRequest {
    RangeRequest { key: key.to_owned().into(), ..RangeRequest::default() }
}

pub(crate) fn prefix(key: &str) -> RangeRequest {
    RangeRequest { range_end: end_of(key), ..get(key) }
}

pub(crate) fn delete(key: &str) -> DeleteRangeRequest {
    DeleteRangeRequest { key: key.to_owned().into(), ..DeleteRangeRequest::default() }
}

/// The first key after all keys that begin with `prefix`.
pub(crate) fn end_of(prefix: &str) -> bytes::Bytes {
    let mut end = prefix.as_bytes().to_vec();
    *end.last_mut().unwrap() += 1;
    end.into()
}
