//! Serves the etcd gRPC services on one connection.

use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use pentad_client::MESSAGE_BYTES_MAX;
use pentad_cluster_backend::{Connection, Gateway, Protocol};
use tonic::service::Routes;

use crate::lease_reaper;
use crate::session::Session;
use crate::wire::{
    auth_server::AuthServer, cluster_server::ClusterServer, kv_server::KvServer, lease_server::LeaseServer,
    maintenance_server::MaintenanceServer, watch_server::WatchServer,
};

/// Streams of one connection.
const STREAMS_MAX: u32 = 1_024;

/// The protocol of etcd v3, for [`Node::serve_protocol`](pentad_cluster_backend::Node::serve_protocol).
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Etcd {}

impl Protocol for Etcd {
    /// Two HTTP/2 frames: empty SETTINGS, and GOAWAY with INADEQUATE_SECURITY.
    const PLAIN_REFUSAL: &'static [u8] =
        b"\0\0\0\x04\0\0\0\0\0\0\0\x32\x07\0\0\0\0\0\0\0\0\0\0\0\0\x0cthis node takes encrypted connections only";

    async fn serve(&self, connection: Connection, gateway: Gateway) {
        let session = Session { unchecked: gateway.trusted().keyspace(), gateway };
        let services =
            Routes::new(KvServer::new(session.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX))
                .add_service(WatchServer::new(session.clone()))
                .add_service(LeaseServer::new(session.clone()))
                .add_service(ClusterServer::new(session.clone()))
                .add_service(MaintenanceServer::new(session.clone()))
                .add_service(AuthServer::new(session));
        let served = http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .max_concurrent_streams(STREAMS_MAX)
            .serve_connection(TokioIo::new(connection), TowerToHyperService::new(services))
            .await;
        if let Err(error) = served {
            tracing::debug!(%error, "a connection of an etcd client ended");
        }
    }

    async fn work(&self, gateway: Gateway) {
        lease_reaper::run(gateway).await;
    }
}
