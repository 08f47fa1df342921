//! Three nodes of d-engine and its client, each a process of the program in `bench/d-engine`.

use std::path::Path;

use pentad_bench_callers::{Load, Loaded};

use super::load::failed;
use super::program::{Program, free_ports};
use super::rows::Way;
use crate::error::{Error, Result};

pub(super) struct DEngine {
    /// The nodes, then the client.
    programs: Vec<Program>,
    leader: usize,
}

const NODES: usize = 3;

impl DEngine {
    /// Starts the nodes in `directory`, waits until one leads, and writes every key once.
    pub(super) fn start(program: &Path, directory: &Path) -> Result<Self> {
        let addresses = Vec::from_iter(free_ports(NODES)?.iter().map(|port| format!("127.0.0.1:{port}")));
        let addresses = Vec::from_iter(addresses.iter().map(String::as_str));
        let mut programs = Vec::new();
        for id in (1..=NODES).map(|id| id.to_string()) {
            let place = directory.join(&id);
            let place = place.to_str().ok_or_else(|| failed("start")("the directory is not UTF-8"))?;
            programs.push(Program::start(program, &[&["node", place, &id], &addresses[..]].concat())?);
        }
        let roles = programs.iter_mut().map(answer).collect::<Result<Vec<_>>>()?;
        let leader = roles.iter().position(|role| role == "leader");
        let leader = leader.ok_or_else(|| failed("make a cluster of d-engine")("nobody leads"))?;
        programs.push(Program::start(program, &[&["client"], &addresses[..]].concat())?);
        answer(&mut programs[NODES])?;
        Ok(Self { programs, leader })
    }

    /// Runs a load in the process of the leader, or in that of the client.
    pub(super) fn run(&mut self, load: Load, way: Way) -> Result<Loaded> {
        let program = &mut self.programs[if way == Way::Embedded { self.leader } else { NODES }];
        program.tell(&serde_json::to_string(&load).map_err(Error::json("a load"))?)?;
        let line = answer(program)?;
        serde_json::from_str(&line).map_err(Error::json(&line))
    }

    /// The process of the leader.
    pub(super) fn process_id(&self) -> u32 {
        self.programs[self.leader].id()
    }
}

/// The next line that is meant for the benchmark.
fn answer(program: &mut Program) -> Result<String> {
    loop {
        if let Some(line) = program.hear()?.strip_prefix('=') {
            return Ok(line.to_owned());
        }
    }
}
