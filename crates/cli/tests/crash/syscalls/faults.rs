//! The injected failures, with one test per case of `docs/internals/faults.md`.

use std::collections::BTreeMap;

use pentad_testkit::{Random, skip};

use super::outcome::{End, May, check};
use super::scenario::{self, Scenario, Stores};
use super::strace::{self, Call, Injection};
use crate::settings;
use crate::support::Sandbox;

/// The most sites per call and scenario. If there are more, a sample is spread evenly over them.
const SITES_MAX: usize = 40;
/// Scenarios in the quick form, with one site per fault.
const QUICK_SCENARIOS: usize = 2;

/// A system call, its failure, and the permitted consequences.
#[derive(Clone, Copy, Debug)]
struct Fault {
    call: &'static str,
    result: &'static str,
    may: May,
}

const EIO: May = May::Refuse("Input/output error");
const ENOSPC: May = May::Refuse("No space left on device");

const fn fault(call: &'static str, result: &'static str, may: May) -> Fault {
    Fault { call, result, may }
}

/// One injected failure and its consequence.
#[derive(Debug)]
struct Hit {
    scenario: &'static str,
    call: String,
    end: End,
}

/// Makes the store's calls fail one at a time: all of them in the long form, a sample in the quick one.
fn inject(name: &str, faults: &[Fault], reads_too: bool) -> Vec<Hit> {
    if let Some(why) = strace::unavailable() {
        skip(name, &why);
        return Vec::new();
    }
    let (seed, mut random) = settings::random(name);
    let sandbox = Sandbox::new();
    let stores = Stores::new(&sandbox, seed);
    let mut fitting: Vec<_> = scenario::ALL.iter().filter(|(_, writes)| *writes || reads_too).collect();
    while !settings::everything() && fitting.len() > QUICK_SCENARIOS {
        fitting.swap_remove(random.index(fitting.len()));
    }
    let mut hits = Vec::new();
    let (mut runs, mut missed) = (0, 0);
    let mut unreached: Vec<&str> = faults.iter().map(|fault| fault.call).collect();
    for (make, _) in fitting {
        let scenario = make(&stores);
        let sites = sites(&scenario, &sandbox, faults);
        unreached.retain(|call| !sites.contains_key(*call));
        for fault in faults {
            let Some(of_call) = sites.get(fault.call) else { continue };
            for nth in chosen(of_call, &mut random) {
                runs += 1;
                match hit(&scenario, &sandbox, *fault, nth, seed) {
                    Some(hit) => hits.push(hit),
                    // Threads run in varying order, so the call can belong to another thread this time.
                    None => missed += 1,
                }
            }
        }
    }
    assert!(!settings::everything() || unreached.is_empty(), "{name}: no scenario calls {unreached:?}");
    let refused = hits.iter().filter(|hit| hit.end == End::Refused).count();
    println!(
        "{name}: {runs} runs, {} calls failed, {refused} refusals, {missed} runs without the call",
        hits.len()
    );
    assert!(hits.len() > runs / 2, "{name}: only {} of {runs} runs met their fault", hits.len());
    hits
}

/// Runs a scenario without failures and finds its sites: for each call, the numbers of those that concern the
/// store.
fn sites(scenario: &Scenario, sandbox: &Sandbox, faults: &[Fault]) -> BTreeMap<String, Vec<u64>> {
    let path = sandbox.path("store");
    scenario.prepare(&path);
    let mut names: Vec<&str> = faults.iter().map(|fault| fault.call).collect();
    names.dedup();
    let command = scenario.command(sandbox, &path);
    let (output, calls) = strace::run(&command, &names, None, &sandbox.path(""), scenario.input.as_deref());
    let context = format!("{}, undisturbed", scenario.name);
    check(scenario, sandbox, &path, &output, May::Nothing, &context);
    let mut sites: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for call in calls.iter().filter(|call| concerns_the_store(call, sandbox)) {
        let of_call = sites.entry(call.name.clone()).or_default();
        if !of_call.contains(&call.nth) {
            of_call.push(call.nth);
        }
    }
    sites
}

