//! Many clients on the same keys.

use futures_util::future::join_all;
use pentad_etcd::wire::request_op::Request;
use pentad_etcd::wire::{Compare, DeleteRangeRequest, PutRequest, TxnRequest};

use crate::calls::{operation, unchanged_since};
use crate::support::{Served, delete, end_of, put};

/// A comparison depended only on the keys that it found. Several clients found a range empty, and all of them wrote.
#[tokio::test]
async fn only_one_of_the_rivals_finds_a_range_empty() {
    let served = Served::start().await;
    let rivals = (0..16).map(async |rival| {
        let compare = vec![Compare { range_end: end_of("seat/"), ..unchanged_since("seat/", 0) }];
        let success = vec![operation(Request::RequestPut(put(&format!("seat/{rival}"), "")))];
        served.kv().txn(TxnRequest { compare, success, failure: vec![] }).await.unwrap().into_inner()
    });
    assert_eq!(join_all(rivals).await.iter().filter(|answer| answer.succeeded).count(), 1);
    served.node.shutdown().await;
}

/// A write with `prev_kv` depended on its key. Among many clients it lost a hundred conflicts, and failed.
#[tokio::test]
async fn each_version_of_a_hot_key_is_the_previous_one_of_the_next_write() {
    let served = Served::start().await;
    let writers = (0..600).map(async |writer| {
        if writer % 3 == 0 {
            let answer =
                served.kv().delete_range(DeleteRangeRequest { prev_kv: true, ..delete("hot") }).await;
            let mut answer = answer.unwrap().into_inner();
            return Some((answer.header?.revision, Some(answer.prev_kvs.pop()?.mod_revision), false));
        }
        let answer =
            served.kv().put(PutRequest { prev_kv: true, ..put("hot", "") }).await.unwrap().into_inner();
        Some((answer.header?.revision, answer.prev_kv.map(|row| row.mod_revision), true))
    });
    let mut writes = Vec::from_iter(join_all(writers).await.into_iter().flatten());
    writes.sort_unstable();
    assert_eq!(writes.len() as u64, served.node.store().unwrap().sequence().0);
    let mut present = None;
    for (revision, previous, is_put) in writes {
        assert_eq!(previous, present, "revision {revision}");
        present = is_put.then_some(revision);
    }
    served.node.shutdown().await;
}
