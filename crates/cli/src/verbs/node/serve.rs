//! `serve`: runs a node until a signal ends it.
//!
//! Invariant: standard output receives nothing before the node listens.

use pentad_cluster_backend::{BucketRole, Node, Security};
use pentad_d_engine::DEngine;
use pentad_etcd::Etcd;
use pentad_keyspace::Address;
use pentad_redis::Redis;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::EnvFilter;

use crate::args::{Global, LogFormat, ServeArgs};
use crate::error::{Failure, Result};
use crate::interrupt;
use crate::notify::notify;
use crate::output::Output;

/// Runs a node.
pub(crate) fn run(global: &Global, arguments: &ServeArgs) -> Result<()> {
    let bucket = bucket_of(global, arguments)?;
    let security = security(global, arguments)?;
    // A node runs for months, so it must return freed memory to the system.
    pentad_engine::give_back_freed_memory();
    start_log(arguments.log);
    raise_descriptor_limit();
    if let Some(file) = &arguments.config {
        tracing::info!(file = %file.display(), "settings are read from a file");
    }
    let role = if arguments.read_only { BucketRole::Reader } else { BucketRole::Writer };
    let mut builder = match bucket {
        Some(url) => Node::bucket_builder(crate::bucket::shared(&url, !arguments.read_only)?, role),
        None => Node::builder(global.store()?),
    };
    builder = builder.listen(&arguments.listen).becomes_voter(!arguments.learner);
    builder = builder.snapshot_bytes(arguments.snapshot_bytes).log_entries_kept(arguments.log_entries_kept);
    builder = builder.log_bytes_kept(arguments.log_bytes_kept);
    builder = builder.one_copy(!arguments.two_copies).whole_history(arguments.etcd.is_some());
    builder = arguments.limits.apply(builder).compression(global.compression());
    if let Some(bytes) = global.index_memory_bytes {
        builder = builder.index_memory_bytes(bytes);
    }
    for address in &arguments.join {
        builder = builder.join(address);
    }
    if let Some(address) = &arguments.http {
        builder = builder.http(address);
    }
    builder = builder.security(security);
    if arguments.no_tokens {
        builder = builder.without_tokens();
    }
    if let Some(address) = &arguments.advertise {
        builder = builder.advertise(address);
    }
    if arguments.wait {
        builder = builder.wait();
    }
    if arguments.moved {
        builder = builder.moved();
    }
    if arguments.new_cluster {
        builder = builder.new_cluster();
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime =
        runtime.map_err(|error| Failure::Io { doing: "cannot start a runtime".to_owned(), error })?;
    runtime.block_on(async {
        // Registered before the node starts, so that no signal is lost.
        let watch = |kind| {
            signal(kind).map_err(|error| Failure::Io {
                doing: "cannot install the signal handlers".to_owned(),
                error,
            })
        };
        let mut terminate = watch(SignalKind::terminate());
        let mut interrupt = watch(SignalKind::interrupt());
        // Closing the terminal ends the node like any other signal, unless `nohup` prevents it.
        let mut hangup = (!interrupt::hangup_is_ignored()).then(|| watch(SignalKind::hangup()));
        let node = builder.start()?;
        if let Some(address) = &arguments.redis {
            let address = node.serve_protocol(address, Redis::default()).await?;
            tracing::info!(%address, "clients of Redis are served");
        }
        if let Some(address) = &arguments.etcd {
            let address = node.serve_protocol(address, Etcd::default()).await?;
            tracing::info!(%address, "clients of etcd are served");
        }
        if let Some(address) = &arguments.d_engine {
            let address = node.serve_protocol(address, DEngine::default()).await?;
            tracing::info!(%address, "clients of d-engine are served");
        }
        print_address(global, &node)?;
        notify_manager("READY=1");
        let ended = tokio::select! {
            error = node.failed() => Err(Failure::from(error)),
            () = next(Some(&mut terminate)) => Ok(()),
            () = next(Some(&mut interrupt)) => Ok(()),
            () = next(hangup.as_mut()) => Ok(()),
        };
        tracing::info!("the node is shutting down");
        notify_manager("STOPPING=1");
        node.shutdown().await;
        ended
    })
}

/// Raises the limit of open files to the hard limit. The usual soft limit of 1,024 exists for programs that
/// use `select`.
fn raise_descriptor_limit() {
    let limit = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }) {
        // The node warns if the current limit is too low.
        tracing::debug!(%error, "cannot raise the limit of open files");
    }
}

