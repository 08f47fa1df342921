//! The server of the gRPC tests. It listens on a free loopback port, and a test can pause it, kill it, and
//! start it again with the same store.

use std::path::Path;
use std::sync::Arc;

use pentad_client::Client;
use pentad_engine::Options;
use pentad_keyspace::wait;
use pentad_local_backend::Directory;
use pentad_testkit::free_address;

use super::local::{Behavior, Local};
use crate::backend::Backend;
use crate::standalone::Standalone;

/// Longest value in these stores.
pub(super) const VALUE_BYTES_MAX: usize = 100_000;

pub(super) struct Server {
    pub(super) address: String,
    /// The backend, through which a test reaches the store and makes the server misbehave.
    pub(super) local: Arc<Local>,
    pub(super) running: crate::Server,
}

impl Server {
    /// Serves a new store at `path`.
    pub(super) async fn start(path: &Path, behavior: Behavior) -> Self {
        Self::serve(path, behavior, free_address())
    }

    /// Opens the store at `path`, and serves it at `address`. The server gets one thread, so that `pause` can
    /// stop it.
    fn serve(path: &Path, behavior: Behavior, address: String) -> Self {
        let store =
            Options::new().value_bytes_max(VALUE_BYTES_MAX as u64).open(path).expect("the store opens");
        // The backend needs the host of the server, so it is built during the start. The closure leaves a
        // second reference to it here.
        let mut local = None;
        let no_lock = || Ok(());
        let running = crate::Server::builder().listen(&address).threads(1).start_backend(
            no_lock,
            |host, address, ()| {
                let backend = Standalone::new(host, address, Arc::new(Directory::new(store.clone())));
                let misbehaving = Arc::new(Local { store, backend, behavior });
                local = Some(Arc::clone(&misbehaving));
                Ok((misbehaving as Arc<dyn Backend>, None))
            },
        );
        Self { address, running: running.unwrap(), local: local.unwrap() }
    }

    /// A client that knows only this server.
    pub(super) async fn client(&self) -> Client {
        Client::connect([self.address.clone()]).await.expect("the server answers")
    }

    /// Blocks the only thread of the server, like a stopped process, until the result is dropped.
    pub(super) async fn pause(&self) -> std::sync::mpsc::Sender<()> {
        let (resume_sender, resume_receiver) = std::sync::mpsc::channel();
        let (paused_sender, paused_receiver) = tokio::sync::oneshot::channel();
        self.running.owner().service.host.runtime.spawn(async move {
            let reported = paused_sender.send(());
            // This blocks the thread until the test drops `resume_sender`.
            let resumed = resume_receiver.recv();
            (reported, resumed)
        });
        paused_receiver.await.unwrap();
        resume_sender
    }

    /// Closes all connections at once, like a killed process. The backend skips the clean part of the
    /// shutdown.
    pub(super) fn kill(&mut self) {
        wait(self.running.shutdown());
    }

    /// Kills the server, and serves its store again at the same address.
    pub(super) async fn restart(mut self) -> Self {
        self.kill();
        self.local.store.close().expect("the store closes");
        let path = self.local.store.path().to_owned();
        let address = self.address.clone();
        drop(self);
        Self::serve(&path, Behavior::default(), address)
    }
}
