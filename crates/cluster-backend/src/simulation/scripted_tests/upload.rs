//! A script for the expiry of uploads, which takes minutes of simulated time.

use std::rc::Rc;

use pentad_protocol::wire::{self, operation::Kind, reply, stage::Step};

use crate::raft::idle_uploads;
use crate::simulation::client::ask;
use crate::simulation::cluster::cluster;
use crate::simulation::executor::MS;
use crate::simulation::plan::Plan;
use crate::simulation::process::Process;
use crate::simulation::scenario::{recover, run_script};
use crate::simulation::timers::pass;

#[test]
fn an_abandoned_upload_expires_and_a_renewed_one_stays() {
    let plan = Plan { nodes: 1, drift_per_mille: 0, ..Plan::of(0) };
    let step = async |process: &Rc<Process>, id: u8, piece: &'static str| {
        let stage =
            wire::Stage { upload: vec![id; 16].into(), offset: 0, step: Some(Step::Piece(piece.into())) };
        let write = wire::Write { operations: vec![Kind::Stage(stage).into()], ..Default::default() };
        std::assert_matches!(ask(process, write.into()).await, Some(reply::Kind::Write(_)));
    };
    let script = async move {
        recover().await;
        let process = cluster().process(1);
        let store = || process.group().unwrap().replica().store();
        step(&process, 1, "abandoned").await;
        step(&process, 2, "renewed").await;
        pass(200_000 * MS).await;
        assert_eq!(idle_uploads(&store(), u64::MAX).unwrap().len(), 2);
        step(&process, 2, "").await;
        pass(120_000 * MS).await;
        assert_eq!(idle_uploads(&store(), u64::MAX).unwrap(), [vec![2; 16]]);
        assert_eq!(store().system_entries("raft/pieces/").unwrap().len(), 1);
    };
    assert_eq!(run_script(plan, script).finding, None);
}
