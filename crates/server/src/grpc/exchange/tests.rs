//! Tests of the stream `Exchange` without a network: how much memory it holds, and for how long.
//!
//! Most tests use the handler `Delayed` on a paused clock. The number of a call is then also its duration:
//! `write(3)` is answered after three seconds. The channel of replies takes one message, so a test that does
//! not read stalls the stream after the first message.

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures_util::stream;
use http_body_util::StreamBody;
use hyper::body::Frame;
use pentad_protocol::wire::{GetRequest, Write};
use tokio::time::sleep;
use tonic::body::Body;

use super::*;
use crate::accounts::{Account, Accounts, Arrivals};

const SECOND: Duration = Duration::from_secs(1);
/// The size of a large request.
const LARGE_BYTES: usize = 40 << 20;

/// Answers each call after as many seconds as its number says, and counts the answers.
struct Delayed(Arc<AtomicUsize>);

impl Handler for Delayed {
    fn check(&self, first: &Calls) -> Result<(), Failure> {
        assert_eq!(first.cluster_id, "ours");
        Ok(())
    }

    fn call(&self, Call { number, .. }: Call) -> BoxFuture<'static, Reply> {
        let answers = Arc::clone(&self.0);
        Box::pin(async move {
            sleep(Duration::from_secs(number)).await;
            answers.fetch_add(1, Ordering::Relaxed);
            Reply { number, kind: None }
        })
    }
}

/// An open stream that has received `calls`, and the count of its answers.
fn start(calls: Vec<Call>, account: &Arc<Account>) -> (Exchange, Arc<AtomicUsize>) {
    let message = message_of(calls);
    let mut reservation = account.reservation();
    reservation.set(message.encoded_len());
    let incoming = stream::iter([Ok(Arrival { message, memory: Ok(reservation) })]).chain(stream::pending());
    let answers = Arc::default();
    (exchange(Box::new(Delayed(Arc::clone(&answers))), incoming.boxed()), answers)
}

fn message_of(calls: Vec<Call>) -> Calls {
    Calls { calls, cluster_id: "ours".into(), ..Calls::default() }
}

/// A read whose key has `key_bytes` bytes.
fn get(number: u64, key_bytes: usize) -> Call {
    let get = GetRequest { key: vec![0; key_bytes].into(), ..GetRequest::default() };
    Call { number, timeout_ms: 0, kind: Some(call::Kind::Get(get)) }
}

fn write(number: u64) -> Call {
    Call { number, timeout_ms: 0, kind: Some(call::Kind::Write(Default::default())) }
}

fn account() -> Arc<Account> {
    Arc::<Accounts>::default().unlisted()
}

