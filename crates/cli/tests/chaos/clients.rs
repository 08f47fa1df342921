//! Clients that keep a cluster busy and record the answers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use pentad_client::wire::{
    self, GetRequest, condition::Expect, keys_client::KeysClient, operation::Kind, stage::Step,
};
use pentad_client::{Client, Consistency, Failure, Transport as _};
use pentad_testkit::{Random, eventually};
use pentad_traits::conformance::history::{Action, Operation, Value};
use pentad_traits::{ClientApi as _, ClientApiError, ErrorCode};
use tokio::task::JoinSet;
use tonic::transport::Channel;

use crate::cluster::Cluster;
use crate::history::History;

const CLIENTS: u64 = 6;
/// The keys in use at one time. Few, so that the clients compete for them.
const KEYS: u64 = 4;

/// The running clients.
pub(crate) struct Load {
    shared: Arc<Shared>,
    clients: JoinSet<()>,
}

struct Shared {
    history: History,
    first_key: AtomicU64,
    answers: AtomicU64,
    is_over: AtomicBool,
}

impl Shared {
    /// Pauses for up to `pause_ms`, and chooses the key of the next call. `None` at the end of the run.
    async fn next_key(&self, pause_ms: u64, random: &mut Random) -> Option<String> {
        tokio::time::sleep(Duration::from_millis(random.below(pause_ms))).await;
        (!self.is_over.load(Relaxed)).then(|| key(self.first_key.load(Relaxed) + random.below(KEYS)))
    }
}

fn key(number: u64) -> String {
    format!("key{number}")
}

fn decode(value: bytes::Bytes) -> Value {
    std::str::from_utf8(&value).unwrap().parse().unwrap()
}

impl Load {
    /// Starts the clients, and a pinned reader for each node.
    pub(crate) async fn start(cluster: &Cluster, random: &mut Random) -> Self {
        let (first_key, answers, is_over) = Default::default();
        let shared = Arc::new(Shared { history: History::new(), first_key, answers, is_over });
        let mut clients = JoinSet::new();
        for number in 0..CLIENTS {
            // Impatient clients leave outcomes unknown, and patient ones repeat their requests.
            let client = cluster.client().await.with_deadline(Duration::from_millis(250 << number));
            clients.spawn(run(number, client, Arc::clone(&shared), Random::new(random.bits())));
        }
        for node in 0..cluster.nodes.len() {
            clients.spawn(read_pinned(cluster.pinned(node), Arc::clone(&shared), Random::new(random.bits())));
        }
        Self { shared, clients }
    }

    /// Moves on to other keys, so that the history of each key stays short enough to check.
    pub(crate) fn take_new_keys(&self) {
        self.shared.first_key.fetch_add(KEYS, Relaxed);
    }

    /// Waits until the clients have got this many more answers.
    pub(crate) async fn wait_for_answers(&self, count: u64) {
        let answers = || self.shared.answers.load(Relaxed);
        let wanted = answers() + count;
        eventually("the clients get answers", async || answers() >= wanted).await;
    }

    /// Stops the clients, and reads every key of the run once more. Returns the history of each key.
    pub(crate) async fn end(self, client: &Client) -> BTreeMap<String, Vec<Operation>> {
        self.shared.is_over.store(true, Relaxed);
        self.clients.join_all().await;
        let Shared { history, first_key, .. } = Arc::into_inner(self.shared).expect("the clients are gone");
        for key in (0..first_key.into_inner() + KEYS).map(key) {
            let invoked = history.now_ns();
            let get = async || {
                call(client, &key, Action::Get(None), false).await.map_err(|error| error.to_string())
            };
            history.returned(&key, invoked, eventually("the last read succeeds", get).await);
        }
        history.into_keys()
    }
}

/// Reads at one node, also while it is paused or cut off. A read does not wait for the one before it, so a
/// former leader finds reads that began after the writes of its successor.
async fn read_pinned(node: KeysClient<Channel>, shared: Arc<Shared>, mut random: Random) {
    let mut reads = JoinSet::new();
    while let Some(key) = shared.next_key(300, &mut random).await {
        let consistency = if random.percent(50) { Consistency::Lease } else { Consistency::Linearizable };
        let request =
            GetRequest { key: key.clone().into(), consistency: consistency.into(), at_sequence: None };
        let (mut node, shared, invoked) = (node.clone(), Arc::clone(&shared), shared.history.now_ns());
        reads.spawn(async move {
            if let Ok(answer) = node.get(request).await {
                shared.history.returned(&key, invoked, Action::Get(answer.into_inner().value.map(decode)));
            }
        });
        while let Some(read) = reads.try_join_next() {
            read.unwrap();
        }
    }
    reads.join_all().await;
}

