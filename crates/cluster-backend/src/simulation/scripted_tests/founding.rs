//! Scripts for nodes that all have the same `join`.

use std::rc::Rc;

use pentad_engine::env::sim::SimDisk;

use super::{calm_plan, check_with, until};
use crate::planted::Bug;
use crate::simulation::cluster::{cluster, on_node};
use crate::simulation::executor::MS;
use crate::simulation::faults::cut_only;
use crate::simulation::plan::Plan;
use crate::simulation::timers::pass;

/// The first node lost its disk while it could not reach the others, and founded a second cluster.
#[test]
fn f45_an_empty_founder_waits_for_silent_nodes_and_then_joins_them() {
    let plan = |seed| Plan { founds_by_join: true, recovery_ns: 10_000 * MS, ..calm_plan(seed, 3) };
    check_with(Bug::SilenceCountsAsEmpty, "log matching", plan, async |old| {
        let cluster_id = old.node().unwrap().node.me.now().cluster_id.clone();
        cut_only(&[(1, 2), (2, 1), (1, 3), (3, 1)]);
        until(|| cluster().leader().is_some_and(|leader| leader.machine != 1)).await;
        on_node(&cluster().leader().unwrap(), async |node| node.membership.remove(1).await.unwrap()).await;

        cluster().images.borrow_mut().insert(1, SimDisk::new(0));
        old.halt();
        until(|| !Rc::ptr_eq(&old, &cluster().process(1)) && cluster().process(1).node().is_some()).await;
        let identity = || cluster().process(1).node().unwrap().node.me.now();
        for _ in 0..60_000 {
            assert!(identity().cluster_id.is_empty(), "the empty node has founded a cluster");
            pass(MS).await;
        }

        cut_only(&[]);
        until(|| identity().node_id == 4).await;
        assert_eq!(identity().cluster_id, cluster_id);
    });
}
