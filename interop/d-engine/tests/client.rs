//! The published client against `pentad serve --d-engine`, and against d-engine's own server for comparison.

use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use d_engine_client::protocol::WatchEventType::{Delete, Progress, Put};
use d_engine_client::{Client, ClientApi as _, ErrorCode};
use d_engine_server::{FileStateMachine, FileStorageEngine, StandaloneEngine};
use pentad_interop_test_cluster::{Node, PATIENCE, pentad, three_voters};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

async fn connect(endpoints: &[&String], compression: bool) -> Client {
    let builder = Client::builder(endpoints.iter().copied().cloned().collect());
    let builder = builder.request_timeout(PATIENCE).cluster_ready_timeout(PATIENCE);
    builder.enable_compression(compression).build().await.unwrap()
}

/// d-engine's own server, on the runtime of the test.
struct Original {
    endpoint: String,
    _shutdown: watch::Sender<()>,
    directory: tempfile::TempDir,
}

impl Original {
    async fn start() -> Self {
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let home = directory.path().display();
        // The server refuses port 0.
        let address = pentad_testkit::free_address();
        let settings = format!(
            "cluster.listen_address = '{address}'
             cluster.initial_cluster = [{{ id = 1, address = '{address}', role = 1, status = 3 }}]
             cluster.db_root_dir = '{home}/db'
             cluster.log_dir = '{home}/logs'
             network.control.request_timeout_in_ms = 60000
             raft.general_raft_timeout_duration_in_ms = 60000
             raft.snapshot.snapshots_dir = '{home}/snapshots'"
        );
        let file = format!("{home}/settings.toml");
        std::fs::write(&file, settings).unwrap();
        let storage = Arc::new(FileStorageEngine::new(directory.path().join("log")).unwrap());
        let state = Arc::new(FileStateMachine::new(directory.path().join("state")).await.unwrap());
        let (shutdown, signal) = watch::channel(());
        tokio::spawn(async move {
            StandaloneEngine::run_custom(storage, state, signal, Some(&file)).await.unwrap()
        });
        Self { endpoint: format!("http://{address}"), _shutdown: shutdown, directory }
    }
}

