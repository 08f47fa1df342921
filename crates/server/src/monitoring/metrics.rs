//! Lists the metrics of a server. The HTTP route `/metrics` calls `text` for each scrape.
//!
//! Each function here reads the present values of one group of metrics, and appends them to an `Exposition`,
//! which writes the text format of Prometheus. Names and units follow the conventions of Prometheus: seconds,
//! bytes, and `_total` for counters.
//!
//! Invariant: a published name never changes its meaning, because dashboards and alerts depend on it.

use crate::access::Service;
use crate::backend::Backend;
use crate::host::Host;
use crate::telemetry::{CALLS, Exposition, Process, Reason};

/// The present values of all metrics.
pub(super) fn text(Service { host, backend, .. }: &Service) -> String {
    let mut out = Exposition::default();
    let version = env!("CARGO_PKG_VERSION");
    out.gauges("pentad_build_info", "The version of the running program.").sample(&[("version", version)], 1);
    add_calls(&mut out, host);
    add_refusals(&mut out, host);
    add_certificates(&mut out, host);
    add_backup(&mut out, host);
    add_client_load(&mut out, host);
    add_backend(&mut out, &**backend);
    add_process(&mut out);
    out.finish()
}

/// Adds the load that clients cause: connections, memory, slow calls and watches.
fn add_client_load(out: &mut Exposition, host: &Host) {
    let connections = host.accounts.count();
    out.gauge("pentad_connections", "Open connections of clients and other nodes.", connections);
    out.gauge(
        "pentad_call_bytes",
        "Used bytes of the budget for requests and replies.",
        host.accounts.used_bytes(),
    );
    out.counter(
        "pentad_slow_calls_total",
        "Client calls that took a second or more.",
        host.accounts.slow_calls(),
    );
    out.gauge("pentad_watches", "Open change streams of clients.", host.telemetry.watches.count());
}

/// Adds the metrics of the backend, and those of its store if this process has the files of the store.
fn add_backend(out: &mut Exposition, backend: &dyn Backend) {
    let source = backend.current();
    let is_member = source.is_ok() || backend.status().is_member;
    out.gauge("pentad_is_member", "Whether the node belongs to a cluster.", u8::from(is_member));
    backend.metrics(out);
    if let Ok(source) = &source
        && let Some(files) = source.keyspace.files()
    {
        // The store does not report the type of a metric, so the name decides.
        files.metrics(&mut |name, help, value| {
            if name.ends_with("_total") {
                out.counter(name, help, value)
            } else {
                out.gauge(name, help, value)
            }
        });
    }
}

/// Adds the durations and the failures of each kind of client call, and the conflicts.
fn add_calls(out: &mut Exposition, host: &Host) {
    let calls = &host.telemetry.calls;
    let mut family =
        out.histograms("pentad_call_duration_seconds", "Time to answer a client call on this node.");
    for (call, durations) in CALLS.iter().zip(calls.durations()) {
        family.histogram(&[("call", call)], &durations);
    }
    let mut family =
        out.counters("pentad_call_failures_total", "Client calls that failed on this node, by reason.");
    for (call, failure_kind, count) in calls.failures() {
        family.sample(&[("call", call), ("kind", &failure_kind)], count);
    }
    out.counter(
        "pentad_conflicts_total",
        "Transactions and conditional writes of this node's clients whose reads or conditions did not hold.",
        calls.conflicts(),
    );
}

/// Adds the refused requests and the refused connections, each with one sample for every reason.
fn add_refusals(out: &mut Exposition, host: &Host) {
    for (name, help, reasons) in [
        (
            "pentad_clients_refused_total",
            "Requests that were refused for their token or their size, by reason.",
            &Reason::OF_CLIENTS[..],
        ),
        (
            "pentad_connections_refused_total",
            "Connections that were refused, by reason.",
            &Reason::OF_CONNECTIONS,
        ),
    ] {
        let mut family = out.counters(name, help);
        for reason in reasons {
            family.sample(&[("reason", reason.label())], host.telemetry.refusals.total(*reason));
        }
    }
}

/// Adds the metrics of the certificates. A node without certificates has no samples of them.
fn add_certificates(out: &mut Exposition, host: &Host) {
    let credentials = &host.peers.credentials;
    let mut family = out.gauges(
        "pentad_certificate_expiry_timestamp_seconds",
        "Expiry of the first certificate in a file, in seconds since 1970.",
    );
    if let Some(credentials) = credentials {
        for (path, expiry) in credentials.expiries() {
            let file_name = path.file_name().unwrap_or_default().to_string_lossy();
            family.sample(&[("file", &file_name)], expiry);
        }
    }
    let mut family =
        out.gauges("pentad_certificate_is_accepted", "Whether clients accept the certificate of the node.");
    if credentials.is_some() {
        family.sample(&[], u8::from(host.certificate_fault().is_none()));
    }
}

/// Adds the metrics of the continuous backup. A server without such a backup has no samples of them.
fn add_backup(out: &mut Exposition, host: &Host) {
    let state = host.telemetry.backup.get().map(|monitor| monitor.state());
    let mut family = out.gauges("pentad_backup_is_active", "Whether this node keeps the continuous backup.");
    if let Some(state) = &state {
        family.sample(&[], u8::from(state.is_active));
    }
    let mut family =
        out.gauges("pentad_backup_lag_seconds", "The backup has every commit that is older than this.");
    if let Some(state) = &state
        && state.is_active
    {
        family.sample(&[], state.lag.as_secs_f64());
    }
    let mut family = out.counters(
        "pentad_backup_failures_total",
        "Failed rounds and cleanups of the backup, and findings of damage.",
    );
    if let Some(state) = &state {
        family.sample(&[], state.failures);
    }
}

/// Adds the metrics of the process, under the names that all exporters use.
fn add_process(out: &mut Exposition) {
    let process = Process::now();
    if let Some(seconds) = process.processor_seconds {
        out.counter("process_cpu_seconds_total", "Processor time of the process.", seconds);
    }
    out.optional_gauge(
        "process_resident_memory_bytes",
        "Resident memory of the process.",
        process.resident_bytes,
    );
    out.optional_gauge("process_open_fds", "Open file descriptors.", process.open_files);
    out.optional_gauge("process_max_fds", "Maximum number of open file descriptors.", process.open_files_max);
}
