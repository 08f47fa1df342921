//! Reads that need one view for several calls: after a restart or a prune, with expired keys, at a node that lags,
//! and behind a slow pipe.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use pentad_client::Client;
use pentad_keyspace::{At, Batch, Blocking, KeyRange, Lookup, Scan};
use pentad_testkit::{PATIENCE, free_address, until};

use super::processes::Processes;
use crate::run::Ran;

/// Enough rows for several pages, and for a checkpoint when a node stops.
const ROWS: usize = 10_000;

fn one(arguments: &[&str]) -> Processes {
    let mut cluster = Processes::new();
    cluster.add(&[&["--new-cluster"], arguments].concat());
    cluster.leader();
    cluster
}

fn done(cluster: &Processes, arguments: &[&str]) -> Ran {
    let ran = Ran::from(cluster.pentad(arguments));
    assert_eq!(ran.code, 0, "{arguments:?}: {}", ran.errors);
    ran
}

/// Imports `ROWS` rows, and returns them as `scan` prints them.
fn import(cluster: &Processes, value_bytes: usize) -> String {
    let value = "v".repeat(value_bytes);
    let rows: String = (0..ROWS).map(|row| format!("row:{row:05}\t{value}\n")).collect();
    let path = cluster.path("rows.tsv");
    std::fs::write(&path, &rows).unwrap();
    done(cluster, &["import", path.to_str().unwrap()]);
    rows
}

/// Starts a verb and waits for its first byte. The verb then blocks on its full pipe.
fn stalled(cluster: &Processes, arguments: &[&str]) -> (Child, u8) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_pentad"));
    command.args(["--endpoints", &cluster.endpoints()]).args(arguments);
    let mut child =
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut first = [0];
    if child.stdout.as_mut().unwrap().read_exact(&mut first).is_err() {
        panic!("{arguments:?} prints nothing: {:?}", child.wait_with_output().unwrap());
    }
    (child, first[0])
}

/// The whole output of a stalled verb, which must succeed.
fn finish((child, first): (Child, u8)) -> String {
    let ran = Ran::from(child.wait_with_output().unwrap());
    assert_eq!(ran.code, 0, "{}", ran.errors);
    format!("{}{}", char::from(first), ran.text())
}

/// Checks that `scan` and `export` list `rows`, although the last row changes after their first page.
fn check_listings_while_writing(cluster: &Processes, rows: &str) {
    let scan = stalled(cluster, &["scan", "--prefix", "row:"]);
    let export = stalled(cluster, &["export", "-", "--format", "jsonl"]);
    let (key, value) = rows.lines().last().unwrap().split_once('\t').unwrap();
    done(cluster, &["put", key, "changed"]);
    assert!(finish(scan) == rows, "scan lists other rows");
    let export = finish(export);
    assert_eq!((export.matches("row:").count(), export.contains("changed")), (ROWS, false));
    done(cluster, &["put", key, value]);
}

fn redis(address: &str, command: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let words: Vec<_> = command.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
    write!(stream, "*{}\r\n{}", words.len(), words.concat()).unwrap();
    let mut reply = String::new();
    BufReader::new(stream).read_line(&mut reply).unwrap();
    reply.trim_end().to_owned()
}

/// After a clean restart or a prune, a node refused to read its newest commit by sequence. `scan` stopped after
/// its first page, `export` wrote nothing, and `INCR` failed, until someone wrote.
#[test]
fn f12_a_node_reads_its_newest_commit_after_a_restart_and_after_a_prune() {
    let address = free_address();
    let mut cluster = one(&["--redis", &address]);
    let rows = import(&cluster, 300);
    assert_eq!(redis(&address, "INCR counter"), ":1");
    for count in 2..4 {
        cluster.nodes[0].end();
        cluster.nodes[0].start(&["--redis", &address]);
        let stats = &done(&cluster, &["stats", "--json"]).json()[0];
        assert_eq!(stats["oldest_readable"], stats["oldest_batch"], "a replay reads the older commits");
        if count == 2 {
            check_listings_while_writing(&cluster, &rows);
        }
        assert_eq!(redis(&address, "INCR counter"), format!(":{count}"));
    }
    done(&cluster, &["prune", "--keep", "0"]);
    check_listings_while_writing(&cluster, &rows);
}

