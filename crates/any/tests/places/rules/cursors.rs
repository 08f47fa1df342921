//! Cursors of stores, snapshots and transactions.

use pentad_any::ErrorKind;

use super::kind;
use crate::state::Case;

pub(super) fn random_moves_agree_with_a_sorted_list(case: &Case) {
    crate::cursors::check_history(&case.fresh("cursors").into_store(), case.state as u64, 1);
}

pub(super) fn a_commit_depends_on_the_rows_after_a_seek(case: &Case) {
    let store = case.fresh("sought").into_store();
    for key in ["a", "m", "z"] {
        store.put(key, "").unwrap();
    }
    let mut transaction = store.transaction().unwrap();
    let mut cursor = transaction.iter().cursor();
    cursor.seek("k");
    assert_eq!(cursor.next().unwrap().unwrap().0, b"m");
    cursor.seek("y");
    assert_eq!(cursor.next().unwrap().unwrap().0, b"z");
    drop(cursor);
    transaction.put("after k", "m");
    store.put("l", "").unwrap();
    assert_eq!(kind(transaction.commit()), Some(ErrorKind::Conflict));
}
