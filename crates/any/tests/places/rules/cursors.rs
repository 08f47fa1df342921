//! Cursors of stores, snapshots and transactions.

use pentad_any::ErrorKind;

use super::kind;
use crate::state::Case;

pub(super) fn random_moves_agree_with_a_sorted_list(case: &Case) {
    crate::cursors::check_history(&case.fresh("cursors").into_store(), case.prefix, case.state as u64, 1);
}

pub(super) fn a_commit_depends_on_the_rows_after_a_seek(case: &Case) {
    let store = case.fresh("sought").into_store();
    for key in ["t/a", "t/m", "t/z"] {
        store.put(key, "").unwrap();
    }
    let mut transaction = store.transaction().unwrap();
    let mut cursor = transaction.range(case.all()).cursor();
    cursor.seek("t/k");
    assert_eq!(cursor.next().unwrap().unwrap().0, b"t/m");
    cursor.seek("t/y");
    assert_eq!(cursor.next().unwrap().unwrap().0, b"t/z");
    drop(cursor);
    transaction.put("t/after k", "t/m");
    store.put("t/l", "").unwrap();
    assert_eq!(kind(transaction.commit()), Some(ErrorKind::Conflict));
}
