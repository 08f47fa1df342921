//! A cluster whose nodes are killed and started again.

use std::path::PathBuf;

use pentad_cluster_backend::{Node, NodeBuilder};
use pentad_testkit::{PATIENCE, eventually, free_address};
use tempfile::TempDir;

use crate::digest::digest;
use crate::member::{Boxed, all_vote};

/// Nodes with numbers from 0 and ids from 1. Their directories and addresses stay when they are killed.
pub struct Cluster {
    nodes: Vec<Option<Node>>,
    builders: Vec<NodeBuilder>,
    addresses: Vec<String>,
    directory: TempDir,
}

impl Cluster {
    /// Starts one node, lets the others join, and waits until all vote. `options` gets the number and the
    /// address of each node.
    pub fn start(
        count: usize,
        options: &dyn Fn(NodeBuilder, usize, &str) -> NodeBuilder,
    ) -> Boxed<'static, Self> {
        let (addresses, directory) =
            ((0..count).map(|_| free_address()).collect(), tempfile::tempdir().unwrap());
        let mut cluster = Self { nodes: Vec::new(), builders: Vec::new(), addresses, directory };
        for (number, address) in cluster.addresses.iter().enumerate() {
            cluster.builders.push(options(
                Node::builder(cluster.path(number)).listen(address),
                number,
                address,
            ));
        }
        Box::pin(async move {
            for (number, builder) in cluster.builders.iter().cloned().enumerate() {
                let builder =
                    if number == 0 { builder.new_cluster() } else { builder.join(cluster.address(0)) };
                let node = builder.start().unwrap();
                // One after the other, so that their ids have this order.
                node.ready(PATIENCE).await.unwrap();
                cluster.nodes.push(Some(node));
            }
            all_vote(&Vec::from_iter(cluster.all())).await;
            cluster
        })
    }

    /// The directory of a node. Higher numbers give unused paths.
    pub fn path(&self, number: usize) -> PathBuf {
        self.directory.path().join(format!("node-{number}"))
    }

    /// The address of a node.
    pub fn address(&self, number: usize) -> String {
        self.addresses[number].clone()
    }

    /// The addresses of all nodes.
    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// A running node.
    pub fn node(&self, number: usize) -> &Node {
        self.nodes[number].as_ref().expect("it runs")
    }

    /// The running nodes.
    pub fn all(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().flatten()
    }

    /// Drops a node without a shutdown.
    pub fn kill(&mut self, number: usize) {
        self.nodes[number] = None;
    }

    /// Shuts a node down if it runs, and drops it.
    pub fn stop(&mut self, number: usize) -> Boxed<'_, ()> {
        Box::pin(async move {
            if let Some(node) = self.nodes[number].take() {
                node.shutdown().await;
            }
        })
    }

    /// Starts a node again in its directory and at its address. Does not wait for a leader.
    pub fn restart(&mut self, number: usize) -> Boxed<'_, ()> {
        Box::pin(async move {
            let start = async || self.builders[number].clone().start();
            self.nodes[number] = Some(eventually("its files and its address are free", start).await);
        })
    }

    /// Makes a node the leader. On a busy machine an election may have replaced the first one.
    pub fn lead(&self, number: usize) -> Boxed<'_, ()> {
        let id = u32::try_from(number + 1).ok();
        Box::pin(eventually("the node leads", async move || {
            self.node(number).transfer_leadership(id).await.is_ok()
                && self.all().all(|node| node.status().leader_id == id)
        }))
    }

    /// Waits until all running nodes have the same state at the same index.
    pub fn agree(&self) -> Boxed<'_, ()> {
        Box::pin(eventually("all nodes have the same", async move || {
            let digests: Vec<_> = self.all().map(digest).collect();
            digests.iter().all(|digest| *digest == digests[0])
        }))
    }
}
