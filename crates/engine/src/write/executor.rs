//! A commit queue together with the code that executes its groups: the committer, or a member of a shared
//! store.

use super::job::{Job, JobResult};
use super::queue::{Leader, Queue};
use crate::error::{Error, Result};

pub(crate) trait Executor: Leader<Job, JobResult> + Send + Sync {
    fn queue(&self) -> &Queue<Job, JobResult>;

    /// Fails if no job may enter the queue.
    fn check_writable(&self) -> Result<()>;

    fn closed_error(&self) -> Error;

    /// Whether a background task executes the jobs of futures.
    fn has_threads(&self) -> bool;

    /// Runs a job and waits for its result.
    fn run(&self, job: Job) -> JobResult
    where
        Self: Sized,
    {
        self.check_writable()?;
        self.run_writable(job)
    }

    /// [`Self::run`] for a caller that has passed [`Self::check_writable`]. The group leader checks again.
    #[cfg_attr(optimized, inline(always))]
    fn run_writable(&self, job: Job) -> JobResult
    where
        Self: Sized,
    {
        self.queue().try_run(job, self).unwrap_or_else(|job| {
            let bytes = job.bytes();
            self.queue().run(job, bytes, self).unwrap_or_else(|_| Err(self.closed_error()))
        })
    }

    /// Runs jobs in order and waits for all results.
    fn run_all(&self, jobs: Vec<Job>) -> Result<Vec<JobResult>>
    where
        Self: Sized,
    {
        self.check_writable()?;
        self.queue().run_all(jobs, Job::bytes, self).map_err(|_| self.closed_error())
    }
}
