//! Transactions: comparisons, and a branch of operations for each outcome. A single put or delete is a
//! transaction too.
//!
//! Invariants: the commit depends on every key that was compared or read, so a change by another client makes
//! the transaction begin again. A condition cannot cover keys that are added to a range. So if other commits
//! came between the view and the commit, the answer is computed again from the revision just before the commit.
//! The locks and elections of etcd's clients rely on that.

use std::collections::BTreeMap;
use std::slice;
use std::time::Duration;

use bytes::Bytes;
use pentad_client::wire::call;
use pentad_client::{Batch, Expect};
use pentad_cluster_backend::Guest;
use pentad_engine::Store;
use tonic::Status;

use crate::fault;
use crate::kv;
use crate::leases;
use crate::permission;
use crate::rows::{Span, View};
use crate::session::{header, newest, replica, revision, sequence};
use crate::wire::{
    Compare, DeleteRangeRequest, DeleteRangeResponse, KeyValue, PutRequest, PutResponse, RequestOp,
    ResponseOp, TxnRequest, TxnResponse, compare, request_op::Request as Op, response_op::Response as Answer,
};

/// Comparisons, and operations in each branch, as in etcd.
const OPERATIONS_MAX: usize = 128;
/// How often a transaction begins again.
const ATTEMPTS_MAX: u32 = 100;
/// The revision of this transaction, until it is known. It sorts after all others.
const OWN: i64 = i64::MAX;

/// The reads and changes of one attempt.
struct Attempt<'a> {
    guest: &'a Guest,
    store: &'a Store,
    view: &'a View,
    batch: Batch,
    /// Puts that have a lease.
    leased: Vec<(Bytes, i64)>,
    /// The commit depends on these.
    seen: BTreeMap<Bytes, Option<i64>>,
    /// Keys as this transaction leaves them.
    changed: BTreeMap<Bytes, Option<KeyValue>>,
    has_writes: bool,
    /// Whether the answer shows more than the keys in `seen`.
    has_unguarded_reads: bool,
    /// Whether there is one operation and no comparison, so that nothing reads its changes.
    is_single: bool,
}

/// The result of a commit.
#[derive(Clone, Copy)]
struct Committed {
    revision: i64,
    deleted: i64,
}

/// Carries out a transaction.
pub(crate) async fn perform(guest: &Guest, request: &TxnRequest) -> Result<TxnResponse, Status> {
    check(request)?;
    permission::check(guest, request)?;
    // A delete depends on the keys that it counts, also for a client that may only write.
    let guest = &guest.preparing_writes();
    for attempt in 0..ATTEMPTS_MAX {
        let store = if is_blind(request) { replica(guest).await? } else { newest(guest).await? };
        let view = View::now(&store)?;
        let mut work = Attempt::new(guest, &store, &view, request);
        let mut path = Vec::new();
        work.choose(request, &mut path)?;
        let mut response = work.run(request, &mut path.iter())?;
        let has_unguarded_reads = work.has_unguarded_reads;
        let now = view.revision();
        let Some(committed) = work.commit(now).await? else {
            let pause = getrandom::u64().unwrap_or(0) % (1_000 * u64::from(attempt.min(20) + 1));
            tokio::time::sleep(Duration::from_micros(pause)).await;
            continue;
        };
        if has_unguarded_reads && committed.revision > now + 1 {
            let again = async {
                let store = newest(guest).await?;
                let before = View::at(&store, committed.revision - 1)?;
                Attempt::new(guest, &store, &before, request).run(request, &mut path.iter())
            };
            response = again.await.map_err(|status| {
                let cause = status.message();
                Status::unknown(format!(
                    "etcdserver: the transaction was committed, but its answer is lost: {cause}"
                ))
            })?;
        }
        settle(&mut response, guest, committed);
        return Ok(response);
    }
    Err(Status::unavailable("etcdserver: other clients changed the same keys meanwhile; try again"))
}

/// Whether the request is one put that depends on nothing in the store, and so needs no read index.
fn is_blind(request: &TxnRequest) -> bool {
    let [RequestOp { request: Some(Op::RequestPut(put)) }] = &request.success[..] else { return false };
    request.compare.is_empty() && put.lease == 0 && !(put.prev_kv || put.ignore_value || put.ignore_lease)
}

