//! F47: the restore of an earlier state revived the tokens that were revoked after it.

use std::path::Path;

use pentad_engine::env::Disk as _;
use pentad_engine::{RestorePoint, Sequence, Store};

use super::fixture::{Fixture, Way};

const TOKENS: &str = "pentad-tokens";
/// The tokens that a restore of the state of `with_later_revocations` must have.
const REMAINING: [&str; 2] = ["cert:shop=narrow", "kept=1"];

fn tokens_of(store: &Store) -> Vec<String> {
    let rows = store.namespace(TOKENS).unwrap().iter().map(Result::unwrap);
    rows.map(|(id, record)| format!("{}={}", id.escape_ascii(), record.escape_ascii())).collect()
}

/// Backs up a store, changes its tokens and one key, and backs it up again. Returns the first state.
fn with_later_revocations(fixture: &Fixture) -> Sequence {
    let tokens = fixture.store.namespace(TOKENS).unwrap();
    for (id, record) in [("kept", "1"), ("revoked", "2"), ("cert:shop", "wide")] {
        tokens.put(id, record).unwrap();
    }
    fixture.fill(10, "first");
    let sequence = fixture.back_up().unwrap().backup.sequence;
    tokens.delete("revoked").unwrap();
    tokens.put("cert:shop", "narrow").unwrap();
    tokens.put("newer", "3").unwrap();
    fixture.fill(10, "later");
    fixture.back_up().unwrap();
    sequence
}

fn restore_at(fixture: &Fixture, sequence: Sequence) -> Store {
    let point = RestorePoint::Sequence(sequence);
    let report = fixture.backups().restore_at(None, point, "/restored", &mut |_| ()).unwrap();
    assert_eq!(report.sequence, sequence);
    let store = fixture.options.open("/restored").unwrap();
    assert!(store.get("key0").unwrap().unwrap().starts_with(b"first"));
    store
}

#[test]
fn f47_a_restore_keeps_later_revocations_and_adds_no_token() {
    for is_compacted in [false, true] {
        for fixture in Fixture::each(4_096) {
            let sequence = with_later_revocations(&fixture);
            if is_compacted {
                // The newest single backup then has no delete, and only lacks the token.
                fixture.store.prune(fixture.store.sequence()).unwrap();
                fixture.store.compact().unwrap();
                fixture.fill(1, "third");
                fixture.back_up().unwrap();
            }
            let restored = restore_at(&fixture, sequence);
            assert_eq!(tokens_of(&restored), REMAINING, "{:?}", fixture.way);
            assert_eq!(restored.sequence(), Sequence(sequence.0 + 1));
            assert_eq!(restored.verify(&mut |_| ()).unwrap().damage, []);
        }
    }
}

#[test]
fn f47_a_restore_without_later_revocations_adds_no_commit() {
    for fixture in Fixture::each(4_096) {
        fixture.store.namespace(TOKENS).unwrap().put("kept", "1").unwrap();
        fixture.fill(10, "first");
        let sequence = fixture.back_up().unwrap().backup.sequence;
        fixture.fill(10, "later");
        fixture.back_up().unwrap();
        let restored = restore_at(&fixture, sequence);
        assert_eq!(tokens_of(&restored), ["kept=1"]);
        assert_eq!(restored.sequence(), sequence);
    }
}

#[test]
fn f47_a_dropped_namespace_of_tokens_revokes_them_all() {
    for fixture in Fixture::each(4_096) {
        let sequence = with_later_revocations(&fixture);
        fixture.store.drop_namespace(TOKENS).unwrap();
        fixture.back_up().unwrap();
        assert_eq!(tokens_of(&restore_at(&fixture, sequence)), [""; 0]);
    }
}

/// Damage in the newest backup is a common reason to restore an earlier state.
#[test]
fn f47_the_sound_parts_of_a_damaged_later_backup_still_revoke() {
    for loses_file in [false, true] {
        for fixture in Fixture::each(4_096) {
            let sequence = with_later_revocations(&fixture);
            let segments = Path::new("/backups/segments");
            let newest = segments.join(fixture.disk.list(segments).unwrap().into_iter().max().unwrap());
            if loses_file {
                fixture.disk.remove_file(&newest).unwrap();
            } else {
                fixture.disk.edit(&newest, |bytes| bytes[100..].fill(0));
            }
            assert!(fixture.backups().restore(None, "/newest", &mut |_| ()).is_err());
            assert_eq!(tokens_of(&restore_at(&fixture, sequence)), REMAINING, "{:?}", fixture.way);
        }
    }
}

#[test]
fn f47_a_continuous_backup_revokes_also_after_a_single_one_with_a_higher_number() {
    let mut fixture = Fixture::new(Way::Continuous, 4_096);
    let sequence = with_later_revocations(&fixture);
    fixture.way = Way::Received;
    let single = fixture.back_up().unwrap().backup.number;
    fixture.way = Way::Continuous;
    fixture.store.namespace(TOKENS).unwrap().delete("kept").unwrap();
    fixture.fill(1, "third");
    let successor = fixture.back_up().unwrap().backup.number;
    // The round has extended the first backup, and has begun a new one.
    assert!(successor > single);
    fixture.backups().remove(&[successor]).unwrap();
    assert_eq!(tokens_of(&restore_at(&fixture, sequence)), ["cert:shop=narrow"]);
}
