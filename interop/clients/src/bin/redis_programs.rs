//! Runs published programs for Redis on a real Redis, on one node and on three.
//!
//! The real Redis comes first, so that no program expects anything that only Pentad does. The argument is the
//! directory into which `cargo xtask redis` has installed the programs.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use pentad_interop_clients::{Servers, output};

/// After this time a program counts as hanging.
const PATIENCE: Duration = Duration::from_secs(300);

/// A process that ends with this value.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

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
            let mut running = Running(command.arg(home.join(file)).args(&ports).spawn()?);
            assert!(wait_for(file, || running.0.try_wait().transpose())?.success(), "{file} fails on {name}");
        }
    }
    Ok(())
}

fn wait_for<T>(name: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        if let Some(result) = attempt() {
            return result;
        }
        assert!(begun.elapsed() < PATIENCE, "{name} hangs");
        std::thread::sleep(Duration::from_millis(50));
    }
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
    let mut running = Running(cli().args(["--stat", "-i", "0.001"]).stdout(Stdio::piped()).spawn()?);
    let row = BufReader::new(running.0.stdout.take().expect("it is piped")).lines().nth(2).expect("a row")?;
    // A missing field appears as a negative number.
    assert!(row.starts_with("2 ") && !row.contains('-'), "{row}");
    println!("  ok redis-cli");
    Ok(())
}

fn exporter(home: &Path, port: &str) -> io::Result<()> {
    let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    let mut command = Command::new(home.join("exporter/usr/bin/prometheus-redis-exporter"));
    command.args([format!("-redis.addr=redis://127.0.0.1:{port}"), format!("-web.listen-address={address}")]);
    let _running = Running(command.spawn()?);
    let mut stream = wait_for("redis_exporter", || TcpStream::connect(address).ok());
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
