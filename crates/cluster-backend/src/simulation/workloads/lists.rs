//! Transactions over several keys are strictly serializable.
//!
//! A transaction reads two lists, and appends to some of them on the condition that both are unchanged.
//! Some take a turn first, and some of these stall or renew it. Under a lock, a fence replaces all conditions.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use pentad_protocol::wire::Consistency;
use pentad_traits::conformance::history::{Transaction, Value, check_list_append};

use crate::simulation::client::{
    Client, Outcome, fence, holds, put, read, read_surely, renew, take_exclusive_turn, take_turn,
};
use crate::simulation::cluster::cluster;
use crate::simulation::executor::{MS, below, chance, count, fail, pick, time_ns};
use crate::simulation::timers::pass;

pub(super) const PREFIX: &str = "list-";

/// The history of all lists.
#[derive(Default)]
pub(in crate::simulation) struct Lists(RefCell<Vec<Transaction>>);

fn key(list: u64) -> Bytes {
    format!("{PREFIX}{list}").into()
}

/// A transaction that has read these values just now.
fn reading(lists: &[u64], values: &[Option<Bytes>], invoked_ns: u64) -> Transaction {
    let decode = |value: &Option<Bytes>| {
        let (elements, _) = value.as_deref().unwrap_or_default().as_chunks();
        elements.iter().map(|bytes| Value::from_be_bytes(*bytes)).collect()
    };
    let reads = lists.iter().copied().zip(values.iter().map(decode)).collect();
    Transaction { reads, appends: Vec::new(), invoked_ns, returned_ns: Some(time_ns()) }
}

impl Lists {
    pub(in crate::simulation) async fn client(self: Rc<Self>, turns_per_mille: u64) {
        let mut client = Client::new();
        while client.goes_on().await {
            let first = below(3);
            let invoked_ns = time_ns();
            let lists = [first, (first + 1) % 3];
            let turn = match chance(turns_per_mille) {
                true if chance(300) => take_exclusive_turn(&lists.map(key)).await,
                true => take_turn(&lists.map(key), chance(700)).await,
                false => None,
            };
            let turn = turn.unwrap_or_default();
            // The conditions make up for a stale read.
            let consistency = if turn.is_lock {
                Consistency::Linearizable
            } else {
                pick(&[Consistency::Linearizable, Consistency::Eventual])
            };
            let Some((values, _)) = read(&cluster().any(), &lists.map(key), consistency).await else {
                continue;
            };
            let mut transaction = reading(&lists, &values, invoked_ns);
            if consistency == Consistency::Linearizable {
                self.0.borrow_mut().push(transaction.clone());
            }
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
            // The commit follows whatever the renewals say, because only its fence may decide.
            while turn.is_held == Some(true) && chance(500) {
                pass(below(1_200 * MS)).await;
                count(if renew(turn).await == Some(true) { "renewals" } else { "failed renewals" });
            }
            if turn.id.is_some() && chance(200) {
                pass(below(1_500 * MS)).await;
            }
            let outcome = client.write_in(turn.id, conditions, operations).await;
            if turn.id.is_some() {
                count(if outcome == Outcome::Applied { "commits in a turn" } else { "lost turns" });
            }
            transaction.returned_ns = match outcome {
                Outcome::Applied => Some(time_ns()),
                Outcome::Unknown => None,
                Outcome::ConditionFailed | Outcome::Refused => continue,
            };
            self.0.borrow_mut().push(transaction);
        }
    }

    /// Reads all lists a last time, and checks the history.
    pub(in crate::simulation) async fn check(&self) {
        let lists = [0, 1, 2];
        let invoked_ns = time_ns();
        let values = read_surely(&lists.map(key)).await;
        let mut history = self.0.take();
        history.push(reading(&lists, &values, invoked_ns));
        if let Err(anomaly) = check_list_append(&history) {
            tracing::info!("the history: {history:?}");
            fail("serializability", anomaly.to_string());
        }
    }
}
