//! Starts a node that serves a bucket.

use std::sync::Arc;

use pentad_keyspace::{Consistency, ErrorKind, SharedBucket, wait};

use super::{Node, NodeBuilder};
use crate::bucket::{BucketServer, node_id};
use crate::error::{Error, Result, failure_in};
use crate::identity::{Identity, LocalNode, Stage};
use crate::membership::takeover::Claim;
use crate::random;
use crate::state::{Shared, Storage};

/// The part that a server of a bucket may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BucketRole {
    /// It is the writer, or stands by until the writer stops. It creates a missing store.
    Writer,
    /// It only reads.
    Reader,
}

impl Node {
    /// A node that serves a bucket, and needs no disk. It must [listen](NodeBuilder::listen), because the servers
    /// of a bucket talk to each other. Options and methods for Raft and for the replica do not apply to it; reach
    /// the keys by [`Node::keyspace`] or by a client.
    pub fn bucket_builder(bucket: Arc<dyn SharedBucket>, role: BucketRole) -> NodeBuilder {
        NodeBuilder { bucket: Some((bucket, role)), ..Self::builder("") }
    }
}

impl NodeBuilder {
    pub(super) fn open_bucket(
        &self,
        bucket: &Arc<dyn SharedBucket>,
        role: BucketRole,
        address: String,
    ) -> Result<(Arc<Shared>, Claim)> {
        if address.is_empty() {
            return Err(Error::new(
                crate::ErrorKind::InvalidInput,
                "the server of a bucket needs an address to listen on",
            ));
        }
        let (server, cluster_id) =
            (BucketServer::new(Arc::clone(bucket), role == BucketRole::Reader), random::id()?);
        let open = || {
            let reader = match bucket.open_reader() {
                Err(error) if error.kind() == ErrorKind::StoreNotFound && role == BucketRole::Writer => {
                    // A server that starts at the same time may create the store instead.
                    let created = bucket.open_writer().and_then(|writer| writer.close());
                    bucket.open_reader().map_err(|error| created.err().unwrap_or(error))?
                }
                reader => reader?,
            };
            server.serve(reader, None);
            wait(server.reload(Consistency::Eventual))?;
            Claim::first(&**bucket, cluster_id.to_vec().into())
        };
        let claim = open().map_err(|error| failure_in(&error))?;
        let (node_id, cluster_id) = (node_id(&address), claim.writer.cluster_id.clone());
        let me = LocalNode::in_memory(Identity {
            stage: Stage::Member,
            node_id,
            cluster_id,
            ..Identity::new(address)?
        });
        Ok((Shared::new(me, Storage::Bucket(Arc::new(server)), self.timing, self.limits)?, claim))
    }
}
