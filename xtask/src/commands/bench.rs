//! Builds and runs the benchmark program, which is a separate workspace.
//!
//! Invariant: nothing is installed, and no tracked file is changed except by `--publish`. Build requirements
//! beyond a Rust toolchain are checked first, and missing ones are named.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;

use crate::commands::interop;
use crate::error::{Error, Result};
use crate::workspace::Workspace;
use crate::workspaces::Other;

/// Left out unless it is named or built already, because building it takes most of an hour.
const ROCKSDB: &str = "rocksdb";
/// Every run has these features, so that a choice of rows costs no build.
const FEATURES: &str = "cluster,origins";

/// What to run. `cargo xtask bench -- --help` has more.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Only these groups: engines, application, methods, simd-r-drive, exoware, zlayer, snapshots, node,
    /// etcd, d-engine, redis. Only on request: paths, random, tenfold, urls, transactions, tables, steady, features, limits.
    /// In most groups, GROUP/TEXT chooses the rows whose names contain TEXT
    #[arg(long, value_name = "GROUPS")]
    rows: Option<String>,
    /// Run the long workloads instead of the headline: hours. --workloads, --sizes and --shapes imply it
    #[arg(long)]
    long: bool,
    /// Use a tenth of the entries
    #[arg(long)]
    quick: bool,
    /// Only these stores, separated by commas: engine, limit, simd-r-drive, lmdb, redb, fjall, rocksdb;
    /// pentad-any always runs
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    engines: Vec<String>,
    /// Only these workloads, separated by commas: W1, W2, W3, W5, W8, mixed, large, documents, records
    #[arg(long, value_name = "NAMES")]
    workloads: Option<String>,
    /// Only these value sizes, separated by commas: v100, v8, v1k, v4k, v100-10m
    #[arg(long, value_name = "NAMES")]
    sizes: Option<String>,
    /// Only these kinds of keys, separated by commas: random16, user, path
    #[arg(long, value_name = "NAMES")]
    shapes: Option<String>,
    /// How often to run everything
    #[arg(long, value_name = "N")]
    passes: Option<u32>,
    /// The directory for the data during a run [default: target/bench]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Write the measured groups into the docs, and draw the chart of the README. Refuses a changed tree, a busy
    /// machine and fewer than three passes
    #[arg(long, conflicts_with = "quick")]
    publish: bool,
    /// Also run d-engine, which builds RocksDB unless ROCKSDB_LIB_DIR names a built one
    #[arg(long)]
    d_engine: bool,
    /// Passed to the program unchanged
    #[arg(last = true, value_name = "ARGUMENTS")]
    others: Vec<String>,
}

/// Lints the benchmarks with all stores, and runs the tests that need no RocksDB. Measures nothing.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    // Some tests measure the memory and the processor time of their whole process.
    let bench = Other::at(workspace, "bench")?.variable("RUST_TEST_THREADS", "1");
    let tests = bench.lint_and_test(&["--workspace", "--features", FEATURES])?;
    // The build above has linted the code for clusters.
    bench.lint(&["--features", ROCKSDB, "--features", "origins"])?;
    Ok(tests.note())
}

/// Builds and runs the benchmarks.
pub(crate) fn perform(workspace: &Workspace, arguments: &Arguments) -> Result<()> {
    let with_rocksdb = env::var_os("ROCKSDB_LIB_DIR").is_some()
        || arguments.engines.iter().any(|name| name.eq_ignore_ascii_case(ROCKSDB));
    let missing = missing(with_rocksdb || arguments.d_engine, &|name| is_on_path(name), &has_libclang);
    if !missing.is_empty() {
        let remedy = "install it; this task installs nothing".to_owned();
        return Err(Error::Missing { requirement: missing.join("; "), remedy });
    }
    let manifest = workspace.root().join("bench").join("Cargo.toml");
    let manifest = manifest.to_str().ok_or(Error::MissingMetadata("workspace root that is UTF-8"))?;
    // Without `--locked`, because the lock file of that workspace also lists the crates of this one and must
    // follow them.
    let mut line: Vec<String> =
        ["run", "--quiet", "--release", "--manifest-path", manifest].map(str::to_owned).into();
    for (is_wanted, feature) in [(with_rocksdb, ROCKSDB), (true, FEATURES)] {
        if is_wanted {
            line.extend(["--features".to_owned(), feature.to_owned()]);
        }
    }
    line.push("--".to_owned());
    line.extend(program_arguments(workspace, arguments)?);
    if arguments.d_engine {
        let home = text(&workspace.root().join("bench/d-engine"))?;
        let (manifest, target) = (format!("{home}/Cargo.toml"), format!("{home}/target"));
        workspace
            .cargo(&["build", "--release", "--manifest-path", &manifest, "--target-dir", &target])
            .variable("PROTOC", &interop::protoc(workspace)?)
            .run()?;
        line.extend(["--d-engine".to_owned(), format!("{target}/release/pentad-bench-d-engine")]);
    }
    workspace.cargo(&line.iter().map(String::as_str).collect::<Vec<_>>()).run()
}

