//! Tests of an exchange without a network: its memory, and for how long it is held.

use std::task::Waker;

use pentad_client::wire::GetRequest;

use super::*;
use crate::grpc::call_budget::CallBudget;

/// Never replies.
#[derive(Clone)]
struct Stuck;

impl Handler for Stuck {
    fn check(&self, _: &Calls) -> Result<(), Failure> {
        Ok(())
    }

    fn call(&self, _: Call) -> BoxFuture<'static, Reply> {
        Box::pin(std::future::pending())
    }
}

fn work(budget: StreamBudget) -> Work {
    Work {
        handler: Box::new(Stuck),
        incoming: Incoming::Ended,
        budget,
        entering: None,
        waiting: Vec::new(),
        held: None,
        running: FuturesUnordered::new(),
        kept: None,
        is_first: true,
        end: None,
        asked: Instant::now(),
    }
}

fn message(bytes: usize) -> Calls {
    let get = GetRequest { key: vec![0; bytes].into(), ..GetRequest::default() };
    Calls {
        calls: vec![Call { number: 1, timeout_ms: 0, kind: Some(call::Kind::Get(get)) }],
        ..Calls::default()
    }
}

const MESSAGE: usize = 40 << 20;

#[tokio::test]
async fn f24_a_message_waits_until_the_budget_allows_it() {
    let budget = CallBudget::new(u32::MAX).of_stream();
    let held = budget.try_take(MESSAGE).unwrap();
    let mut work = work(budget);
    let mut context = Context::from_waker(Waker::noop());
    work.take(message(MESSAGE));
    assert!(work.poll_next(&mut context).is_pending() && work.running.is_empty(), "the budget is used up");
    drop(held);
    assert!(work.poll_next(&mut context).is_pending() && work.running.len() == 1);
    assert!(work.budget.try_take(MESSAGE).is_none(), "the call holds what it takes");
}

/// Regression: a client that sent calls and never read the replies held its budget for ever, and blocked
/// everybody else.
#[tokio::test]
async fn f24_calls_with_unread_answers_release_their_budget() {
    let mut work = work(CallBudget::new(u32::MAX).of_stream());
    let mut context = Context::from_waker(Waker::noop());
    work.take(message(MESSAGE));
    assert!(work.poll_next(&mut context).is_pending());
    work.abort_if_unread(UNREAD_MAX);
    assert!(work.budget.try_take(MESSAGE).is_none(), "their time is not over");
    std::thread::sleep(Duration::from_millis(2));
    work.abort_if_unread(Duration::ZERO);
    assert!(work.budget.try_take(MESSAGE).is_some());
    let Poll::Ready(Some(Err(status))) = work.poll_next(&mut context) else { panic!("it goes on") };
    assert_eq!(Failure::from(status).kind(), FailureKind::Overloaded);
    assert!(matches!(work.poll_next(&mut context), Poll::Ready(None)));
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
