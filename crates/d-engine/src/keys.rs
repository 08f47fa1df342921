//! Writes, reads and scans, as calls of a node.

use std::time::Duration;

use pentad_client::{Batch, Caller, Consistency, Expiry, Failure, Keys, MESSAGE_BYTES_MAX};

use crate::wire::client_response::Success;
use crate::wire::write_command::Operation;
use crate::wire::{
    ClientResponse, Entry, Policy, ReadRequest, ReadResults, ScanRequest, ScanResponse, WriteRequest,
    WriteResult,
};

pub(crate) async fn write(caller: impl Caller, request: WriteRequest) -> Result<ClientResponse, Failure> {
    let mut batch = Batch::new();
    match request.command.and_then(|command| command.operation) {
        Some(Operation::Insert(insert)) => {
            let expiry = match insert.ttl_secs {
                0 => Expiry::Never,
                secs => Expiry::After(Duration::from_secs(secs)),
            };
            batch.put_expiring(insert.key, insert.value, expiry);
        }
        Some(Operation::Delete(delete)) => {
            batch.delete(delete.key);
        }
        Some(Operation::CompareAndSwap(swap)) => {
            batch = Batch::swapping(&swap.key, swap.expected_value.as_deref(), &swap.new_value);
        }
        None => return Err(Failure::invalid("the write is no insert, delete or compare-and-swap")),
    }
    let succeeded = Keys::new(caller).commit(batch).await?.applied;
    Ok(success(Success::WriteResult(WriteResult { succeeded })))
}

pub(crate) async fn read(caller: impl Caller, request: ReadRequest) -> Result<ClientResponse, Failure> {
    let consistency = match request.consistency_policy.map(Policy::try_from) {
        Some(Ok(Policy::Lease)) => Consistency::Lease,
        Some(Ok(Policy::Eventual)) => Consistency::Eventual,
        // The strongest level also satisfies a policy of a later version.
        Some(Ok(Policy::Linearizable) | Err(_)) | None => Consistency::Linearizable,
    };
    let values = Keys::new(caller).reading(consistency).get_many(request.keys.clone()).await?;
    let found =
        request.keys.into_iter().zip(values).filter_map(|(key, value)| Some(Entry { key, value: value? }));
    Ok(success(Success::ReadData(ReadResults { results: found.collect() })))
}

pub(crate) async fn scan(caller: impl Caller, request: ScanRequest) -> Result<ScanResponse, Failure> {
    let scan = Keys::new(caller).scan_prefix(&request.prefix, MESSAGE_BYTES_MAX).await?;
    let entries = scan.entries.into_iter().map(|(key, value)| Entry { key, value }).collect();
    Ok(ScanResponse { entries, revision: scan.revision })
}

fn success(success: Success) -> ClientResponse {
    ClientResponse { success: Some(success), ..ClientResponse::default() }
}

#[cfg(test)]
mod tests {
    use pentad_client::{ClientApi as _, FailureKind, PAGE_BYTES_MAX};
    use pentad_cluster_backend::Node;

    use super::*;
    use crate::wire::{CompareAndSwap, Delete, Insert, WriteCommand};

    async fn start() -> (tempfile::TempDir, Node) {
        let directory = tempfile::tempdir().unwrap();
        let node = Node::builder(directory.path()).start().unwrap();
        node.ready(Duration::from_secs(60)).await.unwrap();
        (directory, node)
    }

    async fn succeeds(node: &Node, operation: Operation) -> bool {
        let request = WriteRequest { command: Some(WriteCommand { operation: Some(operation) }) };
        write(node, request).await.unwrap() == success(Success::WriteResult(WriteResult { succeeded: true }))
    }

    #[tokio::test]
    async fn only_a_swap_that_misses_does_not_succeed() {
        let (_directory, node) = start().await;
        let insert = Insert { key: "k".into(), value: "".into(), ttl_secs: 3_600 };
        assert!(succeeds(&node, Operation::Insert(insert)).await);
        assert!(Keys::new(&node).describe("k").await.unwrap().unwrap().deadline_ns.is_some());
        assert!(succeeds(&node, Operation::Delete(Delete { key: "missing".into() })).await);
        for (expected_value, hits) in [(None, false), (Some("".into()), true)] {
            let swap = CompareAndSwap { key: "k".into(), expected_value, new_value: "v".into() };
            assert_eq!(succeeds(&node, Operation::CompareAndSwap(swap)).await, hits);
        }
        let request = ReadRequest { keys: vec!["missing".into(), "k".into()], consistency_policy: None };
        let results = vec![Entry { key: "k".into(), value: "v".into() }];
        assert_eq!(read(&node, request).await, Ok(success(Success::ReadData(ReadResults { results }))));
        assert_eq!(
            write(&node, WriteRequest::default()).await.unwrap_err().kind(),
            FailureKind::InvalidInput
        );
    }

    #[tokio::test]
    async fn a_scan_joins_its_pages_up_to_a_limit() {
        let (_directory, node) = start().await;
        for key in ["a/3", "a/1", "b", "a/2"] {
            node.put(key, vec![7; PAGE_BYTES_MAX / 2]).await.unwrap();
        }
        let found = scan(&node, ScanRequest { prefix: "a/".into() }).await.unwrap();
        assert_eq!(found.entries.iter().map(|entry| &entry.key).collect::<Vec<_>>(), ["a/1", "a/2", "a/3"]);
        assert_eq!(found.revision, 4);
        assert_eq!(node.scan_prefix("").await.unwrap().entries.len(), 4);
        let refusal = Keys::new(&node).scan_prefix(b"a/", PAGE_BYTES_MAX).await.unwrap_err();
        assert_eq!(refusal.kind(), FailureKind::LimitExceeded);
    }
}
