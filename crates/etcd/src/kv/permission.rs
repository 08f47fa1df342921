//! Checks a request against the token of its client, and counts it against the token's rate limit.
//!
//! Invariant: the check reads no data, and covers both branches, as in etcd. So a refusal reveals nothing
//! about any key.

use pentad_keyspace::KeyRange;
use pentad_server::Guest;
use tonic::Status;

use crate::errors;
use crate::ranges::range_of;
use crate::wire::{TxnRequest, request_op::Request as Op};

/// Refuses a transaction unless the token permits all its comparisons and operations.
pub(crate) fn check(caller: &Guest, request: &TxnRequest) -> Result<(), Status> {
    check_keys(caller, request)?;
    caller.may_call().map_err(errors::of)
}

/// Refuses a read unless the token permits it.
pub(crate) fn check_read(caller: &Guest, range: &KeyRange) -> Result<(), Status> {
    caller.may_read("", [range.clone()]).and_then(|()| caller.may_call()).map_err(errors::of)
}

/// Refuses a write that reads nothing, unless the token permits it.
pub(crate) fn check_write(caller: &Guest, range: KeyRange) -> Result<(), Status> {
    caller.may_write("", [range]).and_then(|()| caller.may_call()).map_err(errors::of)
}

fn check_keys(caller: &Guest, request: &TxnRequest) -> Result<(), Status> {
    for compare in &request.compare {
        caller.may_read("", [range_of(&compare.key, &compare.range_end)?]).map_err(errors::of)?;
    }
    for operation in request.success.iter().chain(&request.failure) {
        // The transaction refuses an operation of an unknown kind.
        if let Some(operation) = &operation.request {
            check_operation(caller, operation)?;
        }
    }
    Ok(())
}

fn check_operation(caller: &Guest, operation: &Op) -> Result<(), Status> {
    let permitted = match operation {
        Op::RequestPut(put) => {
            let keys = [KeyRange::only(put.key.clone())];
            let also_reads = put.prev_kv || put.lease != 0 || put.ignore_value || put.ignore_lease;
            if also_reads { caller.may_update("", keys) } else { caller.may_write("", keys) }
        }
        Op::RequestDeleteRange(delete) => {
            let keys = [range_of(&delete.key, &delete.range_end)?];
            if delete.prev_kv { caller.may_update("", keys) } else { caller.may_write("", keys) }
        }
        Op::RequestRange(range) => caller.may_read("", [range_of(&range.key, &range.range_end)?]),
        Op::RequestTxn(inner) => return check_keys(caller, inner),
    };
    permitted.map_err(errors::of)
}