/// Regression: a client that sent calls and never read the replies held its budget for ever, and blocked
/// everybody else.
#[tokio::test(start_paused = true)]
async fn f24_calls_with_unread_answers_release_their_budget() {
    let account = account();
    let (mut replies, _) = start(vec![get(1, 0), get(2, LARGE_BYTES)], &account);

    // The first reply fills the channel after one second, so the stream gives up at `UNREAD_MAX + SECOND`.
    sleep(UNREAD_MAX).await;
    assert!(account.held_bytes() >= LARGE_BYTES, "their time is not over");
    sleep(2 * SECOND).await;
    assert_eq!(account.held_bytes(), 0);

    // The client gets the first reply, and then the error that ends the stream.
    replies.next().await.unwrap().unwrap();
    let status = replies.next().await.unwrap().unwrap_err();
    assert_eq!(Failure::from(status).kind(), FailureKind::Overloaded);
    assert!(replies.next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn f35_only_the_writes_of_a_client_that_does_not_read_continue() {
    let (mut replies, answers) = start(vec![get(1, 0), get(2, 0), write(3), write(4)], &account());

    // The reply to read 1 fills the channel. Then writes 3 and 4 finish, but read 2 does not.
    sleep(5 * SECOND).await;
    assert_eq!(answers.load(Ordering::Relaxed), 3);

    // Read 2 continues once the client reads, so its reply comes last.
    for numbers in [&[1][..], &[3, 4, 2]] {
        let message = replies.next().await.unwrap().unwrap();
        assert_eq!(Vec::from_iter(message.replies.iter().map(|reply| reply.number)), numbers);
    }
}

#[tokio::test(start_paused = true)]
async fn f35_a_call_ends_with_its_stream_and_not_before() {
    let (mut replies, answers) = start(vec![write(100), write(200)], &account());
    // The first write gets its reply, although it takes much longer than `UNREAD_MAX`.
    replies.next().await.unwrap().unwrap();

    // The handler and the second write each hold a clone of the counter, until the stream drops them.
    drop(replies);
    sleep(SECOND).await;
    assert_eq!(Arc::strong_count(&answers), 1);
}

/// The body of a gRPC request with these messages. It arrives in frames of 7 bytes, which split the fields.
fn body_of(messages: Vec<Vec<Call>>) -> Body {
    let mut bytes = Vec::new();
    for calls in messages {
        let message = message_of(calls).encode_to_vec();
        // The prefix of a message: the flag for compression, and the length.
        bytes.push(0);
        bytes.extend(u32::try_from(message.len()).unwrap().to_be_bytes());
        bytes.extend(message);
    }
    let frames = bytes.chunks(7).map(|chunk| Ok::<_, Status>(Frame::data(Bytes::copy_from_slice(chunk))));
    Body::new(StreamBody::new(stream::iter(Vec::from_iter(frames))))
}

/// Regression: a refusal for memory ended the stream after 10 s, so its writes had an unknown outcome. And
/// the budget counted only the encoded bytes of a write.
#[tokio::test(start_paused = true)]
async fn f35_a_full_budget_refuses_single_calls_early_and_their_stream_goes_on() {
    // A budget is never smaller than `MESSAGE_BYTES_MAX`. The connection `busy` takes all of it, and also the
    // one reservation that may exceed the budget. That leaves `client` the 64 KiB that every connection may
    // hold.
    let accounts = Accounts::new(0, Arc::default());
    let address = "127.0.0.1:1".parse().unwrap();
    let [busy, client] = [(); 2].map(|()| accounts.register("test", address, address));
    let [mut budget, mut overdraft] = [(); 2].map(|()| busy.account.reservation());
    budget.set(MESSAGE_BYTES_MAX);
    assert!(overdraft.try_resize(LARGE_BYTES));

    // The first message is too long, but its request for a turn still runs. The second is short, but its
    // 1,000 operations need too much memory once they are decoded. The third fits.
    let rows = Write { operations: vec![Default::default(); 1_000], ..Write::default() };
    let turn = Call { kind: Some(call::Kind::Turn(Default::default())), ..write(1) };
    let batch = Call { kind: Some(rows.into()), ..write(302) };
    let body = body_of(vec![vec![get(300, 70_000), turn, write(301)], vec![batch], vec![write(2)]]);
    let arrivals = Arrivals::new(Arc::clone(&client.account), body).into_stream();
    let messages = exchange(Box::new(Delayed(Arc::default())), arrivals.boxed());
    let all_replies = messages.map(|message| message.unwrap().replies).concat();
    // The first message waits 4 seconds for memory, and the second is refused at once. Write 2 takes 2 more.
    let replies = tokio::time::timeout(7 * SECOND, all_replies).await.unwrap();

    let outcomes = replies.iter().map(|reply| match &reply.kind {
        Some(reply::Kind::Failure(failure)) => {
            (reply.number, Some((failure.kind(), failure.outcome_unknown)))
        }
        _ => (reply.number, None),
    });
    let refused = Some((FailureKind::Overloaded, false));
    assert_eq!(
        Vec::from_iter(outcomes),
        [(300, refused), (301, refused), (302, refused), (1, None), (2, None)]
    );
    assert_eq!(client.account.held_bytes(), 0);
}

#[test]
fn f24_an_answer_that_no_message_holds_is_a_failure_of_its_call() {
    let reply_of = |bytes| {
        let value = Some(vec![0; bytes].into());
        Reply {
            number: 7,
            kind: Some(reply::Kind::Get(pentad_protocol::wire::GetResponse { value, applied_sequence: 1 })),
        }
    };
    std::assert_matches!(fit_into_message(reply_of(1_000), false).kind, Some(reply::Kind::Get(_)));
    for is_write in [false, true] {
        let answer = fit_into_message(reply_of(MESSAGE_BYTES_MAX), is_write);
        let Some(reply::Kind::Failure(failure)) = answer.kind else { panic!("it does not fit") };
        assert_eq!((answer.number, failure.outcome_unknown), (7, is_write));
        // The message names the limit, `REPLY_BYTES_MAX`.
        assert!(failure.message.contains("67108848"), "{failure}");
    }
}

/// Answers all calls after a second, and counts their polls.
struct Counting(Arc<AtomicUsize>);

impl Handler for Counting {
    fn check(&self, _: &Calls) -> Result<(), Failure> {
        Ok(())
    }

    fn call(&self, Call { number, .. }: Call) -> BoxFuture<'static, Reply> {
        let polls = Arc::clone(&self.0);
        let mut commit = Box::pin(sleep(SECOND));
        Box::pin(poll_fn(move |context| {
            polls.fetch_add(1, Ordering::Relaxed);
            commit.as_mut().poll(context).map(|()| Reply { number, kind: None })
        }))
    }
}

/// The most calls that a stream allows become ready at the same moment. That exhausts Tokio's budget many
/// times, and each call must still be polled only a few times.
#[tokio::test(start_paused = true)]
async fn f35_the_polls_of_a_call_do_not_grow_with_the_backlog() {
    let message = message_of((0..).take(CALLS_MAX).map(write).collect());
    let incoming = stream::iter([Ok(Arrival { message, memory: Ok(account().reservation()) })]);
    let polls = Arc::<AtomicUsize>::default();
    let replies = exchange(Box::new(Counting(Arc::clone(&polls))), incoming.boxed());
    assert_eq!(replies.flat_map(|message| stream::iter(message.unwrap().replies)).count().await, CALLS_MAX);
    assert!(polls.load(Ordering::Relaxed) <= 3 * CALLS_MAX, "{polls:?} polls");
}