impl<'a> Attempt<'a> {
    fn new(guest: &'a Guest, store: &'a Store, view: &'a View, request: &TxnRequest) -> Self {
        let is_one =
            matches!(&request.success[..], [only] if !matches!(only.request, Some(Op::RequestTxn(_))));
        Self {
            guest,
            store,
            view,
            batch: Batch::new(),
            leased: Vec::new(),
            seen: BTreeMap::new(),
            changed: BTreeMap::new(),
            has_writes: false,
            has_unguarded_reads: false,
            is_single: request.compare.is_empty() && is_one,
        }
    }

    /// Adds the outcome of the comparisons to `path`, then those of the nested transactions. As in etcd, no
    /// comparison sees a write of the same request.
    fn choose(&mut self, request: &TxnRequest, path: &mut Vec<bool>) -> Result<(), Status> {
        let mut succeeded = true;
        for compare in &request.compare {
            succeeded &= self.compare(compare)?;
        }
        path.push(succeeded);
        for operation in if succeeded { &request.success } else { &request.failure } {
            if let Some(Op::RequestTxn(inner)) = &operation.request {
                self.choose(inner, path)?;
            }
        }
        Ok(())
    }

    /// Runs the branches that `path` selects.
    fn run(&mut self, request: &TxnRequest, path: &mut slice::Iter<'_, bool>) -> Result<TxnResponse, Status> {
        let succeeded = *path.next().expect("the path was chosen for this request");
        let branch = if succeeded { &request.success } else { &request.failure };
        let mut responses = Vec::with_capacity(branch.len());
        for operation in branch {
            let answer = match &operation.request {
                Some(Op::RequestRange(range)) => {
                    let span = Span::new(&range.key, &range.range_end)?;
                    let found = match range.revision {
                        ..=0 => self.rows(&span)?,
                        older => View::at(self.store, older)?.rows(&span, usize::MAX, true)?,
                    };
                    Answer::ResponseRange(kv::select(range, found, None))
                }
                Some(Op::RequestPut(put)) => Answer::ResponsePut(self.put(put)?),
                Some(Op::RequestDeleteRange(delete)) => Answer::ResponseDeleteRange(self.delete(delete)?),
                Some(Op::RequestTxn(inner)) => Answer::ResponseTxn(self.run(inner, path)?),
                None => return Err(Status::invalid_argument("etcdserver: an operation of no known kind")),
            };
            responses.push(ResponseOp { response: Some(answer) });
        }
        Ok(TxnResponse { header: None, succeeded, responses })
    }

    fn entry(&mut self, key: &Bytes) -> Result<Option<KeyValue>, Status> {
        if let Some(changed) = self.changed.get(key) {
            self.has_unguarded_reads = true;
            return Ok(changed.clone());
        }
        let found = self.view.entry(key)?;
        self.seen.insert(key.clone(), found.as_ref().map(|row| row.mod_revision));
        Ok(found)
    }

    fn rows(&mut self, span: &Span) -> Result<Vec<KeyValue>, Status> {
        if let Some(key) = span.only() {
            return Ok(self.entry(key)?.into_iter().collect());
        }
        self.has_unguarded_reads = true;
        let found = self.view.rows(span, usize::MAX, true)?;
        for row in &found {
            self.seen.entry(row.key.clone()).or_insert(Some(row.mod_revision));
        }
        let mut rows: BTreeMap<Bytes, KeyValue> =
            found.into_iter().map(|row| (row.key.clone(), row)).collect();
        for (key, changed) in self.changed.iter().filter(|(key, _)| span.holds(key)) {
            match changed {
                Some(row) => rows.insert(key.clone(), row.clone()),
                None => rows.remove(key),
            };
        }
        Ok(rows.into_values().collect())
    }

    fn compare(&mut self, compare: &Compare) -> Result<bool, Status> {
        let span = Span::new(&compare.key, &compare.range_end)?;
        let rows = self.rows(&span)?;
        if rows.is_empty() {
            // An absent key, and a range without keys, has no value and 0 for all numbers.
            let is_value = compare.target() == compare::CompareTarget::Value;
            return Ok(!is_value && holds(compare, &KeyValue::default()));
        }
        Ok(rows.iter().all(|row| holds(compare, row)))
    }