/// A view was only a sequence, and nodes read a sequence at the time of its commit. So exports and snapshots
/// showed keys that had expired since the last write. In an empty cluster they could not be read at all.
#[tokio::test]
async fn f17_a_view_of_the_present_has_no_expired_keys() {
    let cluster = one(&[]);
    let client = Client::connect([cluster.endpoints()]).await.unwrap();
    let keyspace = client.keyspace();
    let [gone, stays, new] = [&b"gone"[..], b"stays", b"new"].map(Lookup::Key);
    let empty = keyspace.view(At::NOW).await.unwrap();
    assert_eq!(empty.get(stays).await.unwrap(), None);
    let mut batch = Batch::new();
    batch.put_expiring("gone", "1", Duration::from_millis(200));
    batch.put_expiring("stays", "2", Duration::from_secs(3_600));
    let sequence = keyspace.commit(batch).await.unwrap().sequence.unwrap();
    until("the key expires", || !cluster.pentad(&["get", "gone"]).status.success());
    let export = done(&cluster, &["export", "-", "--format", "jsonl"]);
    assert_eq!(export.json().iter().map(|row| &row["key"]).collect::<Vec<_>>(), ["stays"]);

    let view = keyspace.view(At::NOW).await.unwrap();
    let mut batch = Batch::new();
    batch.put("stays", "later").put("new", "later");
    keyspace.commit(batch).await.unwrap();
    assert_eq!((view.sequence(), view.get(gone).await.unwrap()), (sequence, None));
    assert_eq!(view.get(stays).await.unwrap().unwrap(), "2");
    assert_eq!(view.info(gone).await.unwrap(), None);
    assert_eq!(view.get_many(&[gone, stays, new]).await.unwrap(), [None, Some("2".into()), None]);
    assert_eq!(view.count(KeyRange::ALL).await.unwrap(), 1);
    let keys = Vec::from_iter(Blocking(view.scan(Scan::new(KeyRange::ALL))).map(|row| row.unwrap().key));
    assert_eq!(keys, ["stays"]);
    let at_commit = keyspace.view(At::Commit(sequence)).await.unwrap();
    assert_eq!(at_commit.count(KeyRange::ALL).await.unwrap(), 2, "a commit keeps its own time");
    assert_eq!(empty.count(KeyRange::ALL).await.unwrap(), 0);
}

/// Eventual reads and watches go to the nodes in turn. A listing failed when its next page reached a node that
/// lacked the commit of the first page, and `log` panicked when it had to wait for such a node.
#[test]
fn f21_listings_and_the_log_are_whole_beside_a_node_that_lags() {
    let mut cluster = Processes::three();
    let old = import(&cluster, 300);
    let leader = cluster.leader();
    let lagging = (leader + 1) % 3;
    let sequence = |node: &super::processes::Node| {
        let status = super::processes::pentad_at(&node.address, &["--json", "cluster", "status"]);
        Ran::from(status).json()[0]["sequence"].as_u64().unwrap()
    };
    until("all nodes have the rows", || {
        cluster.nodes.iter().all(|node| sequence(node) == sequence(&cluster.nodes[leader]))
    });
    // The other nodes keep dialling the old port, so only clients reach this node.
    let node = &mut cluster.nodes[lagging];
    node.end();
    let advertised = std::mem::replace(&mut node.address, free_address());
    node.start(&["--advertise", &advertised]);
    let new = import(&cluster, 301);
    let commits = done(&cluster, &["stats", "--json"]).json()[0]["sequence"].as_u64().unwrap();
    assert!(sequence(&cluster.nodes[lagging]) < commits);
    // The first node of each command is random.
    for _ in 0..8 {
        let scan = done(&cluster, &["scan", "--consistency", "eventual"]);
        assert!(scan.text() == old || scan.text() == new, "scan mixes two views");
        assert_eq!(done(&cluster, &["log"]).text().lines().count() as u64, commits);
    }
    let export = done(&cluster, &["export", "-", "--format", "jsonl", "--consistency", "eventual"]);
    assert_eq!(export.text().lines().count(), ROWS);
}

/// `log` counted the time of its reader as time in which the nodes were silent. And no verb answered the pings of
/// its node while it waited for the pipe, so the node closed the connection under `scan --newest-first`.
#[test]
fn f21_a_slow_reader_gets_the_whole_output_and_no_failure() {
    let cluster = one(&[]);
    // More than the flow control lets a node send ahead.
    import(&cluster, 1_200);
    let commits = done(&cluster, &["stats", "--json"]).json()[0]["sequence"].to_string();
    let verbs = [
        &["log", "--json"][..],
        &["watch", "--limit", &commits],
        &["scan"],
        &["scan", "--newest-first"],
        &["export", "-", "--format", "jsonl"],
    ];
    let running = verbs.map(|arguments| stalled(&cluster, arguments));
    // A node pings after 10 seconds of silence, and waits 10 more for the answer.
    std::thread::sleep(Duration::from_secs(22));
    for (arguments, verb) in verbs.iter().zip(running) {
        assert_eq!(finish(verb).matches("row:").count(), ROWS, "{arguments:?}");
    }
}

/// `stats` opened the store from its checkpoint and said "readable from none", while `get --at` opened it with its
/// whole history and answered.
#[test]
fn f12_stats_of_a_directory_name_the_oldest_commit_that_get_reads() {
    let sandbox = crate::support::Sandbox::new();
    for value in ["1", "2", "3"] {
        sandbox.done(&["put", "key", value]);
    }
    let rows: String = (0..ROWS).map(|row| format!("row:{row:05}\t{}\n", "v".repeat(300))).collect();
    assert_eq!(sandbox.run_with(&["import", "--format", "tsv", "-"], rows.as_bytes()).code, 0);
    sandbox.done(&["prune", "--before", "2"]);
    let stats = &sandbox.done(&["stats", "--json"]).json()[0];
    assert!(stats["checkpoint_bytes"] != 0 && stats["oldest_readable"] == 2, "{stats}");
    assert!(sandbox.done(&["stats"]).text().contains("readable from   2\n"));
    assert_eq!(sandbox.done(&["get", "key", "--at", "2"]).text().trim_end(), "2");
    assert!(sandbox.run(&["get", "key", "--at", "1"]).errors.contains("retained from 2"));
}
