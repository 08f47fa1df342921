//! Executes etcd's transactions. Such a request has comparisons, a branch of operations for the case that
//! they all hold, and a branch for the other case. The KV service also runs each delete, and each put with
//! options, as a transaction.
//!
//! `perform` maps the request to an optimistic `Transaction` of the store. One attempt has four steps:
//!
//! 1. `choose_branches` evaluates the comparisons on the view of the transaction. Its result is the *path*:
//!    one boolean for the request, and one for each nested transaction that runs.
//! 2. `Branches::run` follows the path. It collects the writes in a batch, and builds the answer.
//! 3. The transaction commits the batch. After a conflict, the next attempt begins with a new view.
//! 4. `fill_in_commit` writes the revision of the commit into the answer.
//!
//! The commit *depends* on a key if a change of that key by another client makes the commit a conflict. A
//! read through the `Transaction` creates such a dependency, and a read from its view does not.
//!
//! `perform` also starts a new attempt if the answer must wait for memory, or if the commit has changed
//! nothing.
//!
//! Invariants: the commit depends on the keys and ranges of the comparisons, and on the keys whose value or
//! lease a put keeps. It does not depend on rows that the answer only reports. If other commits came between
//! the view and the commit, the reported rows are read again from the revision just before the commit. The
//! locks and elections of etcd's clients rely on that.

