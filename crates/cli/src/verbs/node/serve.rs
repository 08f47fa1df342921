//! `serve`: runs a server until a signal ends it.
//!
//! The server serves one of three kinds of `Data`. `--store` and `--standalone` select the kind:
//!
//! | `--store` names | the server serves |
//! | --- | --- |
//! | the URL of a bucket | that bucket, as its writer, or with `--read-only` as a reader |
//! | the directory of a store | that *plain store*, without replication |
//! | an empty or missing directory, with `--standalone` | a new plain store |
//! | any other directory, without `--standalone` | a node of a Raft cluster |
//!
//! The server goes through these steps:
//!
//! 1. It checks the arguments, and decides on the kind of data.
//! 2. It opens the data and listens. Then it opens the ports of other protocols, and starts the continuous
//!    backup of `--backup`.
//! 3. It prints its address, reports to systemd that it is ready, and waits for a signal or a failure.
//! 4. It shuts down, within `SHUTDOWN_MAX`.
//!
//! Invariant: standard output receives nothing before the server listens.

use std::sync::Arc;
use std::time::Duration;

use pentad_cluster_backend::Node;
use pentad_d_engine::DEngine;
use pentad_engine::{ErrorKind, SizeBound, Store};
use pentad_etcd::Etcd;
use pentad_keyspace::Address;
use pentad_local_backend::Directory;
use pentad_redis::Redis;
use pentad_server::{BucketRole, Security, Server, ServerBuilder};
use serde_json::json;

use super::backup::{self, ServerBackup};
use crate::args::{Global, ServeArgs};
use crate::error::{Failure, Result};
use crate::place::node_directory::{check_writable, is_plain_store};
use crate::terminal::interrupt;
use crate::terminal::output::Output;
use crate::verbs::node::log;
use crate::verbs::node::notify::notify;

/// The longest shutdown. It is less than the minute after which the supervisors of `deploy/` kill the
/// process.
const SHUTDOWN_MAX: Duration = Duration::from_secs(45);
/// Follows the word `--namespace` in a warning or a refusal.
const NAMESPACE_IS_NO_LIMIT: &str = "does not limit a server; give the clients tokens for that namespace";

/// The data of a server.
enum Data {
    /// A plain store in a directory, without replication.
    Store,
    /// The directory of a node of a cluster.
    Node,
    /// A store on object storage, at this URL.
    Bucket(String),
}

/// Checks the arguments, prepares the process, and serves.
pub(crate) fn run(global: &Global, arguments: &ServeArgs) -> Result<()> {
    let data = data_of(global, arguments)?;
    let security = security(global, arguments)?;
    // A server runs for months, so it must return freed memory to the system.
    pentad_engine::give_back_freed_memory();
    log::start(arguments.log)
        .map_err(|error| Failure::Io { doing: "cannot start the log".to_owned(), error })?;
    #[cfg(unix)]
    raise_descriptor_limit();
    if global.namespace().is_some() {
        tracing::warn!("--namespace {NAMESPACE_IS_NO_LIMIT}");
    }
    if let Some(file) = &arguments.config {
        tracing::info!(file = %file.display(), "settings are read from a file");
    }
    let builder = server_builder(arguments, security);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime =
        runtime.map_err(|error| Failure::Io { doing: "cannot start a runtime".to_owned(), error })?;
    runtime.block_on(serve_until_stopped(global, arguments, data, builder))
}

/// The options that all three kinds of server share.
fn server_builder(arguments: &ServeArgs, security: Security) -> ServerBuilder {
    let mut builder = arguments.limits.apply(Server::builder()).listen(&arguments.listen).security(security);
    if let Some(address) = &arguments.http {
        builder = builder.http(address);
    }
    if let Some(address) = &arguments.advertise {
        builder = builder.advertise(address);
    }
    if arguments.no_tokens {
        builder = builder.without_tokens();
    }
    builder
}

