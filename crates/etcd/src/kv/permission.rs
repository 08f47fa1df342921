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
    let write =
        |range, reads| if reads { caller.may_update("", [range]) } else { caller.may_write("", [range]) };
    for operation in request.success.iter().chain(&request.failure) {
        match &operation.request {
            Some(Op::RequestPut(put)) => write(
                KeyRange::only(put.key.clone()),
                put.prev_kv || put.lease != 0 || put.ignore_value || put.ignore_lease,
            ),
            Some(Op::RequestDeleteRange(delete)) => {
                write(range_of(&delete.key, &delete.range_end)?, delete.prev_kv)
            }
            Some(Op::RequestRange(range)) => caller.may_read("", [range_of(&range.key, &range.range_end)?]),
            Some(Op::RequestTxn(inner)) => Ok(check_keys(caller, inner)?),
            // The transaction refuses an operation of an unknown kind.
            None => Ok(()),
        }
        .map_err(errors::of)?;
    }
    Ok(())
}