/// Writes and reads until the end of the run.
async fn run(number: u64, client: Client, shared: Arc<Shared>, mut random: Random) {
    // The last known value of each key, so that some compare-and-swaps succeed.
    let mut known = BTreeMap::<String, Option<Value>>::new();
    // No two writes of a run have the same value.
    for new in number << 40.. {
        // Calls come in bursts, which leaves processor time for the nodes.
        let pause_ms = if random.percent(20) { 400 } else { 1 };
        let Some(key) = shared.next_key(pause_ms, &mut random).await else { return };
        let seen = known.entry(key.clone()).or_default();
        let action = match random.below(10) {
            0..=2 => Action::Put(new),
            3 => Action::Delete,
            4 | 5 => Action::Swap { expected: *seen, new, swapped: None },
            _ => Action::Get(None),
        };
        let invoked = shared.history.now_ns();
        let answer = match action {
            Action::Put(_) | Action::Delete | Action::Swap { expected: None, .. } if random.percent(40) => {
                call_extended(&client, &key, action, random.percent(30)).await.map_err(Into::into)
            }
            _ => call(&client, &key, action, random.percent(50)).await,
        };
        match answer {
            Ok(action) => {
                *seen = match action {
                    Action::Get(value) => value,
                    Action::Put(value) | Action::Swap { new: value, swapped: Some(true), .. } => Some(value),
                    Action::Delete => None,
                    Action::Swap { .. } => *seen,
                };
                shared.history.returned(&key, invoked, action);
                shared.answers.fetch_add(1, Relaxed);
            }
            Err(error) if is_unknown(&error) && !matches!(action, Action::Get(_)) => {
                shared.history.unknown(&key, invoked, action);
            }
            // Either the write was certainly refused, or this was a read, which changes nothing.
            Err(_) => {}
        }
    }
}

/// Makes the call. Returns the action together with its answer.
async fn call(client: &Client, key: &str, action: Action, is_leased: bool) -> Result<Action, ClientApiError> {
    Ok(match action {
        Action::Put(value) => {
            client.put(key, value.to_string()).await?;
            action
        }
        Action::Delete => {
            client.delete(key).await?;
            action
        }
        Action::Swap { expected, new, .. } => {
            let expected_value = expected.map(|value| value.to_string());
            let swapped = client.compare_and_swap(key, expected_value, new.to_string()).await?;
            Action::Swap { expected, new, swapped: Some(swapped) }
        }
        Action::Get(_) => {
            let value =
                if is_leased { client.get_lease(key).await? } else { client.get_linearizable(key).await? };
            Action::Get(value.map(decode))
        }
    })
}

/// Makes a write with commands of level 1: a prehashed entry, a condition on a range, or an upload.
async fn call_extended(
    client: &Client,
    key: &str,
    action: Action,
    is_staged: bool,
) -> Result<Action, Failure> {
    let (key, nothing) = (bytes::Bytes::from(key.to_owned()), wire::Nothing {});
    let mut write = wire::Write { operations: vec![Kind::Tail(nothing).into()], ..Default::default() };
    if let Action::Swap { .. } = action {
        let bounds = Some(pentad_keyspace::KeyRange::only(key.clone()).into());
        let expect = Some(Expect::Range(wire::RangeUnchanged { bounds, keys: 0, since: 0 }));
        write.conditions.push(wire::Condition { expect, ..Default::default() });
    }
    let kinds = match action {
        Action::Put(new) | Action::Swap { new, .. } => {
            let value = bytes::Bytes::from(new.to_string());
            let hashed = Kind::PutHashed(wire::PutHashed { hash: 7, value: value.clone(), staged: None });
            if is_staged {
                let staged = wire::Staged {
                    index: 0,
                    upload: u128::from(new).to_be_bytes().to_vec().into(),
                    length: value.len() as u64,
                    keep: false,
                };
                let stage =
                    wire::Stage { upload: staged.upload.clone(), offset: 0, step: Some(Step::Piece(value)) };
                let step = wire::Write { operations: vec![Kind::Stage(stage).into()], ..Default::default() };
                client.call(step.into()).await?;
                [Kind::PutStaged(wire::PutStaged { key, value: Some(staged), expiry: None }), hashed]
            } else {
                [Kind::Put(wire::Put { key, value, expiry: None }), hashed]
            }
        }
        Action::Delete | Action::Get(_) => {
            [Kind::DeleteWithHashed(wire::Delete { key }), Kind::DeleteHashed(7)]
        }
    };
    write.operations.extend(kinds.map(Into::into));
    let wire::reply::Kind::Write(result) = client.call(write.into()).await? else {
        panic!("a write has a result")
    };
    Ok(match action {
        Action::Swap { expected, new, .. } => Action::Swap { expected, new, swapped: Some(result.applied) },
        _ => action,
    })
}

fn is_unknown(error: &ClientApiError) -> bool {
    error.code() == ErrorCode::ConnectionTimeout
}
