//! Refuses the transactions that etcd refuses before it reads a key, with the same error.

use std::collections::BTreeSet;

use bytes::Bytes;
use tonic::Status;

use crate::errors;
use crate::wire::compare::{CompareResult, CompareTarget};
use crate::wire::{DeleteRangeRequest, RequestOp, TxnRequest, request_op::Request as Op};

/// The most comparisons, and the most operations in a branch. Nested transactions share it with their parents.
const OPERATIONS_MAX: usize = 128;

pub(super) fn check(request: &TxnRequest) -> Result<(), Status> {
    check_parts(request, OPERATIONS_MAX)?;
    Writes::of_either(request).map(drop)
}

fn check_parts(request: &TxnRequest, operations_max: usize) -> Result<(), Status> {
    let longest = request.compare.len().max(request.success.len()).max(request.failure.len());
    let left = operations_max.checked_sub(longest).ok_or_else(errors::too_many_operations)?;
    let has_key = |key: &Bytes| if key.is_empty() { Err(errors::no_key()) } else { Ok(()) };
    for compare in &request.compare {
        has_key(&compare.key)?;
        check_enum::<CompareResult>("result", compare.result)?;
        check_enum::<CompareTarget>("target", compare.target)?;
    }
    for operation in request.success.iter().chain(&request.failure) {
        match &operation.request {
            Some(Op::RequestRange(range)) => has_key(&range.key)?,
            Some(Op::RequestDeleteRange(delete)) => has_key(&delete.key)?,
            Some(Op::RequestPut(put)) => {
                has_key(&put.key)?;
                if put.ignore_value && !put.value.is_empty() {
                    return Err(errors::value_provided());
                }
                if put.ignore_lease && put.lease != 0 {
                    return Err(errors::lease_provided());
                }
            }
            Some(Op::RequestTxn(inner)) => check_parts(inner, left)?,
            None => return Err(errors::key_not_found()),
        }
    }
    Ok(())
}

/// etcd accepts an unknown number and then compares nothing, so the condition would guard no write.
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
    fn of_either(request: &'r TxnRequest) -> Result<Self, Status> {
        let mut writes = Self::of(&request.success)?;
        let other = Self::of(&request.failure)?;
        writes.puts.extend(other.puts);
        writes.deletes.extend(other.deletes);
        Ok(writes)
    }

    /// The writes of one branch. Fails if the branch puts a key twice, or both puts and deletes it.
    ///
    /// etcd compares the puts of a nested transaction with the deletes of earlier siblings only.
    fn of(branch: &'r [RequestOp]) -> Result<Self, Status> {
        let mut writes = Self::default();
        let mut nested = Vec::new();
        let mut puts = Vec::new();
        for operation in branch.iter().filter_map(|operation| operation.request.as_ref()) {
            match operation {
                Op::RequestDeleteRange(delete) => writes.deletes.push(delete),
                Op::RequestTxn(inner) => nested.push(Self::of_either(inner)?),
                Op::RequestPut(put) => puts.push(&put.key),
                Op::RequestRange(_) => {}
            }
        }
        for inner in nested {
            for key in inner.puts {
                writes.put(key)?;
            }
            writes.deletes.extend(inner.deletes);
        }
        for key in puts {
            writes.put(key)?;
        }
        Ok(writes)
    }

    fn put(&mut self, key: &'r Bytes) -> Result<(), Status> {
        let is_deleted = self.deletes.iter().any(|delete| match delete.range_end.is_empty() {
            true => delete.key == key,
            false => (&delete.key..&delete.range_end).contains(&key),
        });
        if is_deleted {
            return Err(errors::duplicate_key());
        }
        let is_new = self.puts.insert(key);
        if is_new { Ok(()) } else { Err(errors::duplicate_key()) }
    }
}
