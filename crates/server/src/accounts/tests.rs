//! The rules of the budget, on a paused clock.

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

fn connect<const N: usize>() -> (Arc<Accounts>, [Registration; N]) {
    let accounts = Accounts::new(64 * MIB, Arc::default());
    tokio::spawn(Arc::clone(&accounts).sweep());
    let address = "127.0.0.1:1".parse().unwrap();
    let clients = std::array::from_fn(|_| accounts.register("test", address, address));
    (accounts, clients)
}

fn hold(client: &Registration, bytes: usize) -> Reservation {
    let mut reservation = client.account.reservation();
    assert!(reservation.try_resize(bytes));
    reservation
}

#[tokio::test(start_paused = true)]
async fn f35_a_full_budget_refuses_large_calls_and_passes_small_ones() {
    let (accounts, [busy, other, light @ ..]) = connect::<6>();
    let large = [hold(&busy, 48 * MIB), hold(&busy, 100 * MIB)];
    let light = light.each_ref().map(|client| hold(client, 4 * MIB));
    let refusal = other.account.reservation().resize(MIB).await.unwrap_err();
    assert_eq!((refusal.kind(), refusal.outcome_unknown), (FailureKind::Overloaded, false));
    assert!(!busy.account.is_closed(), "it waits for the server");
    drop((hold(&other, 64 << 10), hold(&busy, 100), large, light));
    assert_eq!((accounts.used_bytes(), busy.account.held_bytes()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn f35_growing_requests_do_not_deadlock() {
    let (_accounts, clients) = connect::<32>();
    let requests = clients.iter().map(async |client| {
        let mut reservation = client.account.reservation();
        for size in 1..=60 {
            reservation.resize(size * MIB).await.unwrap();
            assert!(
                clients.iter().map(|client| client.account.held_bytes()).sum::<usize>() <= (64 + 60) * MIB
            );
            tokio::task::yield_now().await;
        }
    });
    futures_util::future::join_all(requests).await;
}

#[tokio::test(start_paused = true)]
async fn f35_a_stalled_client_is_disconnected_only_when_its_memory_is_needed() {
    let (_accounts, [small, stalled, busy, other]) = connect();
    let _small = hold(&small, MIB).attach(Bytes::new());
    let unread = hold(&stalled, 40 * MIB).attach(Bytes::new());
    let _running = hold(&busy, 40 * MIB);
    sleep(Duration::from_secs(60)).await;
    assert!(!stalled.account.is_closed());
    let account = Arc::clone(&stalled.account);
    tokio::spawn(async move { account.closed().map(|()| drop(unread)).await });
    other.account.reservation().resize(40 * MIB).await.unwrap();
    assert!(!small.account.is_closed() && !busy.account.is_closed());
}

#[tokio::test(start_paused = true)]
async fn f35_a_stranger_gets_no_budget_and_is_disconnected() {
    let (accounts, [stranger, known]) = connect();
    stranger.account.require_authentication();
    known.account.require_authentication();
    known.account.authenticate("id");
    for client in [&stranger, &known] {
        let prefix = Ok::<_, Status>(Frame::data(Bytes::from_static(&[0, 0, 16, 0, 0])));
        let body = Body::new(StreamBody::new(stream::iter([prefix]).chain(stream::pending())));
        let refuse = |_: &_| async { Err(Status::unauthenticated("")) }.boxed();
        let mut call =
            Box::pin(client.account.serve_grpc(http::Request::new(body), refuse, |it| it.collect()));
        let refusal = (&mut call).now_or_never().map(|result| result.unwrap_err().code());
        let expected =
            if client.account.is_authenticated() { (None, MIB) } else { (Some(Code::Unauthenticated), 0) };
        assert_eq!((refusal, client.account.held_bytes()), expected);
    }
    sleep(Duration::from_secs(11)).await;
    assert_eq!(Vec::from_iter(accounts.list().iter().map(|it| it.id())), [known.account.id()]);
}

#[tokio::test]
async fn f35_every_slow_call_counts_and_one_per_second_is_logged() {
    let (accounts, []) = connect();
    let start = Instant::now();
    let logged = [0, 1, 999, 1_000].map(|ms| accounts.count_slow_call(start + Duration::from_millis(ms)));
    assert_eq!(logged, [Some(1), None, None, Some(4)]);
}
