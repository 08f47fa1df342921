//! Keeps a fast process from starving the transactions of a slow one.
//!
//! A member that has lost several conflicts in a row gets a *turn*: the optimistic commits of the others wait
//! until its next one has run.
//!
//! Invariant: a turn affects only timing, and ends after [`TURN_MAX`] at the latest.

use std::collections::VecDeque;
use std::sync::PoisonError;
use std::time::Duration;

use crate::env::lock::{Condvar, Mutex, MutexGuard};
use crate::env::{Clock, SystemClock};
use crate::error::Result;
use crate::write::batch::Batch;
use crate::write::job::{Job, JobResult};

/// A member gets a turn after this many conflicts, and again after each further such number.
const CONFLICTS: u32 = 3;
/// A transaction gives up by then. A condition that can never hold must not delay the others for ever.
const CONFLICTS_MAX: u32 = 100;
/// The length of a member's first turn. Each further one in a row is twice as long, up to the greatest.
const TURN_MIN: Duration = Duration::from_millis(4);
const TURN_MAX: Duration = Duration::from_millis(256);

#[derive(Debug, Default)]
pub(super) struct Turns {
    state: Mutex<State>,
    changed: Condvar,
    clock: SystemClock,
}

#[derive(Debug, Default)]
struct State {
    /// The lengths of the current turn and of the waiting ones.
    lengths: VecDeque<Duration>,
    /// The number of the current turn, and when it began.
    current: u64,
    begun_ns: u64,
    /// The number after the last turn that conflicts have earned. From there on, commits do not queue.
    granted_end: u64,
}

impl Turns {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn end_current(&self, state: &mut State) {
        state.lengths.pop_front();
        (state.current, state.begun_ns) = (state.current + 1, self.clock.monotonic_ns());
        self.changed.notify_all();
    }

    /// Queues a turn, and returns its number when it begins.
    fn wait_for_turn(&self, length: Duration, mut state: MutexGuard<'_, State>) -> u64 {
        if state.lengths.is_empty() {
            state.begun_ns = self.clock.monotonic_ns();
        }
        let number = state.current + state.lengths.len() as u64;
        state.lengths.push_back(length);
        while let Some(length) = state.lengths.front().filter(|_| state.current < number) {
            match length.checked_sub(Duration::from_nanos(self.clock.monotonic_ns() - state.begun_ns)) {
                Some(left) => {
                    state = self.changed.wait_timeout(state, left).unwrap_or_else(PoisonError::into_inner).0
                }
                None => self.end_current(&mut state),
            }
        }
        number
    }
}

/// The conflicts of one member.
#[derive(Debug)]
pub(super) struct Contender<'a> {
    turns: &'a Turns,
    conflicts: u32,
    turn: Option<u64>,
}

impl<'a> Contender<'a> {
    pub(super) fn new(turns: &'a Turns) -> Self {
        Self { turns, conflicts: 0, turn: None }
    }

    /// Runs the jobs of a request. If the member gets a turn, returns when that begins.
    pub(super) fn run(
        &mut self,
        jobs: Vec<Result<Job>>,
        run: impl FnOnce(Vec<Result<Job>>) -> Vec<JobResult>,
    ) -> Vec<JobResult> {
        let is_optimistic =
            |job: &Result<Job>| job.as_ref().ok().and_then(Job::batch).is_some_and(Batch::is_optimistic);
        let optimistic: Vec<usize> = (0..jobs.len()).filter(|at| is_optimistic(&jobs[*at])).collect();
        if optimistic.is_empty() {
            return run(jobs);
        }
        let (turns, state) = (self.turns, self.turns.state());
        // Any other commit takes its place in the same order. It would otherwise spoil the next turn.
        let turn = match self.turn.take() {
            turn if turn == Some(state.current) || state.current >= state.granted_end => {
                drop(state);
                turn
            }
            _ => Some(turns.wait_for_turn(TURN_MAX, state)),
        };
        let results = run(jobs);
        let mut state = turns.state();
        if turn == Some(state.current) {
            turns.end_current(&mut state);
        }
        let has_lost =
            optimistic.iter().all(|at| results[*at].as_ref().is_ok_and(|outcome| !outcome.applied));
        self.conflicts = if has_lost { self.conflicts.saturating_add(1) } else { 0 };
        if (1..CONFLICTS_MAX).contains(&self.conflicts) && self.conflicts.is_multiple_of(CONFLICTS) {
            state.granted_end = state.current + state.lengths.len() as u64 + 1;
            let factor = 2_u32.saturating_pow(self.conflicts / CONFLICTS) / 2;
            self.turn = Some(turns.wait_for_turn((TURN_MIN * factor).min(TURN_MAX), state));
        }
        results
    }
}
