//! Runs the conformance suites of `ClientApi` and `KvBackend` with the network client.
//!
//! A suite checks the rules of its trait on stores that it gets from a *factory*. Here each such store is a
//! client of a new test server.

use std::collections::HashMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use pentad_client::{Client, ClientBuilder};
use pentad_traits::conformance::client_api::{self, ClientApiFactory};
use pentad_traits::conformance::kv_backend::{self, KvBackendFactory, OptionLimits};
use pentad_traits::conformance::{Factory, Limits, Report, Verdict};

use super::local::Behavior;
use super::server::{Server, VALUE_BYTES_MAX};

/// The factory. It starts servers, and connects a client to each.
struct Remote {
    directory: tempfile::TempDir,
    /// Gives each store a subdirectory of its own.
    servers_started: AtomicU32,
    /// The running servers, by their addresses.
    servers: Mutex<HashMap<String, Server>>,
}

impl Remote {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        Self { directory, servers_started: AtomicU32::new(0), servers: Mutex::default() }
    }

    /// Starts a server with a new store, and returns its client.
    async fn start(&self, behavior: Behavior, builder: ClientBuilder) -> Client {
        let name = self.servers_started.fetch_add(1, Ordering::Relaxed).to_string();
        let server = Server::start(&self.directory.path().join(name), behavior).await;
        self.connect(server, builder).await
    }

    /// Connects a client to `server`, and keeps the server running.
    async fn connect(&self, server: Server, builder: ClientBuilder) -> Client {
        let client = builder.connect([server.address.clone()]).await.expect("the server answers");
        self.servers.lock().unwrap().insert(server.address.clone(), server);
        client
    }

    /// The options of a client that knows the limit on values of the test servers.
    fn builder() -> ClientBuilder {
        Client::builder().kv_value_bytes_max(VALUE_BYTES_MAX)
    }
}

impl Factory for Remote {
    type Store = Client;

    async fn create(&self) -> Client {
        self.start(Behavior::default(), Self::builder()).await
    }

    /// Restarts the server of the client `store`, and returns a new client of that server.
    async fn reopen(&self, store: Client) -> Client {
        let address = store.addresses().remove(0);
        drop(store);
        let server = self.servers.lock().unwrap().remove(&address).expect("a server of ours");
        self.connect(server.restart().await, Self::builder()).await
    }

    async fn wait(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }

    fn limits(&self) -> Limits {
        Limits { value_bytes_max: VALUE_BYTES_MAX, ..Limits::CONTRACT }
    }
}

impl ClientApiFactory for Remote {
    fn is_local(&self) -> bool {
        false
    }

    /// A client whose server never answers, with a short deadline.
    async fn create_unanswered(&self) -> Option<Client> {
        let behavior = Behavior { is_silent: true, ..Behavior::default() };
        Some(self.start(behavior, Self::builder().deadline(Duration::from_millis(200))).await)
    }
}

impl KvBackendFactory for Remote {
    async fn create_with_option_limits(&self, limits: OptionLimits) -> Option<Client> {
        let mut builder = Self::builder();
        if let Some(bytes) = limits.value_bytes_max {
            builder = builder.kv_value_bytes_max(bytes);
        }
        if let Some(keys) = limits.keys_max {
            builder = builder.kv_keys_max(keys as u64);
        }
        Some(self.start(Behavior::default(), builder).await)
    }
}

/// Asserts that the suite has passed, and has skipped exactly the rules `expected_skips`.
fn assert_conforms_skipping(report: &Report, expected_skips: &[&str]) {
    report.assert_conforms();
    let outcomes = report.outcomes().iter();
    let skips: Vec<_> = outcomes
        .filter(|outcome| matches!(outcome.verdict, Verdict::Skipped(_)))
        .map(|outcome| outcome.rule)
        .collect();
    assert_eq!(skips, expected_skips, "{report}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f17_f19_client_api_conforms_over_the_network() {
    let skipped = ["a_local_store_is_leader_and_only_member"];
    assert_conforms_skipping(&client_api::run(&Remote::new()).await, &skipped);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f16_f17_kv_backend_conforms_over_the_network() {
    assert_conforms_skipping(&kv_backend::run(&Remote::new()).await, &[]);
}
