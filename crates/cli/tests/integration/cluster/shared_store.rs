//! The server of a directory beside local writers, and beside another server.

use std::io::read_to_string;
use std::process::Stdio;
use std::sync::Arc;

use pentad_engine::{Compression, Options, Retention, Store};
use pentad_keyspace::{ErrorKind, Event, Keyspace as _, Result, WatchFilter, WatchRequest, wait};
use pentad_local_backend::Directory;
use pentad_server::Server;
use pentad_testkit::{PATIENCE, Process, until};

use crate::support::Sandbox;

const SERVE: [&str; 6] = ["serve", "--insecure", "--listen", "127.0.0.1:0", "--wait-for-store", "0"];

fn open(sandbox: &Sandbox, options: Options) -> Store {
    options.shared(true).open(sandbox.path("store")).unwrap()
}

fn serve(store: &Store) -> Result<Server> {
    Server::builder().listen("127.0.0.1:0").threads(1).start(Arc::new(Directory::new(store.clone())))
}

/// The message with which the command refuses to serve.
fn refusal(sandbox: &Sandbox, flags: &[&str]) -> String {
    let mut command = sandbox.pentad(&SERVE);
    let mut process =
        Process::spawn(command.args(flags).stdout(Stdio::piped()).stderr(Stdio::piped())).unwrap();
    assert_eq!(process.first_line(), "");
    assert!(!process.wait().unwrap().success());
    read_to_string(process.stderr.take().unwrap()).unwrap()
}

/// Two servers took the leases of etcd from each other, and each takeover renewed all of them.
#[test]
fn a_store_has_one_server_at_a_time() {
    let sandbox = Sandbox::new();
    let shared = open(&sandbox, Options::new());
    let (mut first, _) = Process::serve(&mut sandbox.pentad(&SERVE));
    assert!(refusal(&sandbox, &[]).contains("has a server already"));
    first.kill();
    for store in [shared, Store::open(sandbox.path("alone")).unwrap(), Store::in_memory().unwrap()] {
        let first = serve(&store).unwrap();
        assert_eq!(serve(&store).unwrap_err().kind(), ErrorKind::Locked);
        wait(first.shutdown());
        drop(serve(&store).unwrap());
    }
}

/// The server started, and the local writer pruned the commits that `--retention all` should keep.
#[test]
fn a_server_refuses_the_settings_that_the_leader_overrides() {
    let sandbox = Sandbox::new();
    let leader = open(&sandbox, Options::new());
    assert!(refusal(&sandbox, &["--retention", "all"]).contains("`retention`"));
    assert!(refusal(&sandbox, &["--compress"]).contains("`compression`"));
    let error = serve(&open(&sandbox, Options::new().history_bytes(7))).unwrap_err();
    assert!(error.to_string().contains("`history_bytes`"), "{error}");
    drop(serve(&open(&sandbox, Options::new().retention(Retention::Automatic))).unwrap());
    leader.close().unwrap();

    // A leader without a retention of its own applies the recorded one.
    open(&sandbox, Options::new().retention(Retention::All)).close().unwrap();
    let _leader = open(&sandbox, Options::new().compression(Compression::Lz4));
    Process::serve(sandbox.pentad(&SERVE).args(["--retention", "all", "--compress"]));
}

/// Nothing said that the leader shortens the history of etcd's clients.
#[test]
fn a_server_warns_while_the_leader_keeps_no_whole_history() {
    let sandbox = Sandbox::new();
    let leader = open(&sandbox, Options::new());
    let log = std::fs::File::create(sandbox.path("log")).unwrap();
    let server = Process::serve(sandbox.pentad(&SERVE).args(["--etcd", "127.0.0.1:0"]).stderr(log));
    let directory = Directory::new(open(&sandbox, Options::new().whole_history(true)));
    let warns = || directory.files().unwrap().report().warnings.concat().contains("`whole_history`");
    assert!(warns());
    until("the server warns", || {
        std::fs::read_to_string(sandbox.path("log")).unwrap().contains("`whole_history`")
    });
    drop(server);
    leader.close().unwrap();
    until("the warning ends", || !warns());
}

/// The server read each commit in the store's newest generation, which lacks the previous values.
#[test]
fn a_served_watch_keeps_its_previous_values_through_a_local_compaction() {
    const COMMITS: u8 = 80;
    let value = |number| vec![number; 100_000];
    let sandbox = Sandbox::new();
    let local = open(&sandbox, Options::new().segment_bytes(1 << 20).auto_compact(false));
    for number in 0..30 {
        local.put("old", value(number)).unwrap();
    }
    // Without a checkpoint, the next generation would read the whole log and find all previous values.
    local.checkpoint().unwrap();
    let served = open(&sandbox, Options::new());
    let server = serve(&served).unwrap();
    let client = pentad_any::Store::open(format!("pentad://{}", server.address().unwrap())).unwrap();
    let request =
        WatchRequest { filter: WatchFilter::prefix("w"), previous: true, ..WatchRequest::default() };
    let watches = [client, pentad_any::Store::new(server.keyspace())]
        .map(|store| store.watch_with(request.clone()).unwrap());
    let last_old = local.sequence();
    for number in 0..COMMITS {
        local.put("w", value(number)).unwrap();
        local.put("other", "1").unwrap();
    }
    local.prune(last_old).unwrap();
    local.compact().unwrap();
    until("the server opens the compacted store", || {
        served.sequence() == local.sequence()
            && served.oldest_readable().is_none_or(|it| it == local.sequence())
    });
    local.put("w", value(COMMITS)).unwrap();
    for mut watch in watches {
        for number in 0..=COMMITS {
            let Some(Event::Commit(commit)) = watch.next_timeout(PATIENCE).unwrap() else {
                panic!("no commit")
            };
            assert!(commit.changes[0].previous.as_deref() == number.checked_sub(1).map(value).as_deref());
        }
    }
}
