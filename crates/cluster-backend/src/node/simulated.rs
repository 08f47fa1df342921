//! Starts a node in the simulation: without sockets, certificates, threads and the lock of its directory.

use std::sync::Arc;

use super::builder::NodeBuilder;
use crate::env::DiskPath;
use crate::error::Result;
use crate::raft::GroupDirectory;
use crate::state::Shared;

impl NodeBuilder {
    /// As [`NodeBuilder::start`]. Calls `listen` at the moment at which a real node begins to serve.
    pub(crate) async fn start_simulated(self, address: &str, listen: impl FnOnce(Arc<Shared>)) -> Result<()> {
        let dir = DiskPath::new(&self.dir);
        let group = GroupDirectory::open(dir.join("group"), self.retention)?;
        let me = self.identity(&dir.join("node"), address)?;
        let shared = Shared::new(me, crate::state::Storage::Directory(group), self.timing, self.limits)?;
        listen(Arc::clone(&shared));
        self.run(&shared, None, None, true).await
    }
}
