//! The writes, reads and scans of d-engine's clients.
//!
//! The gRPC service calls these functions with the `Keyspace` of an admitted client, which is Pentad's
//! interface to its keys. Each function translates the request into one call of the keyspace, and the result
//! into d-engine's response.

use std::time::Duration;

use futures_util::TryStreamExt as _;
use pentad_keyspace::tables::plain_view;
use pentad_keyspace::{
    At, Batch, Consistency, Error, ErrorKind, Expect, Expiry, KeyRange, Keyspace, Lookup, Result, Row, Scan,
};

use crate::wire::client_response::Success;
use crate::wire::write_command::Operation;
use crate::wire::{
    ClientResponse, Entry, Policy, ReadRequest, ReadResults, ScanResponse, WriteRequest, WriteResult,
};

/// Commits a write command as one batch. The response says `succeeded: false` if a compare-and-swap has
/// missed, and then nothing is written.
pub(crate) async fn write(keyspace: &dyn Keyspace, request: WriteRequest) -> Result<ClientResponse> {
    let mut batch = Batch::new();
    let mut commands = vec![request.command.unwrap_or_default()];
    // Batches may nest. The commands form a stack whose top is the next operation.
    while let Some(command) = commands.pop() {
        let unknown = || Error::new(ErrorKind::InvalidInput, "the write has an unknown operation");
        match command.operation.ok_or_else(unknown)? {
            Operation::Insert(put) => {
                let expiry: Expiry = match put.ttl_secs {
                    0 => Expiry::Never,
                    seconds => Duration::from_secs(seconds).into(),
                };
                batch.put_content(put.key, put.value, expiry);
            }
            Operation::Delete(delete) => {
                batch.delete(delete.key);
            }
            Operation::CompareAndSwap(swap) => {
                batch.when(&swap.key, swap.expected_value.map_or(Expect::Absent, Expect::Value));
                batch.put(swap.key, swap.new_value);
            }
            Operation::Batch(nested) => commands.extend(nested.ops.into_iter().rev()),
        }
    }
    let succeeded = keyspace.commit(batch).await?.applied;
    Ok(success(Success::WriteResult(WriteResult { succeeded })))
}

/// Reads the keys of a request. The response leaves out the absent keys.
pub(crate) async fn read(keyspace: &dyn Keyspace, request: ReadRequest) -> Result<ClientResponse> {
    let consistency = match request.consistency_policy.map(Policy::try_from) {
        Some(Ok(Policy::Lease)) => Consistency::Lease,
        Some(Ok(Policy::Eventual)) => Consistency::Eventual,
        // An unknown policy comes from a later version. The strongest level satisfies it too.
        Some(Ok(Policy::Linearizable) | Err(_)) | None => Consistency::Linearizable,
    };
    let lookups = Vec::from_iter(request.keys.iter().map(|key| Lookup::Key(key)));
    let values = keyspace.get_many(&lookups, consistency).await?;
    let found =
        request.keys.into_iter().zip(values).filter_map(|(key, value)| Some(Entry { key, value: value? }));
    Ok(success(Success::ReadData(ReadResults { results: found.collect() })))
}

/// Reads all rows of a prefix at one commit, whose sequence is the `revision`. They go into one message, so
/// the scan fails if its keys and values exceed `bytes_max`.
pub(crate) async fn scan(keyspace: &dyn Keyspace, prefix: &[u8], bytes_max: usize) -> Result<ScanResponse> {
    let scan = Scan::new(KeyRange::prefix(prefix));
    let view = plain_view(keyspace.view(At::NOW).await?, keyspace.name(), &scan.range).await?;
    let (revision, mut rows) = (view.sequence(), view.scan(scan));
    let mut entries = Vec::new();
    let mut bytes = 0;
    while let Some((key, value)) = rows.try_next().await?.map(Row::into_pair) {
        bytes += key.len() + value.len();
        if bytes > bytes_max {
            let text = format!("the scan exceeds the limit of {bytes_max} bytes: use a longer prefix");
            return Err(Error::new(ErrorKind::LimitExceeded, text));
        }
        entries.push(Entry { key, value });
        // The rows may always be ready, so let other tasks run during a long scan.
        tokio::task::coop::consume_budget().await;
    }
    Ok(ScanResponse { entries, revision })
}

fn success(success: Success) -> ClientResponse {
    ClientResponse { success: Some(success), ..ClientResponse::default() }
}

#[cfg(test)]
mod tests {
    use pentad_client::{ClientApi as _, PAGE_BYTES_MAX};
    use pentad_cluster_backend::Node;

