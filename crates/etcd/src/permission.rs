//! Checks a request against the token of its client, and counts it against the token's rate limit.
//!
//! Invariant: the check reads no data, and covers both branches, as in etcd. So a refusal reveals nothing
//! about any key.

use pentad_cluster_backend::Guest;
use pentad_keyspace::KeyRange;
use tonic::Status;

use crate::ranges::range_of;
use crate::wire::{TxnRequest, request_op::Request as Op};
use crate::{fault, leases};

/// Refuses a transaction unless the token permits all its comparisons and operations.
pub(crate) fn check(guest: &Guest, request: &TxnRequest) -> Result<(), Status> {
    check_keys(guest, request)?;
    guest.may_call().map_err(fault::of)
}

/// Refuses a read unless the token permits it.
pub(crate) fn check_read(guest: &Guest, range: &KeyRange) -> Result<(), Status> {
    guest.may_read("", [range.clone()]).and_then(|()| guest.may_call()).map_err(fault::of)
}

/// Refuses the use of a lease unless the token permits it.
pub(crate) fn check_lease(guest: &Guest, id: i64) -> Result<(), Status> {
    guest.may_read(leases::NAMESPACE, [KeyRange::only(leases::record(id))]).map_err(fault::of)
}

fn check_keys(guest: &Guest, request: &TxnRequest) -> Result<(), Status> {
    for compare in &request.compare {
        guest.may_read("", [range_of(&compare.key, &compare.range_end)?]).map_err(fault::of)?;
    }
    let write =
        |range, reads| if reads { guest.may_update("", [range]) } else { guest.may_write("", [range]) };
    for operation in request.success.iter().chain(&request.failure) {
        match &operation.request {
            Some(Op::RequestPut(put)) => {
                if put.lease != 0 {
                    check_lease(guest, put.lease)?;
                }
                write(KeyRange::only(put.key.clone()), put.prev_kv || put.ignore_value || put.ignore_lease)
            }
            Some(Op::RequestDeleteRange(delete)) => {
                write(range_of(&delete.key, &delete.range_end)?, delete.prev_kv)
            }
            Some(Op::RequestRange(range)) => guest.may_read("", [range_of(&range.key, &range.range_end)?]),
            Some(Op::RequestTxn(inner)) => Ok(check_keys(guest, inner)?),
            // The transaction refuses an operation of an unknown kind.
            None => Ok(()),
        }
        .map_err(fault::of)?;
    }
    Ok(())
}
