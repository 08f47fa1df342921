//! The stress tests, one file per part. `ci` runs a short form of most; this task runs them for longer, or
//! repeats one seed.

pub(super) mod chaos;
mod combinations;
pub(super) mod crash;
pub(super) mod file_systems;
mod neighbours;
mod over_time;
mod planted;
mod sim;
pub(super) mod soak;

use clap::Subcommand;

use crate::error::Result;
use crate::workspace::Workspace;

/// The stress test to run.
#[derive(Debug, Subcommand)]
pub(crate) enum Part {
    /// Run the crash tests or a simulated cluster for long, or repeat one seed
    Sim(sim::Arguments),
    /// Plant each bug of a list in the engine or the node, and check that the tests catch it
    Planted(planted::Arguments),
    /// Kill the real program, make its system calls fail, and fill its disk
    Crash(crash::Arguments),
    /// Run the tests of full disks, kills and several processes on XFS, Btrfs, overlayfs, ext4 and fscrypt; needs root
    FileSystems(file_systems::Arguments),
    /// Break the processes, links, disks and clocks of a cluster under load, and check the answers to its clients
    Chaos(chaos::Arguments),
    /// Mix random options with maintenance, kills and copies, in every place
    Combinations(combinations::Arguments),
    /// Age a store in each place, and fail if its size or the cost of its calls grows
    Soak(soak::Arguments),
    /// Use stores as a queue, a cache, a session table and a shipped log for an hour, and check that they
    /// stay small and fast
    OverTime(over_time::Arguments),
    /// Run a well-behaved client beside dead, paused and busy ones, on a served directory and on three nodes
    Neighbours(neighbours::Arguments),
}

/// Runs one stress test, and returns a note for the summary.
pub(crate) fn perform(workspace: &Workspace, part: &Part) -> Result<String> {
    match part {
        Part::Sim(arguments) => sim::perform(workspace, arguments),
        Part::Planted(arguments) => planted::perform(workspace, arguments),
        Part::Crash(arguments) => crash::perform(workspace, arguments),
        Part::FileSystems(arguments) => file_systems::perform(workspace, arguments),
        Part::Chaos(arguments) => chaos::perform(workspace, arguments),
        Part::Combinations(arguments) => combinations::perform(workspace, arguments),
        Part::Soak(arguments) => soak::perform(workspace, arguments),
        Part::OverTime(arguments) => over_time::perform(workspace, arguments),
        Part::Neighbours(arguments) => neighbours::perform(workspace, arguments),
    }
}
