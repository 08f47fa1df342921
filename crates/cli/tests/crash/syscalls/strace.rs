//! Runs the program under `strace` and makes one of its system calls fail.
//!
//! Invariant: only calls that concern the store, judged by their paths, are made to fail; those of the
//! program loader and of the C library are not. The trace says which call failed.

use std::fs;
use std::path::Path;
use std::process::{Command, Output, Stdio};

/// One system call of a thread.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Call {
    pub(crate) name: String,
    /// The number of the call among those with its name in its thread, from 1, as `strace` counts.
    pub(crate) nth: u64,
    /// The call with its arguments, as shown in the trace.
    pub(crate) line: String,
    pub(crate) injected: bool,
}

/// Why `strace` cannot be used here; `None` if it can.
pub(crate) fn unavailable() -> Option<String> {
    let injection = ["-f", "-qq", "-o", "/dev/null", "-e", "trace=chdir", "-e", "inject=chdir:error=EIO"];
    let tried = Command::new("strace").args(injection).args(["sh", "-c", "! cd /"]).output();
    match tried {
        Ok(output) if output.status.success() => None,
        Ok(output) => {
            Some(format!("strace cannot make calls fail here: {}", String::from_utf8_lossy(&output.stderr)))
        }
        Err(error) => Some(format!("strace cannot be started ({error}); `apt-get install strace` brings it")),
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Injection<'a> {
    pub(crate) call: &'a str,
    /// In the syntax of `strace`, such as `error=EIO`.
    pub(crate) result: &'a str,
    pub(crate) nth: u64,
}

/// Runs `command`, traces the calls `names`, and makes one of them fail if `injection` is given. Returns the
/// calls in order.
pub(crate) fn run(
    command: &Command,
    names: &[&str],
    injection: Option<Injection<'_>>,
    scratch: &Path,
    input: Option<&Path>,
) -> (Output, Vec<Call>) {
    let trace = scratch.join("trace");
    let mut traced = Command::new("strace");
    traced.args(["-f", "-y", "-qq", "-s", "8", "-o"]).arg(&trace);
    traced.args(["-e", &format!("trace={}", names.join(","))]);
    if let Some(Injection { call, result, nth }) = injection {
        traced.args(["-e", &format!("inject={call}:{result}:when={nth}")]);
    }
    // With `/` as the current directory, the trace shows full paths.
    traced.arg(command.get_program()).args(command.get_args()).current_dir("/");
    traced.stdout(Stdio::piped()).stderr(Stdio::piped());
    traced.stdin(input.map_or_else(Stdio::null, |path| fs::File::open(path).unwrap().into()));
    let output = traced.output().unwrap();
    let calls = parse(&fs::read_to_string(&trace).unwrap());
    (output, calls)
}

/// The calls in a trace whose lines begin with the thread's number.
fn parse(trace: &str) -> Vec<Call> {
    let mut counts = std::collections::BTreeMap::new();
    // The unfinished call of each thread.
    let mut begun = std::collections::BTreeMap::new();
    let mut calls: Vec<Call> = Vec::new();
    for line in trace.lines() {
        let Some((thread, rest)) = line.split_once(char::is_whitespace) else { continue };
        let rest = rest.trim_start();
        let injected = rest.ends_with("(INJECTED)");
        if rest.starts_with("<... ") {
            if let Some(at) = begun.remove(thread) {
                let call: &mut Call = &mut calls[at];
                call.injected |= injected;
            }
            continue;
        }
        let Some((name, _)) = rest.split_once('(') else { continue };
        if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
            continue;
        }
        let nth = counts.entry((thread, name)).or_insert(0);
        *nth += 1;
        if rest.ends_with("<unfinished ...>") {
            begun.insert(thread, calls.len());
        }
        calls.push(Call { name: name.to_owned(), nth: *nth, line: rest.to_owned(), injected });
    }
    calls
}

#[test]
fn a_trace_is_read_thread_by_thread() {
    let trace = "7  fdatasync(3</s/a>) = 0\n8  fdatasync(3</s/a> <unfinished ...>\n7  +++ exited with 0 +++\n\
                 7  fdatasync(4</s/b>) = -1 EIO (Input/output error) (INJECTED)\n7  --- SIGCHLD {} ---\n\
                 8  <... fdatasync resumed>) = -1 EIO (Input/output error) (INJECTED)\n";
    let calls: Vec<(u64, bool)> = parse(trace).iter().map(|call| (call.nth, call.injected)).collect();
    assert_eq!(calls, [(1, false), (1, true), (2, true)]);
}