use std::collections::BTreeMap;
use std::slice;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use pentad_keyspace::{
    At, Batch, Consistency, ErrorKind, Expiry, KeyRange, Keyspace, Outcome, Scan, Transaction, View,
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

/// A placeholder in the answer for a number that only the commit decides: the revision of this transaction,
/// or its count of deleted keys. As a revision, it sorts after all others.
const UNKNOWN_YET: i64 = i64::MAX;

/// Executes a transaction. Returns its answer, and the share of the node's memory budget that is reserved for
/// the answer. The transaction commits only after that reservation has succeeded.
pub(crate) async fn perform(
    caller: &Guest,
    keyspace: &Arc<dyn Keyspace>,
    request: &TxnRequest,
) -> Result<(TxnResponse, Reservation), Status> {
    validation::check(request)?;
    permission::check(caller, request)?;
    let consistency = if is_blind_put(request) { Consistency::Eventual } else { Consistency::Linearizable };
    let begin = || Transaction::begin_with(Arc::clone(keyspace), consistency);
    let mut transaction = begin().await.map_err(errors::of)?;
    let mut has_conflicted = false;
    let mut memory = caller.account().reservation();
    loop {
        let view = Arc::clone(transaction.view());
        let mut path = Vec::new();
        choose_branches(&mut transaction, request, &mut path).await?;
        let mut branches = Branches::new(&**keyspace, &view, request);
        branches.answer_bytes_max = branches.answer_bytes_max.min(caller.account().call_bytes_max());
        let mut response = branches.run(request, &mut path.iter()).await?;

        let answer_bytes = branches.answer_bytes;
        let fits = memory.try_resize(answer_bytes);
        if !fits {
            // Wait for the memory, and start again. Meanwhile the call holds no rows, and no turn that would
            // make other writers wait.
            drop((response, branches, transaction));
            memory.resize(answer_bytes).await.map_err(errors::of)?;
            transaction = begin().await.map_err(errors::of)?;
            continue;
        }
        if !branches.has_writes {
            let deleted = 0;
            fill_in_commit(&mut response, caller, revision_of(&*view), deleted);
            return Ok((response, memory));
        }

        // Reading a key through the transaction makes the commit depend on it.
        for key in &branches.kept_keys {
            transaction.info(key).await.map_err(errors::of)?;
        }
        // This adds the entries that tie each key to its lease, and the condition that the lease still
        // exists.
        leases::attach(caller, &*view, &mut branches.batch, &branches.leased).await?;
        let next_attempt = match transaction.commit_with(branches.batch).await {
            // The commit changed nothing, because other commits had deleted its rows first. The answer would
            // have no revision, so start again.
            Ok(Outcome { sequence: None, .. }) => begin().await,
            Ok(Outcome { sequence: Some(sequence), deleted, .. }) => {
                let has_commits_between = sequence > view.sequence() + 1;
                // The commits in between may have changed reported rows without causing a conflict.
                if branches.has_reports && has_commits_between {
                    response = answer_as_of(&**keyspace, request, &path, sequence - 1)
                        .await
                        .map_err(errors::answer_lost)?;
                }
                let revision = Revisions::of_view(&*view).revision(sequence);
                fill_in_commit(&mut response, caller, revision, deleted);
                return Ok((response, memory));
            }
            // After the first conflict a comparison usually fails, so the next attempt does not queue.
            Err(error) if error.kind() == ErrorKind::Conflict && !has_conflicted => {
                has_conflicted = true;
                begin().await
            }
            // `again` queues for a turn on the keys. Other writers then wait for the next attempt.
            Err(error) if error.kind() == ErrorKind::Conflict => transaction.again().await,
            Err(error) => Err(error),
        };
        transaction = next_attempt.map_err(errors::of)?;
    }
}

/// Whether the request is one put whose write depends on nothing in the store. Its view may be stale, which
/// saves the round trip of a linearizable read. If the put asks for the previous row and the view was stale,
/// `perform` reads that row again after the commit.
fn is_blind_put(request: &TxnRequest) -> bool {
    let [RequestOp { request: Some(Op::RequestPut(put)) }] = &request.success[..] else { return false };
    let keeps_value_or_lease = put.ignore_value || put.ignore_lease;
    request.compare.is_empty() && put.lease == 0 && !keeps_value_or_lease
}

/// Appends to `path` whether all comparisons of `request` hold. Then does the same for each nested
/// transaction in the chosen branch. As in etcd, no comparison sees a write of the same request.
async fn choose_branches(
    transaction: &mut Transaction,
    request: &TxnRequest,
    path: &mut Vec<bool>,
) -> Result<(), Status> {
    let mut succeeded = true;
    for compare in &request.compare {
        // The loop goes on after a failed comparison, so the commit depends on the keys of all comparisons.
        succeeded &= evaluate_comparison(transaction, compare).await?;
    }
    path.push(succeeded);
    for operation in if succeeded { &request.success } else { &request.failure } {
        if let Some(Op::RequestTxn(inner)) = &operation.request {
            Box::pin(choose_branches(transaction, inner, path)).await?;
        }
    }
    Ok(())
}

/// Whether a comparison holds for all rows of its range. Makes the commit depend on that range.
async fn evaluate_comparison(transaction: &mut Transaction, compare: &Compare) -> Result<bool, Status> {
    let range = range_of(&compare.key, &compare.range_end)?;
    let compares_values = compare.target() == compare::CompareTarget::Value;
    let scan = if compares_values { Scan::new(range.clone()) } else { Scan::keys(range.clone()) };
    let found = rows(transaction.view(), scan).await?;

    if let Some(key) = single_key(&range) {
        // The commit depends on the key even if it is absent.
        transaction.info(key).await.map_err(errors::of)?;
    } else {
        // Opening a scan is enough to make the commit depend on the whole range.
        drop(transaction.scan(Scan::keys(range)));
    }

    if found.is_empty() {
        // Without a row, a comparison of values fails, and every number counts as 0.
        return Ok(!compares_values && holds(compare, &KeyValue::default()));
    }
    Ok(found.iter().all(|row| holds(compare, row)))
}

/// Builds the answer again along the same `path`, from the view of the commit `sequence`. Writes nothing.
async fn answer_as_of(
    keyspace: &dyn Keyspace,
    request: &TxnRequest,
    path: &[bool],
    sequence: u64,
) -> Result<TxnResponse, Status> {
    let view = keyspace.view(At::Commit(sequence)).await.map_err(errors::of)?;
    Branches::new(keyspace, &view, request).run(request, &mut path.iter()).await
}

/// Computes the writes and the answers of the chosen branches from one view.
struct Branches<'a> {
    keyspace: &'a dyn Keyspace,
    view: &'a Arc<dyn View>,
    /// The outermost transaction.
    request: &'a TxnRequest,
    /// The writes of the operations so far.
    batch: Batch,
    /// The key and the id of the lease, for each put that has a lease.
    leased: Vec<(Bytes, i64)>,
    /// The keys of the puts that keep the old value or the old lease. The commit must depend on these keys.
    kept_keys: Vec<Bytes>,
    /// The rows that the operations so far have changed; `None` for a deleted key. Later operations see these
    /// changes.
    changed: BTreeMap<Bytes, Option<KeyValue>>,
    /// The encoded length of the answers so far.
    answer_bytes: usize,
    /// A longer answer fails the request. The default is 2 GiB, the limit of a gRPC message.
    answer_bytes_max: usize,
    /// Whether the batch would change anything in the view. If not, the transaction needs no commit.
    has_writes: bool,
    /// Whether the answer may show rows that the commit does not depend on.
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
            kept_keys: Vec::new(),
            changed: BTreeMap::new(),
            answer_bytes: 0,
            answer_bytes_max: i32::MAX as usize,
            has_writes: false,
            has_reports: false,
        }
    }

    /// Whether the request has no comparison and only one operation, which is not a nested transaction. No
    /// later operation then reads the changes of that operation.
    fn has_one_operation(&self) -> bool {
        let TxnRequest { compare, success, .. } = self.request;
        let [only] = &success[..] else { return false };
        compare.is_empty() && !matches!(only.request, Some(Op::RequestTxn(_)))
    }

    /// Runs the branch of `request` that the next item of `path` selects. Nested transactions take the
    /// following items.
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
                        // Without a revision, the range sees the earlier writes of this transaction.
                        ..=0 => self.rows_for_answer(scan).await?,
                        revision => rows(&view_at(self.keyspace, self.view, revision).await?, scan).await?,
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

    /// The rows of `scan`, merged with the changes of the operations so far. Sets `has_reports`, unless the
    /// scan reads one key that a comparison of the outermost transaction names.
    async fn rows_for_answer(&mut self, scan: Scan) -> Result<Vec<KeyValue>, Status> {
        let range = scan.range.clone();
        let is_compared =
            |compare: &Compare| single_key(&range) == Some(&compare.key) && compare.range_end.is_empty();
        self.has_reports |= !self.request.compare.iter().any(is_compared);

        let stored = rows(self.view, scan).await?.into_iter().map(|row| (row.key.clone(), Some(row)));
        let changed = self.changed.iter().filter(|(key, _)| range.holds(key));
        // The changes come last, so they replace the stored rows of their keys.
        let merged = BTreeMap::from_iter(stored.chain(changed.map(|(key, row)| (key.clone(), row.clone()))));
        // `flatten` leaves out the deleted keys.
        Ok(merged.into_values().flatten().collect())
    }

    /// Adds a put to the batch, and records the new row in `changed`.
    async fn put(&mut self, put: &PutRequest) -> Result<PutResponse, Status> {
        let old_row = self.row_before(put).await?;
        let mut value = put.value.clone();
        let mut lease = put.lease;
        // In etcd, to "ignore" the value or the lease means to keep that of the old row.
        if put.ignore_value || put.ignore_lease {
            let kept_row = old_row.as_ref().ok_or_else(errors::key_not_found)?;
            if put.ignore_value {
                value = kept_row.value.clone();
            }
            if put.ignore_lease {
                lease = kept_row.lease;
            }
            self.kept_keys.push(put.key.clone());
        }
        if lease != 0 {
            self.leased.push((put.key.clone(), lease));
        }
        let (create_revision, version) = match &old_row {
            Some(row) => (row.create_revision, row.version + 1),
            None => (UNKNOWN_YET, 1),
        };
        self.batch.put_content(&put.key, value.clone(), Expiry::Never);
        self.has_writes = true;
        let new_row = KeyValue {
            key: put.key.clone(),
            value,
            create_revision,
            mod_revision: UNKNOWN_YET,
            version,
            lease,
        };
        self.changed.insert(put.key.clone(), Some(new_row));
        Ok(PutResponse { header: None, prev_kv: if put.prev_kv { old_row } else { None } })
    }

    /// The row that `put` replaces. `None` if the key is absent, or if nothing needs the row.
    ///
    /// A put needs the old row to report it (`prev_kv`), to keep its value or lease, or to give later
    /// operations the version and the create revision of the new row. Only the first case counts as a report.
    async fn row_before(&mut self, put: &PutRequest) -> Result<Option<KeyValue>, Status> {
        if put.prev_kv {
            let scan = Scan::new(KeyRange::only(put.key.clone()));
            return Ok(self.rows_for_answer(scan).await?.pop());
        }
        if let Some(changed) = self.changed.get(&put.key) {
            return Ok(changed.clone());
        }
        let keeps_value_or_lease = put.ignore_value || put.ignore_lease;
        if self.has_one_operation() && !keeps_value_or_lease {
            return Ok(None);
        }
        row(&**self.view, &put.key).await
    }

    /// Adds a delete to the batch. Records the deleted rows in `changed`, if a later operation may read them.
    async fn delete(&mut self, delete: &DeleteRangeRequest) -> Result<DeleteRangeResponse, Status> {
        let range = range_of(&delete.key, &delete.range_end)?;
        match single_key(&range) {
            Some(key) => self.batch.delete(key),
            None => self.batch.delete_range(range.clone()),
        };
        if self.has_one_operation() && !delete.prev_kv {
            // The commit counts the deleted keys, so this only checks whether the range has any key.
            self.has_writes =
                stream_rows(Arc::clone(self.view), Scan::keys(range)).try_next().await?.is_some();
            return Ok(DeleteRangeResponse { header: None, deleted: UNKNOWN_YET, prev_kvs: Vec::new() });
        }
        let scan = if delete.prev_kv { Scan::new(range) } else { Scan::keys(range) };
        let rows = self.rows_for_answer(scan).await?;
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

/// Sets the headers of the answer, and replaces each `UNKNOWN_YET` by the revision `committed` or by the
/// count `deleted`.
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
