//! Transactions: comparisons, and a branch of operations for each outcome. A single delete is a
//! transaction too, and so is a put with options.
//!
//! Invariants: the commit depends on the keys and ranges of the comparisons, and on the keys whose value or lease a
//! put keeps. It does not depend on rows that the answer only reports. If other commits came between the view and
//! the commit, these rows are read again from the revision just before the commit. The locks and elections of etcd's
//! clients rely on that.

use std::collections::BTreeMap;
use std::slice;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use pentad_keyspace::{
    At, Batch, Consistency, ErrorKind, Expiry, KeyRange, Keyspace, Scan, Transaction, View,
};
use pentad_server::Guest;
use pentad_server::accounts::Reservation;
use tonic::Status;

use super::range::{scan_of, select};
use super::{permission, validation};
use crate::ranges::{range_of, single_key};
use crate::revisions::{Revisions, revision_of};
use crate::rows::{row, rows, stream_rows, view_at};
use crate::session::header;
use crate::wire::{
    Compare, DeleteRangeRequest, DeleteRangeResponse, KeyValue, PutRequest, PutResponse, RequestOp,
    ResponseOp, TxnRequest, TxnResponse, compare, request_op::Request as Op, response_op::Response as Answer,
};
use crate::{errors, leases};

/// Stands for the revision of this transaction, or for its count of deleted keys, until the commit has decided them.
/// As a revision, it sorts after all others.
const UNKNOWN_YET: i64 = i64::MAX;

/// Executes a transaction. It commits only once the memory budget covers its answer.
pub(crate) async fn perform(
    caller: &Guest,
    keyspace: &Arc<dyn Keyspace>,
    request: &TxnRequest,
) -> Result<(TxnResponse, Reservation), Status> {
    validation::check(request)?;
    permission::check(caller, request)?;
    let consistency = if is_blind(request) { Consistency::Eventual } else { Consistency::Linearizable };
    let begin = || Transaction::begin_with(Arc::clone(keyspace), consistency);
    let mut transaction = begin().await.map_err(errors::of)?;
    let mut has_range_conditions = true;
    let mut has_conflicted = false;
    let mut memory = caller.account().reservation();
    loop {
        let view = Arc::clone(transaction.view());
        let mut path = Vec::new();
        choose_branches(&mut transaction, request, has_range_conditions, &mut path).await?;
        let mut branches = Branches::new(&**keyspace, &view, request);
        branches.answer_bytes_max = branches.answer_bytes_max.min(caller.account().call_bytes_max());
        let mut response = branches.run(request, &mut path.iter()).await?;
        let answer_bytes = branches.answer_bytes;
        let fits = memory.try_resize(answer_bytes);
        if !fits {
            // A waiting transaction holds neither rows nor a turn.
            drop((response, branches, transaction));
            memory.resize(answer_bytes).await.map_err(errors::of)?;
            transaction = begin().await.map_err(errors::of)?;
            continue;
        }
        if !branches.has_writes {
            fill_in_commit(&mut response, caller, revision_of(&*view), 0);
            return Ok((response, memory));
        }
        // Reading a key through the transaction makes the commit depend on it.
        for key in &branches.kept {
            transaction.info(key).await.map_err(errors::of)?;
        }
        leases::attach(caller, &*view, &mut branches.batch, &branches.leased).await?;
        let next = match transaction.commit_with(branches.batch).await {
            // Other commits have deleted the rows first, so the answer has no revision.
            Ok(outcome) if outcome.sequence.is_none() => begin().await,
            Ok(outcome) => {
                let sequence = outcome.sequence.unwrap_or(view.sequence());
                if branches.has_reports && sequence > view.sequence() + 1 {
                    response = answer_as_of(&**keyspace, request, &path, sequence - 1)
                        .await
                        .map_err(errors::answer_lost)?;
                }
                fill_in_commit(
                    &mut response,
                    caller,
                    Revisions::of_view(&*view).revision(sequence),
                    outcome.deleted,
                );
                return Ok((response, memory));
            }
            // After a conflict the comparison mostly fails, and the transaction needs no turn then.
            Err(error) if error.kind() == ErrorKind::Conflict && !has_conflicted => {
                has_conflicted = true;
                begin().await
            }
            Err(error) if error.kind() == ErrorKind::Conflict => transaction.again().await,
            // A member is too old for conditions on ranges.
            Err(error)
                if error.kind() == ErrorKind::Unsupported
                    && !error.is_outcome_unknown()
                    && has_range_conditions =>
            {
                has_range_conditions = false;
                begin().await
            }
            Err(error) => Err(error),
        };
        transaction = next.map_err(errors::of)?;
    }
}

