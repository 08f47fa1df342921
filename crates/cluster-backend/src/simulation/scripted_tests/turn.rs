//! Scripts for the turns of transactions. All of them use the one key `probe`, which `write_at` puts too.
//!
//! A turn lasts one second here. A waiting write may overtake a plain lock, but not an exclusive one, whose
//! holder keeps it by renewals.
//!
//! `run` returns the check that has failed, if any. `check` demands that a script fails with the named bug
//! planted in the nodes, and passes without it.

use std::rc::Rc;

use futures_util::future::{join, join_all};
use pentad_protocol::wire::{self, call, reply};

use super::{check, run};
use crate::planted::Bug;
use crate::simulation::client::{
    TurnKind, ask, fence, put, renew, take_exclusive_turn, take_turn, turn_request,
};
use crate::simulation::cluster::cluster;
use crate::simulation::executor::{MS, fail, time_ns};
use crate::simulation::process::Process;
use crate::simulation::scenario::write_at;
use crate::simulation::timers::pass;

/// Sends a put of `probe` that only `lock` guards. Returns whether it was applied.
async fn commit_under_lock(process: &Rc<Process>, lock: wire::TurnResponse) -> bool {
    assert!(lock.is_lock);
    let conditions = vec![fence("probe".into())];
    let operations = vec![put("probe".into(), "".into(), None)];
    let write = Some(wire::Write { conditions, operations, ..Default::default() });
    let call = call::Kind::Write(wire::WriteRequest { write, turn: lock.id, ..Default::default() });
    matches!(ask(process, call).await, Some(reply::Kind::Write(result)) if result.applied)
}

async fn take_lock() -> wire::TurnResponse {
    take_turn(&["probe".into()], TurnKind::Lock).await.expect("the cluster is calm")
}

#[test]
fn f32_a_lock_that_was_overtaken_or_has_run_out_lifts_no_fence() {
    check(Bug::FenceAlwaysLifted, "serializability", 3, async |leader| {
        assert!(commit_under_lock(&leader, take_lock().await).await);

        // Another write breaks the lock: it overtakes the lock, or comes after the lock's second has passed.
        for stall_ns in [0, 1_100 * MS] {
            let stalled = take_lock().await;
            pass(stall_ns).await;
            assert!(write_at(&leader).await);
            if commit_under_lock(&leader, stalled).await {
                fail("serializability", "a commit has relied on a broken lock".to_owned());
            }
        }
    });
}

/// Nobody releases the tickets of a follower that dies, and each of them blocked the key for a second.
#[test]
fn f35_abandoned_tickets_together_cost_less_than_a_turn() {
    let finding = run(0, 3, async |leader| {
        // Twenty requests queue up behind a lock, and never come back for their turns.
        let first = take_lock().await;
        let follower = cluster().process(2);
        join_all((0..20).map(|_| ask(&follower, turn_request(&["probe".into()], TurnKind::Plain)))).await;
        assert!(commit_under_lock(&leader, first).await);

        let began_ns = time_ns();
        assert!(commit_under_lock(&leader, take_lock().await).await);
        assert!(time_ns() - began_ns < 1_000 * MS);
    });
    assert_eq!(finding, None);
}

/// A lock ended after its length, however busy its holder was, and a write went first before its deadline.
#[test]
fn f39_renewals_keep_a_lock_and_report_its_loss() {
    let finding = run(0, 3, async |leader| {
        // The holder renews its lock three times for twelve seconds. Each time, a competing write fails.
        let active = take_exclusive_turn(&["probe".into()]).await.unwrap();
        for _ in 0..3 {
            let renewing = async {
                for _ in 0..40 {
                    pass(300 * MS).await;
                    assert_eq!(renew(active).await, Some(true));
                }
            };
            let (is_written, ()) = join(write_at(&cluster().any()), renewing).await;
            assert!(!is_written);
        }
        assert!(commit_under_lock(&leader, active).await);

        // A holder that is idle for more than a second loses its lock to a write, and the next renewal says
        // so.
        let idle = take_exclusive_turn(&["probe".into()]).await.unwrap();
        pass(1_100 * MS).await;
        assert!(write_at(&leader).await);
        assert_eq!(renew(idle).await, Some(false));
        assert!(!commit_under_lock(&leader, idle).await);
    });
    assert_eq!(finding, None);
}
