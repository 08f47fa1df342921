//! Measures Pentad beside other stores: the headline by default (`headline`), and long workloads on request
//! (`long`).
//!
//! Invariant: the stores alternate, and must read the same bytes. Only figures of one run are divided.
#![deny(unsafe_code)]

mod application;
mod arguments;
#[cfg(feature = "cluster")]
mod cluster;
mod data;
mod engines;
mod error;
mod headline;
mod long;
mod mapped;
mod measure;
mod outcome;
mod passes;
mod report;
mod stage;
mod workloads;

use std::process::ExitCode;

use clap::Parser;

use crate::arguments::{Arguments, Command};
use crate::error::Result;

fn main() -> ExitCode {
    match perform(&Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn perform(arguments: &Arguments) -> Result<()> {
    match &arguments.command {
        Some(Command::Stage(stage)) => stage::perform(stage),
        #[cfg(feature = "cluster")]
        Some(Command::ClusterNode(node)) => cluster::serve_node(node),
        #[cfg(feature = "cluster")]
        Some(Command::ClusterEcho) => cluster::serve_echo(),
        #[cfg(feature = "cluster")]
        Some(Command::ServedDirectory { directory }) => cluster::serve_directory(directory),
        Some(Command::Application(run)) => application::perform(run),
        Some(Command::Pairs(pairs)) => headline::run_pairs(pairs),
        None if arguments.run.is_long() => long::perform(&arguments.run),
        None => headline::perform(&arguments.run),
    }
}
