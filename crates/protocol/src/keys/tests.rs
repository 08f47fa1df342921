//! Tests `Keys`, `ClientApi` and `KvBackend` over a caller with scripted replies.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Duration;

use pentad_keyspace::wait;
use pentad_traits::{ClientApi, KvBackend, KvError};

use super::*;
use crate::wire::{MembersResponse, RangeResponse};
use crate::{Expiry, InterfaceLimits};

/// A caller that answers each call with the next of `replies`, and records the call in `calls`.
#[derive(Debug)]
struct Scripted {
    replies: Mutex<VecDeque<reply::Kind>>,
    calls: Mutex<Vec<call::Kind>>,
}

impl Scripted {
    fn new(replies: impl Into<VecDeque<reply::Kind>>) -> Self {
        Self { replies: Mutex::new(replies.into()), calls: Mutex::default() }
    }
}

impl Caller for Scripted {
    async fn call(&self, kind: call::Kind) -> Result<reply::Kind, Failure> {
        self.calls.lock().unwrap().push(kind);
        Ok(self.replies.lock().unwrap().pop_front().expect("a reply is left"))
    }

    async fn members(&self) -> Result<MembersResponse, Failure> {
        Ok(MembersResponse::default())
    }

    /// Tiny limits, so that the word `long` exceeds them as a key and as a value.
    fn limits(&self) -> InterfaceLimits {
        InterfaceLimits { key_bytes_max: 3, kv_value_bytes_max: 3, kv_keys_max: Some(7) }
    }
}

// These macros implement `ClientApi` and `KvBackend` for the caller.
crate::client_api_over_caller!(Scripted);
crate::kv_backend_over_caller!(Scripted);

#[test]
fn f19_a_write_that_is_answered_with_something_else_is_of_unknown_outcome() {
    let commit_failure = |reply| {
        let keys = Keys::new(Scripted::new([reply]));
        wait(keys.commit(Batch::new())).unwrap_err()
    };
    // The reply to a get says nothing about the write.
    assert!(commit_failure(reply::Kind::Get(Default::default())).outcome_unknown);
    // A refusal says that nothing was written.
    assert!(!commit_failure(reply::Kind::Failure(Failure::invalid("too long"))).outcome_unknown);
}

#[test]
fn the_traits_of_a_caller_write_in_one_call_and_within_its_limits() {
    // One result serves all four writes below.
    let result = WriteResult { applied: true, deleted: 1, counter: Some(5), ..WriteResult::default() };
    let caller = Scripted::new(vec![reply::Kind::Write(result); 4]);

    // A key or a value beyond the limits is refused without a call.
    assert!(matches!(wait(caller.set("long", b"")), Err(KvError::InvalidKey)));
    assert!(matches!(wait(caller.set("k", b"long")), Err(KvError::ValueTooLarge)));

    // Two writes through `ClientApi`, then two through `KvBackend`.
    wait(caller.put_with_ttl("k", "v", 9)).unwrap();
    assert!(wait(ClientApi::compare_and_swap(&caller, "k", Some("v"), "w")).unwrap());
    assert!(wait(KvBackend::delete(&caller, "k")).unwrap());
    assert_eq!(wait(caller.increment("k", 2)).unwrap(), 5);

    // Each write was one call. Only those of `KvBackend` carry the limit of 7 keys.
    let call = |batch: &Batch| {
        call::Kind::Write(WriteRequest { write: Some(batch.clone().into()), ..WriteRequest::default() })
    };
    let expected = [
        call(Batch::new().put_expiring("k", "v", Expiry::After(Duration::from_secs(9)))),
        call(&Batch::swapping(b"k", Some(b"v"), b"w")),
        call(Batch::new().delete("k").limit_keys(7)),
        call(Batch::new().increment("k", 2).limit_keys(7)),
    ];
    assert_eq!(*caller.calls.lock().unwrap(), expected);
}

#[test]
fn a_listing_begins_again_when_its_view_is_dropped() {
    let page = |key: &'static str, token: &'static str| {
        let rows = vec![Row { key: key.into(), ..Row::default() }];
        reply::Kind::Range(RangeResponse { rows, token: token.into(), ..RangeResponse::default() })
    };
    let pruned = reply::Kind::Failure(Failure::new(FailureKind::Pruned, "gone"));

    // The first attempt gets one page, and then loses its view. The second attempt gets two pages; the empty
    // token marks the last page.
    let caller = Scripted::new([page("old", "next"), pruned.clone(), page("a", "next"), page("b", "")]);
    assert_eq!(wait(caller.list_keys("")).unwrap(), ["a", "b"]);
    let calls = caller.calls.lock().unwrap();
    assert_eq!(calls[..2], calls[2..], "both attempts make the same two calls");

    // A scan gives up after `SCAN_ATTEMPTS_MAX` attempts, which is 4.
    assert!(wait(Scripted::new(vec![pruned; 4]).scan_prefix("")).is_err());
}
