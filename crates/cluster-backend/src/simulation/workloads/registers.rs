//! A workload which checks that puts, deletes, swaps, linearizable reads and lease reads of one key are
//! linearizable. An eventual read must only return the value at the commit that it names.
//!
//! A *register* is a key that holds one number. While the faults last, each client reads or changes one of
//! two registers. It records each operation with the times of its call and its return. At the end, `check`
//! searches for an order of those operations that explains all answers.
//!
//! The writes take random forms, such as uploads and entries under a hash, so that the faults meet those
//! paths too. The history records only the effect on the register. `chance` counts in thousandths.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use pentad_protocol::wire::{self, Consistency, condition::Expect, operation::Kind, stage::Step};
use pentad_traits::conformance::history::{Action, Operation, Value, is_linearizable, print};
use prost::Message as _;

use crate::simulation::client::{Client, Outcome, holds, put, read, read_surely};
use crate::simulation::cluster::cluster;
use crate::simulation::executor::{chance, fail, pick, time_ns};

const KEYS: [&str; 2] = ["register-a", "register-b"];
/// Some writes also put or delete an entry that is stored under this hash alone, without a key.
pub(in crate::simulation) const HASH: u64 = 7;

/// The history of each key.
#[derive(Default)]
pub(in crate::simulation) struct Registers {
    histories: [RefCell<Vec<Operation>>; KEYS.len()],
}

/// The 8 bytes of a number. Every seventh number has them 100 times, which is longer than a sector, so that a
/// power cut can tear the value.
fn encode(value: Value) -> Bytes {
    value.to_be_bytes().repeat(if value.is_multiple_of(7) { 100 } else { 1 }).into()
}

/// The number in `bytes`. Panics if the bytes are torn.
fn decode(bytes: &Bytes) -> Value {
    let value = Value::from_be_bytes(*bytes.first_chunk().expect("a value of a register"));
    assert_eq!(encode(value), bytes);
    value
}

impl Registers {
    /// Reads and changes registers until the faults end.
    pub(in crate::simulation) async fn client(self: Rc<Self>) {
        let mut client = Client::new();
        // A swap expects the value that this client has read last.
        let mut last_read = [None; KEYS.len()];
        while client.goes_on().await {
            // The first register gets two thirds of the operations.
            let register = pick(&[0, 0, 1]);
            let key = Bytes::from(KEYS[register]);
            let operation = if chance(600) {
                get(key).await
            } else {
                change(&mut client, key, last_read[register]).await
            };
            if let Some(Operation { action: Action::Get(value), .. }) = operation {
                last_read[register] = value;
            }
            self.histories[register].borrow_mut().extend(operation);
        }
    }

    /// Reads each key a last time, and checks its history.
    pub(in crate::simulation) async fn check(&self) {
        for (key, history) in KEYS.into_iter().zip(&self.histories) {
            let invoked_ns = time_ns();
            let action = Action::Get(read_surely(&[key.into()]).await[0].as_ref().map(decode));
            let mut history = history.take();
            history.push(Operation { action, invoked_ns, returned_ns: Some(time_ns()) });
            if !is_linearizable(&history) {
                tracing::info!("the history:\n{}", print(&history));
                fail(
                    "linearizability",
                    format!("no order of the operations on {key} explains their answers"),
                );
            }
        }
    }
}

/// Reads a register. Returns `None` if the read does not belong in the history: it has failed, or was
/// eventual.
async fn get(key: Bytes) -> Option<Operation> {
    use Consistency::{Eventual, Lease, Linearizable};
    let invoked_ns = time_ns();
    let consistency = pick(&[Linearizable, Linearizable, Lease, Eventual]);
    let (values, sequence) = read(&cluster().any(), std::slice::from_ref(&key), consistency).await?;
    // The ledger is the simulation's own record of all commits.
    if cluster().ledger.borrow().value_at(&key, sequence) != values[0] {
        fail("reads of one commit", format!("{key:?} was not {values:?} at commit {sequence}"));
    }
    let action = Action::Get(values[0].as_ref().map(decode));
    (consistency != Eventual).then(|| Operation { action, invoked_ns, returned_ns: Some(time_ns()) })
}

