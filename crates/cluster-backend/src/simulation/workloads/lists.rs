//! A workload which checks that transactions over several keys are strictly serializable.
//!
//! Three keys each hold a list of numbers. Each client repeats this transaction while the faults last:
//!
//! 1. Sometimes it takes a turn on two of the lists.
//! 2. It reads those two lists.
//! 3. It appends a unique number to one or both, on the condition that both are unchanged. If its turn is a
//!    lock, it sends only a fence.
//! 4. In a turn, it may renew the turn or stall before it commits.
//!
//! The clients record their transactions in one history. At the end, `check` looks for anomalies in it.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use pentad_protocol::wire::{Consistency, TurnResponse};
use pentad_traits::conformance::history::{Transaction, Value, check_list_append};

use crate::simulation::client::{
    Client, Outcome, TurnKind, fence, holds, put, read, read_surely, renew, take_exclusive_turn, take_turn,
};
use crate::simulation::cluster::cluster;
use crate::simulation::executor::{MS, below, chance, count, fail, pick, time_ns};
use crate::simulation::timers::pass;

/// The keys of the lists begin with this prefix.
pub(super) const PREFIX: &str = "list-";

#[derive(Default)]
pub(in crate::simulation) struct Lists {
    history: RefCell<Vec<Transaction>>,
}

fn key(list: u64) -> Bytes {
    format!("{PREFIX}{list}").into()
}

/// A transaction that has read these values of `lists` just now. A value has 8 bytes for each element.
fn read_only_transaction(lists: &[u64], values: &[Option<Bytes>], invoked_ns: u64) -> Transaction {
    let decode = |value: &Option<Bytes>| {
        let (elements, _) = value.as_deref().unwrap_or_default().as_chunks();
        elements.iter().map(|bytes| Value::from_be_bytes(*bytes)).collect()
    };
    let reads = lists.iter().copied().zip(values.iter().map(decode)).collect();
    Transaction { reads, appends: Vec::new(), invoked_ns, returned_ns: Some(time_ns()) }
}

/// Asks for a turn on `lists` in `turns_per_mille` of 1,000 calls. Without a turn, the result has no id.
async fn maybe_take_turn(lists: [u64; 2], turns_per_mille: u64) -> TurnResponse {
    if !chance(turns_per_mille) {
        return TurnResponse::default();
    }
    let keys = lists.map(key);
    let turn = if chance(300) {
        take_exclusive_turn(&keys).await
    } else {
        let kind = if chance(700) { TurnKind::Lock } else { TurnKind::Plain };
        take_turn(&keys, kind).await
    };
    turn.unwrap_or_default()
}

/// Sometimes lets time pass in a turn, which may outlast the turn's length of one second.
async fn linger_in(turn: TurnResponse) {
    // Only an exclusive turn has `is_held`, and can be renewed. The commit follows even after a failed
    // renewal, because its fence alone must decide.
    while turn.is_held == Some(true) && chance(500) {
        pass(below(1_200 * MS)).await;
        let is_renewed = renew(turn).await == Some(true);
        count(if is_renewed { "renewals" } else { "failed renewals" });
    }
    if turn.id.is_some() && chance(200) {
        pass(below(1_500 * MS)).await;
    }
}

impl Lists {
    /// Runs transactions until the faults end. Of 1,000 transactions, `turns_per_mille` ask for a turn.
    pub(in crate::simulation) async fn client(self: Rc<Self>, turns_per_mille: u64) {
        let mut client = Client::new();
        while client.goes_on().await {
            let first = below(3);
            let invoked_ns = time_ns();
            let lists = [first, (first + 1) % 3];
            let turn = maybe_take_turn(lists, turns_per_mille).await;

            // A stale read only fails the conditions. A lock replaces the conditions, so its read must be
            // current.
            let consistency = if turn.is_lock {
                Consistency::Linearizable
            } else {
                pick(&[Consistency::Linearizable, Consistency::Eventual])
            };
            let Some((values, _)) = read(&cluster().any(), &lists.map(key), consistency).await else {
                continue;
            };
            let mut transaction = read_only_transaction(&lists, &values, invoked_ns);
            // A linearizable read is a transaction in itself, whatever becomes of the commit.
            if consistency == Consistency::Linearizable {
                self.history.borrow_mut().push(transaction.clone());
            }

            // No two transactions begin at the same time, so the time is the unique number to append.
            let mut conditions = Vec::new();
            let mut operations = Vec::new();
            for (list, value) in lists.into_iter().zip(values) {
                if list == first || chance(500) {
                    let longer = [value.as_deref().unwrap_or_default(), &invoked_ns.to_be_bytes()].concat();
                    operations.push(put(key(list), longer.into(), None));
                    transaction.appends.push((list, invoked_ns));
                }
                conditions.push(holds(key(list), value));
            }
            if turn.is_lock {
                conditions = vec![fence(key(first))];
            }

            linger_in(turn).await;
            let outcome = client.write_in_turn(turn.id, conditions, operations).await;
            if turn.id.is_some() {
                count(if outcome == Outcome::Applied { "commits in a turn" } else { "lost turns" });
            }
            transaction.returned_ns = match outcome {
                Outcome::Applied => Some(time_ns()),
                // The commit may take effect at any later time, or never.
                Outcome::Unknown => None,
                Outcome::ConditionFailed | Outcome::Refused => continue,
            };
            self.history.borrow_mut().push(transaction);
        }
    }

    /// Reads all lists a last time, and checks the history.
    pub(in crate::simulation) async fn check(&self) {
        let lists = [0, 1, 2];
        let invoked_ns = time_ns();
        let values = read_surely(&lists.map(key)).await;
        let mut history = self.history.take();
        history.push(read_only_transaction(&lists, &values, invoked_ns));
        if let Err(anomaly) = check_list_append(&history) {
            tracing::info!("the history: {history:?}");
            fail("serializability", anomaly.to_string());
        }
    }
}
