//! Starts a node in the simulation: without sockets, certificates, threads and the lock of its directory.

use std::sync::{Arc, LazyLock};

use pentad_server::host::Host;
use tokio::runtime::{Builder, Runtime};

use super::builder::NodeBuilder;
use super::start::Port;
use crate::backend::RaftBackend;
use crate::env::DiskPath;
use crate::error::Result;
use crate::raft::GroupDirectory;

/// Nobody drives this runtime, so the timers of the server never fire.
static IDLE: LazyLock<Runtime> = LazyLock::new(|| Builder::new_current_thread().build().unwrap());

impl NodeBuilder {
    /// Starts the node in the simulation. Calls `listen` at the moment at which a real node begins to serve.
    pub(crate) async fn start_simulated(
        self,
        address: &str,
        listen: impl FnOnce(Arc<RaftBackend>),
    ) -> Result<()> {
        let dir = DiskPath::new(&self.dir);
        let group = GroupDirectory::open(dir.join("group"), self.retention)?;
        let me = self.identity(&dir.join("node"), address)?;
        let host = Host::new(IDLE.handle().clone(), Default::default(), self.server.limits);
        let raft = self.backend(host, group, me)?;
        listen(Arc::clone(&raft));
        self.enter(raft, Port::Fixed).await
    }
}
