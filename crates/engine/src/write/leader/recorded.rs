//! Commits a group for a replica, which stores the result of each batch in the frame of that batch.
//!
//! Invariant: a crash keeps a prefix of the group, and each batch of that prefix has its result, even a refused one.

use super::group::Group;
use crate::error::Result;
use crate::log::feature_flags::Feature;
use crate::log::writer::{WriteFailure, WritePurpose};
use crate::write::batch::{Batch, Outcome};
use crate::write::committer::Committer;
use crate::write::evaluate::{Evaluation, Plan};
use crate::write::job::check_limits;
use crate::write::step::Step;

/// Gets the result of a batch, and adds system entries to its frame. `None` deletes an entry.
pub(crate) type Recorder<'r> =
    dyn FnMut(Result<Outcome>, &mut Vec<(Vec<u8>, Option<Vec<u8>>)>) -> Result<()> + 'r;

impl Committer {
    /// See [`Store::commit_recorded`](crate::Store::commit_recorded).
    pub(crate) fn commit_recorded(&self, batches: &[Batch], record: &mut Recorder<'_>) -> Result<()> {
        let state = &*self.state;
        state.verify_checkpoint()?;
        let only_deletes = batches.iter().all(|batch| batch.contents.summary.deletes == batch.len());
        let purpose = if only_deletes { WritePurpose::Delete } else { WritePurpose::Ordinary };
        self.with_log_writer(|writer| {
            state.log.feature_flags.enable_for(Feature::Bundles, purpose, &writer.context)?;
            let _held_time = state.commit_time.hold(writer.state.time);
            let time = state.time.now();
            let mut evaluation = Evaluation::new(state, time, writer.state.last_sequence, batches.iter());
            let mut buffers = self.buffers();
            std::mem::swap(&mut evaluation.spare_items, &mut buffers.items);
            let mut steps: Vec<Step<'_>> = std::mem::take(&mut buffers.steps);
            let mut entries = Vec::new();
            for batch in batches {
                let mut plan = Plan::default();
                let planned =
                    check_limits(batch, &state.options).and_then(|()| evaluation.plan(batch, &mut plan));
                let result = planned.map(|()| evaluation.outcome_of(&plan));
                record(result, &mut entries).map_err(WriteFailure::Refused)?;
                evaluation.add_replica_entries(batch, &mut plan, entries.drain(..));
                steps.push(Step::Commit(plan));
            }
            std::mem::swap(&mut evaluation.spare_items, &mut buffers.items);
            let group = Group::new(&steps, evaluation.streams(), time, purpose);
            self.write_group(writer, &group, &mut buffers)?;
            buffers.keep_items(&mut steps);
            buffers.keep_steps(steps);
            Ok(())
        })?;
        state.wakeups.notify();
        Ok(())
    }
}
