//! Concurrent clients, leases, compactions and outages. A watch records the log, and every answer must agree with it.
//!
//! The same check runs on a real etcd, so it demands nothing that etcd does not do.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use pentad_etcd::wire::request_op::Request;
use pentad_etcd::wire::{
    CompactionRequest, Event, KeyValue, LeaseGrantRequest, LeaseRevokeRequest, PutRequest, TxnRequest,
    WatchCreateRequest, kv_client::KvClient, lease_client::LeaseClient,
};
use pentad_testkit::{Random, eventually};
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::transport::Channel;

use crate::beside_etcd::Requests;
use crate::calls::{operation, unchanged_since};
use crate::real_etcd::RealEtcd;
use crate::support::{Served, Watching, delete, everything, get, put};

/// A claim of an answer about the log at its revision.
#[derive(Debug)]
enum Claim {
    /// The key has this row.
    Row(&'static str, Option<KeyValue>),
    /// The revision writes this value, over the given revision if the write has compared one.
    Wrote(String, Option<i64>),
    /// From here on, no key has this lease.
    Revoked(i64),
}

#[derive(Default)]
struct History {
    claims: RefCell<Vec<(i64, Claim)>>,
    log: RefCell<Vec<Event>>,
    /// The highest revision in an answer.
    answered: Cell<i64>,
    /// The log is complete up to this revision.
    watched: Cell<i64>,
    lease: Cell<i64>,
}

impl History {
    async fn call(&self, channel: &Channel, random: &mut Requests) -> Result<(), Status> {
        let (mut kv, mut leases) = (KvClient::new(channel.clone()), LeaseClient::new(channel.clone()));
        let (key, value, floor) = (random.key(), random.0.bits().to_string(), self.answered.get());
        let (header, claim) = match random.0.index(20) {
            0 => {
                return kv
                    .compact(CompactionRequest { revision: self.watched.get() - 2, physical: false })
                    .await
                    .map(drop);
            }
            1 | 2 => {
                let (id, new) = (
                    self.lease.get(),
                    leases.lease_grant(LeaseGrantRequest { ttl: 1, id: 0 }).await?.into_inner().id,
                );
                let revoked = leases.lease_revoke(LeaseRevokeRequest { id }).await;
                self.lease.set(new);
                revoked?;
                (kv.range(get(key)).await?.into_inner().header, Claim::Revoked(id))
            }
            3 | 4 => (kv.delete_range(delete(key)).await?.into_inner().header, Claim::Row(key, None)),
            5..10 => {
                let mut found = kv.range(get(key)).await?.into_inner();
                (found.header, Claim::Row(key, found.kvs.pop()))
            }
            10..15 => {
                let seen = kv.range(get(key)).await?.into_inner().kvs.pop().map_or(0, |row| row.mod_revision);
                let (compare, success) = (
                    vec![unchanged_since(key, seen)],
                    vec![operation(Request::RequestPut(put(key, &value)))],
                );
                let answer = kv.txn(TxnRequest { compare, success, failure: vec![] }).await?.into_inner();
                if !answer.succeeded {
                    return Ok(());
                }
                (answer.header, Claim::Wrote(value, Some(seen)))
            }
            _ => (
                kv.put(PutRequest { lease: self.lease.get(), ..put(key, &value) }).await?.into_inner().header,
                Claim::Wrote(value, None),
            ),
        };
        let at = header.unwrap().revision;
        assert!(
            at >= floor + i64::from(matches!(claim, Claim::Wrote(..))),
            "{claim:?} at {at} began after {floor}"
        );
        self.answered.set(self.answered.get().max(at));
        self.claims.borrow_mut().push((at, claim));
        Ok(())
    }

    /// Continues the log for a while.
    async fn watch(&self, channel: &Channel, asks_for_progress: bool) -> Result<(), Status> {
        let request = WatchCreateRequest { start_revision: self.watched.get() + 1, ..everything() };
        let mut watching = Watching::open(channel, request).await?;
        for _ in 0..200 {
            let Some(response) = watching.responses.message().await? else { break };
            assert!(!response.canceled, "{response:?} after {}", self.watched.get());
            let revisions =
                Vec::from_iter(response.events.iter().map(|event| event.kv.as_ref().unwrap().mod_revision));
            if let Some(last) = revisions.last() {
                assert!(revisions.is_sorted() && revisions[0] > self.watched.replace(*last), "{response:?}");
                self.log.borrow_mut().extend(response.events);
                if asks_for_progress {
                    watching.ask_for_progress();
                }
            } else if !response.created {
                let at = response.header.unwrap().revision;
                assert!(at >= self.watched.replace(at), "the progress goes back to {at}");
            }
        }
        Ok(())
    }

