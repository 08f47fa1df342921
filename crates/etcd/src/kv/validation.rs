//! Validates a transaction before it runs. It refuses the requests that etcd refuses before it reads a key,
//! with the same errors.
//!
//! `check` makes two passes over the request and its nested transactions:
//!
//! 1. `check_parts` checks the number of operations, and the fields of each comparison and operation.
//! 2. `Writes` collects the written keys. It refuses a branch that puts a key twice, or both puts and deletes
//!    a key.

use std::collections::BTreeSet;

use bytes::Bytes;
use tonic::Status;

use crate::errors;
use crate::wire::compare::{CompareResult, CompareTarget};
use crate::wire::{DeleteRangeRequest, RequestOp, TxnRequest, request_op::Request as Op};

/// The most comparisons of a transaction, and the most operations in one of its branches. A nested
/// transaction gets only the rest of this limit: after a parent with 100 operations, it may have 28.
const OPERATIONS_MAX: usize = 128;

pub(super) fn check(request: &TxnRequest) -> Result<(), Status> {
    check_parts(request, OPERATIONS_MAX)?;
    Writes::of_both_branches(request).map(drop)
}

fn check_parts(request: &TxnRequest, operations_max: usize) -> Result<(), Status> {
    let longest = request.compare.len().max(request.success.len()).max(request.failure.len());
    let nested_operations_max =
        operations_max.checked_sub(longest).ok_or_else(errors::too_many_operations)?;
    let require_key = |key: &Bytes| if key.is_empty() { Err(errors::no_key()) } else { Ok(()) };
    for compare in &request.compare {
        require_key(&compare.key)?;
        check_enum::<CompareResult>("result", compare.result)?;
        check_enum::<CompareTarget>("target", compare.target)?;
    }
    for operation in request.success.iter().chain(&request.failure) {
        match &operation.request {
            Some(Op::RequestRange(range)) => require_key(&range.key)?,
            Some(Op::RequestDeleteRange(delete)) => require_key(&delete.key)?,
            Some(Op::RequestPut(put)) => {
                require_key(&put.key)?;
                if put.ignore_value && !put.value.is_empty() {
                    return Err(errors::value_provided());
                }
                if put.ignore_lease && put.lease != 0 {
                    return Err(errors::lease_provided());
                }
            }
            Some(Op::RequestTxn(inner)) => check_parts(inner, nested_operations_max)?,
            // etcd gives this error for an operation without a request.
            None => return Err(errors::key_not_found()),
        }
    }
    Ok(())
}

/// Refuses a `number` that is no variant of the enum `E`. This is stricter than etcd, which accepts such a
/// number and then compares nothing, so that the comparison guards no write.
fn check_enum<E: TryFrom<i32>>(field: &str, number: i32) -> Result<(), Status> {
    E::try_from(number)
        .map(drop)
        .map_err(|_| Status::invalid_argument(format!("a comparison has the unknown {field} {number}")))
}

/// The keys that a part of a transaction may write.
#[derive(Default)]
struct Writes<'r> {
    puts: BTreeSet<&'r Bytes>,
    deletes: Vec<&'r DeleteRangeRequest>,
}

impl<'r> Writes<'r> {
    /// The writes of both branches of a transaction. Only one branch runs, so they may write the same keys.
    fn of_both_branches(request: &'r TxnRequest) -> Result<Self, Status> {
        let mut writes = Self::of_branch(&request.success)?;
        let failure_writes = Self::of_branch(&request.failure)?;
        writes.puts.extend(failure_writes.puts);
        writes.deletes.extend(failure_writes.deletes);
        Ok(writes)
    }

    /// The writes of one branch. Fails if the branch puts a key twice, or both puts and deletes it.
    ///
    /// The order of the checks is that of etcd. The branch's own deletes count against all puts. The deletes
    /// of a nested transaction count against the puts of later nested transactions and against the branch's
    /// own puts, but not against earlier nested transactions.
    fn of_branch(branch: &'r [RequestOp]) -> Result<Self, Status> {
        let mut writes = Self::default();
        let mut nested = Vec::new();
        let mut puts = Vec::new();
        for operation in branch.iter().filter_map(|operation| operation.request.as_ref()) {
            match operation {
                Op::RequestDeleteRange(delete) => writes.deletes.push(delete),
                Op::RequestTxn(inner) => nested.push(Self::of_both_branches(inner)?),
                Op::RequestPut(put) => puts.push(&put.key),
                Op::RequestRange(_) => {}
            }
        }
        for inner in nested {
            for key in inner.puts {
                writes.add_put(key)?;
            }
            writes.deletes.extend(inner.deletes);
        }
        for key in puts {
            writes.add_put(key)?;
        }
        Ok(writes)
    }

    /// Adds the key of a put. Fails if an earlier put or a known delete has the key.
    fn add_put(&mut self, key: &'r Bytes) -> Result<(), Status> {
        if self.deletes.iter().any(|delete| covers(delete, key)) {
            return Err(errors::duplicate_key());
        }
        let is_new = self.puts.insert(key);
        if is_new { Ok(()) } else { Err(errors::duplicate_key()) }
    }
}

/// Whether `key` lies in the range of `delete`. Without a `range_end`, that range is one key.
fn covers(delete: &DeleteRangeRequest, key: &Bytes) -> bool {
    if delete.range_end.is_empty() {
        delete.key == key
    } else {
        (&delete.key..&delete.range_end).contains(&key)
    }
}
