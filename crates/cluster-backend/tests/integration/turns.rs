//! Transactions on a hot key, and the turns that the leader gives them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use pentad_client::Client;
use pentad_keyspace::turns::Claim;
use pentad_keyspace::{Batch, ErrorKind, Expiry, KeyRange, Keyspace, Transaction};

use crate::support::{STEADY, get, set, three_with};

/// Increments a counter depending on the key `noise`, and returns the number of attempts.
async fn increment(keyspace: &Arc<dyn Keyspace>) -> u32 {
    let (mut transaction, mut attempts) = (Transaction::begin(Arc::clone(keyspace)).await.unwrap(), 1);
    loop {
        transaction.get("noise").await.unwrap();
        let count = transaction.get("count").await.unwrap().map_or(0, |ticks| ticks.len());
        transaction.put("count", "|".repeat(count + 1).into(), Expiry::Never);
        match transaction.commit().await {
            Err(error) if error.kind() == ErrorKind::Conflict => {
                transaction = transaction.again().await.unwrap()
            }
            committed => return committed.map(|_| attempts).unwrap(),
        }
        attempts += 1;
    }
}

/// The clients of the leader were always the first to read a hot key again. Those of the followers lost most
/// conflicts, and beside a stream of plain writes all transactions did.
#[tokio::test]
async fn transactions_of_all_nodes_get_through_a_stream_of_plain_writes() {
    let trio = three_with(|builder| builder.timing(STEADY)).await;
    let client = Client::connect([trio.address(1)]).await.unwrap();
    let places = Vec::from_iter(trio.all().map(|node| node.keyspace()).chain([client.keyspace()]));
    let noise = join_all(trio.all().chain(trio.all()).map(async |node| {
        loop {
            set(node, "noise", "").await;
        }
    }));
    let writers = join_all(places.iter().map(async |keyspace| {
        let mut attempts = Vec::new();
        for _ in 0..10 {
            attempts.push(increment(keyspace).await);
        }
        attempts
    }));
    let attempts = tokio::select! {
        attempts = writers => attempts.concat(),
        _ = noise => unreachable!("the noise has no end"),
    };
    // The second attempt has a turn. On a slow machine a turn may run out.
    assert!(attempts.contains(&2) && attempts.iter().all(|count| *count <= 6), "{attempts:?}");
    assert_eq!(get(trio.node(2), "count").await.unwrap().len(), 40);
}

#[tokio::test]
async fn f24_turns_that_nobody_ends_do_not_block_a_key() {
    let trio = three_with(|builder| builder.timing(STEADY)).await;
    let (keyspace, key) = (trio.node(1).keyspace(), Claim::of_range("", &KeyRange::only("hot".into())));
    let (first, _is_lock) = keyspace.claim(&key).await.unwrap().expect("the queue is empty");
    // One after the other, these turns would last much longer than a call.
    let hogs = join_all((0..100).map(async |_| {
        loop {
            std::mem::forget(keyspace.claim(&key).await);
        }
    }));
    let writes = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        set(trio.node(2), "hot", "plain").await;
        let mut late = Batch::new();
        late.when("hot", pentad_keyspace::Expect::Absent).put("hot", "late").turn = Some(first.id);
        keyspace.commit(late).await.unwrap().applied
    };
    tokio::select! {
        applied = writes => assert!(!applied, "a turn does not replace a condition"),
        _ = hogs => unreachable!("they have no end"),
    }
}
