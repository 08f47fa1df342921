//! Typed tables on a server, with a token for one table, and the conflicts that a server counts.

use std::sync::Arc;

use futures_util::future::try_join_all;
use pentad_any::{AsyncStore, Batch, ErrorKind, Expect, Store, TableDefinition};
use pentad_keyspace::{Keyspace, wait};
use pentad_server::Server;

use super::certs::{done, errors, refused};
use super::protocols::{Served, metric};
use crate::cluster::processes::pentad_at;

const DOWNLOADS: TableDefinition<(&str, u32), u64> = TableDefinition::new("downloads");
const CONFLICTS: &str = "pentad_conflicts_total";
const WRITES: &str = "pentad_call_duration_seconds_count{call=\"write\"}";

/// Each increment was a transaction, so its rivals had to wait for its sync, and to commit again.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_increments_of_many_clients_are_one_write_each_and_never_conflict() {
    for kind in ["--standalone", "--new-cluster"] {
        let served = Served::start_with(&[kind]);
        let token = served.token(&["--scope", "read,write", "--prefix", "downloads"]);
        let mut clients = Vec::new();
        for _ in 0..8 {
            clients.push(AsyncStore::new(served.client(&token).await.keyspace()));
        }
        let downloads = clients[0].table(DOWNLOADS);
        downloads.put(("tea", 1), 0).await.unwrap();
        let writes = metric(&served.http, WRITES).unwrap();

        let increments = clients.iter().cycle().take(64);
        let increments =
            increments.map(async |client| client.table(DOWNLOADS).increment(("tea", 1), 1).await);
        let mut sums = try_join_all(increments).await.unwrap();
        sums.sort_unstable();
        assert_eq!(sums, Vec::from_iter(1..=64));
        assert_eq!(metric(&served.http, CONFLICTS), Some(0), "{kind}");
        assert_eq!(metric(&served.http, WRITES), Some(writes + 64), "{kind}");

        let mut loser = clients[1].transaction().await.unwrap();
        loser.table(DOWNLOADS).increment(("tea", 1), 1).await.unwrap();
        downloads.increment(("tea", 1), 1).await.unwrap();
        assert_eq!(loser.commit().await.unwrap_err().kind(), ErrorKind::Conflict);
        assert_eq!(metric(&served.http, CONFLICTS), Some(1), "{kind}");
    }
}

/// The ports of Redis and etcd commit in the server's process, as batches or as drafts.
#[test]
fn a_server_counts_the_conflicts_in_its_own_process() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(directory.path()).unwrap();
    let server =
        Server::builder().http("127.0.0.1:0").threads(1).start(Arc::clone(store.keyspace())).unwrap();
    let http = server.http_address().unwrap().to_string();
    let with_drafts: Arc<dyn Keyspace> = server.owner().clone().waiting_for_locks().keyspace();
    for (before, keyspace) in [(0, server.keyspace()), (2, with_drafts)] {
        let guest = Store::new(keyspace);
        let mut loser = guest.transaction().unwrap();
        loser.increment("number", 1).unwrap();
        guest.increment("number", 1).unwrap();
        assert_eq!(metric(&http, CONFLICTS), Some(before));
        assert_eq!(loser.commit().unwrap_err().kind(), ErrorKind::Conflict);

        let mut swap = Batch::new();
        swap.ensure("number", Expect::Absent).put("number", "0");
        assert_eq!(guest.commit(swap).unwrap_err().kind(), ErrorKind::ConditionFailed);
        assert_eq!(metric(&http, CONFLICTS), Some(before + 2));
    }
    wait(server.shutdown());
}

#[test]
fn a_token_for_one_table_counts_watches_measures_and_drops_it() {
    let served = Served::start_with(&["--standalone"]);
    let created = served.cluster.pentad(&["token", "create", "--scope", "read,write", "--prefix", "hits"]);
    let token = served.certs.keep("token", &created);
    let client = served.certs.client();
    let run = |line: &str| {
        let credentials = ["--certs", &client, "--token-file", &token];
        pentad_at(
            &served.cluster.endpoints(),
            &Vec::from_iter(credentials.into_iter().chain(line.split(' '))),
        )
    };
    done(&served.cluster.pentad(&["put", "--table=other", "--key-type=u16", "1", "1"]));
    done(&run("put --table hits --key-type u16 1 1"));
    assert_eq!(done(&run("incr --table hits 1 4")), "5\n");
    done(&run("expire --table hits 1 --ttl 1h"));
    assert!(done(&run("info --table hits 1 --json")).contains(r#""key":"1""#));
    assert!(done(&run("watch --table hits --limit 1")).ends_with("\tput\t1\t1\n"));
    refused(&run("incr --table other 1"), "token");
    refused(&run("tables --drop other"), "token");

    // The first hundred rows once stood for all.
    let value = |number| if number < 500 { "1".to_owned() } else { format!("\"{}\"", "x".repeat(2_000)) };
    let rows = String::from_iter((0..1_000).map(|number| format!("{number}\t{}\n", value(number))));
    let file = served.certs.path("rows.tsv");
    std::fs::write(&file, rows).unwrap();
    done(&served.cluster.pentad(&[
        "import",
        file.to_str().unwrap(),
        "--table=hits",
        "--exact",
        "--no-header",
    ]));
    let estimate: serde_json::Value =
        serde_json::from_str(&done(&run("scan --table hits --estimate --json"))).unwrap();
    assert!((900_000..1_100_000).contains(&estimate["bytes"].as_u64().unwrap()), "{estimate}");

    let dropped = run("tables --drop hits");
    assert_eq!(done(&dropped), "dropped the table \"hits\" with 1,000 rows\n");
    crate::undo::paste(&crate::support::Sandbox::new(), &errors(&dropped));
    assert_eq!(done(&run("scan --table hits --count")), "1000\n");
}
