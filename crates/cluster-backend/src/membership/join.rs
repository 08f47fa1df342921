//! `Membership`, and the ways in which a node gets into a cluster.
//!
//! A node stores its `Stage` in its identity file. A new node is `Waiting`, and goes one of these ways:
//!
//! | way | method | stages |
//! | --- | --- | --- |
//! | It founds a cluster alone. | `found` | `Founding`, `Member` |
//! | It founds a cluster with other waiting nodes, and invites them. | `bootstrap` | `Founding`, `Member` |
//! | It asks the seeds to admit it. | `join` | `Joined`, `Member` |
//! | A founder or a leader invites it. | `enter` | `Joined`, `Member` |
//!
//! A `Joined` node has its ids. The maintenance loop makes it a `Member` when its log shows it among the
//! members. A `Founding` node has a list of `founders` only if it founds the cluster with others. If no
//! cluster admits a node in `join`, and all its seeds are waiting too, the first voter among them calls
//! `bootstrap`.
//!
//! `greet` names the sender of a greeting, and `greeting_of` does not.
//!
//! Invariants:
//! - The identity names the cluster before the log has any entry of that cluster.
//! - A node that belongs to a cluster never founds, joins or enters another. The same request gets the same
//!   answer again.
//! - If a node is stopped while it founds a cluster with others, it continues with the same founders after
//!   its restart. It never founds a cluster alone then, because the others may already be members.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use pentad_protocol::wire;

use super::changes::Promotion;
use super::claims::LISTEN_TIME;
use super::seeds::Seeds;
use crate::error::{Error, ErrorKind, Result};
use crate::health::Health;
use crate::identity::{Identity, Stage};
use crate::peers::VERSIONS;
use crate::raft::{LEVEL, check_version};
use crate::state::NodeState;
use crate::{env, peers, random};

/// How long another node may take to respond to a greeting or an invitation.
const GREETING_MAX: Duration = Duration::from_secs(5);
/// The pause before a node tries again to join or to found a cluster.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The pause between two warnings of a node that cannot join.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

const CLUSTER_ID_BYTES: usize = 16;

/// The outcome of an attempt to found a cluster with the seeds.
enum FoundingOutcome {
    Done,
    /// Nothing was stored, so the node can still join a cluster.
    Postponed(Error),
}

/// The part of a node that enters a cluster and changes its members.
pub(crate) struct Membership {
    pub(crate) node: Arc<NodeState>,
    pub(super) health: Arc<Health>,
    /// Set if the node has started with an empty directory, and asks for membership.
    pub(crate) seeds: OnceLock<Seeds>,
    /// Held while the node enters a cluster.
    entering: tokio::sync::Mutex<()>,
    /// Held during a membership change by this node.
    pub(crate) changing: Arc<tokio::sync::Mutex<()>>,
}

impl Membership {
    pub(crate) fn new(node: Arc<NodeState>, health: Arc<Health>) -> Self {
        Self { node, health, seeds: OnceLock::new(), entering: Default::default(), changing: Arc::default() }
    }

    /// Founds a cluster of this node alone, or finishes founding it.
    pub(crate) async fn found(self: &Arc<Self>) -> Result<()> {
        let _entering = self.entering.lock().await;
        let me = self.node.me.change(|me| {
            if me.stage == Stage::Waiting {
                me.cluster_id = random::id()?.to_vec().into();
                me.node_id = 1;
                me.stage = Stage::Founding;
            }
            Ok(())
        })?;
        if me.stage != Stage::Founding {
            // The node was invited into a cluster while it was listening for one.
            return Ok(());
        }
        let group = self.node.start_group().await?;
        // The group has a log already if the node was stopped just before the last step.
        if !group.is_used().await? {
            group.initialize(vec![me.as_voter()]).await?;
            tracing::info!(node = me.node_id, "founded a new cluster of one node");
        }
        self.become_member().await
    }

