//! Changes the address of a member. The member notifies the others, and the leader updates the membership.
//!
//! A member that was started with `moved` greets the others. A node accepts a new address when the member
//! answers there and not at the old one. So members that have all moved can elect a leader, which writes the
//! addresses into the membership.
//!
//! Invariants: the member keeps its id, its store and its votes. While a node responds at the old address as
//! this member, the node at the new address is a copy, and is refused.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use pentad_protocol::wire;
use pentad_protocol::wire::{MemberInfo, NodeIdentity};

use super::Membership;
use crate::error::{Error, ErrorKind, Result};
use crate::raft::{Group, State};
use crate::{env, peers};

/// How long the member at an old address may take to respond. After that it counts as stopped.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// The pause between two rounds of greetings.
const GREETING_INTERVAL: Duration = Duration::from_millis(500);

/// Whether a node is the given member, whatever its address.
fn is_member(node: &NodeIdentity, member: &MemberInfo) -> bool {
    node.node_id == member.id && node.store_id == member.store_id && node.incarnation == member.incarnation
}

impl Membership {
    /// Whether a node responds at `address` as `member`.
    async fn answers_as(&self, member: &MemberInfo, address: &str) -> bool {
        let answer = env::timeout(ANSWER_MAX, self.greet(address)).await;
        matches!(answer, Ok(Ok(node)) if is_member(&node, member))
    }

    /// Starts to notify the others that this member is no longer at the address they know, `known`, but at
    /// its present one. `seeds` are possible addresses of members that have moved too.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Mismatch`] if a node responds at the old address, which makes this one a copy.
    pub(crate) async fn move_from(self: &Arc<Self>, known: &MemberInfo, seeds: &[String]) -> Result<()> {
        if self.answers_as(known, &known.address).await {
            let text = format!(
                "node {} runs at {}: this directory is a copy of its directory. Start with an empty directory",
                known.id, known.address
            );
            return Err(Error::new(ErrorKind::Mismatch, text));
        }
        tracing::info!(
            from = known.address,
            to = self.node.me.now().address,
            "the node has moved, and notifies the other members"
        );
        // If this node is the leader, it updates its own address in the membership from this note.
        self.node.group()?.addresses().note(known.id, &known.address, &self.node.me.now().address);
        let membership = Arc::clone(self);
        let seeds = seeds.to_vec();
        env::spawn(async move {
            while !membership.node.host.is_closing() {
                let Ok(group) = membership.node.group() else { return };
                let me = membership.node.me.now();
                let state = group.state();
                if state.member(me.node_id).is_none_or(|member| member.info.address == me.address) {
                    return;
                }
                membership.publish_address(&group, &state, &seeds).await;
                env::sleep(GREETING_INTERVAL).await;
            }
        });
        Ok(())
    }

    /// Greets all members once. Learns the addresses of others that have moved from the seeds, and from the
    /// members that respond.
    async fn publish_address(&self, group: &Group, state: &State, seeds: &[String]) {
        let me = self.node.me.now().node_id;
        let others = state.members.iter().map(|member| &member.info).filter(|member| member.id != me);
        let known = others.map(|member| group.addresses().now(member.id, &member.address));
        let asked: BTreeSet<String> = known.chain(seeds.iter().cloned()).collect();
        let answering = self.find_members(group, state, asked.iter()).await;
        let lists = join_all(answering.iter().map(|address| self.members_of(address))).await;
        let learned: BTreeSet<String> =
            lists.into_iter().flatten().filter(|address| !asked.contains(address)).collect();
        self.find_members(group, state, learned.iter()).await;
    }

    /// Greets the nodes at these addresses and records which members they are. Returns the addresses that
    /// responded.
    async fn find_members(
        &self,
        group: &Group,
        state: &State,
        addresses: impl Iterator<Item = &String>,
    ) -> Vec<String> {
        let asked = addresses.map(async |address| {
            // A node that does not respond is greeted again in the next round.
            let node = env::timeout(ANSWER_MAX, self.greet(address)).await.ok()?.ok()?;
            let member =
                state.members.iter().map(|member| &member.info).find(|member| is_member(&node, member));
            if let Some(member) = member {
                group.addresses().note(member.id, &member.address, address);
            }
            Some(address.clone())
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// The addresses of the members, according to the node at `address`.
    async fn members_of(&self, address: &str) -> Vec<String> {
        let Ok(channel) = self.node.channel(address) else { return Vec::new() };
        let mut client = peers::cluster_client(channel);
        let answer = env::timeout(ANSWER_MAX, client.members(wire::MembersRequest {})).await;
        let Ok(Ok(answer)) = answer else { return Vec::new() };
        answer.into_inner().members.into_iter().map(|member| member.address).collect()
    }

    /// Checks the members that claim a new address. If this node is the leader, also writes the confirmed
    /// addresses into the membership.
    pub(crate) fn settle_moves(self: &Arc<Self>, group: &Group, state: &State) {
        self.check_claims(group, state);
        if state.is_leader() && !state.is_changing {
            self.commit_one_move(group, state);
        }
    }

    /// Accepts the new address of each member that answers there, and no longer at its old address.
    fn check_claims(self: &Arc<Self>, group: &Group, state: &State) {
        for (id, address) in group.addresses().take_claims() {
            let Some(member) = state.member(id).map(|member| member.info.clone()) else { continue };
            let membership = Arc::clone(self);
            let group = group.clone();
            env::spawn(async move {
                let known = group.addresses().now(id, &member.address);
                // The member must also respond at the new address.
                if known != address
                    && !membership.answers_as(&member, &known).await
                    && membership.answers_as(&member, &address).await
                {
                    tracing::info!(node = id, from = known, to = address, "a member has moved");
                    group.addresses().note(id, &known, &address);
                }
            });
        }
    }

    /// Starts to write the confirmed address of one moved member into the membership.
    fn commit_one_move(&self, group: &Group, state: &State) {
        let moved = state.members.iter().find_map(|member| {
            let address = group.addresses().now(member.info.id, &member.info.address);
            (address != member.info.address).then(|| MemberInfo { address, ..member.info.clone() })
        });
        let Some(moved) = moved else { return };
        // A membership change in progress comes first.
        let Ok(changing) = Arc::clone(&self.changing).try_lock_owned() else { return };
        let group = group.clone();
        env::spawn(async move {
            let node = moved.id;
            let address = moved.address.clone();
            match group.set_member(moved).await {
                Ok(()) => tracing::info!(node, address, "the cluster knows the new address of a member"),
                Err(error) => {
                    tracing::warn!(node, %error, "cannot commit the new address of a member; retrying")
                }
            }
            drop(changing);
        });
    }

    /// Records the address that a greeting node gives for itself.
    pub(crate) fn note_greeting(&self, node: &NodeIdentity) {
        if let Ok(group) = self.node.group() {
            group.note_address(node);
        }
    }
}
