//! Hands the command line of the main program to the module that does its work.

use std::process::ExitCode;

use clap::Parser;

use crate::arguments::{Arguments, Command};
#[cfg(feature = "cluster")]
use crate::cluster;
use crate::error::Result;
use crate::{application, headline, long, stage};

/// Does what the command line says, and prints an error.
pub fn run() -> ExitCode {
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
