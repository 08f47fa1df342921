//! `ClientApi` for a node, through its keyspace. The node is also a [`Caller`].

use std::sync::Arc;

use pentad_client::wire;
use pentad_client::wire::complete::{Call, call, reply};
use pentad_client::{Caller, CompleteCaller, Failure, InterfaceLimits};

use crate::error::{Error, ErrorKind};
use crate::node::Node;

impl CompleteCaller for Node {
    async fn call_complete(&self, kind: call::Kind) -> Result<reply::Kind, Failure> {
        match self.answer(Call { number: 0, timeout_ms: 0, kind: Some(kind) }).await.kind {
            Some(reply::Kind::Failure(failure)) => Err(failure),
            Some(kind) => Ok(kind),
            None => {
                let error = Error::new(ErrorKind::Unsupported, "the call got no answer");
                Err(error.with_unknown_outcome().into())
            }
        }
    }
}

impl Caller for Node {
    fn call(
        &self,
        kind: wire::call::Kind,
    ) -> impl Future<Output = Result<wire::reply::Kind, Failure>> + Send {
        self.call_released(kind)
    }

    async fn members(&self) -> Result<wire::MembersResponse, Failure> {
        let shared = Arc::clone(self.shared());
        Ok(self.run(async move { shared.members().await }).await?.into())
    }

    fn limits(&self) -> InterfaceLimits {
        self.interface_limits()
    }
}

pentad_keyspace::forward!(ClientApi for Node);
