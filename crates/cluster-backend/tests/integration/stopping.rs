//! The running calls of a node that is shutting down wait for no timeout.

use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt as _;
use pentad_client::Transport as _;
use pentad_client::wire::{Consistency, FailureKind, GetRequest, TurnRequest, call};
use pentad_keyspace::Transaction;
use pentad_testkit::{PATIENCE, eventually};
use tokio::time::timeout;

use crate::links::Linked;
use crate::support::{STEADY, call_within, get_at, put, set, text, three_with};

/// The longest timeout that a node accepts. It is longer than the patience of a test.
const TIMEOUT_MS_MAX: u32 = 300_000;

/// A leader closed its port right after its handover, so the next leader could not send it the log. Its running
/// reads, such as those of Redis's INCR, then waited 10 s for entries, and the shutdown waited for them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f25_a_stopping_node_follows_a_new_leader_until_its_calls_have_ended() {
    let trio = three_with(|builder| builder.timing(STEADY)).await;
    trio.lead(1).await;
    let server = trio.node(0).server();
    let running_call = server.owner().account().begin_call("read", 1);
    let mut finishing = pin!(server.host().finish_calls());
    assert!(finishing.as_mut().now_or_never().is_none());

    eventually("another node leads", async || trio.node(1).transfer_leadership(Some(3)).await.is_ok()).await;
    set(trio.node(2), "k", "v").await;
    eventually("the stopping node reads the write", async || {
        get_at(trio.node(0), "k", Consistency::Linearizable).await.is_ok_and(|value| value.is_some())
    })
    .await;

    drop(running_call);
    finishing.await;
}

/// A read on a stopping node waited until its deadline for a replica that could not catch up.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f25_a_stopping_node_that_gets_no_entries_fails_its_reads() {
    pentad_testkit::needs_linux!("127.0.0.2");
    let linked = Linked::with_timing(STEADY).await;
    linked.cut(&[(0, 1)]);
    set(linked.trio.node(0), "k", "v").await;

    let follower = linked.trio.node(1);
    follower.server().host().begin_closing();
    let get = call::Kind::Get(GetRequest { key: text("k"), ..GetRequest::default() });
    let answer = timeout(PATIENCE, call_within(TIMEOUT_MS_MAX, follower, get)).await;
    answer.expect("the read does not wait for its deadline").unwrap_err();
}

/// A write behind an exclusive transaction stayed in the waiting room of a stopping node. After 10 s the
/// shutdown cut it off, and its outcome was unknown.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f25_a_stopping_node_refuses_the_writes_that_wait_for_a_lock() {
    let trio = three_with(|builder| builder.timing(STEADY)).await;
    let holder = Transaction::begin_exclusive(trio.node(0).keyspace(), &[]).await.unwrap();
    let _active = holder.lease().unwrap().begin_call();

    let follower = trio.node(1);
    let running_call = follower.server().owner().account().begin_call("put", 1);
    let mut write = pin!(call_within(TIMEOUT_MS_MAX, follower, put("k", "v")));
    assert!(timeout(Duration::from_millis(500), &mut write).await.is_err(), "the write waits");
    let answer = write.inspect(|_| drop(running_call));
    let (answer, ()) = tokio::join!(answer, follower.shutdown());
    assert!(!answer.unwrap_err().outcome_unknown);
}

/// A stopping follower refused to forward the release of a turn. So the turn of a transaction that could not
/// commit any more held back the clients of all nodes until it ran out.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f25_a_stopping_node_takes_no_turns_and_still_releases_them() {
    let trio = three_with(|builder| builder.timing(STEADY)).await;
    let server = trio.node(1).server();
    server.host().begin_closing();
    let ask = |request| server.owner().call(call::Kind::Turn(request));

    let refusal = ask(TurnRequest { ticket: Some(7), ..TurnRequest::default() }).await.unwrap_err();
    assert_eq!(refusal.kind(), FailureKind::Stopped);
    ask(TurnRequest { release: Some(7), ..TurnRequest::default() }).await.unwrap();
}
