//! Databases as a whole: their creation, their listings, their clock and their figures.

use std::collections::BTreeSet;
use std::time::{SystemTime, UNIX_EPOCH};

use pentad_testkit::eventually;

use crate::support::{Served, shut_down};

fn integer(reply: &str) -> u64 {
    reply.rsplit('(').next().unwrap().trim_end_matches(')').parse().unwrap()
}

fn fill(keys: usize) -> String {
    (0..keys).fold("MSET".to_owned(), |command, key| format!("{command} k{key} v"))
}

/// Regression: every SELECT left a namespace behind.
#[tokio::test]
async fn only_a_write_creates_a_database() {
    let served = Served::start().await;
    let mut client = served.client().await;
    let replies =
        client.pipeline("SELECT 5; GET k; DEL k; DBSIZE; KEYS *; FLUSHDB; WATCH k; MULTI; EXEC").await;
    assert_eq!(replies, "OK; nil; (0); (0); []; OK; OK; OK; []");
    assert_eq!(client.pipeline("SELECT 6; INCR k").await, "OK; (1)");
    assert_eq!(served.node.store().unwrap().namespaces(), ["6"]);
    served.node.shutdown().await;
}

#[tokio::test]
async fn plain_sets_commit_what_a_transaction_commits_and_create_their_database() {
    let served = Served::start().await;
    let (mut client, keyspace) = (served.client().await, served.node.keyspace());
    // The STRLEN makes the second pipeline a transaction.
    for (more, sequence) in [("", 1), ("; STRLEN a", 2)] {
        client.pipeline(&format!("SET a 1 EX 900; SET b 1 PX 900000; SET a 2{more}")).await;
        let pairs = keyspace.pairs(sequence).await.unwrap().unwrap();
        assert_eq!(pairs, [("a".into(), "2".into()), ("b".into(), "1".into())]);
        assert_eq!(client.ask("TTL a").await, "(-1)");
        assert!(integer(&client.ask("TTL b").await) > 0);
    }
    client.ask("SELECT 7").await;
    for _ in 0..2 {
        for value in ["1", "2", "3"] {
            assert_eq!(client.ask(&format!("SET k {value}")).await, "OK");
        }
        assert_eq!(client.ask("INCR k").await, "(4)");
        let mut batch = pentad_keyspace::Batch::new();
        batch.drop_namespace("7");
        assert_eq!(keyspace.commit(batch).await.unwrap().deleted, 1);
    }
    served.node.shutdown().await;
}

/// Regression: after a refused SELECT, the DEL of the block hit the old database.
#[tokio::test]
async fn a_refused_select_discards_its_block() {
    let served = Served::start().await;
    let commands = format!("SET k v; MULTI; SELECT {}; DEL k; EXEC; EXISTS k", "n".repeat(256));
    let replies = served.client().await.pipeline(&commands).await;
    assert!(replies.ends_with("previous errors.; (1)"), "{replies}");
    served.node.shutdown().await;
}

/// Regression: WATCH missed a key that was created and deleted, and looked into the database of EXEC.
#[tokio::test]
async fn watch_sees_a_key_that_came_and_went() {
    let served = Served::start().await;
    let (mut one, mut other) = (served.client().await, served.client().await);
    for (changes, prunes, reply) in [
        ("SET other 1", false, "[]"),
        ("SET k 1; PING; DEL k", false, "nil"),
        ("MULTI; SET k 1; DEL k; EXEC", false, "nil"),
        ("MULTI; SET k 1; FLUSHDB; EXEC", false, "nil"),
        ("SET k 1; DEL k; PING; SET other 2", true, "nil"),
        ("SELECT 1; SET k 1", false, "[]"),
    ] {
        one.pipeline("SELECT 0; WATCH k; SELECT 1; MULTI").await;
        other.pipeline(changes).await;
        if prunes {
            let keyspace = served.node.keyspace();
            keyspace.prune(keyspace.sequence_seen()).await.unwrap();
        }
        assert_eq!(one.ask("EXEC").await, reply, "{changes}");
    }
    served.node.shutdown().await;
}

/// Regression: commands took the time of the last commit for the present, which is 1970 in a new store.
#[tokio::test]
async fn times_to_live_follow_the_clock_without_writes() {
    let nodes = Served::three().await;
    let end = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() + 100_000;
    for served in nodes.iter().rev() {
        let mut client = served.client().await;
        let left = integer(&client.pipeline(&format!("SET k v; EXPIREAT k {end}; TTL k")).await);
        assert!(left.abs_diff(100_000) < 10_000, "{left}");
        assert_eq!(client.pipeline("SET past v EXAT 1000; GET past").await, "OK; nil");
        let first = integer(&client.ask("PTTL k").await);
        eventually("the time to live falls", async || integer(&client.ask("PTTL k").await) < first).await;
    }
    shut_down(nodes).await;
}