/// Puts, deletes or swaps a register. A swap succeeds if the register holds `expected`. Returns `None` if the
/// write certainly had no effect because it was refused, or was never sent.
async fn change(client: &mut Client, key: Bytes, expected: Option<Value>) -> Option<Operation> {
    // No two calls begin at the same time, so the time is a unique value.
    let invoked_ns = time_ns();
    let new = time_ns();
    // This comes before the choice of the action, so a delete may leave an unused upload behind.
    let puts = random_put(client, key.clone(), encode(new)).await?;

    // A staged write takes no further condition, so it cannot be a swap.
    let is_staged_write = matches!(puts[0].kind, Some(Kind::StagedWrite(_)));
    let (action, outcome) = if is_staged_write || chance(500) {
        (Action::Put(new), client.write(Vec::new(), puts).await)
    } else if chance(200) {
        (Action::Delete, client.write(Vec::new(), random_delete(key)).await)
    } else {
        let outcome = client.write(vec![swap_condition(key, expected)], puts).await;
        // `None` says that the client does not know whether the swap has happened.
        let swapped = (outcome != Outcome::Unknown).then_some(outcome == Outcome::Applied);
        (Action::Swap { expected, new, swapped }, outcome)
    };

    let returned_ns = match outcome {
        Outcome::Applied | Outcome::ConditionFailed => Some(time_ns()),
        // The write may take effect at any later time, or never.
        Outcome::Unknown => None,
        Outcome::Refused => return None,
    };
    Some(Operation { action, invoked_ns, returned_ns })
}

/// The operations that delete `key`, in half of the cases together with the entry under `HASH`.
fn random_delete(key: Bytes) -> Vec<wire::Operation> {
    let delete = wire::Delete { key };
    if chance(500) {
        vec![Kind::Delete(delete).into()]
    } else {
        vec![Kind::DeleteWithHashed(delete).into(), Kind::DeleteHashed(HASH).into()]
    }
}

/// The condition that `key` holds `expected`. For an absent key, it sometimes demands an empty range instead.
fn swap_condition(key: Bytes, expected: Option<Value>) -> wire::Condition {
    if expected.is_none() && chance(500) {
        let range = wire::RangeUnchanged { bounds: Some(wire::Bounds::prefix(key)), keys: 0, since: 0 };
        return wire::Condition { key: Bytes::new(), expect: Some(Expect::Range(range)) };
    }
    holds(key, expected.map(encode))
}

/// The operations that put a value, in one of five ways. Three of them first make an upload. Returns `None` if
/// that upload fails.
async fn random_put(client: &mut Client, key: Bytes, value: Bytes) -> Option<Vec<wire::Operation>> {
    let hashed = Kind::PutHashed(wire::PutHashed { hash: HASH, value: value.clone(), staged: None }).into();
    Some(if chance(100) {
        // Upload the value in two pieces, and put the upload.
        let value = Some(client.upload([value.slice(..3), value.slice(3..)], Step::Piece).await?);
        vec![Kind::PutStaged(wire::PutStaged { key, value, expiry: None }).into()]
    } else if chance(250) {
        // Upload a pack of two values, and put the second.
        let step = |value| wire::Pack { values: vec![value] }.encode_to_vec().into();
        let pack = client.upload([key.clone(), value.clone()].map(step), Step::Pack).await?;
        let value = Some(wire::Staged { length: value.len() as u64, index: 1, ..pack });
        vec![Kind::PutStaged(wire::PutStaged { key, value, expiry: None }).into()]
    } else if chance(50) {
        // Upload a whole write in two parts, and commit it as a staged write.
        let part = |operation| {
            wire::Write { operations: vec![operation], ..Default::default() }.encode_to_vec().into()
        };
        let parts = [put(key, value, None), hashed].map(part);
        let staged = client.upload(parts, Step::Part).await?;
        vec![Kind::StagedWrite(staged).into()]
    } else if chance(100) {
        // Put the value under the key and under the hash. `Tail` changes nothing, and only asks for the end
        // of the log in the result.
        vec![put(key, value, None), hashed, Kind::Tail(wire::Nothing {}).into()]
    } else {
        vec![put(key, value, None)]
    })
}