/// Starts the server, waits for a signal or for its failure, and shuts it down.
async fn serve_until_stopped(
    global: &Global,
    arguments: &ServeArgs,
    data: Data,
    builder: ServerBuilder,
) -> Result<()> {
    // The handlers are installed before the server starts, so that no signal is lost.
    let signal = interrupt::next()
        .map_err(|error| Failure::Io { doing: "cannot install the signal handlers".to_owned(), error })?;
    let (server, plain_store) = start(global, arguments, data, builder)?;
    serve_other_protocols(&server, arguments).await?;
    let mut backup = ServerBackup::start(global, arguments, &server, plain_store.as_ref())?;
    log::flush();
    print_address(global, &server)?;
    notify_manager("READY=1");

    let serve_result = tokio::select! {
        error = server.failed() => Err(server_failure(error)),
        () = signal => Ok(()),
    };

    tracing::info!("the node is shutting down");
    notify_manager("STOPPING=1");
    limit_shutdown();
    // Stopping a continuous backup runs a last round. A node gives the backup its files only while it runs,
    // so that round comes before the shutdown. A plain store stays open after the shutdown, so its last round
    // comes then, and includes the last write.
    if plain_store.is_none()
        && let Some(backup) = backup.take()
    {
        backup.stop().await;
    }
    server.shutdown().await;
    if let Some(backup) = backup {
        backup.stop().await;
    }
    let close_result = plain_store.as_ref().map_or(Ok(()), Store::close);
    serve_result.and(close_result.map_err(Failure::from))
}

/// Opens the ports for clients of Redis, etcd and d-engine that the arguments ask for.
async fn serve_other_protocols(server: &Server, arguments: &ServeArgs) -> Result<()> {
    if let Some(address) = &arguments.redis {
        let address = server.serve_protocol(address, Redis::default()).await.map_err(server_failure)?;
        tracing::info!(%address, "clients of Redis are served");
    }
    if let Some(address) = &arguments.etcd {
        let address = server.serve_protocol(address, Etcd::default()).await.map_err(server_failure)?;
        tracing::info!(%address, "clients of etcd are served");
    }
    if let Some(address) = &arguments.d_engine {
        let address = server.serve_protocol(address, DEngine::default()).await.map_err(server_failure)?;
        tracing::info!(%address, "clients of d-engine are served");
    }
    Ok(())
}

/// Ends the process if its shutdown takes too long, because a disk that hangs blocks the close of a store for
/// ever.
fn limit_shutdown() {
    let watchdog = std::thread::Builder::new().name("pentad-watchdog".to_owned()).spawn(|| {
        std::thread::sleep(SHUTDOWN_MAX);
        tracing::error!(
            "the shutdown has not finished in {} s, so the process ends now; does the disk hang? \
             No acknowledged write is lost",
            SHUTDOWN_MAX.as_secs()
        );
        log::flush();
        std::process::exit(1);
    });
    if let Err(error) = watchdog {
        tracing::warn!(%error, "cannot limit the time of the shutdown");
    }
}

/// Opens the `data` and starts its server. Also returns a plain store, which the caller must close after the
/// server has shut down.
fn start(
    global: &Global,
    arguments: &ServeArgs,
    data: Data,
    builder: ServerBuilder,
) -> Result<(Server, Option<Store>)> {
    let size_bound = arguments.limits.size_bound()?;
    match data {
        Data::Store => {
            let store = open_plain_store(global, arguments, size_bound)?;
            tracing::info!("serving a plain store, without replication");
            match builder.start(Arc::new(Directory::new(store.clone()))) {
                Ok(server) => Ok((server, Some(store))),
                Err(error) if error.kind() == pentad_keyspace::ErrorKind::Locked => Err(error.into()),
                Err(error) => Err(server_failure(error)),
            }
        }
        Data::Bucket(url) => {
            let role = if arguments.read_only { BucketRole::Reader } else { BucketRole::Writer };
            let create = !arguments.read_only;
            let bucket = crate::place::bucket::shared(global, &url, create)?;
            Ok((builder.start_bucket(bucket, role).map_err(server_failure)?, None))
        }
        Data::Node => Ok((start_node(global, arguments, builder, size_bound)?, None)),
    }
}

/// Whether all retained versions must be readable. Clients of etcd read older revisions.
fn needs_whole_history(arguments: &ServeArgs) -> bool {
    arguments.etcd.is_some()
}