fn concerns_the_store(call: &Call, sandbox: &Sandbox) -> bool {
    // Every thread belongs to the store, except the one that draws the progress bar, which nobody needs.
    let dir = sandbox.path("");
    let dir = dir.to_str().unwrap().trim_end_matches('/');
    let input = ["in.tsv", "/big"].iter().any(|name| call.line.contains(name));
    call.name == "clone3" || (call.line.contains(dir) && !input)
}

/// A limited number of the sites, or a single one in the quick form.
fn chosen(sites: &[u64], random: &mut Random) -> Vec<u64> {
    if !settings::everything() {
        return vec![sites[random.index(sites.len())]];
    }
    let count = sites.len().min(SITES_MAX);
    (0..count).map(|n| sites[n * sites.len() / count]).collect()
}

/// Runs a scenario with one failing call. Returns `None` if the call did not occur.
fn hit(scenario: &Scenario, sandbox: &Sandbox, fault: Fault, nth: u64, seed: u64) -> Option<Hit> {
    let path = sandbox.path("store");
    scenario.prepare(&path);
    let injection = Injection { call: fault.call, result: fault.result, nth };
    let command = scenario.command(sandbox, &path);
    let (output, calls) =
        strace::run(&command, &[fault.call], Some(injection), &sandbox.path(""), scenario.input.as_deref());
    // Each thread counts its own calls, so the fault can also hit another file. And no kernel reports more written
    // bytes than it got.
    let is_beside = |call: &Call| {
        !concerns_the_store(call, sandbox) || (fault.result == "retval=7" && call.line.contains("\", 1, "))
    };
    if calls.iter().any(|call| call.injected && is_beside(call)) {
        return None;
    }
    let call = calls.into_iter().find(|call| call.injected);
    let line = call.as_ref().map_or("not called", |call| &*call.line);
    let context =
        format!("seed {seed}, {}, {} {} at call {nth}: {line}", scenario.name, fault.call, fault.result);
    let may = if call.is_some() { fault.may } else { May::Nothing };
    let end = check(scenario, sandbox, &path, &output, may, &context);
    Some(Hit { scenario: scenario.name, call: call?.line, end })
}

/// Checks that every failure without a consequence hit an optional call. Otherwise an error was swallowed.
fn only_these_may_be_passed_over(hits: &[Hit], optional: &[&str]) {
    // Without its head, a writer admits no readers. Its statistics say so, and its own results stay right.
    // Without its socket, an import admits no other writers.
    let optional = [optional, &["EINTR", "/head>", "\"head\"", "\"socket\""]].concat();
    let swallowed = hits
        .iter()
        .filter(|hit| hit.end == End::Done && !optional.iter().any(|part| hit.call.contains(part)));
    let swallowed = Vec::from_iter(swallowed.map(|hit| format!("{}: {}", hit.scenario, hit.call)));
    assert!(swallowed.is_empty(), "passed over without a word: {swallowed:#?}");
}

#[test]
fn f07_every_failing_sync_of_the_program_is_reported_and_loses_nothing() {
    let faults = [fault("fdatasync", "error=EIO", EIO), fault("fsync", "error=EIO", EIO)];
    let hits = inject("syscalls::syncs", &faults, false);
    only_these_may_be_passed_over(&hits, &["/reserve>"]);
}

#[test]
fn f08_every_failing_interrupted_or_short_write_of_the_program_is_reported_or_retried() {
    let faults = [
        fault("pwrite64", "error=EIO", EIO),
        fault("pwrite64", "error=EINTR", May::Nothing),
        // The call writes nothing.
        fault("pwrite64", "retval=0", May::Refuse("took no more bytes")),
        // The call reports seven written bytes and writes none.
        fault("pwrite64", "retval=7", May::Lose),
        fault("pwritev", "error=EIO", EIO),
        fault("pwritev", "error=EINTR", May::Nothing),
        fault("pwritev", "retval=0", May::Refuse("took no more bytes")),
        fault("fdatasync", "error=EINTR", May::Nothing),
        fault("ftruncate", "error=EIO", EIO),
    ];
    let mut hits = inject("syscalls::writes", &faults, false);
    // Nobody can notice a write that the kernel reports and does not do.
    hits.retain(|hit| !hit.call.contains("= 7 (INJECTED)"));
    only_these_may_be_passed_over(&hits, &["/reserve>"]);
}

