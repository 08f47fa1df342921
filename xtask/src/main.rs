//! The tasks of this project. `cargo xtask ci` decides whether a change is good; the other tasks are parts of
//! it or tools.
//!
//! Invariant: no task changes tracked files, except `fix`, `golden`, `protobuf`,
//! `compat --record` and `bench --publish`. This file only declares the tasks; each has a file in `commands`.
#![forbid(unsafe_code)]

mod commands;
mod compat;
mod error;
mod faults;
mod files;
mod finding;
mod layers;
mod programs;
mod run;
mod tidy;
mod workspace;
mod workspaces;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::commands::{
    bench, ci, dist, etcd, examples, fix, fuzz, golden, interop, loom, object, packages, platforms, protobuf,
    python, redis, sanitize, stress, test, upgrade,
};
use crate::error::Result;
use crate::workspace::Workspace;

/// Tasks of the Pentad workspace. `ci` runs the checks, and `fix` corrects what can be corrected
/// automatically.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask", disable_help_subcommand = true)]
struct Arguments {
    #[command(subcommand)]
    task: Task,
}

#[derive(Debug, Subcommand)]
enum Task {
    /// Run the quick checks, or with `--all` or `--slow` the others
    Ci(ci::Arguments),
    /// Run tests by name, with the build of `ci`
    Test(test::Arguments),
    /// Apply the suggestions of clippy, format, and update the lock files
    Fix,
    /// Check the conventions that no compiler checks: file headers, sizes, names, manifests, committed files
    Tidy,
    /// Check the links between the files of the repository; needs lychee
    Links,
    /// Check which crates may use which, and the order of the folders inside a crate
    Layers,
    /// Print the fault cases with their tests; fail if a case has no test, or a guarantee names none
    Faults,
    /// Build every crate from its package, in a new project without our lock file
    Packages,
    /// Build an archive of the command or the wheel for a release
    Dist(dist::Arguments),
    /// Fail if an item, a feature, a flag or a protocol field of a release has changed, or the rustdoc warns
    Compat {
        /// Then record the current commit as the last release
        #[arg(long)]
        record: bool,
    },
    /// Upgrade three nodes of the last release under load, with old and new clients
    Upgrade(upgrade::Arguments),
    /// Explore the interleavings of the lock-free parts with Loom
    Loom(loom::Arguments),
    /// Compile for Windows, macOS and Arm, and run tests under Wine and qemu
    Platforms(platforms::Arguments),
    /// Run one of the stress tests: simulations, crashes, chaos, combinations, aging
    #[command(subcommand)]
    Stress(stress::Part),
    /// Run all fuzz targets, or one of them, under libFuzzer
    Fuzz(fuzz::Arguments),
    /// Run the tests of threads and unsafe code under a sanitizer
    Sanitize(sanitize::Arguments),
    /// Check the backend for object storage, and the command with it
    Object(object::Arguments),
    /// Run the same workloads on Pentad and on other stores; takes about 20 minutes, or less with `--quick`
    Bench(bench::Arguments),
    /// Test Pentad against the published crates of the systems that its interfaces come from
    Interop(interop::Arguments),
    /// Install published programs for Redis, and run them on one node and on three
    Redis,
    /// Install Kubernetes, Patroni and CoreDNS, and run them on three nodes with TLS
    Etcd(etcd::Arguments),
    /// Build and run every example
    Examples,
    /// Build the package for Python, and run all its checks and tests
    Python(python::Arguments),
    /// Rewrite the golden store images; only after an intended change of the format
    Golden,
    /// Generate the Rust code of the `.proto` files again
    Protobuf,
}

fn main() -> ExitCode {
    match perform(&Arguments::parse().task) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn perform(task: &Task) -> Result<()> {
    let workspace = &Workspace::locate()?;
    match task {
        Task::Ci(arguments) => ci::perform(workspace, arguments),
        Task::Test(arguments) => commands::print_passed(test::perform(workspace, arguments)),
        Task::Fix => fix::perform(workspace),
        Task::Tidy => commands::print_passed(tidy::check(workspace)),
        Task::Links => commands::print_passed(tidy::check_links(workspace)),
        Task::Layers => commands::print_passed(layers::check(workspace)),
        Task::Faults => commands::print_passed(faults::report(workspace)),
        Task::Packages => commands::print_passed(packages::check(workspace)),
        Task::Dist(arguments) => commands::print_passed(dist::perform(workspace, arguments)),
        Task::Compat { record: false } => commands::print_passed(compat::check(workspace)),
        Task::Compat { record: true } => commands::print_passed(compat::record(workspace)),
        Task::Upgrade(arguments) => commands::print_passed(upgrade::perform(workspace, arguments)),
        Task::Loom(arguments) => commands::print_passed(loom::perform(workspace, arguments)),
        Task::Platforms(arguments) => commands::print_passed(platforms::perform(workspace, arguments)),
        Task::Stress(part) => commands::print_passed(stress::perform(workspace, part)),
        Task::Fuzz(arguments) => commands::print_passed(fuzz::perform(workspace, arguments)),
        Task::Sanitize(arguments) => commands::print_passed(sanitize::perform(workspace, arguments)),
        Task::Object(arguments) => commands::print_passed(object::perform(workspace, arguments)),
        Task::Bench(arguments) => bench::perform(workspace, arguments),
        Task::Interop(arguments) => commands::print_passed(interop::perform(workspace, arguments)),
        Task::Redis => commands::print_passed(redis::check(workspace)),
        Task::Etcd(arguments) => commands::print_passed(etcd::perform(workspace, arguments)),
        Task::Examples => commands::print_passed(examples::check(workspace)),
        Task::Python(arguments) => commands::print_passed(python::perform(workspace, arguments)),
        Task::Protobuf => protobuf::perform(workspace),
        Task::Golden => golden::perform(workspace),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::Arguments;

    #[test]
    fn the_command_line_is_well_formed() {
        Arguments::command().debug_assert();
    }
}
