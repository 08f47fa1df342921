//! Writes that one client sends together take place once each, and get their own results.

use bytes::Bytes;
use futures_util::future::join_all;
use pentad_protocol::wire::{self, call, reply};

use crate::simulation::client::{Client, ask, holds, put};
use crate::simulation::cluster::cluster;
use crate::simulation::executor::{chance, fail};

const WRITES: u64 = 9;

pub(in crate::simulation) async fn client() {
    let client = Client::new();
    let mut first = 1;
    while client.goes_on().await && client.goes_on().await {
        join_all((first..first + WRITES).map(|number| write(number, first))).await;
        first += WRITES;
    }
}

/// Creates a key, which would fail a second time. Every fourth write has a false condition.
async fn write(number: u64, settled_below: u64) {
    let key = Bytes::from(format!("burst-{number}"));
    let fails = number.is_multiple_of(4);
    let write = wire::Write {
        conditions: vec![holds(key.clone(), fails.then(Bytes::new))],
        operations: vec![put(key.clone(), Bytes::new(), None)],
        ..Default::default()
    };
    let request = Some(wire::RequestId { client: vec![0; 16].into(), number, settled_below });
    let call = call::Kind::Write(wire::WriteRequest { write: Some(write), request, ..Default::default() });
    for _ in 0..1 + usize::from(chance(300)) {
        let process = cluster().leader().unwrap_or_else(|| cluster().any());
        let Some(reply::Kind::Write(result)) = ask(&process, call.clone()).await else { continue };
        let is_own = |sequence| cluster().ledger.borrow().commits[&sequence].contains_key(&key);
        if result.applied == fails || !result.sequence.is_none_or(is_own) {
            fail("bursts", format!("the write of {key:?} gets {result:?}"));
        }
    }
}