    fn put(&mut self, put: &PutRequest) -> Result<PutResponse, Status> {
        if put.key.is_empty() {
            return Err(fault::no_key());
        }
        if put.ignore_value && !put.value.is_empty() {
            return Err(fault::value_provided());
        }
        if put.ignore_lease && put.lease != 0 {
            return Err(fault::lease_provided());
        }
        let mut before = None;
        if put.prev_kv || put.ignore_value || put.ignore_lease {
            before = self.entry(&put.key)?;
        }
        let kept = |is_kept: bool| {
            if is_kept { before.clone().ok_or_else(fault::key_not_found).map(Some) } else { Ok(None) }
        };
        let value = kept(put.ignore_value)?.map_or_else(|| put.value.clone(), |row| row.value);
        let lease = kept(put.ignore_lease)?.map_or(put.lease, |row| row.lease);
        if lease != 0 {
            self.leased.push((put.key.clone(), lease));
        }
        let known = match self.changed.get(&put.key) {
            Some(changed) => changed.clone(),
            None if self.is_single => None,
            None => self.view.entry(&put.key)?,
        };
        let (create_revision, version) = known.map_or((OWN, 1), |row| (row.create_revision, row.version + 1));
        self.batch.put(&put.key, &value);
        self.has_writes = true;
        let row =
            KeyValue { key: put.key.clone(), value, create_revision, mod_revision: OWN, version, lease };
        self.changed.insert(put.key.clone(), Some(row));
        Ok(PutResponse { header: None, prev_kv: before.filter(|_| put.prev_kv) })
    }

    fn delete(&mut self, delete: &DeleteRangeRequest) -> Result<DeleteRangeResponse, Status> {
        let span = Span::new(&delete.key, &delete.range_end)?;
        if self.is_single && !delete.prev_kv {
            // The commit counts them, however many there are.
            match span.only() {
                Some(key) => self.batch.delete(key),
                None => self.batch.delete_range(span.bounds()),
            };
            self.has_writes = true;
            return Ok(DeleteRangeResponse { header: None, deleted: OWN, prev_kvs: Vec::new() });
        }
        let rows = self.rows(&span)?;
        let deleted = i64::try_from(rows.len()).unwrap_or(i64::MAX);
        for row in &rows {
            self.changed.insert(row.key.clone(), None);
        }
        match span.only() {
            Some(key) => self.batch.delete(key),
            // Keys that come in between are deleted as well.
            None => self.batch.delete_range(span.bounds()),
        };
        self.has_writes |= !rows.is_empty();
        Ok(DeleteRangeResponse {
            header: None,
            deleted,
            prev_kvs: if delete.prev_kv { rows } else { Vec::new() },
        })
    }

    /// Writes the changes; `None` if a key has changed meanwhile.
    async fn commit(mut self, now: i64) -> Result<Option<Committed>, Status> {
        if !self.has_writes {
            return Ok(Some(Committed { revision: now, deleted: 0 }));
        }
        for (_, lease) in &self.leased {
            if !self.view.has_lease(*lease)? {
                return Err(fault::lease_not_found());
            }
        }
        let mut batch = Batch::new();
        for (key, seen) in &self.seen {
            let expect = seen.map_or(Expect::Absent, |revision| Expect::Unmodified(sequence(revision)));
            batch.require(key, expect);
        }
        if !self.leased.is_empty() {
            leases::attach(&mut self.batch, &self.leased);
        }
        let write = pentad_client::wire::Write::from(batch);
        let mut whole = pentad_client::wire::Write::from(self.batch);
        whole.conditions.splice(0..0, write.conditions);
        let request = pentad_client::wire::WriteRequest { write: Some(whole), request: None };
        let answer =
            pentad_client::Caller::call(self.guest, call::Kind::Write(request)).await.map_err(fault::of)?;
        let pentad_client::wire::reply::Kind::Write(result) = answer else {
            return Err(Status::internal("etcdserver: the node gave an answer of another kind"));
        };
        Ok(result.applied.then(|| Committed {
            revision: result.sequence.map_or(now, revision),
            deleted: i64::try_from(result.deleted).unwrap_or(i64::MAX),
        }))
    }
}

