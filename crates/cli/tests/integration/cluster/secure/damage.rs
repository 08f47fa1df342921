//! F47: a server sent values that had gone bad on its disk after their first read.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Command;

use pentad_etcd::wire::RangeRequest;
use pentad_etcd::wire::kv_client::KvClient;
use pentad_testkit::files_below;

use super::certs::done;
use super::protocols::{Served, field, with_header};

const SOUND: &str = "amount=100";
const ALTERED: &str = "amount=900";

/// Alters each occurrence of `SOUND` in the files of a running server.
fn damage(store: &Path) {
    for path in files_below(store) {
        let is_segment =
            path.extension().is_some_and(|kind| kind == "log" || kind == "stream" || kind == "linked");
        if !is_segment {
            continue;
        }
        let bytes = fs::read(&path).unwrap();
        let file = File::options().write(true).open(&path).unwrap();
        let text = String::from_iter(bytes.iter().map(|byte| char::from(byte & 0x7f)));
        for (at, _) in text.match_indices(SOUND) {
            file.write_all_at(ALTERED.as_bytes(), at as u64).unwrap();
        }
    }
}

/// The answer of each way to read a value, as text.
async fn answers(served: &Served, token: &str) -> Vec<(&'static str, String)> {
    let command = |arguments: &[&str]| String::from_utf8(served.cluster.pentad(arguments).stdout).unwrap();
    let mut redis = served.redis();
    redis.ask(&format!("AUTH {token}"));
    let range = RangeRequest { key: "short".into(), ..Default::default() };
    let mut etcd = KvClient::new(served.channel(&served.etcd).await);
    let of_etcd = etcd.range(with_header(range, "token", token)).await;
    let of_d_engine = served.d_engine(token, "HandleClientRead", field(2, "short")).await;
    vec![
        ("get", command(&["get", "short"])),
        ("get of a long value", command(&["get", "long"])),
        ("get of a stream", command(&["get", "stream"])),
        ("scan", command(&["scan", "--prefix", "short"])),
        ("Redis", redis.ask("GET short")),
        ("etcd", format!("{of_etcd:?}")),
        ("d-engine", format!("{of_d_engine:?}")),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn f47_no_protocol_sends_a_value_that_went_bad_after_its_first_read() {
    for kind in ["--standalone", "--new-cluster"] {
        let served = Served::start_with(&[kind]);
        let token = served.token(&["--scope", "read"]);
        done(&served.cluster.pentad(&["put", "short", SOUND]));
        for (key, bytes) in [("long", 100_000), ("stream", 3 << 20)] {
            let file = served.cluster.path(key);
            fs::write(&file, SOUND.to_owned() + &".".repeat(bytes)).unwrap();
            let mut put = Command::new(env!("CARGO_BIN_EXE_pentad"));
            put.args(["--endpoints", &served.cluster.endpoints(), "put", key]);
            put.arg("--certs").arg(served.certs.path("node"));
            done(&put.stdin(File::open(file).unwrap()).output().unwrap());
        }
        for (way, answer) in answers(&served, &token).await {
            assert!(answer.contains(SOUND), "{kind}, {way}: {answer:.200}");
        }
        damage(served.cluster.nodes[0].store());
        for (way, answer) in answers(&served, &token).await {
            assert!(!answer.contains("amount="), "{kind}, {way}: {answer:.200}");
        }
    }
}