#[test]
fn f09_every_call_that_finds_the_disk_full_is_reported_and_loses_nothing() {
    let faults = [
        fault("pwrite64", "error=ENOSPC", ENOSPC),
        fault("pwritev", "error=ENOSPC", ENOSPC),
        fault("fallocate", "error=ENOSPC", ENOSPC),
        fault("fallocate", "error=EOPNOTSUPP", May::Nothing),
        fault("openat", "error=ENOSPC", ENOSPC),
        fault("mkdirat", "error=ENOSPC", ENOSPC),
        fault("renameat", "error=ENOSPC", ENOSPC),
        fault("fdatasync", "error=ENOSPC", ENOSPC),
    ];
    inject("syscalls::space", &faults, false);
}

#[test]
fn f10_every_failing_read_of_the_program_is_reported_and_returns_no_altered_data() {
    let faults = [
        fault("pread64", "error=EIO", EIO),
        fault("pread64", "error=EINTR", May::Nothing),
        fault("getdents64", "error=EIO", EIO),
        fault("statx", "error=EIO", EIO),
        fault("newfstatat", "error=EIO", EIO),
    ];
    let mut hits = inject("syscalls::reads", &faults, true);
    // The reserve holds no data. An open asks for its length only for the statistics.
    hits.retain(|hit| !hit.call.contains("/reserve>"));
    for hit in hits.iter().filter(|hit| hit.scenario.starts_with("verify") && hit.call.contains("EIO")) {
        assert_eq!(hit.end, End::Refused, "verify passed over a read that failed: {}", hit.call);
    }
}

#[test]
fn f11_every_failing_rename_and_removal_of_the_program_is_reported_or_repaired() {
    let faults = [
        fault("renameat", "error=EIO", EIO),
        fault("unlinkat", "error=EIO", EIO),
        fault("unlinkat", "error=EACCES", May::Refuse("Permission denied")),
    ];
    let hits = inject("syscalls::names", &faults, false);
    // The next open removes files that compaction could not remove.
    only_these_may_be_passed_over(&hits, &["unlinkat("]);
}

#[test]
fn f25_running_out_of_descriptors_memory_locks_or_threads_is_reported_and_loses_nothing() {
    let faults = [
        fault("openat", "error=EMFILE", May::Refuse("Too many open files")),
        fault("openat", "error=ENFILE", May::Refuse("Too many open files in system")),
        fault("mmap", "error=ENOMEM", May::Refuse("Cannot allocate memory")),
        fault("flock", "error=ENOLCK", May::Refuse("No locks available")),
        fault("clone3", "error=EAGAIN", May::Refuse("Resource temporarily unavailable")),
    ];
    let mut hits = inject("syscalls::resources", &faults, true);
    // `verify` first asks for the lengths of the files, only for its progress bar.
    hits.retain(|hit| !hit.scenario.starts_with("verify"));
    // A store needs the timer thread. The pool tries again to start a worker, and helpers only save time.
    assert!(
        hits.is_empty()
            || !settings::everything()
            || hits.iter().any(|hit| hit.call.starts_with("clone3(") && hit.end != End::Done)
    );
    hits.retain(|hit| !hit.call.starts_with("clone3("));
    let reserve = ["\"reserve\"", "/store>, \".\", O_RDONLY"];
    // If unlocking fails, closing the descriptor right afterwards releases the lock.
    only_these_may_be_passed_over(&hits, &[&reserve[..], &["/proc/", "LOCK_UN"]].concat());
}
