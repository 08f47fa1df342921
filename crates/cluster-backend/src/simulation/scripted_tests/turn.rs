//! Scripts for the turns of transactions.

use std::rc::Rc;

use futures_util::future::{join, join_all};
use pentad_protocol::wire::complete::{self as wire, call, reply};

use super::{check, run};
use crate::planted::Bug;
use crate::simulation::client::{ask, fence, put, renew, take_exclusive_turn, take_turn, turn_request};
use crate::simulation::cluster::cluster;
use crate::simulation::executor::{MS, fail, time_ns};
use crate::simulation::process::Process;
use crate::simulation::scenario::write_at;
use crate::simulation::timers::pass;

/// Whether the leader applies a put of `probe` that only the lock guards.
async fn commits(process: &Rc<Process>, lock: wire::TurnResponse) -> bool {
    assert!(lock.is_lock);
    let conditions = vec![fence("probe".into())];
    let operations = vec![put("probe".into(), "".into(), None)];
    let write = Some(wire::Write { conditions, operations, ..Default::default() });
    let call = call::Kind::Write(wire::WriteRequest { write, turn: lock.id, ..Default::default() });
    matches!(ask(process, call).await, Some(reply::Kind::Write(result)) if result.applied)
}

async fn lock() -> wire::TurnResponse {
    take_turn(&["probe".into()], true).await.expect("the cluster is calm")
}

#[test]
fn f32_a_lock_that_was_overtaken_or_has_run_out_lifts_no_fence() {
    check(Bug::FenceAlwaysLifted, "serializability", 3, async |leader| {
        assert!(commits(&leader, lock().await).await);
        for stall_ns in [0, 1_100 * MS] {
            let stalled = lock().await;
            pass(stall_ns).await;
            assert!(write_at(&leader).await);
            if commits(&leader, stalled).await {
                fail("serializability", "a commit has relied on a broken lock".to_owned());
            }
        }
    });
}

/// Nobody releases the tickets of a follower that dies. Each of them blocked the key for a second.
#[test]
fn f35_abandoned_tickets_together_cost_less_than_a_turn() {
    let finding = run(0, 3, async |leader| {
        let first = lock().await;
        let follower = cluster().process(2);
        join_all((0..20).map(|_| ask(&follower, turn_request(&["probe".into()], false)))).await;
        assert!(commits(&leader, first).await);
        let began_ns = time_ns();
        assert!(commits(&leader, lock().await).await);
        assert!(time_ns() - began_ns < 1_000 * MS);
    });
    assert_eq!(finding, None);
}

/// A lock ended after its length, however busy its holder was, and a write went first before its deadline.
#[test]
fn f39_renewals_keep_a_lock_and_report_its_loss() {
    let finding = run(0, 3, async |leader| {
        let active = take_exclusive_turn(&["probe".into()]).await.unwrap();
        for _ in 0..3 {
            let work = async {
                for _ in 0..40 {
                    pass(300 * MS).await;
                    assert_eq!(renew(active).await, Some(true));
                }
            };
            assert!(!join(write_at(&cluster().any()), work).await.0);
        }
        assert!(commits(&leader, active).await);

        let idle = take_exclusive_turn(&["probe".into()]).await.unwrap();
        pass(1_100 * MS).await;
        assert!(write_at(&leader).await);
        assert_eq!(renew(idle).await, Some(false));
        assert!(!commits(&leader, idle).await);
    });
    assert_eq!(finding, None);
}