/// A program for d-engine that makes all six calls.
async fn program(client: &Client) {
    assert_eq!(client.get_leader_id().await.unwrap(), Some(1));
    let members = client.watch_membership().await.unwrap().message().await.unwrap().unwrap();
    assert_eq!((members.members, members.learners), (vec![1], vec![]));
    let (one, all) = (client.watch("/a/1").await.unwrap(), client.watch_prefix("/a/").await.unwrap());

    client.put("/b/1", "").await.unwrap();
    client.delete("/b/missing").await.unwrap();
    client.put("/a/10", "ten").await.unwrap();
    assert!(client.compare_and_swap("/a/1", None::<&str>, "one").await.unwrap());
    assert!(!client.compare_and_swap("/b/1", None::<&str>, "miss").await.unwrap());
    assert!(client.compare_and_swap("/b/1", Some(""), "hit").await.unwrap());
    let values = client.get_multi(&["/b/1".into(), "none".into(), "/a/1".into()]).await.unwrap();
    assert_eq!(values, [Some("hit".into()), None, Some("one".into())]);
    assert_eq!(client.get_linearizable("/a/1").await.unwrap().unwrap(), "one");
    assert_eq!(client.get_lease("/a/1").await.unwrap().unwrap(), "one");
    assert_eq!(client.get_eventual("/a/1").await.unwrap().unwrap(), "one");
    let mut scan = client.scan_prefix("/a/").await.unwrap();
    scan.entries.sort();
    assert_eq!(scan.entries, [("/a/1".into(), "one".into()), ("/a/10".into(), "ten".into())]);
    client.delete("/a/1").await.unwrap();

    let changes = [(Put, "/a/10", "ten"), (Put, "/a/1", "one"), (Delete, "/a/1", "")];
    for (mut events, changes) in [(all, &changes[..]), (one, &changes[1..])] {
        for &(kind, key, value) in changes {
            let mut event = events.message().await.unwrap().unwrap();
            while event.event_type() == Progress {
                event = events.message().await.unwrap().unwrap();
            }
            assert_eq!(event.revision > scan.revision, kind == Delete, "only the delete follows the scan");
            assert_eq!((event.event_type(), event.key, event.value), (kind, key.into(), value.into()));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_program_runs_on_d_engine_and_on_pentad() {
    let (original, plain, gzip) = (Original::start().await, Node::start(&[]), Node::start(&[]));
    for (endpoint, compression) in
        [(&original.endpoint, false), (&plain.d_engine, false), (&gzip.d_engine, true)]
    {
        timeout(PATIENCE, program(&connect(&[endpoint], compression).await)).await.unwrap();
    }
    let value = pentad_client::ClientApi::get(&plain.client().await, "/b/1").await.unwrap();
    assert_eq!(value.unwrap(), "hit");
}

#[tokio::test]
async fn keys_expire_and_a_refusal_names_the_limit() {
    let node = Node::start(&[]);
    let client = connect(&[&node.d_engine], false).await;
    client.put_with_ttl("for ever", "", 0).await.unwrap();
    client.put_with_ttl("brief", "", 1).await.unwrap();
    let expired = async {
        while client.get("brief").await.unwrap().is_some() {
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(PATIENCE, expired).await.unwrap();
    assert!(client.get("for ever").await.unwrap().is_some());
    let error = client.put(vec![0; 65_536], "").await.unwrap_err();
    assert_eq!(error.code(), ErrorCode::InvalidRequest);
    assert!(error.message().contains("65535"), "{error}");
}

#[tokio::test]
async fn a_new_member_is_announced() {
    let first = Node::start(&[]);
    let mut snapshots = connect(&[&first.d_engine], false).await.watch_membership().await.unwrap();
    let before = snapshots.message().await.unwrap().unwrap();
    let _second = Node::start(&["--join", &first.address, "--learner"]);
    let after = timeout(PATIENCE, snapshots.message()).await.unwrap().unwrap().unwrap();
    assert!(after.committed_index > before.committed_index);
    assert_eq!((after.members, after.learners), (vec![1], vec![2]));
}

#[tokio::test]
async fn followers_serve_and_a_refresh_gets_past_a_killed_leader() {
    let mut nodes = three_voters().await;
    let client = connect(&nodes.iter().map(|node| &node.d_engine).collect::<Vec<_>>(), false).await;
    assert_eq!(client.list_members().await.unwrap().len(), 3);
    let at_follower = connect(&[&nodes[2].d_engine], false).await;
    at_follower.put("k", "before").await.unwrap();
    assert_eq!(at_follower.get_lease("k").await.unwrap().unwrap(), "before");

    drop(nodes.remove(0));
    client.get("k").await.unwrap_err();
    client.refresh(None).await.unwrap();
    assert!(client.compare_and_swap("k", Some("before"), "after").await.unwrap());
    assert_eq!(at_follower.get("k").await.unwrap().unwrap(), "after");

    drop(nodes.remove(0));
    let without_majority = Client::builder(vec![nodes[0].d_engine.clone()]).build().await;
    assert_eq!(without_majority.err().unwrap().code(), ErrorCode::ClusterUnavailable);
}

#[tokio::test(flavor = "multi_thread")]
async fn data_moves_over_although_one_scan_cannot_hold_it() {
    let original = Original::start().await;
    let old = connect(&[&original.endpoint], false).await;
    let large = vec![7; 1_500_000];
    let rows: [(&[u8], &[u8]); 5] =
        [(b"/", b""), (b"/1", &large), (b"/2", &large), (b"/3", &large), (b"\xff\n", b"\0")];
    for (key, value) in rows {
        old.put(key, value).await.unwrap();
    }
    assert!(old.scan_prefix("/").await.is_err());

    let file = original.directory.path().join("old.jsonl");
    let mut export = Command::new(env!("CARGO_BIN_EXE_pentad-interop-d-engine"));
    let output =
        export.arg(&original.endpoint).stdout(std::fs::File::create(&file).unwrap()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let node = Node::start(&[]);
    let output = pentad().args(["--endpoints", &node.address, "import"]).arg(file).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let scan = pentad_client::ClientApi::scan_prefix(&node.client().await, "").await.unwrap();
    assert!(scan.entries.iter().map(|(key, value)| (&key[..], &value[..])).eq(rows));
}
