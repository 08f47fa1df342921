//! Puts, deletes, swaps, linearizable reads and lease reads of one key are linearizable. An eventual read
//! returns the value at the commit that it names.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use pentad_client::wire::complete::{self as wire, Consistency, operation};
use pentad_traits::conformance::history::{Action, Operation, Value, is_linearizable, print};

use crate::simulation::client::{Client, Outcome, holds, put, read, read_surely};
use crate::simulation::cluster::cluster;
use crate::simulation::executor::{chance, fail, pick, time_ns};

const KEYS: [&str; 2] = ["register-a", "register-b"];

/// The history of each key.
#[derive(Default)]
pub(in crate::simulation) struct Registers([RefCell<Vec<Operation>>; KEYS.len()]);

/// Some values are longer than a sector, so that a power cut can tear them.
fn encode(value: Value) -> Bytes {
    value.to_be_bytes().repeat(if value.is_multiple_of(7) { 100 } else { 1 }).into()
}

fn decode(bytes: &Bytes) -> Value {
    let value = Value::from_be_bytes(*bytes.first_chunk().expect("a value of a register"));
    assert_eq!(encode(value), bytes);
    value
}

impl Registers {
    pub(in crate::simulation) async fn client(self: Rc<Self>) {
        let mut client = Client::new();
        let mut seen = [None; KEYS.len()];
        while client.goes_on().await {
            let place = pick(&[0, 0, 1]);
            let key = Bytes::from(KEYS[place]);
            let operation =
                if chance(600) { get(key).await } else { change(&mut client, key, seen[place]).await };
            if let Some(Operation { action: Action::Get(value), .. }) = operation {
                seen[place] = value;
            }
            self.0[place].borrow_mut().extend(operation);
        }
    }

    /// Reads each key a last time, and checks its history.
    pub(in crate::simulation) async fn check(&self) {
        for (key, history) in KEYS.into_iter().zip(&self.0) {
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

async fn get(key: Bytes) -> Option<Operation> {
    use Consistency::{Eventual, Lease, Linearizable};
    let (invoked_ns, consistency) = (time_ns(), pick(&[Linearizable, Linearizable, Lease, Eventual]));
    let (values, sequence) = read(&cluster().any(), std::slice::from_ref(&key), consistency).await?;
    if cluster().ledger.borrow().value_at(&key, sequence) != values[0] {
        fail("reads of one commit", format!("{key:?} was not {values:?} at commit {sequence}"));
    }
    let action = Action::Get(values[0].as_ref().map(decode));
    (consistency != Eventual).then(|| Operation { action, invoked_ns, returned_ns: Some(time_ns()) })
}

async fn change(client: &mut Client, key: Bytes, expected: Option<Value>) -> Option<Operation> {
    // No two calls begin at the same time, so the time is a unique value.
    let (invoked_ns, new) = (time_ns(), time_ns());
    let puts = vec![put(key.clone(), encode(new), None)];
    let (action, outcome) = if chance(500) {
        (Action::Put(new), client.write(Vec::new(), puts).await)
    } else if chance(200) {
        let delete = wire::Operation { kind: Some(operation::Kind::Delete(wire::Delete { key })) };
        (Action::Delete, client.write(Vec::new(), vec![delete]).await)
    } else {
        let outcome = client.write(vec![holds(key, expected.map(encode))], puts).await;
        let swapped = (outcome != Outcome::Unknown).then_some(outcome == Outcome::Applied);
        (Action::Swap { expected, new, swapped }, outcome)
    };
    let returned_ns = (outcome != Outcome::Unknown).then(time_ns);
    (outcome != Outcome::Refused).then_some(Operation { action, invoked_ns, returned_ns })
}
