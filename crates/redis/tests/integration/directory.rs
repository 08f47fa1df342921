//! A served directory, which takes the drafts of a transaction as they are.

use futures_util::future::join_all;
use pentad_keyspace::Batch;

use crate::support::ServedDirectory;

#[tokio::test(flavor = "multi_thread")]
async fn f32_increments_of_clients_and_of_the_program_add_up() {
    let served = ServedDirectory::start().await;
    let client = async |_| {
        let mut client = served.client().await;
        for _ in 0..25 {
            assert!(!client.pipeline("INCR n; INCR n").await.contains("ERR"));
        }
    };
    let program = async {
        for _ in 0..200 {
            let mut batch = Batch::new();
            batch.increment("n", 1);
            served.store.keyspace().commit(batch).await.unwrap();
        }
    };
    tokio::join!(join_all((0..8).map(client)), program);
    assert_eq!(served.client().await.ask("GET n").await, "\"600\"");
    served.server.shutdown().await;
}

#[tokio::test]
async fn an_increment_keeps_the_deadline_and_gets_are_counted() {
    let served = ServedDirectory::start().await;
    let mut client = served.client().await;
    for database in ["0", "7"] {
        client.ask(&format!("SELECT {database}")).await;
        assert_eq!(client.pipeline("GET a; GET b").await, "nil; nil");
        assert_eq!(client.ask("GET a").await, "nil");
        client.pipeline("SET a 1 EXAT 4000000000; SET b 1").await;
        assert_eq!(client.pipeline("INCR a; INCR a; INCR b; INCR c").await, "(2); (3); (2); (1)");
        assert_eq!(client.pipeline("EXPIRETIME a; TTL b; TTL c").await, "(4000000000); (-1); (-1)");
        assert_eq!(client.pipeline("GET a; GET d; GET b").await, "\"3\"; nil; \"2\"");
    }
    let stats = client.ask("INFO stats").await;
    assert!(stats.contains("keyspace_hits:4") && stats.contains("keyspace_misses:8"), "{stats}");
    served.server.shutdown().await;
}

#[tokio::test]
async fn a_counter_that_keeps_expiring_keeps_its_deadline() {
    let served = ServedDirectory::start().await;
    let mut client = served.client().await;
    let script = "EVAL \"redis.call('set', 'n', 0, 'PX', 2, 'NX') redis.call('incr', 'n') \
        return redis.call('pttl', 'n') >= 0\" 0";
    for _ in 0..200 {
        assert_eq!(client.pipeline(script).await, "(1)");
    }
    served.server.shutdown().await;
}
