//! `serve`: serves a store, a node or a bucket until a signal ends it.
//!
//! Invariant: standard output receives nothing before the node listens.

use std::sync::Arc;
use std::time::Duration;

use pentad_cluster_backend::Node;
use pentad_d_engine::DEngine;
use pentad_engine::{ErrorKind, Store};
use pentad_etcd::Etcd;
use pentad_keyspace::Address;
use pentad_local_backend::Directory;
use pentad_redis::Redis;
use pentad_server::{BucketRole, Security, Server, ServerBuilder};
use serde_json::json;

use super::backup::{self, ServerBackup};
use crate::args::{Global, ServeArgs};
use crate::error::{Failure, Result};
use crate::node_directory::{check_writable, is_plain_store};
use crate::notify::notify;
use crate::output::Output;
use crate::{interrupt, log};

/// Less than the minute after which the supervisors of `deploy/` kill the process.
const SHUTDOWN_MAX: Duration = Duration::from_secs(45);
const WHOLE_STORE: &str = "does not limit a server; give the clients tokens for that namespace";

/// The data of a server.
enum Data {
    Store,
    Node,
    Bucket(String),
}

pub(crate) fn run(global: &Global, arguments: &ServeArgs) -> Result<()> {
    let data = data_of(global, arguments)?;
    let security = security(global, arguments)?;
    // A node runs for months, so it must return freed memory to the system.
    pentad_engine::give_back_freed_memory();
    log::start(arguments.log)
        .map_err(|error| Failure::Io { doing: "cannot start the log".to_owned(), error })?;
    #[cfg(unix)]
    raise_descriptor_limit();
    if global.namespace().is_some() {
        tracing::warn!("--namespace {WHOLE_STORE}");
    }
    if let Some(file) = &arguments.config {
        tracing::info!(file = %file.display(), "settings are read from a file");
    }
    let mut options = arguments.limits.apply(Server::builder()).listen(&arguments.listen).security(security);
    if let Some(address) = &arguments.http {
        options = options.http(address);
    }
    if let Some(address) = &arguments.advertise {
        options = options.advertise(address);
    }
    if arguments.no_tokens {
        options = options.without_tokens();
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime =
        runtime.map_err(|error| Failure::Io { doing: "cannot start a runtime".to_owned(), error })?;
    runtime.block_on(async {
        // Registered before the node starts, so that no signal is lost.
        let signal = interrupt::next()
            .map_err(|error| Failure::Io { doing: "cannot install the signal handlers".to_owned(), error })?;
        let (server, store) = start(global, arguments, data, options)?;
        serve_other_protocols(&server, arguments).await?;
        let mut backup = ServerBackup::start(global, arguments, &server, store.as_ref())?;
        log::flush();
        print_address(global, &server)?;
        notify_manager("READY=1");
        let ended = tokio::select! {
            error = server.failed() => Err(refused(error)),
            () = signal => Ok(()),
        };
        tracing::info!("the node is shutting down");
        notify_manager("STOPPING=1");
        limit_shutdown();
        // A node lends its files only while it runs. A store also does after its last write.
        if store.is_none()
            && let Some(backup) = backup.take()
        {
            backup.stop().await;
        }
        server.shutdown().await;
        if let Some(backup) = backup {
            backup.stop().await;
        }
        let closed = store.as_ref().map_or(Ok(()), Store::close);
        ended.and(closed.map_err(Failure::from))
    })
}

/// Opens the ports for clients of Redis, etcd and d-engine that the arguments ask for.
async fn serve_other_protocols(server: &Server, arguments: &ServeArgs) -> Result<()> {
    if let Some(address) = &arguments.redis {
        let address = server.serve_protocol(address, Redis::default()).await.map_err(refused)?;
        tracing::info!(%address, "clients of Redis are served");
    }
    if let Some(address) = &arguments.etcd {
        let address = server.serve_protocol(address, Etcd::default()).await.map_err(refused)?;
        tracing::info!(%address, "clients of etcd are served");
    }
    if let Some(address) = &arguments.d_engine {
        let address = server.serve_protocol(address, DEngine::default()).await.map_err(refused)?;
        tracing::info!(%address, "clients of d-engine are served");
    }
    Ok(())
}

/// Ends the process if its shutdown takes too long, because a disk that hangs blocks the close of a store for ever.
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

/// The server, and the store that has to be closed after it.
fn start(
    global: &Global,
    arguments: &ServeArgs,
    data: Data,
    options: ServerBuilder,
) -> Result<(Server, Option<Store>)> {
    let retention = arguments.limits.retention;
    let whole_history = arguments.etcd.is_some();
    let size_bound = arguments.limits.size_bound()?;
    match data {
        Data::Store => {
            let mut engine = global.options().create(arguments.standalone).whole_history(whole_history);
            if let Some(retention) = retention {
                engine = engine.retention(retention);
            }
            if let Some(bound) = size_bound {
                engine = engine.size_bound(bound);
            }
            let store = match engine.clone().shared(cfg!(unix)).open(global.store()?) {
                Err(error) if error.kind() == ErrorKind::InvalidInput => {
                    let store = engine.open(global.store()?)?;
                    tracing::warn!(%error, "no other process can write to the store while it is served");
                    store
                }
                store => store?,
            };
            tracing::info!("serving a plain store, without replication");
            match options.start(Arc::new(Directory::new(store.clone()))) {
                Ok(server) => Ok((server, Some(store))),
                Err(error) if error.kind() == pentad_keyspace::ErrorKind::Locked => Err(error.into()),
                Err(error) => Err(refused(error)),
            }
        }
        Data::Bucket(url) => {
            let role = if arguments.read_only { BucketRole::Reader } else { BucketRole::Writer };
            let bucket = crate::bucket::shared(global, &url, !arguments.read_only)?;
            Ok((options.start_bucket(bucket, role).map_err(refused)?, None))
        }
        Data::Node => {
            let mut node = Node::builder(global.store()?).server(options).becomes_voter(!arguments.learner);
            node = node.snapshot_bytes(arguments.snapshot_bytes).log_entries_kept(arguments.log_entries_kept);
            node = node.log_bytes_kept(arguments.log_bytes_kept).one_copy(!arguments.two_copies);
            node = node.whole_history(whole_history);
            if let Some(compression) = global.compression() {
                node = node.compression(compression);
            }
            if let Some(retention) = retention {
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
            Ok((node.start()?.server().clone(), None))
        }
    }
}

/// All servers end with the exit codes of a node.
fn refused(error: pentad_keyspace::Error) -> Failure {
    pentad_cluster_backend::Error::from(pentad_client::Failure::from(error)).into()
}

/// Raises the limit of open files to the hard limit. The usual soft limit of 1,024 exists for programs that
/// use `select`.
#[cfg(unix)]
fn raise_descriptor_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    let limit = getrlimit(Resource::Nofile);
    // macOS has no hard limit, but may refuse a soft one above `OPEN_MAX`.
    let current = limit.maximum.or(limit.current.map(|current| current.max(10_240)));
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current, ..limit }) {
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

fn print_address(global: &Global, server: &Server) -> Result<()> {
    let address = server.address().map(|address| address.to_string()).unwrap_or_default();
    let id = server.owner().status().node.map(|node| node.node_id).filter(|id| *id != 0);
    let mut output = Output::new();
    if global.json {
        output.json(&json!({ "listening": address, "node": id }))?;
    } else {
        output.line(&format!("listening on {address}"))?;
    }
    output.finish()
}

/// Refuses arguments with which no node would start.
pub(crate) fn check(global: &Global, arguments: &ServeArgs) -> Result<()> {
    data_of(global, arguments)?;
    security(global, arguments).map(drop)
}

/// Finds out what `--store` names, and refuses the options that it cannot honour.
fn data_of(global: &Global, arguments: &ServeArgs) -> Result<Data> {
    let refuse = |flags: &[(&str, bool)], why: &str| match flags.iter().find(|(_, is_given)| *is_given) {
        Some((flag, _)) => Err(Failure::Usage(format!("{flag} {why}"))),
        None => Ok(()),
    };
    let for_nodes = [
        ("--join", !arguments.join.is_empty()),
        ("--wait", arguments.wait),
        ("--moved", arguments.moved),
        ("--new-cluster", arguments.new_cluster),
    ];
    let size_bound = arguments.limits.size_bound()?;
    let key = global.encryption_key()?;
    if let Address::Bucket(url) = global.address()? {
        let for_directories = [
            ("--retention", arguments.limits.retention.is_some()),
            ("--size-max", size_bound.is_some()),
            ("--backup", arguments.backup.backup.is_some()),
            ("--etcd", arguments.etcd.is_some()),
            ("--d-engine", arguments.d_engine.is_some()),
        ];
        refuse(
            &[&for_nodes[..], &for_directories].concat(),
            "needs a node with a directory, and not a bucket",
        )?;
        refuse(&[("--standalone", arguments.standalone)], "needs a directory, and not a bucket")?;
        return Ok(Data::Bucket(url));
    }
    let path = global.store()?;
    if let Some(to) = &arguments.backup.backup {
        backup::check(global, to)?;
    } else if key.is_some() {
        return Err(crate::args::unused_key());
    }
    let read_only = [("--read-only", arguments.read_only)];
    if !arguments.standalone && !is_plain_store(path)? {
        refuse(&read_only, "is for the server of a bucket; a node takes --learner")?;
        return Ok(Data::Node);
    }
    refuse(&read_only, "is for the server of a bucket; give the clients tokens with the scope `read`")?;
    refuse(&[("--namespace", global.namespace().is_some())], WHOLE_STORE)?;
    check_writable(path).map_err(|failure| failure.after("to start a node, omit --standalone".to_owned()))?;
    let why = "is for a node, and not for a plain store: `pentad cluster init` turns a store into the first node, and \
               further nodes join with empty directories";
    refuse(&for_nodes, why)?;
    Ok(Data::Store)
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
