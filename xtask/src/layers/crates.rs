//! Checks which crates of the workspace each crate may use, and which third-party crates are
//! forbidden for some.
//!
//! Invariant: the table below has all permissions. A crate or dependency that is missing from it fails the
//! check, so every new dependency between crates is visible in a review. `docs/architecture.md` gives the
//! reasons.

use std::collections::{BTreeMap, BTreeSet};

use cargo_metadata::{DependencyKind, Metadata};

use crate::error::Result;
use crate::finding::Finding;
use crate::workspace::Workspace;

/// The file that findings refer to, and that must change if a new dependency is intended.
const TABLE: &str = "xtask/src/layers/crates.rs";

/// The permissions of one crate.
#[derive(Debug)]
struct Layer {
    package: &'static str,
    /// Crates of the workspace that its library and build script may use.
    uses: &'static [&'static str],
    /// Further crates of the workspace that its tests may use.
    tests_use: &'static [&'static str],
    /// The only third-party crates that it may use directly; `None` for no restriction here.
    only: Option<&'static [&'static str]>,
    /// Third-party crates on which it must not depend, not even indirectly.
    never: &'static [&'static str],
}

/// Runtimes, transports, consensus and command lines, which the layers below the node do not use.
const ABOVE: &[&str] = &["async-std", "clap", "hyper", "openraft", "smol", "tokio", "tonic"];

/// The server and its protocols work with any keyspace, so they use no storage, no consensus and no client.
const STORAGE: &[&str] = &["clap", "openraft", "pentad-client", "pentad-engine", "slatedb"];

/// One released method of the server returns a type of the engine. Only the cluster enables this optional dependency.
const RELEASED_EDGE: (&str, &str) = ("pentad-server", "pentad-local-backend");

