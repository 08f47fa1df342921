//! Tests the keyspace of a reader and of a snapshot: catching up, held views, and their role.

use std::time::Duration;

use pentad_keyspace::{At, Batch, Consistency, ErrorKind, Lookup, wait};
use pentad_object_backend::{ClientApi, ClientApiError, StoreEngine};
use pentad_traits::NodeRole;

use crate::stores::{Stores, commit, get, view};

const AN_HOUR: Duration = Duration::from_secs(3_600);

/// A reader answered linearizable reads from its last refresh, and called itself the leader.
#[test]
fn a_reader_catches_up_for_linearizable_reads_and_is_no_leader() {
    let stores = Stores::in_a_directory();
    let place = stores.new_place();
    let writer = stores.open(&place).keyspace();
    let reader = stores.options().refresh(AN_HOUR).open_reader(&place).unwrap();
    let mut before = None;
    for value in ["1", "2", "3", "4"] {
        commit(&*writer, |batch| batch.put("k", value));
        assert_eq!(wait(reader.get_eventual("k")).unwrap(), before);
        assert_eq!(StoreEngine::get(&reader, b"k").unwrap().as_deref(), before.as_deref());
        before = wait(reader.get_linearizable("k")).unwrap();
        assert_eq!(before, Some(value.into()));
    }
    assert_eq!(wait(reader.get_leader_id()).unwrap(), None);
    assert_eq!(wait(reader.list_members()).unwrap()[0].role, i32::from(NodeRole::Learner));
    assert_eq!(reader.keyspace().store_id(), writer.store_id());
    assert_ne!(stores.new_store().keyspace().store_id(), writer.store_id());
    reader.close().unwrap();
    std::assert_matches!(wait(reader.get_linearizable("k")), Err(ClientApiError::Network { .. }));
}

/// The snapshot of a reader once showed the rows of later refreshes under its old sequence.
#[test]
fn views_of_a_reader_stay_at_their_commits_up_to_a_limit() {
    let stores = Stores::in_memory();
    let place = stores.new_place();
    let writer = stores.open(&place).keyspace();
    let backend = stores.open_reader_with(&stores.options().refresh(AN_HOUR), &place);
    let (reader, empty) = (backend.keyspace(), view(&backend));
    let unchanged: Vec<_> = (0..40).map(|_| wait(reader.view(At::NOW)).unwrap()).collect();
    let mut views = Vec::new();
    let refused = loop {
        commit(&*writer, |batch| batch.increment("k", 1));
        match wait(reader.view(At::NOW)) {
            Ok(view) => views.push(view),
            Err(error) => break error,
        }
    };
    assert_eq!((refused.kind(), views.len()), (ErrorKind::LimitExceeded, 32), "{refused}");
    for (sequence, view) in (1..).zip(&views) {
        let value = wait(view.get(Lookup::Key(b"k"))).unwrap();
        assert_eq!((view.sequence(), value), (sequence, Some(sequence.to_string().into())));
    }
    assert_eq!(wait(empty.get(Lookup::Key(b"k"))).unwrap(), None);
    drop((empty, unchanged));
    assert_eq!(get(&*reader, "k"), Some("33".into()));
}

#[test]
fn the_keyspace_of_a_snapshot_has_one_state_and_refuses_writes() {
    let stores = Stores::in_a_directory();
    let place = stores.new_place();
    let writer = stores.open(&place);
    commit(&*writer.keyspace(), |batch| batch.put("k", "1"));
    let keyspace = stores.options().open_snapshot(&place).unwrap();
    commit(&*writer.keyspace(), |batch| batch.put("k", "2"));
    assert_eq!((get(&*keyspace, "k"), keyspace.sequence_seen()), (Some("1".into()), 1));
    assert_eq!(wait(keyspace.status(Consistency::Linearizable)).unwrap().sequence, 1);
    assert_eq!(wait(keyspace.commit(Batch::new())).unwrap_err().kind(), ErrorKind::ReadOnly);
    let at = |sequence| wait(keyspace.view(At::Commit(sequence))).map(|view| view.sequence());
    let found = [0, 1, 2].map(|sequence| at(sequence).map_err(|error| error.kind()));
    assert_eq!(found, [Err(ErrorKind::Unsupported), Ok(1), Err(ErrorKind::NotRetained)]);
}
