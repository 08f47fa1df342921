//! A node that speaks the protocol, and clients of its services.

use std::time::Duration;

use pentad_cluster_backend::Node;
use pentad_etcd::Etcd;
use pentad_etcd::wire::kv_client::KvClient;
use pentad_etcd::wire::{DeleteRangeRequest, PutRequest, RangeRequest};
use tonic::transport::{Channel, Endpoint};

/// A single node in its own directory.
pub(crate) struct Served {
    pub(crate) node: Node,
    pub(crate) channel: Channel,
    _directory: tempfile::TempDir,
}

impl Served {
    pub(crate) async fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let node = Node::builder(directory.path()).start().unwrap();
        node.ready(Duration::from_secs(30)).await.unwrap();
        let address = node.serve_protocol("127.0.0.1:0", Etcd::default()).await.unwrap();
        Self { node, channel: connect(&address.to_string()).await, _directory: directory }
    }

    pub(crate) fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channel.clone())
    }
}

pub(crate) async fn connect(address: &str) -> Channel {
    Endpoint::from_shared(format!("http://{address}")).unwrap().connect().await.unwrap()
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
