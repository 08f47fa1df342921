//! Checks the folders inside a crate: no module uses a module above it, and no folder has too many files.
//!
//! Invariant: the table has every top-level module of its crates, and there are no exceptions. To break a
//! cycle, move the shared code down.
//!
//! The check follows paths. It does not see a call of a method that a higher module adds to a lower type.

use std::collections::{BTreeMap, BTreeSet};

use crate::finding::Finding;
use crate::layers::modules::Modules;
use crate::tidy::Tree;

/// The file that must change if a new module or a new order is intended.
const TABLE: &str = "xtask/src/layers/folders.rs";

/// A folder with more Rust files must be split. The limit applies to the crates of the table.
const FILES_MAX: usize = 22;

/// The order of the modules in one folder.
#[derive(Debug)]
pub(super) struct Order {
    /// The directory with the `lib.rs` of the crate.
    source: &'static str,
    /// The path of the folder's module; empty for the root of the crate.
    folder: &'static [&'static str],
    /// The modules from the bottom up. The row of a root lists all modules. The row of another folder lists
    /// all subfolders, and may list files.
    pub(super) modules: &'static [&'static str],
}

pub(super) const ORDERS: &[Order] = &[
    Order {
        source: "crates/engine/src",
        folder: &[],
        modules: &[
            "progress",
            "likely",
            "planted",
            "env",
            "value",
            "format",
            "compression",
            "options",
            "log",
            "record_log",
            "index",
            "state",
            "read",
            "write",
            "check",
            "maintenance",
            "open",
            "processes",
            "api",
            "backup",
            "repair",
            "replica",
            "fuzzing",
        ],
    },
    Order {
        source: "crates/engine/src",
        folder: &["index"],
        modules: &["hash", "expiry", "gc", "ordered", "state", "resolve", "scan"],
    },
    Order {
        source: "crates/engine/src",
        folder: &["index", "ordered"],
        modules: &["run", "merge", "empty_spans", "list", "cursor", "ordered_index", "walk"],
    },
    Order {
        source: "crates/cluster-backend/src",
        folder: &[],
        modules: &[
            "planted",
            "clock",
            "error",
            "env",
            "random",
            "peers",
            "identity",
            "disk",
            "command",
            "raft",
            "state",
            "requests",
            "health",
            "membership",
            "maintenance",
            "backend",
            "node",
        ],
    },
    Order {
        source: "crates/server/src",
        folder: &[],
        modules: &[
            "error",
            "limits",
            "telemetry",
            "accounts",
            "relay",
            "peers",
            "transport",
            "host",
            "backend",
            "reads",
            "writes",
            "access",
            "guest",
            "grpc",
            "monitoring",
            "protocols",
            "standalone",
            "bucket",
            "server",
            "builder",
        ],
    },
    Order {
        source: "crates/cli/src",
        folder: &[],
        modules: &[
            "error",
            "real_path",
            "text",
            "terminal",
            "formats",
            "args",
            "place",
            "verbs",
            "exit",
            "command",
            "fuzzing",
        ],
    },
];

/// Compares the files of `tree` with `orders`.
pub(super) fn findings(tree: &Tree, orders: &[Order]) -> Vec<Finding> {
    let mut found = Vec::new();
    for source in orders.iter().map(|order| order.source).collect::<BTreeSet<_>>() {
        let modules = Modules::read(tree, source);
        for order in orders.iter().filter(|order| order.source == source) {
            found.extend(order.mismatches(&modules));
            found.extend(order.upward_uses(&modules));
        }
        found.extend(large_folders(tree, source));
    }
    found
}

impl Order {
    /// Modules that the row lacks, and names in the row that are no modules.
    fn mismatches(&self, modules: &Modules<'_>) -> Vec<Finding> {
        let mut found = Vec::new();
        for (path, module) in modules.iter() {
            if let Some([name]) = path.strip_prefix(self.folder)
                && !self.modules.contains(name)
                && (self.folder.is_empty() || modules.has_files_below(path))
            {
                let fix = format!("add it to {TABLE}, after the modules that it uses");
                found.push(Finding::new("folders", module.file, 1, format!("`{name}` has no layer"), fix));
            }
        }
        for name in self.modules {
            let path = [self.folder, &[*name]].concat();
            if !modules.contains(&path) {
                let problem = format!("{} has no module `{}`", self.source, path.join("::"));
                found.push(Finding::new("folders", TABLE, 1, problem, "remove it from the table"));
            }
        }
        found
    }

    /// The first use of each higher module in each file.
    fn upward_uses(&self, modules: &Modules<'_>) -> Vec<Finding> {
        let rank = |name: &str| self.modules.iter().position(|listed| *listed == name);
        let mut found = BTreeMap::new();
        for (path, module) in modules.iter() {
            let Some([user, ..]) = path.strip_prefix(self.folder) else { continue };
            for reference in &module.references {
                if let Some(used) = modules.child_named_by(self.folder, path, &reference.path)
                    && rank(user).zip(rank(used)).is_some_and(|(user, used)| user < used)
                {
                    found.entry((module.file, used)).or_insert_with(|| {
                        let problem =
                            format!("`{user}` must not use `{used}` ({})", reference.path.join("::"));
                        let fix = format!("move the shared code down, or change the order in {TABLE}");
                        Finding::new("folders", module.file, reference.line, problem, fix)
                    });
                }
            }
        }
        found.into_values().collect()
    }
}

/// The folders under `source` with too many Rust files. Folders of tests may have any number. The root file of
/// a subfolder, such as `log.rs` beside `log/`, does not count.
fn large_folders(tree: &Tree, source: &str) -> Vec<Finding> {
    let folders: BTreeSet<&str> =
        tree.rust().filter_map(|file| Some(file.path.rsplit_once('/')?.0)).collect();
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for file in tree.rust() {
        if let Some((folder, _)) = file.path.rsplit_once('/')
            && !folders.contains(file.path.trim_end_matches(".rs"))
            && let Some(inside) = folder.strip_prefix(source)
            && (inside.is_empty() || inside.starts_with('/'))
            && !inside.split('/').any(|name| name == "tests" || name.ends_with("_tests"))
        {
            *counts.entry(folder).or_default() += 1;
        }
    }
    let finding = |(folder, count)| {
        let problem = format!("{count} Rust files, {FILES_MAX} at most");
        Finding::new(
            "folders",
            folder,
            1,
            problem,
            "join the fragments of one idea, or split the folder by job",
        )
    };
    counts.into_iter().filter(|(_, count)| *count > FILES_MAX).map(finding).collect()
}

#[cfg(test)]
mod tests;
