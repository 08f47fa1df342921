//! The list of files that may break a rule. There is no other place for exceptions.
//!
//! Invariant: every exception is needed. An unnecessary one is a finding itself, so the list cannot outlive
//! its reasons.

use crate::finding::Finding;

/// A file that may break a rule.
#[derive(Debug)]
pub(crate) struct Exception {
    rule: &'static str,
    path: &'static str,
    reason: &'static str,
}

/// All exceptions.
pub(crate) const EXCEPTIONS: &[Exception] = &[
    Exception {
        rule: "unsafe",
        path: "crates/engine/src/env/memory/prefetch.rs",
        reason: "the instruction that prefetches a cache line is an intrinsic",
    },
    Exception {
        rule: "unsafe",
        path: "crates/engine/src/env/memory/mapping.rs",
        reason: "maps files into memory; every block is behind the safe interface of this one file",
    },
    Exception {
        rule: "unsafe",
        path: "crates/engine/src/env/memory/private_map.rs",
        reason: "maps checkpoints into memory, copy on write; every block is behind the safe interface of this one file",
    },
    Exception {
        rule: "unsafe",
        path: "crates/engine/src/env/fs/store_file.rs",
        reason: "upholds the safety contracts of the maps for the files of a store",
    },
    Exception {
        rule: "unsafe",
        path: "crates/engine/src/env/memory/bus_error.rs",
        reason: "installs a signal handler; every block is behind the safe interface of this one file",
    },
    Exception {
        rule: "unsafe",
        path: "crates/engine/src/env/memory/allocator.rs",
        reason: "sets two options of the C library's allocator; one block",
    },
    Exception {
        rule: "unsafe",
        path: "crates/engine/src/env/memory/page_cache.rs",
        reason: "gives advice to the page cache; no call changes a byte",
    },
    Exception {
        rule: "unsafe",
        path: "crates/engine/src/env/memory/simd.rs",
        reason: "vector instructions, which Rust allows only in unsafe code; one block",
    },
    Exception {
        rule: "unsafe",
        path: "crates/engine/src/env/fs/file_lock.rs",
        reason: "registers handlers for `fork`; one block",
    },
    Exception {
        rule: "unsafe",
        path: "crates/engine/src/env/ipc/directory.rs",
        reason: "takes and tests locks on byte ranges; one block",
    },
    Exception {
        rule: "unsafe",
        path: "crates/engine/src/env/ipc/words.rs",
        reason: "reads and writes atomics in a file that several processes map; one block",
    },
    Exception {
        rule: "unsafe",
        path: "crates/engine/src/env/fs/preallocate.rs",
        reason: "reserves blocks on macOS; one block",
    },
    Exception {
        rule: "unsafe",
        path: "crates/engine/src/env/uptime.rs",
        reason: "reads the clocks that detect a suspend; one function",
    },
    Exception {
        rule: "unsafe",
        path: "crates/engine/tests/fork.rs",
        reason: "forks the test; no part of the store",
    },
    Exception {
        rule: "forbid-unsafe",
        path: "crates/engine/src/lib.rs",
        reason: "the engine owns the files above; its lint level is `deny`, which they lift",
    },
    Exception {
        rule: "unsafe",
        path: "bench/src/mapped.rs",
        reason: "the bare limit of the benchmarks reads a mapped file and prefetches; no part of the store",
    },
    Exception {
        rule: "unsafe",
        path: "bench/transactions/src/stores.rs",
        reason: "a delete through LMDB's cursor is unsafe in heed's interface; the benchmarks only",
    },
    Exception {
        rule: "unsafe",
        path: "bench/src/engines/lmdb/environment.rs",
        reason: "opening LMDB is unsafe in heed's interface; the benchmarks only, no part of the store",
    },
    Exception {
        rule: "unsafe",
        path: "bindings/python/src/buffer.rs",
        reason: "hands the bytes of a value to Python, whose buffer protocol takes a pointer; one function",
    },
];

/// Removes excused findings, and adds a finding for each unnecessary exception.
pub(crate) fn apply(exceptions: &[Exception], found: Vec<Finding>) -> Vec<Finding> {
    let excuses = |exception: &Exception, finding: &Finding| {
        exception.rule == finding.rule && exception.path == finding.path
    };
    let unneeded =
        exceptions.iter().filter(|exception| !found.iter().any(|finding| excuses(exception, finding)));
    let mut left: Vec<Finding> = unneeded
        .map(|exception| {
            let problem =
                format!("no longer breaks `{}`, but has an exception ({})", exception.rule, exception.reason);
            Finding::new(
                "exceptions",
                exception.path,
                1,
                problem,
                "remove the row from xtask/src/tidy/exceptions.rs",
            )
        })
        .collect();
    left.extend(
        found.into_iter().filter(|finding| !exceptions.iter().any(|exception| excuses(exception, finding))),
    );
    left
}

#[cfg(test)]
mod tests {
    use super::{Exception, apply};
    use crate::finding::Finding;

    const ONE: &[Exception] = &[Exception { rule: "unsafe", path: "a.rs", reason: "because" }];

    fn found(rule: &'static str, path: &str) -> Finding {
        Finding::new(rule, path, 3, "what", "mend")
    }

    #[test]
    fn only_the_named_rule_in_the_named_file_is_excused() {
        let all = vec![found("unsafe", "a.rs"), found("length", "a.rs"), found("unsafe", "b.rs")];
        assert_eq!(apply(ONE, all), [found("length", "a.rs"), found("unsafe", "b.rs")]);
    }

    #[test]
    fn an_exception_that_excuses_nothing_is_found() {
        let left = apply(ONE, Vec::new());
        assert!(
            left.len() == 1 && left[0].rule == "exceptions" && left[0].problem.contains("because"),
            "{left:?}"
        );
    }
}
