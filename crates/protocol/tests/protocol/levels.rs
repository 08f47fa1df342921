//! The level of a write, by which a leader keeps it away from older members.

use pentad_keyspace::{Batch, Expiry};
use pentad_protocol::keyspace::write::message_of;
use pentad_protocol::wire::operation::Kind;
use pentad_protocol::wire::{Stage, Write, stage};
use prost::Message as _;

/// A member of 0.1.3 cannot apply such a write, and must not get it in the part of an upload either.
#[test]
fn f47_a_write_that_keeps_a_deadline_has_level_5() {
    let levels = |batch: &mut Batch| {
        let write = message_of(batch.clone()).unwrap();
        let stage = Stage { step: Some(stage::Step::Part(write.encode_to_vec().into())), ..Stage::default() };
        let upload = Write { operations: vec![Kind::Stage(stage).into()], ..Write::default() };
        [write.level(), upload.level()]
    };
    assert_eq!(levels(Batch::new().put_expiring("k", "v", Expiry::At(7))), [0, 1]);
    assert_eq!(levels(Batch::new().put_expiring("k", "v", Expiry::Keep)), [5, 5]);
    assert_eq!(levels(Batch::new().set_expiry("k", Expiry::Keep)), [5, 5]);
    assert_eq!(levels(Batch::new().increment("k", 1)), [5, 5]);
}
