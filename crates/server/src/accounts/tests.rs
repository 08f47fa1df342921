//! Tests of the memory budget that all connections share. Most of them run on a paused clock.
//!
//! The tests rely on these rules:
//! - Large calls may fill three quarters of the budget. The last quarter is for *light* connections, which
//!   hold at most 4 MiB.
//! - One reservation at a time, the overdraft, may lie outside of the budget.
//! - A reservation of up to 4 KiB always succeeds, and every connection may hold 64 KiB.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use tokio::time::sleep;
use tonic::body::Body;
use tonic::{Code, Status};

use super::{Accounts, Registration, Reservation};
use crate::error::FailureKind;

const MIB: usize = 1 << 20;
const BUDGET_BYTES: usize = 64 * MIB;

/// A budget with `N` registered connections. Starts the task that disconnects stalled clients.
fn connect<const N: usize>() -> (Arc<Accounts>, [Registration; N]) {
    let accounts = Accounts::new(BUDGET_BYTES, Arc::default());
    tokio::spawn(Arc::clone(&accounts).sweep());
    let address = "127.0.0.1:1".parse().unwrap();
    let clients = std::array::from_fn(|_| accounts.register("test", address, address));
    (accounts, clients)
}

/// Reserves `bytes` for `client`, which must succeed without a wait.
fn hold(client: &Registration, bytes: usize) -> Reservation {
    let mut reservation = client.account.reservation();
    assert!(reservation.try_resize(bytes));
    reservation
}

#[tokio::test(start_paused = true)]
async fn f35_a_full_budget_refuses_large_calls_and_passes_small_ones() {
    let (accounts, [busy, latecomer, light @ ..]) = connect::<6>();
    // The first reservation takes three quarters of the budget, and the second becomes the overdraft.
    let large = [hold(&busy, 48 * MIB), hold(&busy, 100 * MIB)];
    // Four light connections fill the last quarter.
    let last_quarter = light.each_ref().map(|client| hold(client, 4 * MIB));

    let refusal = latecomer.account.reservation().resize(MIB).await.unwrap_err();
    assert_eq!((refusal.kind(), refusal.outcome_unknown), (FailureKind::Overloaded, false));
    assert!(!busy.account.is_closed(), "it waits for the server");

    let allowance = hold(&latecomer, 64 << 10);
    let small_call = hold(&busy, 100);

    // Dropping the reservations returns all memory.
    drop((allowance, small_call, large, last_quarter));
    assert_eq!((accounts.used_bytes(), busy.account.held_bytes()), (0, 0));
}

/// 32 requests grow side by side to 60 MiB each. The overdraft lets one of them finish at a time.
#[tokio::test(start_paused = true)]
async fn f35_growing_requests_do_not_deadlock() {
    let (_accounts, clients) = connect::<32>();
    let requests = clients.iter().map(async |client| {
        let mut reservation = client.account.reservation();
        for size_mib in 1..=60 {
            reservation.resize(size_mib * MIB).await.unwrap();
            let total_bytes: usize = clients.iter().map(|client| client.account.held_bytes()).sum();
            // All clients together hold at most the budget and one overdraft.
            assert!(total_bytes <= BUDGET_BYTES + 60 * MIB);
            tokio::task::yield_now().await;
        }
    });
    futures_util::future::join_all(requests).await;
}

#[tokio::test(start_paused = true)]
async fn f35_a_stalled_client_is_disconnected_only_when_its_memory_is_needed() {
    let (_accounts, [small, stalled, busy, latecomer]) = connect();
    // `attach` turns a reservation into a reply that its client has not read. So `small` and `stalled` stall,
    // while `busy` holds the overdraft and waits for the server.
    let _small = hold(&small, MIB).attach(Bytes::new());
    let unread = hold(&stalled, 40 * MIB).attach(Bytes::new());
    let _running = hold(&busy, 40 * MIB);

    // No call lacks memory, so the stalled client may stay.
    sleep(Duration::from_secs(60)).await;
    assert!(!stalled.account.is_closed());

    // Like a real connection, `stalled` drops its reply when the server closes it.
    let account = Arc::clone(&stalled.account);
    tokio::spawn(async move { account.closed().map(|()| drop(unread)).await });
    // This reservation fits only after the server has disconnected `stalled`.
    latecomer.account.reservation().resize(40 * MIB).await.unwrap();
    assert!(!small.account.is_closed() && !busy.account.is_closed());
}

#[tokio::test(start_paused = true)]
async fn f35_a_stranger_gets_no_budget_and_is_disconnected() {
    let (accounts, [stranger, authenticated]) = connect();
    stranger.account.require_authentication();
    authenticated.account.require_authentication();
    authenticated.account.authenticate("id");

    for client in [&stranger, &authenticated] {
        // The prefix announces an uncompressed message of 1 MiB, which never arrives.
        let prefix = Ok::<_, Status>(Frame::data(Bytes::from_static(&[0, 0, 16, 0, 0])));
        let body = Body::new(StreamBody::new(stream::iter([prefix]).chain(stream::pending())));
        let refuse = |_: &_| async { Err(Status::unauthenticated("")) }.boxed();
        let mut call = Box::pin(
            client.account.serve_grpc(http::Request::new(body), refuse, |request| request.collect()),
        );

        // The stranger is refused at once. The call of the authenticated client holds its memory, and waits.
        let refusal = (&mut call).now_or_never().map(|result| result.unwrap_err().code());
        let expected =
            if client.account.is_authenticated() { (None, MIB) } else { (Some(Code::Unauthenticated), 0) };
        assert_eq!((refusal, client.account.held_bytes()), expected);
    }

    // A connection has 10 seconds to authenticate.
    sleep(Duration::from_secs(11)).await;
    let open_ids = Vec::from_iter(accounts.list().iter().map(|account| account.id()));
    assert_eq!(open_ids, [authenticated.account.id()]);
}

#[tokio::test]
async fn f35_every_slow_call_counts_and_one_per_second_is_logged() {
    let (accounts, []) = connect();
    let start = Instant::now();
    // `count_slow_call` returns the total so far for a call that should be logged, and `None` otherwise.
    let logged = [0, 1, 999, 1_000].map(|ms| accounts.count_slow_call(start + Duration::from_millis(ms)));
    assert_eq!(logged, [Some(1), None, None, Some(4)]);
}
