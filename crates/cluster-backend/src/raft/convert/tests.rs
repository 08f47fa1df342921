//! Tests that everything stored or sent survives encoding and decoding, and that invalid messages are
//! refused.

use std::fmt::Debug;

use bytes::Bytes;
use prost::Message;

use super::*;
use crate::raft::types::Payload;

/// Checks that `value` is the same after its conversion to a message, to bytes, and back.
fn assert_round_trip<T>(value: &T)
where
    T: Wire + Debug + PartialEq,
    T::Message: Message + Default,
{
    let bytes = value.to_wire().encode_to_vec();
    let message = T::Message::decode(bytes.as_slice()).expect("what was encoded can be decoded");
    assert_eq!(&T::from_wire(message).expect("a message of ours is taken back"), value);
}

fn log_id(term: u64, node: u32, index: u64) -> LogId {
    LogId { leader_id: LeaderId { term, node_id: NodeId(node) }, index }
}

/// A member on the host `name`. The length of the name decides `becomes_voter`, so that both values occur.
fn member(name: &str) -> Member {
    Member {
        address: format!("{name}:7420"),
        store_id: Bytes::from(vec![7; 16]),
        incarnation: Bytes::from(vec![9; 16]),
        becomes_voter: name.len() % 2 == 1,
    }
}

/// Two sets of voters, as during a change, and a learner.
fn joint_membership() -> Membership {
    let ids = |ids: &[u32]| ids.iter().copied().map(NodeId).collect::<BTreeSet<_>>();
    let members: BTreeMap<_, _> =
        [(1, "a"), (2, "bb"), (3, "ccc"), (9, "learner")].map(|(id, name)| (NodeId(id), member(name))).into();
    Membership::new(vec![ids(&[1, 2]), ids(&[1, 2, 3])], members).expect("valid")
}

/// A write of one put, with a request id, an expiry and a value that is not text.
fn command() -> wire::Command {
    let put = wire::Put {
        key: Bytes::from_static(b"key"),
        value: Bytes::from_static(&[0, 255, 10]),
        expiry: Some(wire::Expiry { when: Some(wire::expiry::When::AtNs(u64::MAX)) }),
    };
    let write = wire::Write {
        operations: vec![wire::Operation { kind: Some(wire::operation::Kind::Put(put)) }],
        ..Default::default()
    };
    let request = wire::RequestId { client: Bytes::from(vec![1; 16]), number: 5, settled_below: 4 };
    wire::Command {
        time_ns: 1 << 60,
        request: Some(request),
        kind: Some(wire::command::Kind::Write(write)),
        known_level: None,
    }
}

#[test]
fn ids_and_votes_come_back() {
    for id in [log_id(0, 0, 0), log_id(1, 2, 3), log_id(u64::MAX, u32::MAX, u64::MAX)] {
        assert_round_trip(&id);
        for committed in [false, true] {
            assert_round_trip(&Vote { leader_id: id.leader_id, committed });
        }
    }
}

#[test]
fn memberships_come_back_with_every_member() {
    assert_round_trip(&Membership::default());
    assert_round_trip(&joint_membership());
}

#[test]
fn entries_of_every_kind_come_back() {
    let payloads: [Payload; 3] = [
        EntryPayload::Blank,
        EntryPayload::Normal(command().into()),
        EntryPayload::Membership(joint_membership()),
    ];
    for payload in payloads {
        assert_round_trip(&Entry { log_id: log_id(3, 1, 77), payload });
    }
}

#[test]
fn snapshot_metadata_comes_back() {
    let empty = SnapshotMeta { last_log_id: None, last_membership: StoredMembership::default() };
    assert_round_trip(&empty);

    // A snapshot up to entry 9, whose members were set by entry 2.
    let last_membership = StoredMembership::new(Some(log_id(3, 1, 2)), joint_membership());
    assert_round_trip(&SnapshotMeta { last_log_id: Some(log_id(4, 2, 9)), last_membership });
}

#[test]
fn what_no_node_makes_is_refused() {
    // An entry needs both its id and its payload.
    let valid =
        Entry { log_id: log_id(1, 1, 1), payload: EntryPayload::Membership(joint_membership()) }.to_wire();
    assert!(Entry::from_wire(wire::RaftEntry { id: None, ..valid.clone() }).is_err());
    assert!(Entry::from_wire(wire::RaftEntry { payload: None, ..valid }).is_err());

    // Node 5 is not among the members.
    let unknown_voter =
        wire::Membership { voters: vec![wire::NodeIds { ids: vec![5] }], ..joint_membership().to_wire() };
    assert!(Membership::from_wire(unknown_voter).is_err());

    let no_voters =
        wire::Membership { voters: vec![wire::NodeIds::default()], ..joint_membership().to_wire() };
    assert!(Membership::from_wire(no_voters).is_err());

    let mut member_twice = joint_membership().to_wire();
    member_twice.members.push(member_twice.members[0].clone());
    assert!(Membership::from_wire(member_twice).is_err());
}

/// openraft logs commands, and the keys of users must stay out of logs.
#[test]
fn a_displayed_command_names_no_key() {
    assert_eq!(Command::from(command()).to_string(), "write of 1 operations");
}
