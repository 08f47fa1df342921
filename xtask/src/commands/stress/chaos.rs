//! Runs real nodes under faults of processes, links, disks and clocks, and checks that the answers to the
//! clients are linearizable.
//!
//! Most nodes get eight threads on any host, because a node with two can hide a stall by going silent.
//!
//! Beside the competing clients, one reader is pinned to each node. It keeps sending lease reads and
//! linearizable reads while its node is stopped or cut off. Each round has one fault of some seconds:
//!
//! | part | faults | made by |
//! | --- | --- | --- |
//! | process | the leader, a follower or two nodes are killed; a node is stopped; all restart in turn | signals |
//! | members | a fourth node joins and a member is removed, with a kill during each change | |
//! | links | an isolated leader, links cut in one direction, lost packets, a delay of up to a second | network namespaces, `nft`, the queue of a throttled link |
//! | disks | stalls; a hung leader; no free block; a power cut of all nodes | ext4 on loop devices; a shutdown of the file system drops all unsynced data |
//! | clocks | up to five hours ahead or behind | libfaketime |
//!
//! ext4 keeps more than POSIX promises, for example the name of a synced file. The simulated cluster loses
//! those too.

use std::path::{Path, PathBuf};

use clap::Args;

use crate::commands::build;
use crate::error::{Error, Result};
use crate::programs::Kind;
use crate::workspace::Workspace;

/// The length and the seed of a run.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The number of faults; each takes some seconds
    #[arg(long, value_name = "N", default_value_t = 100)]
    rounds: u64,
    /// Run for this long instead
    #[arg(long, value_name = "N", conflicts_with_all = ["rounds", "quick"])]
    minutes: Option<u64>,
    /// Test this build of the command, such as target/release/pentad
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// The short form of `ci`: each kind of fault once
    #[arg(long, conflicts_with = "rounds")]
    quick: bool,
    /// Repeat the faults of this seed; the scheduling can differ
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
    /// Start nothing, and check the histories again that a run has saved in this directory
    #[arg(long, value_name = "DIR", conflicts_with_all = ["rounds", "minutes", "program", "quick", "seed"])]
    check: Option<PathBuf>,
}

/// The short form.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    perform(
        workspace,
        &Arguments { rounds: 0, quick: true, seed: None, minutes: None, program: None, check: None },
    )
}

/// Runs the tests.
pub(crate) fn perform(workspace: &Workspace, arguments: &Arguments) -> Result<String> {
    let tests = build::program(workspace, Kind::Test, "chaos")?;
    if let Some(dir) = &arguments.check {
        let task = tests.test(&["--nocapture", "--ignored", "the_histories_of_an_earlier_run"]);
        task.variable("PENTAD_CHAOS_CHECK", &absolute(dir)?).run_tests()?;
        return Ok(String::new());
    }
    let mut task = tests.test(&["--nocapture", "--test-threads=1"]);
    if !arguments.quick {
        task = task.variable("PENTAD_CHAOS_ROUNDS", &arguments.rounds.to_string());
    }
    if let Some(seed) = arguments.seed {
        task = task.variable("PENTAD_CHAOS_SEED", &seed.to_string());
    }
    if let Some(minutes) = arguments.minutes {
        task = task.variable("PENTAD_CHAOS_MINUTES", &minutes.to_string());
    }
    if let Some(program) = &arguments.program {
        task = task.variable("PENTAD_CHAOS_PROGRAM", &absolute(program)?);
    }
    Ok(super::crash::note(&task.run_tests()?))
}

/// The tests run in the directory of their crate.
fn absolute(path: &Path) -> Result<String> {
    let found = path.canonicalize().map_err(|source| Error::File { path: path.to_owned(), source })?;
    Ok(found.to_string_lossy().into_owned())
}