/// Opens the store of `--store`. Only `--standalone` creates a missing store.
fn open_plain_store(global: &Global, arguments: &ServeArgs, size_bound: Option<SizeBound>) -> Result<Store> {
    let mut options =
        global.options().create(arguments.standalone).whole_history(needs_whole_history(arguments));
    if let Some(retention) = arguments.limits.retention {
        options = options.retention(retention);
    }
    if let Some(bound) = size_bound {
        options = options.size_bound(bound);
    }
    // On Unix the store is opened as shared, so that other processes can write to it beside the server.
    match options.clone().shared(cfg!(unix)).open(global.store()?) {
        Ok(store) => Ok(store),
        // A store that cannot be shared is served all the same.
        Err(error) if error.kind() == ErrorKind::InvalidInput => {
            let store = options.open(global.store()?)?;
            tracing::warn!(%error, "no other process can write to the store while it is served");
            Ok(store)
        }
        Err(error) => Err(error.into()),
    }
}

/// Starts the node in the directory of `--store`, and returns its server.
fn start_node(
    global: &Global,
    arguments: &ServeArgs,
    builder: ServerBuilder,
    size_bound: Option<SizeBound>,
) -> Result<Server> {
    let mut node = Node::builder(global.store()?)
        .server(builder)
        .becomes_voter(!arguments.learner)
        .snapshot_bytes(arguments.snapshot_bytes)
        .log_entries_kept(arguments.log_entries_kept)
        .log_bytes_kept(arguments.log_bytes_kept)
        .one_copy(!arguments.two_copies)
        .whole_history(needs_whole_history(arguments));
    if let Some(compression) = global.compression() {
        node = node.compression(compression);
    }
    if let Some(retention) = arguments.limits.retention {
        node = node.retention(retention);
    }
    if let Some(bound) = size_bound {
        node = node.size_bound(bound);
    }
    if let Some(bytes) = global.index_memory_bytes {
        node = node.index_memory_bytes(bytes);
    }
    for address in &arguments.join {
        node = node.join(address);
    }
    if arguments.wait {
        node = node.wait();
    }
    if arguments.moved {
        node = node.moved();
    }
    if arguments.new_cluster {
        node = node.new_cluster();
    }
    Ok(node.start()?.server().clone())
}

/// Converts the error of a server by way of the error of a node, so that all kinds of server end with the
/// same exit codes.
fn server_failure(error: pentad_keyspace::Error) -> Failure {
    pentad_cluster_backend::Error::from(pentad_client::Failure::from(error)).into()
}

/// Raises the limit of open files to the hard limit. The usual soft limit of 1,024 exists for programs that
/// use `select`.
#[cfg(unix)]
fn raise_descriptor_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    // macOS has no hard limit, but may refuse a soft limit above this one.
    const MACOS_OPEN_MAX: u64 = 10_240;

    // `maximum` is the hard limit, and `current` is the soft limit. `None` means no limit.
    let limit = getrlimit(Resource::Nofile);
    let without_hard_limit = limit.current.map(|current| current.max(MACOS_OPEN_MAX));
    let soft_limit = limit.maximum.or(without_hard_limit);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: soft_limit, ..limit }) {
        // The node warns if the current limit is too low.
        tracing::debug!(%error, "cannot raise the limit of open files");
    }
}

/// Notifies systemd, which starts dependent services when the node is ready.
fn notify_manager(state: &str) {
    if let Err(error) = notify(state) {
        tracing::warn!(%error, "cannot notify the service manager");
    }
}

/// Prints the address on which the server listens. The JSON form also has the id of the node, if it has one.
fn print_address(global: &Global, server: &Server) -> Result<()> {
    let address = server.address().map(|address| address.to_string()).unwrap_or_default();
    // The id 0 means that the server has no node id.
    let id = server.owner().status().node.map(|node| node.node_id).filter(|id| *id != 0);
    let mut output = Output::new();
    if global.json {
        output.json(&json!({ "listening": address, "node": id }))?;
    } else {
        output.line(&format!("listening on {address}"))?;
    }
    output.finish()
}

/// For `config`: refuses arguments with which no server would start.
pub(crate) fn check(global: &Global, arguments: &ServeArgs) -> Result<()> {
    data_of(global, arguments)?;
    security(global, arguments).map(drop)
}

