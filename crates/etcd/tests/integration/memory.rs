//! The memory budget of the server.

use pentad_etcd::wire::request_op::Request as Op;
use pentad_etcd::wire::{RequestOp, TxnRequest};

use crate::support::{Served, get, put};

/// Regression: a transaction of a kilobyte could take 2 GiB for its answer.
#[tokio::test]
async fn f35_a_transaction_whose_answer_exceeds_the_budget_writes_nothing() {
    let served = Served::start().await;
    let mut kv = served.kv();
    kv.put(put("page", &"x".repeat(3 << 20))).await.unwrap();
    let mut success = vec![RequestOp { request: Some(Op::RequestRange(get("page"))) }; 100];
    success[0].request = Some(Op::RequestPut(put("k", "v")));
    let refusal = kv.txn(TxnRequest { success, ..TxnRequest::default() }).await.unwrap_err();
    assert_eq!(refusal.code(), tonic::Code::ResourceExhausted);
    assert_eq!(kv.range(get("k")).await.unwrap().get_ref().count, 0);
    served.node.shutdown().await;
}