    fn check(&self, last: i64) {
        let (log, mut rows, mut states) =
            (self.log.borrow(), BTreeMap::new(), BTreeMap::from([(0, BTreeMap::new())]));
        for event in log.iter() {
            let row = event.kv.as_ref().unwrap();
            let before =
                if row.version == 0 { rows.remove(&row.key[..]) } else { rows.insert(&row.key[..], row) };
            assert_eq!(event.prev_kv.as_ref(), before, "{row:?}");
            let expected = before.map_or((row.mod_revision, 1), |it| (it.create_revision, it.version + 1));
            assert!(row.version == 0 || (row.create_revision, row.version) == expected, "{event:?}");
            states.insert(row.mod_revision, rows.clone());
        }
        for (at, claim) in self.claims.borrow().iter().filter(|(at, _)| *at <= last) {
            let (since, rows) = states.range(..=*at).next_back().unwrap();
            let holds = match claim {
                Claim::Row(key, row) => rows.get(key.as_bytes()).copied() == row.as_ref(),
                Claim::Revoked(id) => {
                    states.range(since..).all(|(_, rows)| rows.values().all(|row| row.lease != *id))
                }
                Claim::Wrote(value, over) => {
                    let writes =
                        Vec::from_iter(log.iter().filter(|event| event.kv.as_ref().unwrap().value == *value));
                    let replaced = |event: &Event| event.prev_kv.as_ref().map_or(0, |row| row.mod_revision);
                    matches!(writes[..], [only] if only.kv.as_ref().unwrap().mod_revision == *at && over.is_none_or(|over| over == replaced(only)))
                }
            };
            assert!(holds, "{claim:?} at {at}, but the log has {rows:?}");
        }
    }
}

async fn run(channels: &[Channel], asks_for_progress: bool, mut outage: impl AsyncFnMut(usize)) {
    let history = History::default();
    let clients = join_all((0..8).map(async |seed| {
        let mut random = Requests(Random::new(seed));
        for channel in channels.iter().cycle() {
            // A failed call claims nothing.
            if !matches!(
                timeout(Duration::from_secs(5), history.call(channel, &mut random)).await,
                Ok(Ok(()))
            ) {
                sleep(Duration::from_millis(10)).await;
            }
        }
    }));
    let watch = async {
        for channel in channels.iter().cycle() {
            drop(timeout(Duration::from_secs(5), history.watch(channel, asks_for_progress)).await);
            sleep(Duration::from_millis(50)).await;
        }
    };
    let faults = async {
        for round in 0..4 {
            if round > 0 {
                outage(round).await;
            }
            let before = history.claims.borrow().len();
            eventually("the clients go on", async || history.claims.borrow().len() > before + 300).await;
        }
        let last = history.answered.get();
        eventually("the watch catches up", async || history.watched.get() >= last).await;
        last
    };
    tokio::select! {
        last = faults => history.check(last),
        _ = futures_util::future::join(clients, watch) => unreachable!("they run for ever"),
    }
}

#[tokio::test]
async fn the_history_of_a_real_etcd_passes_the_check() {
    let Some(mut etcd) = RealEtcd::start("the_history_of_a_real_etcd_passes_the_check").await else { return };
    // The progress answers of etcd 3.4 can overtake events.
    run(&[etcd.channel.clone()], false, async |_| etcd.restart()).await;
}

#[tokio::test]
async fn answers_and_watches_of_three_nodes_agree_through_outages() {
    let mut nodes = Served::three().await;
    let channels = Vec::from_iter(nodes.iter().map(|served| served.channel.clone()));
    // First the leader stops, then a majority, then all.
    run(&channels, true, async |count| {
        nodes.sort_by_key(|served| !served.is_leader());
        join_all(nodes[..count].iter_mut().map(|served| served.restart_after(Duration::from_secs(1)))).await;
    })
    .await;
    join_all(nodes.iter().map(|served| served.node.shutdown())).await;
}
