//! Runs published programs for Redis on a real Redis, on one node and on three.
//!
//! The real Redis comes first, so that no program expects anything that only Pentad does. The argument is the
//! directory into which `cargo xtask redis` has installed the programs.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use pentad_interop_clients::{Servers, output};
use pentad_testkit::{Process, free_address, until_within};

/// After this time a program counts as hanging.
const PATIENCE: Duration = Duration::from_secs(300);

fn main() -> io::Result<()> {
    let home = PathBuf::from(std::env::args_os().nth(1).expect("`cargo xtask redis` names the directory"));
    for (name, nodes) in [("Redis", None), ("one node", Some(1)), ("three nodes", Some(3))] {
        println!("{name}");
        let servers = nodes.map_or_else(Servers::real_redis, Servers::pentad);
        // Among three nodes, these are the leader and a follower.
        let last = servers.redis.len() - 1;
        let ports = [0, last].map(|server| servers.redis[server].to_string());
        redis_cli(&home, &servers, last)?;
        exporter(&home, &ports[1])?;
        for (language, file) in [("python", "programs.py"), ("node", "programs.mjs")] {
            let mut command = Command::new(home.join("languages/bin").join(language));
            let mut running = Process::spawn(command.arg(home.join(file)).args(&ports))?;
            assert!(
                until_within(PATIENCE, file, || running.try_wait().transpose())?.success(),
                "{file} fails on {name}"
            );
        }
    }
    Ok(())
}

/// Leaves two keys behind.
fn redis_cli(home: &Path, servers: &Servers, server: usize) -> io::Result<()> {
    let cli = || servers.redis_tool(&home.join("languages/bin/redis-cli").to_string_lossy(), server);
    output(cli().args(["mset", "short", "x", "long", &"x".repeat(1_000)])).map_err(io::Error::other)?;
    for option in ["--bigkeys", "--memkeys"] {
        let report = output(cli().arg(option)).map_err(io::Error::other)?;
        let names_it = |line: &str| line.starts_with("Biggest string found") && line.contains("long");
        assert!(report.lines().any(names_it), "{report}");
    }
    // The program buffers its lines, and the short interval fills the buffer.
    let mut running = Process::spawn(cli().args(["--stat", "-i", "0.001"]).stdout(Stdio::piped()))?;
    let row = BufReader::new(running.stdout.take().expect("it is piped")).lines().nth(2).expect("a row")?;
    // A missing field appears as a negative number.
    assert!(row.starts_with("2 ") && !row.contains('-'), "{row}");
    println!("  ok redis-cli");
    Ok(())
}

fn exporter(home: &Path, port: &str) -> io::Result<()> {
    let address = free_address();
    let mut command = Command::new(home.join("exporter/usr/bin/prometheus-redis-exporter"));
    command.args([format!("-redis.addr=redis://127.0.0.1:{port}"), format!("-web.listen-address={address}")]);
    let _running = Process::spawn(&mut command)?;
    let mut stream = until_within(PATIENCE, "redis_exporter", || TcpStream::connect(&address));
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
    let metrics = io::read_to_string(stream)?;
    for metric in [
        "up 1",
        "db_keys{db=\"db0\"} 2",
        "connected_clients ",
        "memory_used_bytes ",
        "commands_processed_total ",
    ] {
        assert!(metrics.contains(&format!("\nredis_{metric}")), "redis_{metric} is missing:\n{metrics}");
    }
    println!("  ok redis_exporter");
    Ok(())
}