    use super::*;
    use crate::wire::{CompareAndSwap, Delete, Insert, WriteCommand};

    async fn start() -> (tempfile::TempDir, Node) {
        let directory = tempfile::tempdir().unwrap();
        let node = Node::builder(directory.path()).start().unwrap();
        node.ready(Duration::from_secs(60)).await.unwrap();
        (directory, node)
    }

    /// Writes one operation, and returns whether the response reports success.
    async fn succeeds(node: &Node, operation: Operation) -> bool {
        let request = WriteRequest { command: Some(WriteCommand { operation: Some(operation) }) };
        write(&*node.keyspace(), request).await.unwrap()
            == success(Success::WriteResult(WriteResult { succeeded: true }))
    }

    #[tokio::test]
    async fn f47_a_scan_leaves_out_the_rows_of_tables() {
        use pentad_keyspace::tables::{CATALOG, catalog_key};

        let (_directory, node) = start().await;
        node.keyspace().open_namespace(CATALOG).await.unwrap();
        let mut batch = Batch::new();
        batch.put("user:1", "plain").put("users\0\x01", "row");
        batch.in_namespace(CATALOG).put(catalog_key("", b"users\0"), "u8");
        node.keyspace().commit(batch).await.unwrap();
        let found = scan(&*node.keyspace(), b"user", PAGE_BYTES_MAX).await.unwrap();
        assert_eq!(Vec::from_iter(found.entries.into_iter().map(|entry| entry.key)), ["user:1"]);
    }

    #[tokio::test]
    async fn only_a_swap_that_misses_does_not_succeed() {
        let (_directory, node) = start().await;

        // An insert keeps its time to live, and the delete of a missing key succeeds.
        let insert = Insert { key: "k".into(), value: "".into(), ttl_secs: 3_600 };
        assert!(succeeds(&node, Operation::Insert(insert)).await);
        let key = pentad_keyspace::Lookup::Key(b"k");
        let info = node.keyspace().info(key, pentad_keyspace::Consistency::Linearizable).await.unwrap();
        assert!(info.unwrap().deadline.is_some());
        assert!(succeeds(&node, Operation::Delete(Delete { key: "missing".into() })).await);

        // The key has an empty value, which differs from an absent key.
        for (expected_value, hits) in [(None, false), (Some("".into()), true)] {
            let swap = CompareAndSwap { key: "k".into(), expected_value, new_value: "v".into() };
            assert_eq!(succeeds(&node, Operation::CompareAndSwap(swap)).await, hits);
        }

        // A read leaves out the missing key.
        let request = ReadRequest { keys: vec!["missing".into(), "k".into()], consistency_policy: None };
        let results = vec![Entry { key: "k".into(), value: "v".into() }];
        assert_eq!(
            read(&*node.keyspace(), request).await.unwrap(),
            success(Success::ReadData(ReadResults { results }))
        );

        // A write without an operation is refused.
        let refusal = write(&*node.keyspace(), WriteRequest::default()).await.unwrap_err();
        assert_eq!(refusal.kind(), ErrorKind::InvalidInput);

        // A batch as d-engine encodes it: it inserts `n` and deletes `k`. It is the third commit, after the
        // insert and the swap.
        let batch = b"\x12\x13\x22\x11\x0a\x08\x0a\x06\x0a\x01n\x12\x01v\x0a\x05\x12\x03\x0a\x01k";
        write(&*node.keyspace(), prost::Message::decode(&batch[..]).unwrap()).await.unwrap();
        let remaining = node.scan_prefix("").await.unwrap();
        assert_eq!((remaining.entries, remaining.revision), (vec![("n".into(), "v".into())], 3));
    }

    #[tokio::test]
    async fn a_scan_joins_its_pages_up_to_a_limit() {
        let (_directory, node) = start().await;
        // Each value fills half a page, so the three rows of the prefix need several pages.
        for key in ["a/3", "a/1", "b", "a/2"] {
            node.put(key, vec![7; PAGE_BYTES_MAX / 2]).await.unwrap();
        }

        let found = scan(&*node.keyspace(), b"a/", usize::MAX).await.unwrap();
        assert_eq!(found.entries.iter().map(|entry| &entry.key).collect::<Vec<_>>(), ["a/1", "a/2", "a/3"]);
        assert_eq!(found.revision, 4);
        assert_eq!(node.scan_prefix("").await.unwrap().entries.len(), 4);

        let refusal = scan(&*node.keyspace(), b"a/", PAGE_BYTES_MAX).await.unwrap_err();
        assert_eq!(refusal.kind(), ErrorKind::LimitExceeded);
    }
}