    /// Stores the stage `Member`. From then on the node refuses to start without its Raft log.
    pub(crate) async fn become_member(&self) -> Result<()> {
        // The log must be durable before that stage is stored. A founder may not have synced its first entry
        // yet. A node that has joined has synced the vote for its leader by now.
        if self.node.me.now().stage == Stage::Founding {
            self.node.start_group().await?.sync_first_entry().await?;
        }
        self.node.me.change(|me| {
            me.stage = Stage::Member;
            me.founders.clear();
            Ok(())
        })?;
        Ok(())
    }

    /// Asks the cluster behind the `seeds` for membership, until it responds. Founds that cluster if none
    /// exists, and this node is the designated founder.
    ///
    /// # Errors
    ///
    /// The reason why the cluster refuses the node. While no node responds, this method keeps asking.
    pub(crate) async fn join(self: &Arc<Self>, seeds: Seeds) -> Result<()> {
        let seeds = self.seeds.get_or_init(|| seeds);
        let own_address = self.node.me.now().address.clone();
        let begun = env::now();
        let mut last_warning = None;
        // An invitation also ends the wait.
        while self.node.me.now().stage == Stage::Waiting {
            // The reason why this round has failed, for the warning.
            let mut why = "--join names no other node".to_owned();
            for address in seeds.addresses.iter().filter(|address| **address != own_address) {
                let answer = self.ask_to_join(address, seeds).await;
                // An invitation has overtaken the request.
                if self.node.me.now().stage != Stage::Waiting {
                    if let Ok(answer) = answer {
                        self.return_unused_id(address, &answer).await;
                    }
                    return Ok(());
                }
                match answer {
                    Ok(answer) => return self.enter(&answer.cluster_id, answer.node_id).await,
                    Err(error) if is_final(&error) => return Err(error),
                    Err(error) => why = format!("{address}: {error}"),
                }
            }
            // No cluster has admitted this node, so it may have to found one. It waits first: nodes start in
            // any order, and members that the list omits need this time to contact the node.
            if env::now() - begun >= LISTEN_TIME {
                match self.founders(seeds).await {
                    Ok(Some(founders)) => match self.found_with(&founders).await? {
                        FoundingOutcome::Done => return Ok(()),
                        FoundingOutcome::Postponed(error) => why = error.to_string(),
                    },
                    Ok(None) => {}
                    Err(error) => why = format!("{why}; {error}"),
                }
                if last_warning.is_none_or(|at| env::now() - at >= WARNING_INTERVAL) {
                    let addresses = &seeds.addresses;
                    tracing::warn!(why, ?addresses, "cannot join the cluster yet; retrying");
                    last_warning = Some(env::now());
                }
            }
            env::sleep(RETRY_DELAY).await;
        }
        Ok(())
    }

    /// Founds a cluster of the nodes at `founders`, none of which belonged to a cluster a moment ago. An
    /// error ends the attempt to join for good, unlike `Postponed`. That happens if a founder refuses after
    /// the list is stored, or if this node is *claimed*: a member of an existing cluster has sent a message
    /// to its address.
    async fn found_with(self: &Arc<Self>, founders: &[String]) -> Result<FoundingOutcome> {
        self.check_not_claimed()?;
        match self.bootstrap(founders).await {
            Ok(()) => {}
            // The founders are stored, so this node is bound to them and has to keep trying.
            Err(_) if self.node.me.now().stage == Stage::Founding => self.resume_founding().await?,
            Err(error) => return Ok(FoundingOutcome::Postponed(error)),
        }
        tracing::info!(?founders, "founded a new cluster, because all its nodes were empty");
        Ok(FoundingOutcome::Done)
    }

