//! Puts, deletes, swaps, linearizable reads and lease reads of one key are linearizable. An eventual read
//! returns the value at the commit that it names.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use pentad_protocol::wire::complete::{
    self as wire, Consistency, condition::Expect, operation::Kind, stage::Step,
};
use pentad_traits::conformance::history::{Action, Operation, Value, is_linearizable, print};
use prost::Message as _;

use crate::simulation::client::{Client, Outcome, holds, put, read, read_surely};
use crate::simulation::cluster::cluster;
use crate::simulation::executor::{chance, fail, pick, time_ns};

const KEYS: [&str; 2] = ["register-a", "register-b"];
/// The hash that some writes put or delete beside their key.
pub(in crate::simulation) const HASH: u64 = 7;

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
            let register = pick(&[0, 0, 1]);
            let key = Bytes::from(KEYS[register]);
            let operation =
                if chance(600) { get(key).await } else { change(&mut client, key, seen[register]).await };
            if let Some(Operation { action: Action::Get(value), .. }) = operation {
                seen[register] = value;
            }
            self.0[register].borrow_mut().extend(operation);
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
    let invoked_ns = time_ns();
    let consistency = pick(&[Linearizable, Linearizable, Lease, Eventual]);
    let (values, sequence) = read(&cluster().any(), std::slice::from_ref(&key), consistency).await?;
    if cluster().ledger.borrow().value_at(&key, sequence) != values[0] {
        fail("reads of one commit", format!("{key:?} was not {values:?} at commit {sequence}"));
    }
    let action = Action::Get(values[0].as_ref().map(decode));
    (consistency != Eventual).then(|| Operation { action, invoked_ns, returned_ns: Some(time_ns()) })
}

async fn change(client: &mut Client, key: Bytes, expected: Option<Value>) -> Option<Operation> {
    // No two calls begin at the same time, so the time is a unique value.
    let invoked_ns = time_ns();
    let new = time_ns();
    let puts = put_somehow(client, key.clone(), encode(new)).await?;
    // A staged write takes no further condition.
    let (action, outcome) = if matches!(puts[0].kind, Some(Kind::StagedWrite(_))) || chance(500) {
        (Action::Put(new), client.write(Vec::new(), puts).await)
    } else if chance(200) {
        let delete = wire::Delete { key };
        let deletes = match chance(500) {
            true => vec![Kind::Delete(delete).into()],
            false => vec![Kind::DeleteWithHashed(delete).into(), Kind::DeleteHashed(HASH).into()],
        };
        (Action::Delete, client.write(Vec::new(), deletes).await)
    } else {
        let condition = match expected {
            None if chance(500) => {
                let range =
                    wire::RangeUnchanged { bounds: Some(wire::Bounds::prefix(key)), keys: 0, since: 0 };
                wire::Condition { key: Bytes::new(), expect: Some(Expect::Range(range)) }
            }
            _ => holds(key, expected.map(encode)),
        };
        let outcome = client.write(vec![condition], puts).await;
        let swapped = (outcome != Outcome::Unknown).then_some(outcome == Outcome::Applied);
        (Action::Swap { expected, new, swapped }, outcome)
    };
    let returned_ns = (outcome != Outcome::Unknown).then(time_ns);
    (outcome != Outcome::Refused).then_some(Operation { action, invoked_ns, returned_ns })
}

/// The operations that put a value: directly, from an upload, or as a staged write. `None` if the upload failed.
async fn put_somehow(client: &mut Client, key: Bytes, value: Bytes) -> Option<Vec<wire::Operation>> {
    let hashed = Kind::PutHashed(wire::PutHashed { hash: HASH, value: value.clone(), staged: None }).into();
    Some(if chance(100) {
        let value = Some(client.upload([value.slice(..3), value.slice(3..)], Step::Piece).await?);
        vec![Kind::PutStaged(wire::PutStaged { key, value, expiry: None }).into()]
    } else if chance(50) {
        let part = |operation| {
            wire::Write { operations: vec![operation], ..Default::default() }.encode_to_vec().into()
        };
        let parts = [put(key, value, None), hashed].map(part);
        let staged = client.upload(parts, Step::Part).await?;
        vec![Kind::StagedWrite(staged).into()]
    } else if chance(100) {
        vec![put(key, value, None), hashed, Kind::Tail(wire::Nothing {}).into()]
    } else {
        vec![put(key, value, None)]
    })
}
