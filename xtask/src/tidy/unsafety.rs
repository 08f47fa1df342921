//! Checks that unsafe code occurs only in the listed files, and that every crate without one forbids it.
//!
//! Invariant: a listed file without unsafe code is a finding too, so the list cannot outlive its reasons.

use crate::finding::Finding;
use crate::tidy::tree::Tree;

/// The files that may have unsafe code. Each gives its reason in an `expect(unsafe_code, …)`, as the lints demand.
pub(crate) const ALLOWED: &[&str] = &[
    // Every block is behind the safe interface of its file.
    "crates/engine/src/env/fs/file_lock.rs",
    "crates/engine/src/env/fs/parent_only.rs",
    "crates/engine/src/env/fs/preallocate.rs",
    "crates/engine/src/env/fs/store_file.rs",
    "crates/engine/src/env/ipc/directory.rs",
    "crates/engine/src/env/ipc/peer.rs",
    "crates/engine/src/env/ipc/words.rs",
    "crates/engine/src/env/memory/allocator.rs",
    "crates/engine/src/env/memory/bus_error.rs",
    "crates/engine/src/env/memory/mapping.rs",
    "crates/engine/src/env/memory/mapping/tests.rs",
    "crates/engine/src/env/memory/page_cache.rs",
    "crates/engine/src/env/memory/prefetch.rs",
    "crates/engine/src/env/memory/private_map.rs",
    "crates/engine/src/env/memory/simd.rs",
    "crates/engine/src/env/threads/boxed_call.rs",
    "crates/engine/src/env/threads/lender.rs",
    "crates/engine/src/env/threads/proven.rs",
    "crates/engine/src/env/uptime.rs",
    "crates/engine/src/env/windows/system.rs",
    // These are no part of the store.
    "bench/src/engines/lmdb.rs",
    "bench/src/lmdb.rs",
    "bench/src/mapped.rs",
    "bindings/python/src/buffer.rs",
    "bindings/python/src/process/fork.rs",
    "bindings/python/src/process/interrupt.rs",
    "crates/engine/tests/fork.rs",
    "crates/engine/tests/integration/page_cache/eviction.rs",
    "crates/object-backend/tests/fork.rs",
];

/// `roots` has the root file of every library and program.
pub(crate) fn findings(tree: &Tree, allowed: &[&str], roots: &[String]) -> Vec<Finding> {
    let (mut found, mut unneeded) = (Vec::new(), allowed.to_vec());
    for (path, source) in tree.files().filter_map(|file| Some((file.path.as_str(), file.source.as_ref()?))) {
        for place in source.places_of("unsafe") {
            unneeded.retain(|other| *other != path);
            if !allowed.contains(&path) {
                let remedy = "write it safely, or behind a safe interface in crates/engine/src/env";
                found.push(Finding::new("unsafe", path, source.line_of(place), "unsafe code", remedy));
            }
        }
    }
    for path in unneeded {
        found.push(Finding::new(
            "unsafe",
            path,
            1,
            "has no unsafe code",
            concat!("remove it from ", file!()),
        ));
    }
    for root in roots {
        // The lint level of such a crate is `deny`, which its listed files lift.
        let has_listed_file = allowed.iter().any(|path| path.starts_with(root.trim_end_matches("lib.rs")));
        let source = tree.file(root).and_then(|file| file.source.as_ref());
        if !has_listed_file && !source.is_some_and(|it| it.code().contains("#![forbid(unsafe_code)]")) {
            let remedy = "add `#![forbid(unsafe_code)]` below its `//!` lines";
            found.push(Finding::new("forbid-unsafe", root, 1, "does not forbid unsafe code", remedy));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unlisted_unsafe_code_a_needless_entry_and_a_missing_forbid_are_found() {
        let text = "//! Not unsafe.\n#![deny(unsafe_code)]\nconst S: &str = \"unsafe\";\nunsafe fn f() {}\n";
        let tree = Tree::of(&[
            ("a/listed.rs", text),
            ("a/lib.rs", text),
            ("good/lib.rs", "//! A.\n#![forbid(unsafe_code)]\n"),
            ("bad/lib.rs", "//! #![forbid(unsafe_code)]\n"),
        ]);
        let roots = ["a/lib.rs", "good/lib.rs", "bad/lib.rs", "untracked/main.rs"].map(str::to_owned);
        let found = findings(&tree, &["a/listed.rs", "a/gone.rs"], &roots);
        let places = Vec::from_iter(found.iter().map(|it| format!("{}:{}", it.path, it.line)));
        assert_eq!(places, ["a/lib.rs:4", "a/gone.rs:1", "bad/lib.rs:1", "untracked/main.rs:1"]);
    }
}
