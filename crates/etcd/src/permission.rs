//! Checks a transaction against the token of its client.
//!
//! Invariant: the check looks at no data, and covers both branches, as in etcd. So a refusal reveals nothing
//! about any key.

use pentad_client::wire::{Bounds, RangeRequest, WriteRequest, call};
use pentad_client::{Batch, Expect};
use pentad_cluster_backend::Guest;
use tonic::Status;

use crate::rows::Span;
use crate::wire::{TxnRequest, request_op::Request as Op};
use crate::{fault, leases};

/// Refuses a transaction unless the token permits all its comparisons and operations.
pub(crate) fn check(guest: &Guest, request: &TxnRequest) -> Result<(), Status> {
    for compare in &request.compare {
        check_read(guest, Span::new(&compare.key, &compare.range_end)?.bounds())?;
    }
    for operation in request.success.iter().chain(&request.failure) {
        let mut batch = Batch::new();
        let reads = match &operation.request {
            Some(Op::RequestPut(put)) => {
                batch.put(&put.key, "");
                if put.lease != 0 {
                    batch.in_namespace(leases::NAMESPACE).require(leases::record(put.lease), Expect::Present);
                }
                put.prev_kv || put.ignore_value || put.ignore_lease
            }
            Some(Op::RequestDeleteRange(delete)) => {
                batch.delete_range(Span::new(&delete.key, &delete.range_end)?.bounds());
                delete.prev_kv
            }
            Some(Op::RequestRange(range)) => {
                check_read(guest, Span::new(&range.key, &range.range_end)?.bounds())?;
                continue;
            }
            Some(Op::RequestTxn(inner)) => {
                check(guest, inner)?;
                continue;
            }
            // The transaction refuses an operation of an unknown kind.
            None => continue,
        };
        if reads {
            batch.with_previous();
        }
        let write = WriteRequest { write: Some(batch.into()), request: None };
        guest.permits(&call::Kind::Write(write)).map_err(fault::of)?;
    }
    Ok(())
}

fn check_read(guest: &Guest, bounds: Bounds) -> Result<(), Status> {
    let range = RangeRequest { bounds: Some(bounds), ..RangeRequest::default() };
    guest.permits(&call::Kind::Range(range)).map_err(fault::of)
}