const LAYERS: &[Layer] = &[
    Layer {
        package: "pentad-traits",
        uses: &[],
        tests_use: &["pentad-traits"],
        only: Some(&["async-trait", "bytes"]),
        never: ABOVE,
    },
    Layer { package: "pentad-core", uses: &[], tests_use: &[], only: None, never: ABOVE },
    Layer {
        package: "pentad-keyspace",
        uses: &["pentad-core", "pentad-traits"],
        tests_use: &[],
        only: None,
        never: ABOVE,
    },
    Layer {
        package: "pentad-engine",
        uses: &["pentad-core"],
        tests_use: &["pentad-engine", "pentad-testkit"],
        only: None,
        never: ABOVE,
    },
    Layer {
        package: "pentad-local-backend",
        uses: &["pentad-keyspace", "pentad-traits", "pentad-engine"],
        tests_use: &["pentad-local-backend", "pentad-testkit"],
        only: None,
        never: &["clap", "openraft", "tonic"],
    },
    Layer {
        package: "pentad-protocol",
        uses: &["pentad-keyspace", "pentad-traits"],
        tests_use: &[],
        only: None,
        never: &["clap", "openraft", "pentad-engine"],
    },
    Layer {
        package: "pentad-client",
        uses: &["pentad-keyspace", "pentad-protocol", "pentad-traits"],
        tests_use: &["pentad-client", "pentad-testkit-nodes"],
        only: None,
        never: &["clap", "openraft", "pentad-engine"],
    },
    Layer {
        package: "pentad-object-backend",
        uses: &["pentad-keyspace", "pentad-traits"],
        tests_use: &["pentad-testkit"],
        only: None,
        never: &["clap", "openraft", "pentad-engine", "tonic"],
    },
    Layer {
        package: "pentad-server",
        uses: &["pentad-keyspace", "pentad-protocol", "pentad-local-backend"],
        tests_use: &["pentad-client", "pentad-any", "pentad-engine", "pentad-testkit", "pentad-traits"],
        only: None,
        never: STORAGE,
    },
    Layer {
        package: "pentad-cluster-backend",
        uses: &[
            "pentad-server",
            "pentad-keyspace",
            "pentad-local-backend",
            "pentad-traits",
            "pentad-engine",
            "pentad-protocol",
        ],
        tests_use: &["pentad-client", "pentad-cluster-backend", "pentad-testkit", "pentad-testkit-nodes"],
        only: None,
        never: &["clap"],
    },
    Layer {
        package: "pentad-any",
        uses: &[
            "pentad-traits",
            "pentad-core",
            "pentad-keyspace",
            "pentad-engine",
            "pentad-local-backend",
            "pentad-client",
            "pentad-object-backend",
        ],
        tests_use: &[
            "pentad-any",
            "pentad-cluster-backend",
            "pentad-etcd",
            "pentad-server",
            "pentad-testkit",
            "pentad-testkit-nodes",
        ],
        only: None,
        never: &["clap", "openraft"],
    },
    Layer {
        package: "pentad-d-engine",
        uses: &["pentad-keyspace", "pentad-protocol", "pentad-server"],
        tests_use: &["pentad-client", "pentad-cluster-backend"],
        only: None,
        never: STORAGE,
    },
    Layer {
        package: "pentad-etcd",
        uses: &["pentad-keyspace", "pentad-protocol", "pentad-server"],
        tests_use: &[
            "pentad-client",
            "pentad-cluster-backend",
            "pentad-etcd",
            "pentad-testkit",
            "pentad-testkit-nodes",
        ],
        only: None,
        never: STORAGE,
    },
    Layer {
        package: "pentad-redis",
        uses: &["pentad-keyspace", "pentad-protocol", "pentad-server"],
        tests_use: &[
            "pentad-client",
            "pentad-cluster-backend",
            "pentad-any",
            "pentad-redis",
            "pentad-testkit",
            "pentad-testkit-nodes",
        ],
        only: None,
        never: STORAGE,
    },
    Layer {
        package: "pentad",
        uses: &[
            "pentad-any",
            "pentad-keyspace",
            "pentad-engine",
            "pentad-local-backend",
            "pentad-client",
            "pentad-cluster-backend",
            "pentad-d-engine",
            "pentad-etcd",
            "pentad-object-backend",
            "pentad-redis",
            "pentad-server",
            "pentad-ycsb",
        ],
        tests_use: &["pentad", "pentad-traits", "pentad-testkit"],
        only: None,
        // The command contains every published crate, and none of them may build a generator.
        never: &["prost-build", "protox"],
    },
    Layer {
        package: "pentad-example-service",
        uses: &["pentad-any", "pentad-cluster-backend"],
        tests_use: &["pentad-testkit"],
        only: None,
        never: &[],
    },
    // The first command of the README must build quickly.
    Layer {
        package: "pentad-tour",
        uses: &["pentad-local-backend"],
        tests_use: &[],
        only: None,
        never: ABOVE,
    },
    Layer { package: "pentad-testkit", uses: &[], tests_use: &[], only: Some(&["tokio"]), never: &[] },
    Layer {
        package: "pentad-testkit-nodes",
        uses: &[
            "pentad-client",
            "pentad-cluster-backend",
            "pentad-engine",
            "pentad-keyspace",
            "pentad-testkit",
        ],
        tests_use: &[],
        only: None,
        never: &[],
    },
    Layer {
        package: "pentad-neighbours",
        uses: &["pentad-any", "pentad-client", "pentad-testkit"],
        tests_use: &[],
        only: None,
        never: &[],
    },
    Layer { package: "pentad-ycsb", uses: &[], tests_use: &[], only: Some(&[]), never: &[] },
    Layer { package: "xtask", uses: &[], tests_use: &["pentad-testkit"], only: None, never: &[] },
];

/// The relevant part of cargo's dependency graph.
#[derive(Debug, Default)]
struct Graph {
    members: Vec<Member>,
    /// For every crate, including third-party ones: its dependencies, except those of its tests.
    built_with: BTreeMap<String, BTreeSet<String>>,
}

#[derive(Debug)]
struct Member {
    name: String,
    manifest: String,
    edges: Vec<Edge>,
}

#[derive(Debug)]
struct Edge {
    to: String,
    only_tests: bool,
}

/// Compares the graph with the table. Returns the number of crates and the findings.
pub(super) fn check(workspace: &Workspace) -> Result<(usize, Vec<Finding>)> {
    let graph = Graph::of(&workspace.graph("Cargo.toml")?, workspace)?;
    Ok((graph.members.len(), findings(&graph, LAYERS)))
}

