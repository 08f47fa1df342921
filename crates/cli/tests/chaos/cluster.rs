//! Three members and a spare node, with encrypted connections.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use pentad_client::security::{CA, Connector, Credentials, Role};
use pentad_client::wire::keys_client::KeysClient;
use pentad_client::{Client, ClientApi as _, Security, wire};
use pentad_testkit::{eventually, free_port};
use tonic::transport::{Channel, Endpoint};

use crate::machine::Machine;
use crate::node::Node;
use crate::replica;
use crate::settings::{self};

const NODES: usize = 4;

pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Node>,
    /// The indexes in `nodes` of the nodes that should run.
    pub(crate) members: Vec<usize>,
    security: Security,
}

fn certs(directory: &Path, arguments: &[&str]) {
    let output =
        Command::new(settings::program()).current_dir(directory).arg("certs").args(arguments).output();
    assert!(output.as_ref().unwrap().status.success(), "{output:?}");
}

impl Cluster {
    /// Starts three voters in `directory`, on machines of their own or on the loopback.
    pub(crate) async fn start(directory: &Path, has_machines: bool) -> Self {
        certs(directory, &["ca", "ca"]);
        fs::copy(directory.join("ca").join(CA), directory.join(CA)).unwrap();
        if has_machines {
            Machine::create_network();
        }
        let node = |number: usize| {
            let home = directory.join(number.to_string());
            fs::create_dir_all(home.join("disk")).unwrap();
            let machine = has_machines.then(|| Machine::new(number, &home));
            let host = machine.as_ref().map_or_else(|| "127.0.0.1".to_owned(), Machine::host);
            let port = if has_machines { 7420 } else { free_port() };
            certs(&home, &["node", "--ca", "../ca", "--out", "certs", &host]);
            Node::new(format!("{host}:{port}"), machine, home)
        };
        let nodes = (1..=NODES).map(node).collect();
        let mut cluster = Self { nodes, members: vec![0, 1, 2], security: Security::new().certs(directory) };
        cluster.nodes[0].start(&["--new-cluster".to_owned()]);
        cluster.start_stopped();
        cluster.wait_for_service().await;
        cluster
    }

    pub(crate) fn start_stopped(&mut self) {
        for &member in &self.members {
            let others = self.members.iter().filter(|other| **other != member);
            let joins: Vec<_> =
                others.map(|&other| format!("--join={}", self.nodes[other].address)).collect();
            if !self.nodes[member].is_started() {
                self.nodes[member].start(&joins);
            }
        }
    }

    /// A new client that knows all members.
    pub(crate) async fn client(&self) -> Client {
        eventually("a client connects", async || {
            let addresses = self.members.iter().map(|&member| &self.nodes[member].address);
            let builder = Client::builder().security(self.security.clone()).deadline(Duration::from_secs(4));
            builder.connect(addresses).await
        })
        .await
    }

    /// A connection that stays with one node, unlike a client.
    pub(crate) fn pinned(&self, node: usize) -> KeysClient<Channel> {
        let credentials = Credentials::load(&self.security, Role::Client).unwrap().unwrap();
        let endpoint = Endpoint::try_from(format!("http://{}", self.nodes[node].address)).unwrap();
        let connector = Connector::new(credentials, None, Duration::from_secs(1));
        KeysClient::new(endpoint.timeout(Duration::from_secs(6)).connect_with_connector_lazy(connector))
    }

    /// Waits until the cluster accepts writes, and all members vote. Returns the leader.
    pub(crate) async fn wait_for_service(&mut self) -> usize {
        let client = self.client().await;
        eventually("the cluster serves", async || {
            for node in &mut self.nodes {
                assert_eq!(node.exit_status(), None, "{} has ended by itself", node.address);
            }
            client.put("probe", "1").await.map_err(|error| error.to_string())?;
            let members = client.cluster().members().await.map_err(|error| error.to_string())?.members;
            let votes = |member: &wire::Member| member.reachable && member.role() != wire::Role::Learner;
            let leader = members.iter().find(|member| member.role() == wire::Role::Leader);
            leader
                .filter(|_| members.len() == self.members.len() && members.iter().all(votes))
                .and_then(|leader| self.nodes.iter().position(|node| node.address == leader.address))
                .ok_or(format!("the members are {members:?}"))
        })
        .await
    }

    /// Waits until all members have equal contents.
    pub(crate) async fn wait_for_agreement(&self) {
        eventually("the nodes agree", async || {
            let mut states = Vec::new();
            for &member in &self.members {
                states.push(replica::contents(self.pinned(member)).await);
            }
            let are_equal = states.iter().all(|state| state.is_some() && *state == states[0]);
            are_equal.ok_or_else(|| format!("the nodes differ: {states:?}"))
        })
        .await;
    }
}