/// Finds out what `--store` names, and refuses the options that do not fit that kind of data.
fn data_of(global: &Global, arguments: &ServeArgs) -> Result<Data> {
    let node_options = [
        ("--join", !arguments.join.is_empty()),
        ("--wait", arguments.wait),
        ("--moved", arguments.moved),
        ("--new-cluster", arguments.new_cluster),
    ];
    let size_bound = arguments.limits.size_bound()?;
    let encryption_key = global.encryption_key()?;

    if let Address::Bucket(url) = global.address()? {
        let directory_options = [
            ("--retention", arguments.limits.retention.is_some()),
            ("--size-max", size_bound.is_some()),
            ("--backup", arguments.backup.backup.is_some()),
            ("--etcd", arguments.etcd.is_some()),
            ("--d-engine", arguments.d_engine.is_some()),
        ];
        let why = "needs a node with a directory, and not a bucket";
        refuse_given(&node_options, why)?;
        refuse_given(&directory_options, why)?;
        refuse_given(&[("--standalone", arguments.standalone)], "needs a directory, and not a bucket")?;
        return Ok(Data::Bucket(url));
    }

    let path = global.store()?;
    // A directory is not encrypted, so a key can only be meant for the backup.
    if let Some(to) = &arguments.backup.backup {
        backup::check(global, to)?;
    } else if encryption_key.is_some() {
        return Err(crate::args::unused_key());
    }

    // Without `--standalone`, every directory that is not a plain store yet is that of a node, even a new
    // one.
    let read_only = [("--read-only", arguments.read_only)];
    if !arguments.standalone && !is_plain_store(path)? {
        refuse_given(&read_only, "is for the server of a bucket; a node takes --learner")?;
        return Ok(Data::Node);
    }

    refuse_given(&read_only, "is for the server of a bucket; give the clients tokens with the scope `read`")?;
    refuse_given(&[("--namespace", global.namespace().is_some())], NAMESPACE_IS_NO_LIMIT)?;
    // This refuses a directory that belongs to a node.
    check_writable(path).map_err(|failure| failure.after("to start a node, omit --standalone".to_owned()))?;
    let why = "is for a node, and not for a plain store: `pentad cluster init` turns a store into the first \
               node, and further nodes join with empty directories";
    refuse_given(&node_options, why)?;
    Ok(Data::Store)
}

/// Fails for the first of the `options` that the user has given. The message is its name and then `why`.
fn refuse_given(options: &[(&str, bool)], why: &str) -> Result<()> {
    match options.iter().find(|(_, is_given)| *is_given) {
        Some((name, _)) => Err(Failure::Usage(format!("{name} {why}"))),
        None => Ok(()),
    }
}

/// The security settings. Unencrypted connections need `--insecure`, and the node then accepts them only from
/// this machine.
fn security(global: &Global, arguments: &ServeArgs) -> Result<Security> {
    let refused = |text: &str| Err(Failure::Usage(text.to_owned()));
    if arguments.insecure {
        if global.security.names_certs() {
            return refused("--certs encrypts connections, and --insecure does not: use only one of them");
        }
        // The shell may have set PENTAD_CERTS for its clients, which must not prevent such a node.
        return Ok(Security::new());
    }
    let security = global.security.settings();
    if security.certs_directory().is_none() {
        return refused(
            "connections are encrypted by default: name a directory of certificates with --certs (see \
             `pentad certs --help`), or use --insecure and listen on a loopback address",
        );
    }
    Ok(security)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The StatefulSet named no time, so Kubernetes killed a node after 30 seconds, possibly amid its stop.
    #[test]
    fn f45_each_shipped_supervisor_waits_longer_than_a_stop_may_take() {
        for (file, key, unit) in [
            ("statefulset.yaml", "terminationGracePeriodSeconds: ", "s"),
            ("compose.yaml", "stop_grace_period: ", ""),
            ("pentad.service", "TimeoutStopSec=", ""),
        ] {
            let path = format!("{}/../../deploy/{file}", env!("CARGO_MANIFEST_DIR"));
            let text = std::fs::read_to_string(path).unwrap();
            let value = text.lines().find_map(|line| line.trim().strip_prefix(key));
            let value = value.unwrap_or_else(|| panic!("{file} lacks {key}"));
            let granted = humantime::parse_duration(&format!("{value}{unit}")).unwrap();
            assert!(granted > SHUTDOWN_MAX, "{file} grants only {granted:?}");
        }
    }
}