    /// Asks the node at `address` once to admit this node to its cluster.
    async fn ask_to_join(&self, address: &str, seeds: &Seeds) -> Result<wire::JoinResponse> {
        // A node that is too old would admit this one. Only its greeting shows its version.
        self.greeting_of(address).await?;
        let mut client = peers::cluster_client(self.node.channel(address)?);
        let request = wire::JoinRequest {
            node: Some(self.node.me.now().to_wire()),
            becomes_voter: seeds.becomes_voter,
            level: LEVEL,
        };
        match env::timeout(GREETING_MAX * 2, client.join(request)).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(crate::error::error_of(&status)),
            Err(_) => Err(Error::new(ErrorKind::Unavailable, format!("{address} gave no answer"))),
        }
    }

    /// Removes the learner that a late `answer` from `address` names, unless it is this node. The answer has another
    /// id if the node was invited and removed in the meantime, and that learner would never catch up.
    async fn return_unused_id(&self, address: &str, answer: &wire::JoinResponse) {
        let me = self.node.me.now();
        let id = answer.node_id;
        if answer.cluster_id == me.cluster_id && id == me.node_id {
            return;
        }
        let remove = async {
            // Another cluster may have taken over the address since, and there the id names another node.
            if answer.cluster_id != me.cluster_id {
                return Err(Error::new(ErrorKind::Mismatch, "this node has joined another cluster"));
            }
            let mut client = peers::cluster_client(self.node.channel(address)?);
            match env::timeout(GREETING_MAX * 2, client.remove(wire::RemoveRequest { id })).await {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(status)) => Err(crate::error::error_of(&status)),
                Err(_) => Err(no_answer(address, "no answer in time")),
            }
        };
        if let Err(why) = remove.await {
            tracing::warn!(
                %why,
                "if the cluster at {address} lists this node's address as learner {id}, run `pentad cluster remove {id}` there"
            );
        }
    }

    /// Stores the ids that a cluster has assigned to this node, and starts the Raft group. A repeated call
    /// with the same ids succeeds.
    pub(crate) async fn enter(self: &Arc<Self>, cluster_id: &[u8], node_id: u32) -> Result<()> {
        let _entering = self.entering.lock().await;
        if node_id == 0 || cluster_id.len() != CLUSTER_ID_BYTES {
            return Err(Error::new(ErrorKind::InvalidInput, "the request needs a cluster id and a node id"));
        }
        let mut is_new = false;
        let me = self.node.me.change(|me| {
            if me.stage == Stage::Waiting {
                me.cluster_id = cluster_id.to_vec().into();
                me.node_id = node_id;
                me.stage = Stage::Joined;
                is_new = true;
                return Ok(());
            }
            if me.cluster_id != cluster_id || me.node_id != node_id {
                return Err(already_a_member(me));
            }
            Ok(())
        })?;
        self.node.start_group().await?;
        if is_new {
            tracing::info!(node = me.node_id, "the node has joined the cluster");
        }
        Ok(())
    }

    /// Continues to found the cluster that this node was founding when it was stopped, until all founders
    /// respond.
    ///
    /// # Errors
    ///
    /// The reason why a founder refuses, or a changed address of this node.
    pub(crate) async fn resume_founding(self: &Arc<Self>) -> Result<()> {
        let me = self.node.me.now();
        if !me.founders.contains(&me.address) {
            let text = format!(
                "this node was founding a cluster of {}, but now listens on {}: listen on its earlier \
                 address, or start over with empty directories",
                me.founders.join(", "),
                me.address
            );
            return Err(Error::new(ErrorKind::Mismatch, text));
        }
        tracing::info!(founders = ?me.founders, "the node resumes the founding of its cluster");
        let mut has_warned = false;
        loop {
            match self.bootstrap(&me.founders).await {
                // If only the last step has failed, the maintenance loop makes up for it when it sees the
                // first entry of the log. The founding is then complete.
                Err(_) if self.node.me.now().stage == Stage::Member => return Ok(()),
                Err(error) if !is_final(&error) => {
                    if !has_warned {
                        tracing::warn!(why = %error, "cannot found the cluster yet; retrying");
                        has_warned = true;
                    }
                }
                final_result => return final_result,
            }
            env::sleep(RETRY_DELAY).await;
        }
    }

    /// Founds a cluster of this node and the others at `addresses`, none of which belongs to a cluster yet.
    ///
    /// 1. The node checks that all others respond and wait. If that fails, nothing is stored, and the next
    ///    attempt may use another list.
    /// 2. It stores a new cluster id and the list. From then on every attempt needs the same addresses.
    /// 3. It invites the others. Their positions in the list give their ids.
    /// 4. It writes the first entry of the log, with all founders as voters.
    ///
    /// A failed attempt continues when it is repeated, or by itself when the node starts again.
    pub(crate) async fn bootstrap(self: &Arc<Self>, addresses: &[String]) -> Result<()> {
        let _entering = self.entering.lock().await;
        let me = self.node.me.now();
        let Some(own_position) = addresses.iter().position(|address| *address == me.address) else {
            let text =
                format!("the addresses must include the node that receives the request, {}", me.address);
            return Err(Error::new(ErrorKind::InvalidInput, text));
        };
        check_distinct(addresses)?;
        if me.stage == Stage::Founding && me.founders == addresses {
            // An earlier attempt may have finished except for this last step.
            let group = self.node.start_group().await?;
            if group.is_used().await? {
                return self.become_member().await;
            }
        }
        if me.stage == Stage::Waiting {
            // Check the others first, so that a wrong list does not bind this node.
            for address in addresses.iter().filter(|address| **address != me.address) {
                self.check_founder(address).await?;
            }
        }
        // Store the id of the cluster first, so that a second attempt continues with the same cluster.
        let me = self.node.me.change(|me| begin_founding(me, addresses, founder_id(own_position)))?;
        let members = self.invite_founders(&me, addresses, own_position).await?;
        let group = self.node.start_group().await?;
        if !group.is_used().await? {
            group.initialize(members).await?;
        }
        self.become_member().await
    }

    /// Invites the nodes at `addresses` as voters, except `me` at `own_position`. Returns all founders,
    /// including `me`, as members.
    async fn invite_founders(
        &self,
        me: &Identity,
        addresses: &[String],
        own_position: usize,
    ) -> Result<Vec<wire::MemberInfo>> {
        let mut members = vec![me.as_voter()];
        for (position, address) in addresses.iter().enumerate() {
            if position == own_position {
                continue;
            }
            let id = founder_id(position);
            let node = self.invite(address, id, Promotion::Automatic).await?;
            members.push(wire::MemberInfo {
                id,
                address: node.address,
                store_id: node.store_id,
                incarnation: node.incarnation,
                becomes_voter: true,
            });
        }
        Ok(members)
    }

    /// Checks that the node at `address` responds, advertises that address, and belongs to no cluster.
    async fn check_founder(&self, address: &str) -> Result<()> {
        let node = self.greet(address).await?;
        if node.address != address {
            return Err(address_mismatch(address, &node.address));
        }
        if !node.cluster_id.is_empty() {
            let text =
                format!("the node at {address} already belongs to a cluster; name a node that waits for one");
            return Err(Error::new(ErrorKind::Mismatch, text));
        }
        Ok(())
    }

    /// Invites the node at `address` as member `id` of this cluster. Returns its identity.
    pub(crate) async fn invite(
        &self,
        address: &str,
        id: u32,
        promotion: Promotion,
    ) -> Result<wire::NodeIdentity> {
        let mut client = peers::client(self.node.channel(address)?);
        let becomes_voter = promotion == Promotion::Automatic;
        // The invited node may have no id yet, so the header names the receiver 0.
        let request =
            wire::InviteRequest { header: Some(self.node.me.header(0)), node_id: id, becomes_voter };
        let answer = match env::timeout(GREETING_MAX, client.invite(request)).await {
            Ok(Ok(response)) => response.into_inner(),
            Ok(Err(status)) => return Err(no_answer(address, status.message())),
            Err(_) => return Err(no_answer(address, "no answer in time")),
        };
        if let Some(failure) = answer.failure {
            return Err(failure.into());
        }
        let node = answer.node.ok_or_else(|| no_answer(address, "it sent no identity"))?;
        if node.address != address {
            return Err(address_mismatch(address, &node.address));
        }
        Ok(node)
    }

    /// Introduces this node to the node at `address`, and returns the identity of that node. If that node
    /// knows this one as a member at another address, it checks whether this node has moved.
    pub(crate) async fn greet(&self, address: &str) -> Result<wire::NodeIdentity> {
        let (node, _) = self.exchange_greetings(address, Some(self.node.me.now().to_wire())).await?;
        Ok(node)
    }

    /// Asks the node at `address` for its identity and the rest of its greeting, without introducing this
    /// node.
    pub(super) async fn greeting_of(&self, address: &str) -> Result<(wire::NodeIdentity, wire::Greeting)> {
        self.exchange_greetings(address, None).await
    }

    /// Sends a greeting to `address`, with `me` as the sender if it is given. Returns the identity of the
    /// receiver, and the rest of its answer. Refuses a receiver that is too old.
    async fn exchange_greetings(
        &self,
        address: &str,
        me: Option<wire::NodeIdentity>,
    ) -> Result<(wire::NodeIdentity, wire::Greeting)> {
        let mut client = peers::client(self.node.channel(address)?);
        let greeting =
            wire::Greeting { versions: VERSIONS.to_vec(), node: me, level: LEVEL, ..Default::default() };
        let mut answer = match env::timeout(GREETING_MAX, client.greet(greeting)).await {
            Ok(Ok(response)) => response.into_inner(),
            Ok(Err(status)) => return Err(no_answer(address, status.message())),
            Err(_) => return Err(no_answer(address, "no answer in time")),
        };
        check_version(format_args!("the node at {address}"), answer.level)?;
        let node = answer.node.take().ok_or_else(|| no_answer(address, "it sent no identity"))?;
        Ok((node, answer))
    }
}