/// Whether the request is one put that depends on nothing in the store, and so needs no read index.
fn is_blind(request: &TxnRequest) -> bool {
    let [RequestOp { request: Some(Op::RequestPut(put)) }] = &request.success[..] else { return false };
    request.compare.is_empty() && put.lease == 0 && !(put.ignore_value || put.ignore_lease)
}

/// Adds the outcome of the comparisons to `path`, then those of the nested transactions. As in etcd, no comparison
/// sees a write of the same request.
async fn choose_branches(
    transaction: &mut Transaction,
    request: &TxnRequest,
    has_range_conditions: bool,
    path: &mut Vec<bool>,
) -> Result<(), Status> {
    let mut succeeded = true;
    for compare in &request.compare {
        let range = range_of(&compare.key, &compare.range_end)?;
        let scan = if compare.target() == compare::CompareTarget::Value { Scan::new } else { Scan::keys };
        let found = rows(transaction.view(), scan(range.clone())).await?;
        // These reads make the commit depend on the whole range, or else on its single keys.
        if single_key(&range).is_none() && has_range_conditions {
            drop(transaction.scan(Scan::keys(range)));
        } else {
            for key in found.iter().map(|row| &row.key).chain(single_key(&range)) {
                transaction.info(key).await.map_err(errors::of)?;
            }
        }
        succeeded &= match found.is_empty() {
            // An absent key, and a range without keys, has no value and 0 for all numbers.
            true => compare.target() != compare::CompareTarget::Value && holds(compare, &KeyValue::default()),
            false => found.iter().all(|row| holds(compare, row)),
        };
    }
    path.push(succeeded);
    for operation in if succeeded { &request.success } else { &request.failure } {
        if let Some(Op::RequestTxn(inner)) = &operation.request {
            Box::pin(choose_branches(transaction, inner, has_range_conditions, path)).await?;
        }
    }
    Ok(())
}

/// The answer of a transaction whose commit follows the commit `before`.
async fn answer_as_of(
    keyspace: &dyn Keyspace,
    request: &TxnRequest,
    path: &[bool],
    before: u64,
) -> Result<TxnResponse, Status> {
    let view = keyspace.view(At::Commit(before)).await.map_err(errors::of)?;
    Branches::new(keyspace, &view, request).run(request, &mut path.iter()).await
}

/// Computes the writes and the answers of the chosen branches from one view.
struct Branches<'a> {
    keyspace: &'a dyn Keyspace,
    view: &'a Arc<dyn View>,
    request: &'a TxnRequest,
    batch: Batch,
    /// Puts that have a lease.
    leased: Vec<(Bytes, i64)>,
    /// Puts that keep the value or the lease of their key.
    kept: Vec<Bytes>,
    /// Rows as this transaction leaves them.
    changed: BTreeMap<Bytes, Option<KeyValue>>,
    answer_bytes: usize,
    answer_bytes_max: usize,
    has_writes: bool,
    /// Whether the answer shows rows that the commit does not depend on.
    has_reports: bool,
}

impl<'a> Branches<'a> {
    fn new(keyspace: &'a dyn Keyspace, view: &'a Arc<dyn View>, request: &'a TxnRequest) -> Self {
        Self {
            keyspace,
            view,
            request,
            batch: Batch::default(),
            leased: Vec::new(),
            kept: Vec::new(),
            changed: BTreeMap::new(),
            answer_bytes: 0,
            answer_bytes_max: i32::MAX as usize,
            has_writes: false,
            has_reports: false,
        }
    }

