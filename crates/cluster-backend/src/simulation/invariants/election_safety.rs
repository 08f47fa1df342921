//! Election safety: a term begins once, and only after a majority has durably left all earlier terms.
//!
//! In openraft the id of the candidate is part of the term, so two nodes never share one.

use super::Ledger;
use super::durability::is_on_majority;
use crate::raft::types::LogId;
use crate::simulation::executor::fail;

/// `first` is the first entry of a leader.
pub(super) fn check(ledger: &Ledger, first: LogId) {
    let leader = first.leader_id;
    let (_, members) = ledger.memberships_in(Some(first)).next().expect("a log begins with members");
    if ledger.leaders.contains(&leader) {
        fail("election safety", format!("the term of {leader} begins twice"));
    } else if !is_on_majority(members, |log| log.vote().is_some_and(|vote| vote.leader_id >= leader)) {
        fail("election safety", format!("{leader} leads without durable votes of a majority"));
    }
}
