//! Reads the contents of a single node. A client cannot do this, because it also asks the other nodes.

use pentad_client::wire::keys_client::KeysClient;
use pentad_client::wire::{Consistency, RangeRequest, Row};
use tonic::transport::Channel;

/// The contents of the replica behind `keys`, deadlines included, and their commit; `None` if it does not
/// answer.
pub(crate) async fn contents(mut keys: KeysClient<Channel>) -> Option<(u64, Vec<Row>)> {
    let mut request = RangeRequest {
        // The addressed node answers from its own data.
        consistency: Consistency::Eventual.into(),
        deadlines: true,
        one_view: true,
        ..RangeRequest::default()
    };
    let mut rows = Vec::new();
    loop {
        let page = keys.range(request.clone()).await.ok()?.into_inner();
        rows.extend(page.rows);
        if page.token.is_empty() {
            return Some((page.applied_sequence, rows));
        }
        request.token = page.token;
    }
}
