//! The nodes that a client knows, and the probable leader. Each attempt of a call gets its node from here.
//!
//! The list holds one `Link`, a connection, for each node. It starts with the *named* nodes, whose addresses
//! the user gave. The `learn_` methods add what the nodes report: the id of the cluster, its members and its
//! leader. `leader_or_next` chooses the leader, and `next` spreads calls over the nodes in round-robin order.
//! Both avoid nodes that have just failed.
//!
//! Invariant: this knowledge saves time but is never needed for correctness: every node serves every call, by
//! forwarding it if necessary. The named nodes are kept, whatever the members of the cluster are. So the list
//! is never empty.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use bytes::Bytes;
use pentad_protocol::wire::{Failure, LeaderHint, MembersResponse};

use super::address::Dialer;
use super::home_runtime::HomeRuntime;
use super::link::{Link, Readiness};

/// The known nodes.
#[derive(Debug)]
pub(super) struct KnownNodes {
    state: RwLock<State>,
    /// The number of named nodes. Their links come first in the list.
    pub(super) named: usize,
    /// Makes the connections to the nodes.
    pub(super) dialer: Dialer,
    /// Runs the connections to the nodes.
    pub(super) runtime: HomeRuntime,
    /// Round-robin position.
    turn: AtomicUsize,
}

#[derive(Debug)]
struct State {
    links: Vec<Arc<Link>>,
    /// The node that was last reported as the leader.
    leader: Option<Arc<Link>>,
    /// Empty until a node has reported it.
    cluster_id: Bytes,
}

impl KnownNodes {
    /// Starts with the nodes at `addresses`, and with no known leader.
    pub(super) fn new(addresses: &[String], dialer: Dialer) -> Result<Self, Failure> {
        let mut links: Vec<Arc<Link>> = Vec::new();
        for address in addresses {
            if links.iter().all(|link| link.address() != address) {
                links.push(Arc::new(Link::new(address, &dialer)?));
            }
        }
        if links.is_empty() {
            return Err(Failure::invalid("a client needs the address of at least one node"));
        }
        let named = links.len();
        // The round robin starts at a random node, so that clients that start together use different nodes.
        // Without random bytes it starts at the first node, which is still correct.
        let mut random_byte = [0];
        _ = getrandom::fill(&mut random_byte);
        let turn = AtomicUsize::new(usize::from(random_byte[0]));
        let state = State { links, leader: None, cluster_id: Bytes::new() };
        Ok(Self { state: RwLock::new(state), named, dialer, runtime: HomeRuntime::current(), turn })
    }

    /// Copies the nodes, the leader and the id of the cluster. The copy has new connections on the present
    /// runtime.
    pub(super) fn twin(&self) -> Result<Self, Failure> {
        let state = self.read();
        let addresses: Vec<_> = state.links.iter().map(|link| link.address().to_owned()).collect();
        let twin = Self { named: self.named, ..Self::new(&addresses, self.dialer.clone())? };
        twin.learn_cluster(&state.cluster_id);
        // `learn_leader` reads only the address of a hint, so any id will do.
        let leader =
            state.leader.as_ref().map(|leader| LeaderHint { id: 0, address: leader.address().to_owned() });
        twin.learn_leader(leader.as_ref());
        Ok(twin)
    }

    /// All known nodes.
    pub(super) fn links(&self) -> Vec<Arc<Link>> {
        self.read().links.clone()
    }

    /// Whether only one node is known.
    pub(super) fn is_single(&self) -> bool {
        self.read().links.len() == 1
    }

    /// The id of the cluster; empty if unknown.
    pub(super) fn cluster_id(&self) -> Bytes {
        self.read().cluster_id.clone()
    }

    /// The leader, or the next node if the leader is unknown or has just failed.
    pub(super) fn leader_or_next(&self) -> Arc<Link> {
        let leader = self.read().leader.clone();
        leader.filter(|leader| leader.readiness() == Readiness::Ready).unwrap_or_else(|| self.next())
    }

    /// The next node in turn. It passes over a node that has just failed or is silent, if there is a better
    /// one.
    pub(super) fn next(&self) -> Arc<Link> {
        self.next_avoiding(&[])
    }

    /// The next node in turn. A node at one of the addresses `avoided` is chosen only if all other nodes are
    /// avoided or silent.
    pub(super) fn next_avoiding(&self, avoided: &[String]) -> Arc<Link> {
        let state = self.read();
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let count = state.links.len();
        let in_turn = (0..count).map(|step| &state.links[turn.wrapping_add(step) % count]);
        // The smallest key wins, and `false` sorts before `true`. Among equal keys, the first node in turn
        // wins.
        let best = in_turn.min_by_key(|link| {
            let readiness = link.readiness();
            let is_silent = readiness == Readiness::Silent;
            let is_avoided = avoided.iter().any(|address| address == link.address());
            (is_silent, is_avoided, readiness)
        });
        Arc::clone(best.expect("there is a node at least"))
    }

    /// Stores the id of the cluster.
    pub(super) fn learn_cluster(&self, cluster_id: &Bytes) {
        self.write().cluster_id = cluster_id.clone();
    }

    /// Stores the leader that `hint` names, and returns whether it differs from the stored leader. Without a
    /// hint or a valid address, the client forgets its leader and the result is false.
    pub(super) fn learn_leader(&self, hint: Option<&LeaderHint>) -> bool {
        let mut state = self.write();
        let previous_address = state.leader.as_ref().map(|leader| leader.address().to_owned());
        let Some(hint) = hint.filter(|hint| !hint.address.is_empty()) else {
            state.leader = None;
            return false;
        };
        if previous_address.as_deref() == Some(&hint.address) {
            return false;
        }
        state.leader = self.find_or_add_link(&mut state, &hint.address);
        state.leader.is_some()
    }

