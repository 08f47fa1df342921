//! Calls on a keyspace, for the tests of writes and of upgrades.

use std::sync::Arc;

use bytes::Bytes;
use pentad_client::Client;
use pentad_keyspace::{Batch, Keyspace, Outcome, Result};
use pentad_testkit::PATIENCE;

pub(crate) async fn connect(addresses: impl IntoIterator<Item = String>) -> Arc<dyn Keyspace> {
    Client::connect(addresses).await.unwrap().with_deadline(PATIENCE).keyspace()
}

pub(crate) async fn commit(
    keyspace: &Arc<dyn Keyspace>,
    fill: impl FnOnce(&mut Batch) -> &mut Batch,
) -> Result<Outcome> {
    let mut batch = Batch::new();
    fill(&mut batch);
    keyspace.commit(batch).await
}

/// Bytes in which a misplaced piece shows.
pub(crate) fn pattern(length: usize) -> Bytes {
    let mut bytes = Vec::from_iter(0..251_u8).repeat(length / 251 + 1);
    bytes.truncate(length);
    bytes.into()
}

/// Increments a counter with many calls at once. Each acknowledged call must get a number of its own.
pub(crate) async fn burst(keyspace: &Arc<dyn Keyspace>) {
    let calls = (0..100).map(|_| commit(keyspace, |batch| batch.increment("burst", 1)));
    let outcomes = futures_util::future::join_all(calls).await;
    let mut numbers = Vec::from_iter(outcomes.into_iter().map(|outcome| outcome.unwrap().counter.unwrap()));
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(numbers[0]..numbers[0] + 100));
}