fn program_arguments(workspace: &Workspace, arguments: &Arguments) -> Result<Vec<String>> {
    let mut line: Vec<String> = Vec::new();
    let mut option = |name: &str, value: Option<String>| {
        if let Some(value) = value {
            line.extend([format!("--{name}"), value]);
        }
    };
    option("rows", arguments.rows.clone());
    option("engines", (!arguments.engines.is_empty()).then(|| arguments.engines.join(",")));
    option("workloads", arguments.workloads.clone());
    option("sizes", arguments.sizes.clone());
    option("shapes", arguments.shapes.clone());
    option("passes", arguments.passes.map(|passes| passes.to_string()));
    let directory = arguments.dir.clone().unwrap_or_else(|| workspace.target().join("bench"));
    option("dir", Some(text(&directory)?));
    option("publish", arguments.publish.then(|| text(workspace.root())).transpose()?);
    for (is_given, flag) in [(arguments.quick, "--quick"), (arguments.long, "--long")] {
        line.extend(is_given.then(|| flag.to_owned()));
    }
    line.extend(arguments.others.iter().cloned());
    Ok(line)
}

fn text(path: &Path) -> Result<String> {
    // Cargo runs the program in the root directory, but the argument is relative to the user's directory.
    let path = env::current_dir()
        .map(|directory| directory.join(path))
        .map_err(|source| Error::File { path: path.to_owned(), source })?;
    path.to_str().map(str::to_owned).ok_or(Error::MissingMetadata("path that is UTF-8"))
}

/// The missing build requirements, each with the reason.
fn missing(
    with_rocksdb: bool,
    is_on_path: &dyn Fn(&str) -> bool,
    has_libclang: &dyn Fn() -> bool,
) -> Vec<String> {
    let mut missing = Vec::new();
    if !["cc", "gcc", "clang"].into_iter().any(is_on_path) {
        missing.push("a C compiler (cc, gcc or clang), for LMDB".to_owned());
    }
    if with_rocksdb && !["c++", "g++", "clang++"].into_iter().any(is_on_path) {
        missing.push("a C++ compiler (c++, g++ or clang++), for RocksDB".to_owned());
    }
    if with_rocksdb && !has_libclang() {
        let where_to = "set LIBCLANG_PATH to its directory if it is in an unusual place";
        missing.push(format!("libclang.so, for RocksDB's bindings ({where_to})"));
    }
    missing
}

fn is_on_path(name: &str) -> bool {
    let path = env::var_os("PATH").unwrap_or_default();
    env::split_paths(&path).any(|directory| directory.join(name).is_file())
}

/// Whether libclang is in one of its usual places.
fn has_libclang() -> bool {
    if env::var_os("LIBCLANG_PATH").is_some() || is_on_path("llvm-config") {
        return true;
    }
    let holds = |directory: &Path| {
        let names = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.file_name());
        names.into_iter().any(|name| name.to_string_lossy().starts_with("libclang"))
    };
    let fixed = [
        "/usr/lib",
        "/usr/lib64",
        "/usr/local/lib",
        "/usr/lib/x86_64-linux-gnu",
        "/usr/lib/aarch64-linux-gnu",
    ];
    let llvm = fs::read_dir("/usr/lib").into_iter().flatten().flatten().map(|entry| entry.path());
    let llvm =
        llvm.filter(|path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("llvm")));
    fixed
        .iter()
        .map(PathBuf::from)
        .chain(llvm.map(|path| path.join("lib")))
        .any(|directory| holds(&directory))
}

#[cfg(test)]
mod tests {
    use super::missing;

    #[test]
    fn only_missing_requirements_of_the_run_are_named() {
        let nothing = |_: &str| false;
        let found = missing(true, &nothing, &|| false).join("\n");
        for problem in ["C compiler", "C++ compiler", "libclang"] {
            assert!(found.contains(problem), "{found}");
        }
        assert_eq!(missing(false, &|name| name == "gcc", &|| false), [""; 0]);
        assert_eq!(missing(true, &|_| true, &|| true), [""; 0]);
    }
}
