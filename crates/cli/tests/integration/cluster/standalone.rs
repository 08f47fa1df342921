//! A plain store behind `pentad serve`, and its growth into a cluster.

use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};
use std::thread;

use pentad_client::{Client, KvBackend};
use pentad_keyspace::wait;
use pentad_testkit::{PATIENCE, Process, free_address, free_port, skip, until};

use crate::run::Ran;
use crate::support::Sandbox;

fn serve(sandbox: &Sandbox, address: &str, more: &[&str]) -> Process {
    Process::serve(sandbox.pentad(&["serve", "--listen", address]).args(more).stderr(Stdio::null())).0
}

fn run(sandbox: &Sandbox, store: &str, line: &str) -> Ran {
    sandbox.pentad_on(store, &Vec::from_iter(line.split(' '))).output().unwrap().into()
}

fn done(sandbox: &Sandbox, store: &str, line: &str) -> String {
    let ran = run(sandbox, store, line);
    assert_eq!(ran.code, 0, "{line}: {}", ran.errors);
    ran.text().to_owned()
}

#[test]
fn f19_repeated_writes_apply_once_across_kills_of_the_server() {
    let (sandbox, address) = (Sandbox::new(), free_address());
    let mut server = serve(&sandbox, &address, &["--insecure", "--standalone"]);
    let client = Client::builder().deadline(PATIENCE).connect_blocking([&address]).unwrap();
    let (answered, is_done) = (AtomicI64::new(0), AtomicBool::new(false));
    thread::scope(|scope| {
        for _ in 0..16 {
            scope.spawn(|| {
                while !is_done.load(Relaxed) {
                    wait(client.increment("n", 1)).unwrap();
                    answered.fetch_add(1, Relaxed);
                }
            });
        }
        for _ in 0..5 {
            let before = answered.load(Relaxed);
            sandbox.done(&["incr", "n"]);
            until("the clients write", || answered.load(Relaxed) > before + 50);
            server.kill();
            server = serve(&sandbox, &address, &["--insecure"]);
        }
        is_done.store(true, Relaxed);
    });
    server.kill();
    let store = pentad_engine::Store::open(sandbox.path("store")).unwrap();
    assert_eq!(&*store.get("n").unwrap().unwrap(), (answered.load(Relaxed) + 5).to_string().as_bytes());
    assert_eq!(store.len(), 1);
}

#[test]
fn a_served_store_has_tokens_and_backups_and_keeps_its_tokens_as_a_node() {
    let (sandbox, address) = (Sandbox::new(), free_address());
    let (remote, certs) = (format!("pentad://{address}"), super::secure::certs::Certs::new());
    let node = certs.path("node").display().to_string();
    sandbox.done(&["put", "shop:tea", "3"]);
    let mut server = serve(&sandbox, &address, &["--certs", &node]);
    let admin = |line: &str| done(&sandbox, &remote, &format!("--certs {node} {line}"));
    admin("token create --scope read --prefix shop: --out token");
    let limited =
        |key| run(&sandbox, &remote, &format!("--certs {} --token-file token get {key}", certs.client()));
    assert_eq!(limited("shop:tea").text(), "3");
    assert!(limited("other").errors.contains("is good for keys that begin with"));
    sandbox.done(&["backup", "backups"]);
    for line in ["backup backups", "put other 1", "compact", "verify", "backup backups"] {
        admin(line);
    }
    done(&sandbox, "restored", "restore backups");
    assert_eq!(done(&sandbox, "restored", "get other"), "1");
    let refused = run(&sandbox, &remote, &format!("--certs {node} cluster snapshot"));
    assert!(refused.errors.contains("cluster init"), "{refused:?}");
    assert_ne!(sandbox.run(&["cluster", "init"]).code, 0, "the store is open");
    server.kill();
    assert!(sandbox.run(&["serve", "--insecure", "--wait"]).errors.contains("cluster init"));

    sandbox.done(&["cluster", "init"]);
    let _node = serve(&sandbox, &address, &["--certs", &node]);
    assert_eq!(limited("shop:tea").text(), "3");
}

/// The lines get free ports. Their `sleep` lasts until the servers are ready, however busy the machine is.
/// Their `cargo run` starts the command that is already built.
#[test]
fn the_lines_of_the_readme_lead_from_a_store_to_three_nodes() {
    const PRELUDE: &str = r#"set -e
        trap 'kill -9 $(jobs -p) || true' EXIT
        cargo() { until [ "$1" = -- ]; do shift; done; target/quick/pentad "${@:2}"; }
        ready() {
            if [ -z "$first" ]; then redis-cli -p 6379 ping; else
                [ "$(pentad --endpoints 127.0.0.1:7420 cluster members | grep -c active)" = 3 ]; fi
        }
        sleep() { until ready >/dev/null; do [ $SECONDS -lt 200 ]; command sleep 0.2; done; }
    "#;
    if Command::new("redis-cli").arg("--version").output().is_err() {
        return skip(
            "the_lines_of_the_readme_lead_from_a_store_to_three_nodes",
            "redis-cli is not installed",
        );
    }
    let readme = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../README.md")).unwrap();
    let section = readme.split("\n## ").find(|it| it.starts_with("From one store to three nodes")).unwrap();
    let mut script = section
        .lines()
        .filter_map(|line| line.strip_prefix("    "))
        .fold(PRELUDE.to_owned(), |all, line| all + line + "\n");
    for (number, port) in ["6379", "7420", "7421", "7422"].into_iter().enumerate() {
        script = script.replace(port, &format!("$PORT{}", number + 1));
    }
    let sandbox = Sandbox::new();
    sandbox.write("README.md", &readme);
    sandbox.write(".gitignore", "/target\n");
    std::fs::create_dir(sandbox.path("target")).unwrap();
    std::os::unix::fs::symlink(
        Path::new(env!("CARGO_BIN_EXE_pentad")).parent().unwrap(),
        sandbox.path("target/quick"),
    )
    .unwrap();
    let mut bash = Command::new("bash");
    bash.envs((1..=4).map(|number| (format!("PORT{number}"), free_port().to_string())));
    let ran = Ran::from(bash.args(["-c", &script]).current_dir(sandbox.path("")).output().unwrap());
    assert_eq!((ran.code, ran.text().matches(&readme).count()), (0, 2), "{}", ran.errors);
    assert!(ran.text().ends_with("hello"));
}