/// Completes when a signal has arrived. Never completes if the signal is not watched.
async fn next(signal: Option<&mut Result<tokio::signal::unix::Signal>>) {
    match signal {
        Some(Ok(signal)) => drop(signal.recv().await),
        Some(Err(_)) | None => std::future::pending().await,
    }
}

/// Notifies systemd, which starts dependent services when the node is ready.
fn notify_manager(state: &str) {
    if let Err(error) = notify(state) {
        tracing::warn!(%error, "cannot notify the service manager");
    }
}

fn print_address(global: &Global, node: &Node) -> Result<()> {
    let address = node.address().map(|address| address.to_string()).unwrap_or_default();
    let id = node.status().node.map(|node| node.node_id).filter(|id| *id != 0);
    let mut output = Output::new();
    match global.json {
        true => output.json(&json!({ "listening": address, "node": id }))?,
        false => output.line(&format!("listening on {address}"))?,
    }
    output.finish()
}

/// Refuses arguments with which no node would start.
pub(crate) fn check(global: &Global, arguments: &ServeArgs) -> Result<()> {
    bucket_of(global, arguments)?;
    security(global, arguments).map(drop)
}

/// The URL, if the store is a bucket. Refuses the options that the place cannot honour.
fn bucket_of(global: &Global, arguments: &ServeArgs) -> Result<Option<String>> {
    let Address::Bucket(url) = global.address()? else {
        global.store()?;
        let text = "--read-only is for the server of a bucket; a node takes --learner";
        return if arguments.read_only { Err(Failure::Usage(text.to_owned())) } else { Ok(None) };
    };
    let for_nodes = [
        ("--join", !arguments.join.is_empty()),
        ("--wait", arguments.wait),
        ("--moved", arguments.moved),
        ("--new-cluster", arguments.new_cluster),
        ("--retention", arguments.limits.retention.is_some()),
        ("--etcd", arguments.etcd.is_some()),
        ("--d-engine", arguments.d_engine.is_some()),
    ];
    match for_nodes.iter().find(|(_, is_given)| *is_given) {
        Some((flag, _)) => {
            Err(Failure::Usage(format!("{flag} needs a node with a directory, and not a bucket")))
        }
        None => Ok(Some(url)),
    }
}

/// The security settings. Unencrypted connections need `--insecure`, and the node then accepts them only from
/// this machine.
fn security(global: &Global, arguments: &ServeArgs) -> Result<Security> {
    let refused = |text: &str| Err(Failure::Usage(text.to_owned()));
    if arguments.insecure {
        return match global.security.names_certs() {
            true => refused("--certs encrypts connections, and --insecure does not: use only one of them"),
            // The shell may have set PENTAD_CERTS for its clients, which must not prevent such a node.
            false => Ok(Security::new()),
        };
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

fn start_log(form: LogFormat) {
    // openraft logs errors whenever nodes come and go. The node itself reports an error that ends it.
    let filter = EnvFilter::try_from_env("PENTAD_LOG")
        .unwrap_or_else(|_| EnvFilter::new("info,openraft=off,slatedb=error"));
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    // The report of a failed write would go to the same pipe, and panic there.
    let log = log.log_internal_errors(false);
    // Fails if a log has been started already, which then continues.
    drop(match form {
        LogFormat::Text => log.with_ansi(false).try_init(),
        LogFormat::Json => log.json().try_init(),
    });
}
