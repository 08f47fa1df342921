//! Tests of an exchange without a network: its memory, and for how long it is held.

use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::stream;
use pentad_client::wire::GetRequest;
use tokio::time::sleep;

use super::*;
use crate::accounts::{Account, Accounts};

const SECOND: Duration = Duration::from_secs(1);
const MESSAGE: usize = 40 << 20;

/// Answers each call after as many seconds as its number says, and counts the answers.
struct Delayed(Arc<AtomicUsize>);

impl Handler for Delayed {
    fn check(&self, _: &Calls) -> Result<(), Failure> {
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
    let message = Calls { calls, ..Calls::default() };
    let mut held = account.reservation();
    held.set(message.encoded_len());
    let incoming = stream::iter([Ok((message, held))]).chain(stream::pending());
    let answers = Arc::default();
    (exchange(Box::new(Delayed(Arc::clone(&answers))), incoming.boxed()), answers)
}

fn get(number: u64, bytes: usize) -> Call {
    let get = GetRequest { key: vec![0; bytes].into(), ..GetRequest::default() };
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
    let (mut replies, _) = start(vec![get(1, 0), get(2, MESSAGE)], &account);
    sleep(UNREAD_MAX).await;
    assert!(account.held_bytes() >= MESSAGE, "their time is not over");
    sleep(2 * SECOND).await;
    assert_eq!(account.held_bytes(), 0);
    replies.next().await.unwrap().unwrap();
    let status = replies.next().await.unwrap().unwrap_err();
    assert_eq!(Failure::from(status).kind(), FailureKind::Overloaded);
    assert!(replies.next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn f35_only_the_writes_of_a_client_that_does_not_read_continue() {
    let (mut replies, answers) = start(vec![get(1, 0), get(2, 0), write(3), write(4)], &account());
    sleep(5 * SECOND).await;
    assert_eq!(answers.load(Ordering::Relaxed), 3);
    for numbers in [&[1][..], &[3, 4, 2]] {
        let message = replies.next().await.unwrap().unwrap();
        assert_eq!(Vec::from_iter(message.replies.iter().map(|reply| reply.number)), numbers);
    }
}

#[tokio::test(start_paused = true)]
async fn f35_a_call_ends_with_its_stream_and_not_before() {
    let (mut replies, answers) = start(vec![write(100), write(200)], &account());
    replies.next().await.unwrap().unwrap();
    drop(replies);
    sleep(SECOND).await;
    assert_eq!(Arc::strong_count(&answers), 1);
}

#[test]
fn f24_an_answer_that_no_message_holds_is_a_failure_of_its_call() {
    let long = |bytes| {
        let value = Some(vec![0; bytes].into());
        Reply {
            number: 7,
            kind: Some(reply::Kind::Get(pentad_client::wire::GetResponse { value, applied_sequence: 1 })),
        }
    };
    assert!(matches!(fit_into_message(long(1_000), false).kind, Some(reply::Kind::Get(_))));
    for is_write in [false, true] {
        let answer = fit_into_message(long(MESSAGE_BYTES_MAX), is_write);
        let Some(reply::Kind::Failure(failure)) = answer.kind else { panic!("it does not fit") };
        assert_eq!((answer.number, failure.outcome_unknown), (7, is_write));
        assert!(failure.message.contains("67108848"), "{failure}");
    }
}
