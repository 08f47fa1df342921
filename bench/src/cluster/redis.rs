//! `redis-benchmark` on a served directory, on a node of one, and on Redis.
//!
//! Invariant: each server starts empty, runs alone, and syncs a write before it answers.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use pentad_bench_results::{Goal, Heading, Unit};
use pentad_local_backend::LocalBackend;
use pentad_redis::Redis;
use pentad_server::Server;

use super::load::failed;
use super::node::{REDIS, runtime};
use super::program::{Program, free_ports};
use crate::error::{Error, Result};
use crate::headline::Pass;

const SERVER: &str = "redis-server";
const CLIENT: &str = "redis-benchmark";
const COMMANDS: [&str; 3] = ["SET", "GET", "INCR"];

struct Load {
    name: &'static str,
    clients: u32,
    pipeline: u32,
    requests: u32,
    goal: Goal,
}

const LOADS: [Load; 3] = [
    Load { name: "1 client", clients: 1, pipeline: 1, requests: 1_000, goal: Goal::None },
    Load { name: "50 clients", clients: 50, pipeline: 1, requests: 15_000, goal: Goal::None },
    Load {
        name: "50 pipelines of 16",
        clients: 50,
        pipeline: 16,
        requests: 160_000,
        goal: Goal::AtLeast(0.9),
    },
];

#[derive(Clone, Copy)]
enum Kind {
    Directory,
    Node,
    Redis,
}

/// Measures the group. Redis runs between the two servers of Pentad.
pub(crate) fn perform(pass: &mut Pass<'_>) -> Result<()> {
    let (Some(version), Some(_)) = (version_of(SERVER), version_of(CLIENT)) else {
        pass.missing("`redis-server` or `redis-benchmark` is not on the `PATH`");
        return Ok(());
    };
    pass.notes.push(version);
    let directory = measure(pass, Kind::Directory)?;
    let redis = measure(pass, Kind::Redis)?;
    let node = measure(pass, Kind::Node)?;
    for (place, rates) in [("a served directory", directory), ("one node", node)] {
        for (at, (load, command)) in rows().enumerate() {
            let name = format!("`{command}`, {}", load.name);
            let heading = Heading(place, load.goal);
            pass.samples.push(heading.sample(&name, Unit::PerSecond, rates[at], "Redis", Some(redis[at])));
        }
    }
    Ok(())
}

/// The process of a served directory. It prints the address of its Redis port, and ends with its input.
pub(crate) fn serve_directory(directory: &Path) -> Result<()> {
    let store = LocalBackend::open(directory).map_err(failed("open a store"))?;
    let server = Server::builder().listen("127.0.0.1:0").start(store.keyspace()).map_err(failed("serve"))?;
    let runtime = runtime()?;
    let serving = runtime.block_on(server.serve_protocol("127.0.0.1:0", Redis::default()));
    println!("{}", serving.map_err(failed("serve Redis"))?);
    std::io::read_to_string(std::io::stdin()).map_err(failed("wait for the end"))?;
    runtime.block_on(server.shutdown());
    Ok(())
}

fn rows() -> impl Iterator<Item = (&'static Load, &'static str)> {
    LOADS.iter().flat_map(|load| COMMANDS.map(|command| (load, command)))
}

/// `None` if the program does not run.
fn version_of(program: &str) -> Option<String> {
    let output = Command::new(program).arg("--version").output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let version = text.split_whitespace().find(|word| word.contains('.'))?;
    Some(version.trim_start_matches("v=").to_owned())
}

/// The rate of each of the [`rows`] on a new server.
fn measure(pass: &Pass<'_>, kind: Kind) -> Result<Vec<f64>> {
    let directory = tempfile::tempdir_in(pass.directory).map_err(Error::file(pass.directory))?;
    let path = directory.path().to_str().ok_or_else(|| failed("start")("the directory is not UTF-8"))?;
    let (_server, port) = start(kind, path)?;
    rows().map(|(load, command)| rate(port, load, command, pass.arguments.quick)).collect()
}

/// A server and its port.
fn start(kind: Kind, directory: &str) -> Result<(Program, u16)> {
    let mut server = match kind {
        Kind::Redis => return start_redis(directory),
        Kind::Directory => Program::again(&["served-directory", directory])?,
        Kind::Node => {
            let mut node = Program::again(&["cluster-node", "--directory", directory])?;
            node.hear()?;
            node.tell(REDIS)?;
            node
        }
    };
    let address: SocketAddr = server.hear()?.parse().map_err(failed("read an address"))?;
    Ok((server, address.port()))
}

fn start_redis(directory: &str) -> Result<(Program, u16)> {
    let port = free_ports(1)?[0];
    let line = format!("--bind 127.0.0.1 --port {port} --appendonly yes --appendfsync always");
    let arguments = Vec::from_iter(line.split(' ').chain(["--save", "", "--dir", directory]));
    let mut server = Program::start(Path::new(SERVER), &arguments)?;
    while !server.hear()?.contains("Ready to accept connections") {}
    Ok((server, port))
}

/// The client fails if the server replies with an error.
fn rate(port: u16, load: &Load, command: &str, is_quick: bool) -> Result<f64> {
    let Load { clients, pipeline, .. } = load;
    let requests = if is_quick { load.requests / 10 } else { load.requests };
    let line =
        format!("-p {port} --csv -t {command} -r 10000 -d 100 -c {clients} -P {pipeline} -n {requests}");
    let output =
        Command::new(CLIENT).args(line.split(' ')).output().map_err(failed("run redis-benchmark"))?;
    let table = String::from_utf8_lossy(&output.stdout);
    let rate = table.lines().nth(1).and_then(|row| row.split(',').nth(1)?.trim_matches('"').parse().ok());
    rate.filter(|_| output.status.success())
        .ok_or_else(|| Error::WrongAnswer(format!("`{CLIENT} {line}` gave {output:?}")))
}
