//! F19: transactions commit only if their reads still hold, whatever runs beside them, and survive like every
//! commit.

use super::seeds::each_seed;
use crate::harness::scenarios::transactions::transactions;

#[test]
fn f19_f13_transactions_commit_only_over_what_they_read() {
    each_seed("f19_transactions::f19_f13_transactions_commit_only_over_what_they_read", 200, transactions);
}
