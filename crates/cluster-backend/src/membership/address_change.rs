//! Changes the address of a member that was restarted elsewhere with its directory and the option `moved`.
//!
//! 1. The member checks that no node answers in its name at the old address (`move_from`).
//! 2. It sends greetings with its identity and its new address to the other members until the membership has
//!    that address. Each receiver notes the new address as an unchecked *claim* (`note_greeting`).
//! 3. The maintenance loop of each receiver checks the claim (`settle_moves`): the member must answer at the
//!    new address, and not at the old address. The receiver then keeps the move in memory, in
//!    `Group::addresses`, and uses the new address from then on.
//! 4. The leader writes the new address into the membership.
//!
//! Steps 1 to 3 need no leader. So members that have all moved can find each other, and then elect one.
//!
//! In `Group::addresses`, `note(id, old, new)` records a move. `now(id, address)` follows the recorded moves
//! from `address`, and returns `address` itself if there are none.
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

/// How long a node may take to respond. After that it counts as stopped.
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

    /// Starts to announce the present address of this node. `recorded` is the entry of this node in the
    /// membership, with the old address. `seeds` are possible addresses of members that have moved too.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Mismatch`] if this member responds at the old address, so that this directory is a copy.
    pub(crate) async fn move_from(self: &Arc<Self>, recorded: &MemberInfo, seeds: &[String]) -> Result<()> {
        if self.answers_as(recorded, &recorded.address).await {
            let text = format!(
                "node {} runs at {}: this directory is a copy of its directory. Start with an empty \
                 directory",
                recorded.id, recorded.address
            );
            return Err(Error::new(ErrorKind::Mismatch, text));
        }
        tracing::info!(
            from = recorded.address,
            to = self.node.me.now().address,
            "the node has moved, and notifies the other members"
        );
        // If this node is the leader, it updates its own address in the membership from this note.
        self.node.group()?.addresses().note(recorded.id, &recorded.address, &self.node.me.now().address);
        let membership = Arc::clone(self);
        let seeds = seeds.to_vec();
        env::spawn(async move { membership.announce_until_recorded(&seeds).await });
        Ok(())
    }

    /// Greets the members again and again, until the membership has the new address or no longer has this
    /// node.
    async fn announce_until_recorded(&self, seeds: &[String]) {
        while !self.node.host.is_closing() {
            let Ok(group) = self.node.group() else { return };
            let me = self.node.me.now();
            let state = group.state();
            if state.member(me.node_id).is_none_or(|member| member.info.address == me.address) {
                return;
            }
            self.announce_once(&group, &state, seeds).await;
            env::sleep(GREETING_INTERVAL).await;
        }
    }

    /// Greets all members and `seeds` once, and then the further addresses that the responding nodes list.
    async fn announce_once(&self, group: &Group, state: &State, seeds: &[String]) {
        let me = self.node.me.now().node_id;
        let others = state.members.iter().map(|member| &member.info).filter(|member| member.id != me);
        let member_addresses = others.map(|member| group.addresses().now(member.id, &member.address));
        let greeted: BTreeSet<String> = member_addresses.chain(seeds.iter().cloned()).collect();
        let responding = self.greet_all(&greeted).await;

        // Other members may have moved too, and a responding node may know their new addresses.
        let address_lists = join_all(responding.iter().map(|address| self.members_of(address))).await;
        let learned: BTreeSet<String> =
            address_lists.into_iter().flatten().filter(|address| !greeted.contains(address)).collect();
        self.greet_all(&learned).await;
    }

    /// Greets the nodes at `addresses` at the same time, and returns the addresses that responded. The answer
    /// of a member that has moved too is a claim of its new address.
    async fn greet_all(&self, addresses: &BTreeSet<String>) -> Vec<String> {
        let greetings = addresses.iter().map(async |address| {
            // A node that does not respond is greeted again in the next round.
            let node = env::timeout(ANSWER_MAX, self.greet(address)).await.ok()?.ok()?;
            self.note_greeting(&node);
            Some(address.clone())
        });
        join_all(greetings).await.into_iter().flatten().collect()
    }

    /// The addresses of the members, according to the node at `address`.
    async fn members_of(&self, address: &str) -> Vec<String> {
        let Ok(channel) = self.node.channel(address) else { return Vec::new() };
        let mut client = peers::cluster_client(channel);
        let answer = env::timeout(ANSWER_MAX, client.members(wire::MembersRequest {})).await;
        let Ok(Ok(answer)) = answer else { return Vec::new() };
        answer.into_inner().members.into_iter().map(|member| member.address).collect()
    }

    /// Checks the members that claim a new address. If this node is the leader, also writes a confirmed
    /// address into the membership. The maintenance loop calls this in each round.
    pub(crate) fn settle_moves(self: &Arc<Self>, group: &Group, state: &State) {
        self.check_claims(group, state);
        if state.is_leader() && !state.is_changing {
            self.commit_one_move(group, state);
        }
    }

    /// Accepts the new address of each member that answers there, and no longer at its old address.
    fn check_claims(self: &Arc<Self>, group: &Group, state: &State) {
        for (id, new_address) in group.addresses().take_claims() {
            let Some(member) = state.member(id).map(|member| member.info.clone()) else { continue };
            let membership = Arc::clone(self);
            let group = group.clone();
            env::spawn(async move {
                let old_address = group.addresses().now(id, &member.address);
                if old_address == new_address {
                    return;
                }
                if membership.answers_as(&member, &old_address).await {
                    // The member has not moved, so the claim comes from a copy of its directory.
                    return;
                }
                if membership.answers_as(&member, &new_address).await {
                    tracing::info!(node = id, from = old_address, to = new_address, "a member has moved");
                    group.addresses().note(id, &old_address, &new_address);
                }
            });
        }
    }

    /// Starts to write the confirmed address of one moved member into the membership.
    fn commit_one_move(&self, group: &Group, state: &State) {
        let Some(moved) = first_moved_member(group, state) else { return };
        // A membership change in progress comes first.
        let Ok(change_guard) = Arc::clone(&self.changing).try_lock_owned() else { return };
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
            drop(change_guard);
        });
    }

    /// Takes the greeting of `node`. If it names a member at another address than the known one, notes that
    /// claim for `settle_moves`.
    pub(crate) fn note_greeting(&self, node: &NodeIdentity) {
        if let Ok(group) = self.node.group() {
            group.note_address(node);
        }
    }
}

/// The first member whose confirmed address is not in the membership yet. The result has the new address.
fn first_moved_member(group: &Group, state: &State) -> Option<MemberInfo> {
    for member in &state.members {
        let address = group.addresses().now(member.info.id, &member.info.address);
        if address != member.info.address {
            return Some(MemberInfo { address, ..member.info.clone() });
        }
    }
    None
}