/// Regression: a cursor had 63 bits, and was valid on one node.
#[tokio::test]
async fn a_cursor_fits_a_double_and_works_on_every_node() {
    let nodes = Served::three().await;
    nodes[0].client().await.ask(&fill(100)).await;
    let (mut cursor, mut keys) = (0.0_f64, BTreeSet::new());
    for served in nodes.iter().cycle().take(10) {
        let reply = served.client().await.ask(&format!("SCAN {cursor}")).await;
        let mut words = reply.split('"').skip(1).step_by(2).map(str::to_owned);
        cursor = words.next().unwrap().parse().unwrap();
        keys.extend(words);
    }
    assert_eq!((cursor, keys.len()), (0.0, 100));
    shut_down(nodes).await;
}

/// Regression: RANDOMKEY never chose the first key, nor keys that differ only after eight bytes.
#[tokio::test]
async fn randomkey_can_return_each_key() {
    let served = Served::start().await;
    let (mut client, mut keys) = (served.client().await, BTreeSet::new());
    client.ask(&(fill(70).replace(" k", " a-long-common-prefix") + " a v z v")).await;
    eventually("each key has come", async || {
        keys.extend(client.pipeline(&["RANDOMKEY"; 200].join("; ")).await.split("; ").map(str::to_owned));
        keys.len() == 72
    })
    .await;
    served.node.shutdown().await;
}

/// Regression: INFO ignored its sections, and lacked the fields of monitors.
#[tokio::test]
async fn info_has_the_fields_that_monitors_read() {
    let served = Served::start().await;
    let mut client = served.client().await;
    client.pipeline("SET a 1; SET b 1 EX 90000; MGET a b c; SELECT 3; SET a 1; RESET").await;
    let all = client.ask("INFO").await;
    for field in [
        "connected_clients:1",
        "total_commands_processed:6",
        "keyspace_hits:2",
        "keyspace_misses:1",
        "maxmemory:0",
    ] {
        assert!(all.contains(&format!("\\n{field}\\r")), "{field}: {all}");
    }
    let one = client.ask("INFO keyspace").await;
    assert!(one.starts_with("\"# Keyspace\\r\\ndb0:keys=2,expires=1,avg_ttl="), "{one}");
    assert!(one.ends_with("db3:keys=1,expires=0,avg_ttl=0\\r\\n\""), "{one}");
    served.node.shutdown().await;
}

/// Regression: FLUSHDB emptied the typed tables, and KEYS listed their rows.
#[tokio::test]
async fn f47_commands_on_a_database_spare_the_typed_tables() {
    let served = Served::start().await;
    let store = pentad_any::AsyncStore::new(served.node.keyspace());
    let users = store.table(pentad_any::TableDefinition::<u8, u8>::new("users"));
    users.put(1, 1).await.unwrap();
    let mut client = served.client().await;
    assert_eq!(client.pipeline("SET user:1 a; SET v b").await, "OK; OK");
    assert_eq!(client.ask("DBSIZE").await, "(2)");
    assert_eq!(client.ask("KEYS user*").await, r#"["user:1"]"#);
    assert_eq!(client.pipeline("FLUSHDB; FLUSHALL").await, "OK; OK");
    assert_eq!(client.pipeline("DBSIZE; RANDOMKEY; SCAN 0").await, r#"(0); nil; ["0" []]"#);
    assert_eq!(users.get(1).await.unwrap(), Some(1));
    served.node.shutdown().await;
}

/// Regression: FLUSHALL emptied only the selected database.
#[tokio::test]
async fn f47_flushall_empties_the_numbered_databases_and_the_selected_one() {
    let served = Served::start().await;
    let mut client = served.client().await;
    for database in ["0", "1", "15", "015", "orders", "cache"] {
        assert_eq!(client.pipeline(&format!("SELECT {database}; SET k v")).await, "OK; OK");
    }
    client.pipeline("MULTI; SELECT 9; SET k v; SELECT cache; FLUSHALL; EXEC").await;
    for (database, keys) in [("0", 0), ("1", 0), ("9", 0), ("15", 0), ("cache", 0), ("015", 1), ("orders", 1)]
    {
        let replies = client.pipeline(&format!("SELECT {database}; EXISTS k")).await;
        assert_eq!(replies, format!("OK; ({keys})"), "{database}");
    }
    served.node.shutdown().await;
}
