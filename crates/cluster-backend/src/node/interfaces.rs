//! The asynchronous traits for a node, through its keyspace. The node is also a [`Caller`].

use pentad_protocol::wire::{self, call, reply};
use pentad_protocol::{Caller, CompleteCaller, Failure, InterfaceLimits};

use crate::node::Node;

impl CompleteCaller for Node {
    async fn call_complete(&self, kind: call::Kind) -> Result<reply::Kind, Failure> {
        self.server().owner().call_complete(kind).await
    }
}

impl Caller for Node {
    fn call(
        &self,
        kind: wire::call::Kind,
    ) -> impl Future<Output = Result<wire::reply::Kind, Failure>> + Send {
        self.call_staged(kind)
    }

    async fn members(&self) -> Result<wire::MembersResponse, Failure> {
        self.server().owner().members().await
    }

    fn limits(&self) -> InterfaceLimits {
        self.server().owner().limits()
    }
}

pentad_keyspace::forward!(ClientApi, KvBackend, AsyncDataStoreReader, AsyncDataStoreWriter for Node);
