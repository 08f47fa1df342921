//! A node that owns its temporary directory.

use std::ops::Deref;
use std::pin::Pin;

use pentad_client::wire::Role;
use pentad_cluster_backend::{Node, NodeBuilder};
use pentad_testkit::{PATIENCE, eventually, free_address, until};
use tempfile::TempDir;

/// A future of this crate.
pub type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// A node that can start again with the same files and options.
pub struct Member {
    node: Node,
    builder: NodeBuilder,
    _directory: TempDir,
}

impl Member {
    /// Starts a node, and waits until it has a leader. Needs no runtime.
    pub fn start(options: &dyn Fn(NodeBuilder) -> NodeBuilder) -> Boxed<'static, Self> {
        let directory = tempfile::tempdir().unwrap();
        let builder = options(Node::builder(directory.path()));
        Box::pin(async {
            let node = builder.clone().start().unwrap();
            node.ready(PATIENCE).await.unwrap();
            Self { node, builder, _directory: directory }
        })
    }

    /// Three voters. The first one founds the cluster.
    pub fn three(options: fn(NodeBuilder) -> NodeBuilder) -> Boxed<'static, [Self; 3]> {
        Box::pin(async move {
            let first = Self::start(&|builder| options(builder).listen(free_address()).new_cluster()).await;
            let [second, third] = Self::join_two(&first, options).await;
            [first, second, third]
        })
    }

    /// Two more voters for a cluster of one.
    pub fn join_two(first: &Node, options: fn(NodeBuilder) -> NodeBuilder) -> Boxed<'_, [Self; 2]> {
        Box::pin(async move {
            let address = first.address().unwrap().to_string();
            let join = |builder| options(builder).listen(free_address()).join(&address);
            let joined = [Self::start(&join).await, Self::start(&join).await];
            all_vote(&[first, &joined[0], &joined[1]]).await;
            joined
        })
    }

    /// Starts the node again after its shutdown. Does not wait for a leader.
    pub fn resume(&mut self) {
        self.node = until("the node starts again", || self.builder.clone().start());
    }
}

impl Deref for Member {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.node
    }
}

/// Waits until each node lists all of them as voters.
pub(crate) async fn all_vote(nodes: &[&Node]) {
    for node in nodes {
        eventually("all nodes vote", async || {
            let members = node.members().await.map_err(|error| error.to_string())?.members;
            let voters = members.iter().filter(|member| member.role() != Role::Learner).count();
            (voters == nodes.len()).ok_or(format!("{members:?}"))
        })
        .await;
    }
    if let [first, _, ..] = nodes {
        // A voter is listed from the first step of its promotion. Another change waits for the second step.
        first.remove(u32::MAX).await.expect_err("there is no such member");
    }
}