    /// Whether there is one operation and no comparison, so that nothing reads its changes.
    fn is_single(&self) -> bool {
        let TxnRequest { compare, success, .. } = self.request;
        compare.is_empty()
            && matches!(&success[..], [only] if !matches!(only.request, Some(Op::RequestTxn(_))))
    }

    /// Runs the branches that `path` selects.
    async fn run(
        &mut self,
        request: &TxnRequest,
        path: &mut slice::Iter<'_, bool>,
    ) -> Result<TxnResponse, Status> {
        let succeeded = *path.next().expect("the path was chosen for this request");
        let branch = if succeeded { &request.success } else { &request.failure };
        let mut responses = Vec::with_capacity(branch.len());
        for operation in branch {
            tokio::task::coop::consume_budget().await;
            let answer = match &operation.request {
                Some(Op::RequestRange(range)) => {
                    let scan = scan_of(range, range_of(&range.key, &range.range_end)?);
                    let found = match range.revision {
                        ..=0 => self.rows(scan).await?,
                        older => rows(&view_at(self.keyspace, self.view, older).await?, scan).await?,
                    };
                    Answer::ResponseRange(select(range, found))
                }
                Some(Op::RequestPut(put)) => Answer::ResponsePut(self.put(put).await?),
                Some(Op::RequestDeleteRange(delete)) => {
                    Answer::ResponseDeleteRange(self.delete(delete).await?)
                }
                Some(Op::RequestTxn(inner)) => Answer::ResponseTxn(Box::pin(self.run(inner, path)).await?),
                None => return Err(Status::invalid_argument("etcdserver: unknown operation")),
            };
            // A nested transaction has counted its own operations.
            if !matches!(answer, Answer::ResponseTxn(_)) {
                self.answer_bytes += answer.encoded_len();
            }
            if self.answer_bytes > self.answer_bytes_max {
                return Err(errors::response_too_large());
            }
            responses.push(ResponseOp { response: Some(answer) });
        }
        Ok(TxnResponse { header: None, succeeded, responses })
    }

    /// Rows for the answer, with the changes so far.
    async fn rows(&mut self, scan: Scan) -> Result<Vec<KeyValue>, Status> {
        let range = scan.range.clone();
        let is_compared =
            |compare: &Compare| single_key(&range) == Some(&compare.key) && compare.range_end.is_empty();
        self.has_reports |= !self.request.compare.iter().any(is_compared);
        let found = rows(self.view, scan).await?.into_iter().map(|row| (row.key.clone(), Some(row)));
        let changed = self.changed.iter().filter(|(key, _)| range.holds(key));
        let merged = BTreeMap::from_iter(found.chain(changed.map(|(key, row)| (key.clone(), row.clone()))));
        Ok(merged.into_values().flatten().collect())
    }

    async fn put(&mut self, put: &PutRequest) -> Result<PutResponse, Status> {
        let keeps = put.ignore_value || put.ignore_lease;
        let before = match self.changed.get(&put.key) {
            _ if put.prev_kv => self.rows(Scan::new(KeyRange::only(put.key.clone()))).await?.pop(),
            Some(changed) => changed.clone(),
            None if self.is_single() && !keeps => None,
            None => row(&**self.view, &put.key).await?,
        };
        let mut value = put.value.clone();
        let mut lease = put.lease;
        if keeps {
            let before = before.as_ref().ok_or_else(errors::key_not_found)?;
            if put.ignore_value {
                value = before.value.clone();
            }
            if put.ignore_lease {
                lease = before.lease;
            }
            self.kept.push(put.key.clone());
        }
        if lease != 0 {
            self.leased.push((put.key.clone(), lease));
        }
        let (create_revision, version) =
            before.as_ref().map_or((UNKNOWN_YET, 1), |row| (row.create_revision, row.version + 1));
        self.batch.put_content(&put.key, value.clone(), Expiry::Never);
        self.has_writes = true;
        let row = KeyValue {
            key: put.key.clone(),
            value,
            create_revision,
            mod_revision: UNKNOWN_YET,
            version,
            lease,
        };
        self.changed.insert(put.key.clone(), Some(row));
        Ok(PutResponse { header: None, prev_kv: if put.prev_kv { before } else { None } })
    }

