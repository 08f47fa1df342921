//! Assigns request ids to writes that have none, so that this server can repeat them after a change of
//! leader.
//!
//! A request id is a client id and a rising number. The leader remembers the result of each id, and so
//! applies a repeated write only once. A request is *settled* when nobody will repeat it any more. Each id
//! also carries `settled_below`, the lowest number that is still open, so that the leader may forget the
//! results below it.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use pentad_protocol::wire;

/// The request ids of a server that acts as a client of its own leader.
#[derive(Debug)]
pub struct RequestIds {
    client: Bytes,
    numbers: Mutex<Numbers>,
}

#[derive(Debug, Default)]
struct Numbers {
    /// The number of the newest request. The first request gets 1.
    last: u64,
    /// Numbers that may still be repeated.
    open: BTreeSet<u64>,
}

impl RequestIds {
    /// `client` must be new and random, so that no id repeats one from an earlier run of the server.
    pub fn new(client: Bytes) -> Self {
        Self { client, numbers: Mutex::default() }
    }

    /// Opens the next request. It is settled when the guard is dropped.
    pub fn begin(&self) -> OpenRequest<'_> {
        let mut numbers = self.numbers.lock().unwrap_or_else(PoisonError::into_inner);
        numbers.last += 1;
        let number = numbers.last;
        numbers.open.insert(number);
        let settled_below = numbers.open.first().copied().unwrap_or(number);
        OpenRequest {
            request_ids: self,
            id: wire::RequestId { client: self.client.clone(), number, settled_below },
        }
    }
}

/// A request that may be repeated while this guard exists.
#[derive(Debug)]
pub struct OpenRequest<'a> {
    request_ids: &'a RequestIds,
    pub id: wire::RequestId,
}

impl Drop for OpenRequest<'_> {
    fn drop(&mut self) {
        let mut numbers = self.request_ids.numbers.lock().unwrap_or_else(PoisonError::into_inner);
        numbers.open.remove(&self.id.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn f19_only_what_nobody_repeats_is_settled() {
        let request_ids = RequestIds::new(Bytes::new());
        let first = request_ids.begin();
        let second = request_ids.begin();
        assert_eq!((first.id.number, first.id.settled_below), (1, 1));
        assert_eq!((second.id.number, second.id.settled_below), (2, 1));

        // While request 1 is open, nothing above it counts as settled. Request 3 ends at once.
        drop(second);
        assert_eq!(request_ids.begin().id.settled_below, 1);

        // Without request 1, the new request 4 is the only open one.
        drop(first);
        assert_eq!(request_ids.begin().id.settled_below, 4);
    }
}