fn holds(compare: &Compare, row: &KeyValue) -> bool {
    use compare::{CompareTarget as Target, TargetUnion as Given};
    let number = |given: Option<i64>, actual: i64| actual.cmp(&given.unwrap_or(0));
    let given = compare.target_union.as_ref();
    let order = match compare.target() {
        Target::Version => number(
            given.and_then(|given| if let Given::Version(it) = given { Some(*it) } else { None }),
            row.version,
        ),
        Target::Create => number(
            given.and_then(|given| if let Given::CreateRevision(it) = given { Some(*it) } else { None }),
            row.create_revision,
        ),
        Target::Mod => number(
            given.and_then(|given| if let Given::ModRevision(it) = given { Some(*it) } else { None }),
            row.mod_revision,
        ),
        Target::Lease => number(
            given.and_then(|given| if let Given::Lease(it) = given { Some(*it) } else { None }),
            row.lease,
        ),
        Target::Value => {
            let value =
                given.and_then(|given| if let Given::Value(it) = given { Some(&it[..]) } else { None });
            row.value[..].cmp(value.unwrap_or_default())
        }
    };
    match compare.result() {
        compare::CompareResult::Equal => order.is_eq(),
        compare::CompareResult::NotEqual => order.is_ne(),
        compare::CompareResult::Greater => order.is_gt(),
        compare::CompareResult::Less => order.is_lt(),
    }
}

/// Refuses too many operations and two writes to one key, as etcd does.
fn check(request: &TxnRequest) -> Result<(), Status> {
    let longest = request.compare.len().max(request.success.len()).max(request.failure.len());
    if longest > OPERATIONS_MAX {
        return Err(fault::too_many_operations());
    }
    for branch in [&request.success, &request.failure] {
        let (mut puts, mut deletes) = (Vec::new(), Vec::new());
        collect(branch, &mut puts, &mut deletes)?;
        puts.sort_unstable();
        let is_twice = puts.windows(2).any(|pair| pair[0] == pair[1]);
        if is_twice || puts.iter().any(|put| deletes.iter().any(|span| span.holds(put))) {
            return Err(fault::duplicate_key());
        }
    }
    Ok(())
}

fn collect(branch: &[RequestOp], puts: &mut Vec<Bytes>, deletes: &mut Vec<Span>) -> Result<(), Status> {
    for operation in branch {
        match &operation.request {
            Some(Op::RequestPut(put)) => puts.push(put.key.clone()),
            Some(Op::RequestDeleteRange(delete)) => deletes.push(Span::new(&delete.key, &delete.range_end)?),
            Some(Op::RequestTxn(inner)) => {
                check(inner)?;
                collect(&inner.success, puts, deletes)?;
            }
            Some(Op::RequestRange(_)) | None => {}
        }
    }
    Ok(())
}

/// Fills in the revision and the count of the commit.
fn settle(response: &mut TxnResponse, guest: &Guest, committed: Committed) {
    let header = header(guest, committed.revision);
    response.header.clone_from(&header);
    let known = |row: &mut KeyValue| {
        for revision in [&mut row.create_revision, &mut row.mod_revision] {
            if *revision == OWN {
                *revision = committed.revision;
            }
        }
    };
    for operation in &mut response.responses {
        match &mut operation.response {
            Some(Answer::ResponseRange(range)) => {
                range.header.clone_from(&header);
                range.kvs.iter_mut().for_each(known);
            }
            Some(Answer::ResponsePut(put)) => {
                put.header.clone_from(&header);
                put.prev_kv.iter_mut().for_each(known);
            }
            Some(Answer::ResponseDeleteRange(delete)) => {
                delete.header.clone_from(&header);
                if delete.deleted == OWN {
                    delete.deleted = committed.deleted;
                }
                delete.prev_kvs.iter_mut().for_each(known);
            }
            Some(Answer::ResponseTxn(inner)) => settle(inner, guest, committed),
            None => {}
        }
    }
}