    async fn delete(&mut self, delete: &DeleteRangeRequest) -> Result<DeleteRangeResponse, Status> {
        let range = range_of(&delete.key, &delete.range_end)?;
        match single_key(&range) {
            Some(key) => self.batch.delete(key),
            None => self.batch.delete_range(range.clone()),
        };
        if self.is_single() && !delete.prev_kv {
            // The commit counts them, however many there are.
            self.has_writes =
                stream_rows(Arc::clone(self.view), Scan::keys(range)).try_next().await?.is_some();
            return Ok(DeleteRangeResponse { header: None, deleted: UNKNOWN_YET, prev_kvs: Vec::new() });
        }
        let rows = self.rows(if delete.prev_kv { Scan::new(range) } else { Scan::keys(range) }).await?;
        self.changed.extend(rows.iter().map(|row| (row.key.clone(), None)));
        self.has_writes |= !rows.is_empty();
        let deleted = i64::try_from(rows.len()).unwrap_or(i64::MAX);
        Ok(DeleteRangeResponse {
            header: None,
            deleted,
            prev_kvs: if delete.prev_kv { rows } else { Vec::new() },
        })
    }
}

/// Whether a comparison holds for a row. An operand that does not fit the target counts as 0 or as empty.
fn holds(compare: &Compare, row: &KeyValue) -> bool {
    use compare::{CompareTarget as Target, TargetUnion as Operand};
    let order = match (compare.target(), &compare.target_union) {
        (Target::Version, Some(Operand::Version(version))) => row.version.cmp(version),
        (Target::Version, _) => row.version.cmp(&0),
        (Target::Create, Some(Operand::CreateRevision(revision))) => row.create_revision.cmp(revision),
        (Target::Create, _) => row.create_revision.cmp(&0),
        (Target::Mod, Some(Operand::ModRevision(revision))) => row.mod_revision.cmp(revision),
        (Target::Mod, _) => row.mod_revision.cmp(&0),
        (Target::Lease, Some(Operand::Lease(lease))) => row.lease.cmp(lease),
        (Target::Lease, _) => row.lease.cmp(&0),
        (Target::Value, Some(Operand::Value(value))) => row.value[..].cmp(&value[..]),
        (Target::Value, _) => row.value[..].cmp(&[]),
    };
    match compare.result() {
        compare::CompareResult::Equal => order.is_eq(),
        compare::CompareResult::NotEqual => order.is_ne(),
        compare::CompareResult::Greater => order.is_gt(),
        compare::CompareResult::Less => order.is_lt(),
    }
}

/// Sets the headers, and replaces each [`UNKNOWN_YET`] by the revision `committed` or by the count `deleted`.
fn fill_in_commit(response: &mut TxnResponse, caller: &Guest, committed: i64, deleted: u64) {
    let header = header(caller, committed);
    response.header.clone_from(&header);
    let fill_in_revisions = |rows: &mut [KeyValue]| {
        for row in rows {
            for revision in [&mut row.create_revision, &mut row.mod_revision] {
                if *revision == UNKNOWN_YET {
                    *revision = committed;
                }
            }
        }
    };
    for operation in &mut response.responses {
        match &mut operation.response {
            Some(Answer::ResponseRange(range)) => {
                range.header.clone_from(&header);
                fill_in_revisions(&mut range.kvs);
            }
            Some(Answer::ResponsePut(put)) => {
                put.header.clone_from(&header);
                fill_in_revisions(put.prev_kv.as_mut_slice());
            }
            Some(Answer::ResponseDeleteRange(delete)) => {
                delete.header.clone_from(&header);
                if delete.deleted == UNKNOWN_YET {
                    delete.deleted = i64::try_from(deleted).unwrap_or(i64::MAX);
                }
                fill_in_revisions(&mut delete.prev_kvs);
            }
            Some(Answer::ResponseTxn(inner)) => fill_in_commit(inner, caller, committed, deleted),
            None => {}
        }
    }
}
