//! The metrics of a node. Names and units follow the conventions of Prometheus: seconds, bytes, and `_total`
//! for counters.
//!
//! Invariant: a published name never changes its meaning, because dashboards and alerts depend on it.

use crate::access::Service;
use crate::host::Host;
use crate::telemetry::{CALLS, Exposition, Process, Reason};

/// The present values of all metrics.
pub(super) fn text(Service { host, backend, .. }: &Service) -> String {
    let mut out = Exposition::default();
    let version = env!("CARGO_PKG_VERSION");
    out.gauges("pentad_build_info", "The version of the running program.").sample(&[("version", version)], 1);
    calls(&mut out, host);
    refusals(&mut out, host);
    certificates(&mut out, host);
    backup(&mut out, host);
    let telemetry = &host.telemetry;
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
    out.gauge("pentad_watches", "Open change streams of clients.", telemetry.watches.count());
    let source = backend.current();
    let is_member = source.is_ok() || backend.status().is_member;
    out.gauge("pentad_is_member", "Whether the node belongs to a cluster.", u8::from(is_member));
    backend.metrics(&mut out);
    if let Some(files) = source.as_ref().ok().and_then(|source| source.keyspace.files()) {
        files.metrics(&mut |name, help, value| match name.ends_with("_total") {
            true => out.counter(name, help, value),
            false => out.gauge(name, help, value),
        });
    }
    process(&mut out);
    out.finish()
}

fn calls(out: &mut Exposition, host: &Host) {
    let calls = &host.telemetry.calls;
    let mut family =
        out.histograms("pentad_call_duration_seconds", "Time to answer a client call on this node.");
    for (call, durations) in CALLS.iter().zip(calls.durations()) {
        family.histogram(&[("call", call)], &durations);
    }
    let mut family =
        out.counters("pentad_call_failures_total", "Client calls that failed on this node, by reason.");
    for (call, kind, count) in calls.failures() {
        family.sample(&[("call", call), ("kind", &kind)], count);
    }
}

fn refusals(out: &mut Exposition, host: &Host) {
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
fn certificates(out: &mut Exposition, host: &Host) {
    let credentials = &host.peers.credentials;
    let mut family = out.gauges(
        "pentad_certificate_expiry_timestamp_seconds",
        "Expiry of the first certificate in a file, in seconds since 1970.",
    );
    for (path, end) in credentials.iter().flat_map(|credentials| credentials.expiries()) {
        family.sample(&[("file", &path.file_name().unwrap_or_default().to_string_lossy())], end);
    }
    let mut family =
        out.gauges("pentad_certificate_is_accepted", "Whether clients accept the certificate of the node.");
    if credentials.is_some() {
        family.sample(&[], u8::from(host.certificate_fault().is_none()));
    }
}

/// Adds the metrics of the continuous backup. A server without such a backup has no samples of them.
fn backup(out: &mut Exposition, host: &Host) {
    let state = host.telemetry.backup.get().map(|monitor| monitor.state());
    let mut family = out.gauges("pentad_backup_is_active", "Whether this node keeps the continuous backup.");
    if let Some(state) = &state {
        family.sample(&[], u8::from(state.is_active));
    }
    let mut family =
        out.gauges("pentad_backup_lag_seconds", "The backup has every commit that is older than this.");
    if let Some(state) = state.as_ref().filter(|state| state.is_active) {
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

/// Metrics of the process, under the names that all exporters use.
fn process(out: &mut Exposition) {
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