fn findings(graph: &Graph, layers: &[Layer]) -> Vec<Finding> {
    let names: BTreeSet<&str> = graph.members.iter().map(|member| member.name.as_str()).collect();
    let mut found = Vec::new();
    for member in &graph.members {
        let mut report = |problem: String, remedy: String| {
            found.push(Finding::new("layers", &member.manifest, 1, problem, remedy))
        };
        let Some(layer) = layers.iter().find(|layer| layer.package == member.name) else {
            report(
                format!("{} has no layer", member.name),
                format!("add a row to {TABLE} with the crates that it may use"),
            );
            continue;
        };
        for edge in &member.edges {
            let to = edge.to.as_str();
            let allowed = layer.uses.contains(&to) || (edge.only_tests && layer.tests_use.contains(&to));
            if names.contains(to) && !allowed {
                let tests = if edge.only_tests { "the tests of " } else { "" };
                let remedy =
                    format!("remove the dependency, or decide otherwise in {TABLE} and docs/architecture.md");
                report(format!("{tests}{} must not use {to}", member.name), remedy);
            } else if !names.contains(to)
                && !edge.only_tests
                && layer.only.is_some_and(|only| !only.contains(&to))
            {
                let only = layer.only.unwrap_or_default().join(" and ");
                report(format!("{} must not use {to}", member.name), format!("it may name only {only}"));
            }
        }
        for (never, path) in graph.reached_from(&member.name, layer.never) {
            let remedy =
                format!("it comes through {path}: use another crate, or disable the feature that adds it");
            report(format!("{} must do without {never}", member.name), remedy);
        }
    }
    found
}

impl Graph {
    fn of(metadata: &Metadata, workspace: &Workspace) -> Result<Self> {
        let mut graph = Self::default();
        for package in metadata.workspace_packages() {
            let edges = package.dependencies.iter().map(|dependency| Edge {
                to: dependency.name.to_string(),
                only_tests: dependency.kind == DependencyKind::Development,
            });
            graph.members.push(Member {
                name: package.name.to_string(),
                manifest: workspace.relative(package.manifest_path.as_std_path())?,
                edges: edges.collect(),
            });
        }
        let name_of: BTreeMap<_, _> =
            metadata.packages.iter().map(|package| (&package.id, package.name.to_string())).collect();
        for node in metadata.resolve.iter().flat_map(|resolve| &resolve.nodes) {
            let built_with = graph.built_with.entry(name_of[&node.id].clone()).or_default();
            for dependency in &node.deps {
                // Older versions of cargo return an empty list. Then every dependency counts.
                let kinds = &dependency.dep_kinds;
                if kinds.is_empty() || kinds.iter().any(|kind| kind.kind != DependencyKind::Development) {
                    built_with.insert(name_of[&dependency.pkg].clone());
                }
            }
        }
        let (from, to) = RELEASED_EDGE;
        let edges = |name| {
            metadata
                .packages
                .iter()
                .filter(move |it| it.name.as_str() == name)
                .flat_map(|it| &it.dependencies)
        };
        let enables = |name| edges(name).any(|it| it.name == from && !it.features.is_empty());
        let mut without_storage = LAYERS.iter().filter(|layer| layer.never == STORAGE);
        if edges(from).any(|it| it.name == to && it.optional)
            && !without_storage.any(|layer| enables(layer.package))
        {
            graph.built_with.entry(from.to_owned()).or_default().remove(to);
        }
        Ok(graph)
    }

    /// The crates of `wanted` on which `from` depends, each with a path to it.
    fn reached_from<'a>(&self, from: &str, wanted: &[&'a str]) -> Vec<(&'a str, String)> {
        let mut way: BTreeMap<&str, String> = BTreeMap::new();
        let mut open = vec![from];
        while let Some(at) = open.pop() {
            let so_far = way.get(at).map_or_else(|| at.to_owned(), Clone::clone);
            for next in self.built_with.get(at).into_iter().flatten() {
                if next != from && !way.contains_key(next.as_str()) {
                    way.insert(next, format!("{so_far} -> {next}"));
                    open.push(next);
                }
            }
        }
        wanted.iter().filter_map(|name| way.get(name).map(|way| (*name, way.clone()))).collect()
    }
}

#[cfg(test)]
mod tests;