fn no_answer(address: &str, why: &str) -> Error {
    Error::new(ErrorKind::Unavailable, format!("the node at {address} does not answer: {why}"))
}

fn check_distinct(addresses: &[String]) -> Result<()> {
    let mut sorted: Vec<&String> = addresses.iter().collect();
    sorted.sort();
    sorted.dedup();
    if sorted.len() != addresses.len() {
        return Err(Error::new(ErrorKind::InvalidInput, "an address is named twice"));
    }
    Ok(())
}

/// The id of the founder at this position in the list of addresses. Ids count from 1.
fn founder_id(position: usize) -> u32 {
    u32::try_from(position + 1).unwrap_or(u32::MAX)
}

/// Makes a waiting node the founder `node_id` of a new cluster. A node that has begun already must have the
/// same `founders`.
fn begin_founding(me: &mut Identity, founders: &[String], node_id: u32) -> Result<()> {
    match me.stage {
        Stage::Waiting => {
            me.cluster_id = random::id()?.to_vec().into();
            me.node_id = node_id;
            me.stage = Stage::Founding;
            me.founders = founders.to_vec();
            Ok(())
        }
        Stage::Founding if me.founders == founders => Ok(()),
        Stage::Founding if !me.founders.is_empty() => {
            let text = format!(
                "this node is founding a cluster of {}, in this order; pass the same list, or start \
                 over with empty directories",
                me.founders.join(", ")
            );
            Err(Error::new(ErrorKind::Mismatch, text))
        }
        _ => Err(already_a_member(me)),
    }
}

/// The error for a node that was reached at `address`, but gives other nodes the address `advertised`.
pub(super) fn address_mismatch(address: &str, advertised: &str) -> Error {
    let text = format!("the node at {address} advertises the address {advertised}; use that address");
    Error::new(ErrorKind::Mismatch, text)
}

/// Whether repeating the request is useless.
fn is_final(error: &Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::Mismatch | ErrorKind::InvalidInput | ErrorKind::Damaged | ErrorKind::Refused
    )
}

fn already_a_member(me: &Identity) -> Error {
    let text = format!(
        "the node at {} is node {} of a cluster already; an empty directory can be added to another one",
        me.address, me.node_id
    );
    Error::new(ErrorKind::Mismatch, text)
}

#[cfg(test)]
mod tests;