    /// Stores the members and their leader: adds new members, and removes former ones unless they are named
    /// nodes. Returns false, and changes nothing, if the response comes from another cluster.
    pub(super) fn learn_members(&self, response: &MembersResponse) -> bool {
        let mut state = self.write();
        if state.cluster_id.is_empty() {
            state.cluster_id = response.cluster_id.clone();
        } else if state.cluster_id != response.cluster_id {
            return false;
        }

        for member in &response.members {
            // A member without a valid address gets no link.
            self.find_or_add_link(&mut state, &member.address);
        }
        let is_member = |link: &Link| response.members.iter().any(|member| member.address == link.address());
        let mut index = 0;
        state.links.retain(|link| {
            let is_named = index < self.named;
            index += 1;
            is_named || is_member(link)
        });

        let leader = response.members.iter().find(|member| Some(member.id) == response.leader_id);
        state.leader = leader.and_then(|leader| self.find_or_add_link(&mut state, &leader.address));
        true
    }

    fn read(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// The link to `address`, which is added to the list if it is new; `None` if the address is invalid.
    fn find_or_add_link(&self, state: &mut State, address: &str) -> Option<Arc<Link>> {
        if let Some(link) = state.links.iter().find(|link| link.address() == address) {
            return Some(Arc::clone(link));
        }
        // A link belongs to the runtime that it is made on, and that of the caller may end before the client.
        let _context = self.runtime.handle.enter();
        let link = Arc::new(Link::new(address, &self.dialer).ok()?);
        state.links.push(Arc::clone(&link));
        Some(link)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pentad_protocol::wire::Member;

    fn member(id: u32, address: &str) -> Member {
        Member { id, address: address.to_owned(), ..Member::default() }
    }

    fn addresses(known_nodes: &KnownNodes) -> Vec<String> {
        known_nodes.links().iter().map(|link| link.address().to_owned()).collect()
    }

    #[tokio::test]
    async fn members_come_and_go_and_named_nodes_stay() {
        let known_nodes =
            KnownNodes::new(&["a:1".to_owned(), "b:1".to_owned(), "a:1".to_owned()], Dialer::default())
                .unwrap();
        let members =
            |members, leader_id| MembersResponse { members, leader_id, ..MembersResponse::default() };

        // The repeated address counts once. Member 3 is added, and member 4 has no address.
        known_nodes.learn_members(&members(vec![member(1, "a:1"), member(3, "c:1"), member(4, "")], Some(3)));
        assert_eq!(addresses(&known_nodes), ["a:1", "b:1", "c:1"]);
        assert_eq!(known_nodes.leader_or_next().address(), "c:1");

        // The nodes at a:1 and c:1 leave the cluster, but a:1 is a named node.
        known_nodes.learn_members(&members(vec![member(2, "b:1")], None));
        assert_eq!(addresses(&known_nodes), ["a:1", "b:1"]);
        assert!(known_nodes.read().leader.is_none());
    }

    /// The link to a new node ended with the runtime of the call that had learned of it, and every later call
    /// to that node failed.
    #[test]
    fn a_learned_node_is_reached_on_the_runtime_of_the_client() {
        let [home, other] = [(); 2].map(|()| tokio::runtime::Builder::new_current_thread().build().unwrap());
        let known_nodes = home.block_on(async { KnownNodes::new(&["a:1".to_owned()], Dialer::default()) });
        let known_nodes = known_nodes.unwrap();
        let leader = LeaderHint { id: 2, address: "b:1".to_owned() };
        assert!(other.block_on(async { known_nodes.learn_leader(Some(&leader)) }));
        assert_eq!(known_nodes.links()[1].stream_pool.runtime.id(), home.handle().id());
    }

    /// A former member had been recovered into a cluster of its own. It answered the search for a leader
    /// first, and the client sent its writes there from then on.
    #[tokio::test]
    async fn f23_a_client_does_not_change_over_to_another_cluster() {
        let known_nodes = KnownNodes::new(&["a:1".to_owned()], Dialer::default()).unwrap();
        for (cluster, address) in [("old", "a:1"), ("new", "c:1")] {
            let members = vec![member(1, address)];
            known_nodes.learn_members(&MembersResponse {
                members,
                leader_id: Some(1),
                cluster_id: cluster.into(),
                ..MembersResponse::default()
            });
            // The first response sets the cluster and the leader, and the second changes neither.
            assert_eq!(
                (known_nodes.cluster_id(), known_nodes.leader_or_next().address()),
                ("old".into(), "a:1")
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_failed_is_asked_last() {
        let known_nodes = KnownNodes::new(&["a:1".to_owned(), "b:1".to_owned()], Dialer::default()).unwrap();
        let hint = LeaderHint { id: 1, address: "a:1".to_owned() };
        assert!(known_nodes.learn_leader(Some(&hint)), "the leader is new");
        assert!(!known_nodes.learn_leader(Some(&hint)), "the leader is known already");

        // The leader fails. The clock is paused, so its backoff does not end.
        known_nodes.leader_or_next().back_off();
        for _ in 0..4 {
            assert_eq!(known_nodes.leader_or_next().address(), "b:1");
        }

        // The other node fails too.
        known_nodes.next().back_off();
        let chosen: std::collections::BTreeSet<_> =
            (0..2).map(|_| known_nodes.next().address().to_owned()).collect();
        assert_eq!(chosen.len(), 2, "when all nodes back off, all are asked in turn");
    }

    #[test]
    fn a_client_without_nodes_is_refused() {
        assert!(KnownNodes::new(&[], Dialer::default()).is_err());
    }
}
