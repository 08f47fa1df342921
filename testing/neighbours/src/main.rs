//! Runs a well-behaved client beside clients that could stall a server. `cargo xtask stress neighbours`
//! starts it.
//!
//! | file | contents |
//! | --- | --- |
//! | `servers` | a served directory or three nodes, as processes |
//! | `neighbour` | the troublesome clients |
//! | `trial` | the well-behaved client, and the checks |
//! | `load` | the rate at ten times the callers that saturate a server |

#![forbid(unsafe_code)]

mod load;
mod neighbour;
mod servers;
mod trial;

use std::path::{Path, PathBuf};

use clap::{Parser, ValueEnum};

use crate::neighbour::Neighbour;
use crate::servers::{Place, Servers};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

#[derive(Debug, Parser)]
enum Arguments {
    /// Run the trials
    Run {
        /// The command `pentad`
        command: PathBuf,
        /// Only these neighbours, and no measurement of the rates
        neighbours: Vec<Neighbour>,
    },
    /// Be a neighbour
    Act { neighbour: Neighbour, url: String, redis: String },
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    match Arguments::parse() {
        Arguments::Run { command, neighbours } => run(&command, &neighbours).await,
        Arguments::Act { neighbour, url, redis } => neighbour.act(&url, &redis).await,
    }
}

async fn run(command: &Path, selected: &[Neighbour]) -> Result<()> {
    let neighbours = if selected.is_empty() { Neighbour::value_variants() } else { selected };
    let mut failures = 0;
    for place in [Place::Directory, Place::Cluster] {
        println!("\n{place:?}\n\n{}", trial::HEADING);
        for &neighbour in neighbours {
            let row = trial::run(Servers::start(command, place).await?, neighbour).await;
            failures += usize::from(row.is_err());
            println!("| {neighbour} | {} |", row.unwrap_or_else(|error| format!("FAILED: {error}")));
        }
        if selected.is_empty() {
            println!("\n{}", load::measure(&Servers::start(command, place).await?).await?);
        }
    }
    if failures == 0 { Ok(()) } else { Err(format!("{failures} trials failed").into()) }
}
