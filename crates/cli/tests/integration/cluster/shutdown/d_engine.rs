//! A client of d-engine's protocol that only puts. The published client needs RocksDB, so it runs in `interop/d-engine`.

use prost::Message;
use tokio::runtime::Runtime;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

const WRITE_METHOD: &str = "/d_engine.client.RaftClientService/HandleClientWrite";

#[derive(Message)]
struct WriteRequest {
    #[prost(message, optional, tag = "2")]
    command: Option<WriteCommand>,
}

#[derive(Message)]
struct WriteCommand {
    #[prost(message, optional, tag = "1")]
    insert: Option<Insert>,
}

#[derive(Message)]
struct Insert {
    #[prost(string, tag = "1")]
    key: String,
}

#[derive(Message)]
struct ClientResponse {
    /// Zero after a success.
    #[prost(int32, tag = "1")]
    error: i32,
}

pub(super) struct Client {
    runtime: Runtime,
    grpc: Grpc<Channel>,
}

impl Client {
    pub(super) fn connect(address: &str) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
        let grpc = Grpc::new(runtime.block_on(endpoint.connect()).unwrap());
        Self { runtime, grpc }
    }

    /// Whether the server acknowledges a put of `key`.
    pub(super) fn put(&mut self, key: &str) -> bool {
        let command = WriteCommand { insert: Some(Insert { key: key.to_owned() }) };
        let request = tonic::Request::new(WriteRequest { command: Some(command) });
        let codec = ProstCodec::<WriteRequest, ClientResponse>::default();
        self.runtime.block_on(async {
            if self.grpc.ready().await.is_err() {
                return false;
            }
            let reply = self.grpc.unary(request, WRITE_METHOD.parse().unwrap(), codec).await;
            reply.is_ok_and(|reply| reply.get_ref().error == 0)
        })
    }
}
